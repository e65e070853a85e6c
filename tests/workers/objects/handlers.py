"""The cases of objects.py for async Python. The event's key selects the handler."""

import asyncio
import contextlib
import os
import time

import sqlalchemy
from events import Discard, emit, serve
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session

URL = os.environ["DATABASE_URL"]
engine = create_async_engine(
    URL.replace("postgresql:", "postgresql+psycopg:"), connect_args={"prepare_threshold": None}
)


class RoutingSession(Session):
    def get_bind(self, *_, **__):
        return engine.sync_engine


def insert(event, name):
    return f"INSERT INTO effects (key, name) VALUES ('{event['key']}', '{name}')"


async def transfer(db, event, name, delay, error=None):
    with contextlib.suppress(LookupError):
        async with db.transaction():
            await db.execute(insert(event, name))
            await asyncio.sleep(delay)
            if error:
                raise error


async def discard():
    raise Discard("invalid")


async def with_psycopg(db, event):
    match event["key"]:
        case "beside":
            await asyncio.gather(transfer(db, event, "undone", 0.5, LookupError), transfer(db, event, "undone", 0))
        case "tasks inside":
            with contextlib.suppress(LookupError):
                async with db.transaction():
                    await asyncio.gather(*[db.execute(insert(event, "undone")) for _ in range(2)])
                    raise LookupError
            await db.execute(insert(event, "kept"))
        case "not awaited":
            await db.execute(insert(event, "undone"))
            emit(db, "order", 1, "Lost", {})
            await emit(db, "order", 1, "Sent", {})
        case "thread":
            await asyncio.to_thread(time.sleep, 3600)
        case "task group":
            await db.execute(insert(event, "undone"))
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(discard())


async def with_sqlalchemy(session, event):
    async def run(sql):
        await session.execute(sqlalchemy.text(sql))

    match event["key"]:
        case "cancelled":
            await asyncio.wait_for(run("SELECT pg_sleep(5)"), 0.2)
        case "after a cancellation":
            await run(insert(event, "kept"))
        case "routed":
            await run(insert(event, "undone"))
            raise LookupError("afterwards")
        case "driver rollback":

            def roll_back_and_write(sync_session):
                driver = sync_session.connection().connection
                driver.rollback()
                driver.cursor().execute(insert(event, "undone"))

            await session.run_sync(roll_back_and_write)


if os.environ["LIBRARY"] == "sqlalchemy":
    serve("billing", {"Case": with_sqlalchemy}, sessions=async_sessionmaker(engine, sync_session_class=RoutingSession))
else:
    serve("billing", {"Case": with_psycopg}, time_limit=3)
