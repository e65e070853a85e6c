import asyncio
import contextlib
import os

import psycopg2
import psycopg_pool
import sqlalchemy
from events import cancel, emit, schedule
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

URL = os.environ["DATABASE_URL"]


class Rollback(Exception):
    pass


def send(db, name, commits):
    emit(db, "order", name, "Sent", {"a": 1})
    schedule(db, "order", name, "Kept", {"a": 1}, "1 hour")
    schedule(db, "order", name, "Cancelled", None, "1 hour")
    assert [cancel(db, "order", name, "Cancelled") for _ in range(2)] == [True, False]
    if not commits:
        raise Rollback


async def send_async(commits):
    engine = create_async_engine(URL.replace("postgresql:", "postgresql+asyncpg:"), poolclass=sqlalchemy.NullPool)
    async with AsyncSession(engine) as session, session.begin():
        try:
            emit(session, "order", "never awaited", "Sent", {})
        except TypeError:
            await session.run_sync(send, "sqlalchemy async", commits)


engine = sqlalchemy.create_engine(URL.replace("postgresql:", "postgresql+psycopg:"))
for commits in (True, False):
    with contextlib.suppress(Rollback), psycopg_pool.ConnectionPool(URL, open=True) as pool, pool.connection() as db:
        send(db, "psycopg pool", commits)
    with contextlib.suppress(Rollback), psycopg2.connect(URL) as db:
        send(db, "psycopg2", commits)
    with contextlib.suppress(Rollback), engine.begin() as db:
        send(db, "sqlalchemy connection", commits)
    with contextlib.suppress(Rollback), Session(engine) as db, db.begin():
        send(db, "sqlalchemy session", commits)
    with contextlib.suppress(Rollback):
        asyncio.run(send_async(commits))
