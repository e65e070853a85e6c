"""The cases of objects.py for async Python. The event's key selects the handler."""

import asyncio
import contextlib
import contextvars
import os
import sys
import time

import psycopg
import sqlalchemy
from events import Discard, emit, serve
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session, declarative_base

URL = os.environ["DATABASE_URL"]
engine = create_async_engine(
    URL.replace("postgresql:", "postgresql+psycopg:"), connect_args={"prepare_threshold": None}
)


other_engine = create_async_engine(
    f"{engine.url.render_as_string(False)}_other", connect_args={"prepare_threshold": None}
)


replica_engine = other_engine.execution_options(isolation_level="AUTOCOMMIT")
user = contextvars.ContextVar("user", default="nobody")
TENANT = "concat('tenant:', current_setting('app.tenant', true))"


class RoutingSession(Session):
    def get_bind(self, *_, bind=None, **__):
        return bind or engine.sync_engine


class Effect(declarative_base()):
    __tablename__ = "effects"
    n = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)
    key, name = sqlalchemy.Column(sqlalchemy.Text), sqlalchemy.Column(sqlalchemy.Text)


@sqlalchemy.event.listens_for(RoutingSession, "before_commit")
def announce_new_objects(session):
    if not session.in_nested_transaction():
        for effect in [effect for effect in session.new if effect.name == "announced"]:
            emit(session, "order", effect.key, "Noted", {})


@sqlalchemy.event.listens_for(RoutingSession, "before_flush")
def sign_new_objects(session, *_):
    for effect in session.new:
        effect.name = effect.name or user.get()


@sqlalchemy.event.listens_for(RoutingSession, "after_begin")
def select_tenant(session, transaction, connection):
    if not transaction.nested and (tenant := session.info["tenant"]):
        connection.execute(sqlalchemy.select(sqlalchemy.func.set_config("app.tenant", tenant, True)))


def observe(event, expression):
    return f"INSERT INTO effects (key, name) VALUES ('{event['key']}', {expression})"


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


async def leave():
    sys.exit(0)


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
        case "exit of a task":
            await asyncio.gather(leave())
        case "copy and template":
            async with db.cursor().copy("COPY effects (key, name) FROM STDIN") as copy:
                await copy.write_row([event["key"], "copied"])
            await db.execute(t"SET app.name = {'a; commit':l}")
            await db.execute(
                t"INSERT INTO effects (key, name) VALUES ({event['key']}, current_setting('app.name') || ';')"
            )
        case "literal":
            statement = psycopg.sql.SQL("INSERT INTO effects (key, name) VALUES ('literal', {})")
            await db.execute(statement.format("a\nRollback and retry"))
        case "own cursor":
            await psycopg.AsyncClientCursor(db).execute("SET app.tenant = %s", ["blue"])
        case "after own cursor":
            await db.execute(observe(event, TENANT))
        case "thread":
            await asyncio.to_thread(time.sleep, 3600)
        case "task group":
            await db.execute(insert(event, "undone"))
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(discard())


async def with_sqlalchemy(session, event):
    async def run(sql):
        await session.execute(sqlalchemy.text(sql))

    if event["key"] != "unused":
        session.info["tenant"] = "blue" if event["key"] == "tenant hook" else None
    match event["key"]:
        case "tenant hook":
            await run(observe(event, TENANT))
        case "before_commit":
            session.add(Effect(key=event["key"], name="announced"))
            await session.commit()
            session.add(Effect(key=event["key"], name="announced"))
        case "context variable":
            user.set("alice")
            session.add(Effect(key=event["key"]))
        case "schema map":
            await run("CREATE SCHEMA blue; CREATE TABLE blue.effects (LIKE effects INCLUDING ALL)")
        case "after schema map":
            await session.connection(execution_options={"schema_translate_map": {None: "blue"}})
            session.add(Effect(key=event["key"], name="blue"))
            await session.flush()
            await run(observe(event, "(SELECT 'in:' || name FROM blue.effects)"))
        case "bind":
            await session.bind.exec_driver_sql(insert(event, session.bind.dialect.name))
        case "replica":
            await session.execute(sqlalchemy.select(1), bind_arguments={"bind": replica_engine.sync_engine})
            await session.commit()
            await run(insert(event, "kept"))
        case "engine as bind":
            connection = await session.connection(bind_arguments={"bind": engine.sync_engine})
            await connection.exec_driver_sql(insert(event, "undone"))
        case "driver cursor":
            raw = await (await session.connection()).get_raw_connection()
            await raw.driver_connection.execute("SET app.tenant = 'blue'")
        case "after driver cursor":
            await run(observe(event, TENANT))
        case "cancelled":
            await asyncio.wait_for(run("SELECT pg_sleep(5)"), 0.2)
        case "after a cancellation":
            await run(insert(event, "kept"))
        case "routed":
            await run(insert(event, "undone"))
            raise LookupError("afterwards")
        case "copy":
            raw = await (await session.connection()).get_raw_connection()
            async with raw.driver_connection.cursor().copy("COPY effects (key, name) FROM STDIN") as copy:
                await copy.write_row([event["key"], "copied"])
        case "failed flush" | "ignored flush":
            session.add(Effect(key=event["key"], name="kept"))
            await session.commit()
            session.add_all([Effect(n=-1, name="undone"), Effect(n=2**40, name="undone")])
            with contextlib.suppress(sqlalchemy.exc.DBAPIError):
                await session.flush()
            if event["key"] == "failed flush":
                await session.rollback()
                session.add(Effect(key=event["key"], name="next"))
        case "closed":
            async with session.begin():
                session.add(Effect(key=event["key"], name="kept"))
            await run(insert(event, "undone"))
            await session.close()
            await run(insert(event, "undone"))
            await session.reset()
            await run(insert(event, "next"))
        case "other database":
            await run(insert(event, "kept"))
            statement = sqlalchemy.text("INSERT INTO effects (name) VALUES ('kept')")
            await session.execute(statement, bind_arguments={"bind": other_engine.sync_engine})
        case "not awaited":
            await run(insert(event, "undone"))
            emit(session, "order", 1, "Lost", {})
        case "driver rollback" | "driver commit":

            def roll_back_and_write(sync_session):
                driver = sync_session.connection().connection.dbapi_connection
                with contextlib.suppress(Exception):
                    getattr(driver, event["key"].removeprefix("driver "))()
                driver.cursor().execute(insert(event, "undone"))
                driver.commit()

            await session.run_sync(roll_back_and_write)


if os.environ["LIBRARY"] == "sqlalchemy":
    serve("billing", {"Case": with_sqlalchemy}, sessions=async_sessionmaker(engine, sync_session_class=RoutingSession))
else:
    serve("billing", {"Case": with_psycopg}, time_limit=3)
