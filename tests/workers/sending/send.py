import asyncio
import contextlib
import dataclasses
import enum
import inspect
import os
from datetime import UTC, date, datetime
from decimal import Decimal
from uuid import UUID

import asyncpg
import psycopg
import psycopg2
import psycopg_pool
import pydantic
import sqlalchemy
from events import cancel, emit, schedule
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

URL = os.environ["DATABASE_URL"]
engine = sqlalchemy.create_engine(URL.replace("postgresql:", "postgresql+psycopg:"))
async_engine = create_async_engine(URL.replace("postgresql:", "postgresql+asyncpg:"), poolclass=sqlalchemy.NullPool)


class Rollback(Exception):
    pass


class Kind(enum.Enum):
    SENT = "Sent"


class Invoice(pydantic.BaseModel):
    total: Decimal
    due: date = pydantic.Field(alias="dueOn")


@dataclasses.dataclass
class Line:
    product: UUID
    kind: Kind


class Order(orm.declarative_base()):
    __tablename__ = "orders"
    id = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)


async def resolved(value):
    return await value if inspect.isawaitable(value) else value


async def send(db, name, commits):
    await resolved(emit(db, "order", name, Kind.SENT, {"a": 1}))
    await resolved(schedule(db, "order", name, "Kept", {"a": 1}, "1 hour"))
    for key in (42, UUID(int=7)):
        await resolved(schedule(db, "order", key, "Cancelled", None, datetime.now(UTC)))
        assert [await resolved(cancel(db, "order", str(key), "Cancelled")) for _ in range(2)] == [True, False]
    if not commits:
        raise Rollback


async def send_with_each_library(commits):
    with contextlib.suppress(Rollback), psycopg_pool.ConnectionPool(URL, open=True) as pool, pool.connection() as db:
        await send(db, "psycopg pool", commits)
    with contextlib.suppress(Rollback), psycopg2.connect(URL) as db:
        await send(db, "psycopg2", commits)
    with contextlib.suppress(Rollback), engine.begin() as db:
        await send(db, "sqlalchemy connection", commits)
    with contextlib.suppress(Rollback), orm.Session(engine) as db, db.begin():
        await send(db, "sqlalchemy session", commits)
    with contextlib.suppress(Rollback):
        async with AsyncSession(async_engine) as db, db.begin():
            await send(db, "sqlalchemy async", commits)
    with contextlib.suppress(Rollback):
        async with AsyncSession(async_engine) as db, db.begin():
            await db.run_sync(emit, "order", "sqlalchemy run_sync", "Sent", {"a": 1})
            await db.run_sync(schedule, "order", "sqlalchemy run_sync", "Kept", {"a": 1}, "1 hour")
            if not commits:
                raise Rollback
    with contextlib.suppress(Rollback):
        async with await psycopg.AsyncConnection.connect(URL) as db:
            await send(db, "psycopg async", commits)
    with contextlib.suppress(Rollback):
        async with asyncpg.create_pool(URL, min_size=1) as pool, pool.acquire() as db, db.transaction():
            await send(db, "asyncpg", commits)


def check_payloads_from_a_flush_hook():
    """Nothing of this commits. A payload that JSON cannot have is refused before it aborts the transaction."""
    at = datetime(2027, 3, 1, tzinfo=UTC)
    payload = [Invoice(total=Decimal("9.90"), dueOn=at.date()), Line(UUID(int=7), Kind.SENT), at, Decimal("0.10")]
    with orm.Session(engine) as db:
        Order.__table__.create(db.connection())
        sqlalchemy.event.listen(db, "after_flush", lambda *_: emit(db, "order", 42, "Flushed", payload))
        db.add(Order(id=42))
        db.flush()
        for invalid in (float("nan"), object()):
            with contextlib.suppress(TypeError, ValueError):
                emit(db, "order", 42, "Flushed", invalid)
        sent = db.execute(
            sqlalchemy.text("SELECT aggregateid, payload FROM pillion.outbox WHERE type = 'Flushed'")
        ).all()
    line = {"product": "00000000-0000-0000-0000-000000000007", "kind": "Sent"}
    assert sent == [("42", [{"total": "9.90", "dueOn": "2027-03-01"}, line, "2027-03-01T00:00:00+00:00", "0.10"])], sent


for commits in (True, False):
    asyncio.run(send_with_each_library(commits))
check_payloads_from_a_flush_hook()
