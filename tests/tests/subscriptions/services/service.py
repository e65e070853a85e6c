"""The test service for Python. README.md describes it.

Its steps are coroutines. With a synchronous library, they never suspend.
"""

import asyncio
import contextlib
import functools
import inspect
import multiprocessing
import os
import re
import sys
import threading
import time
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from uuid import UUID

import psycopg
from events import Batch, Discard, Event, RetryAfter, Worker, cancel, connect, emit, schedule, serve

LIBRARY = os.getenv("LIBRARY", "psycopg")
IS_ASYNC = "async" in LIBRARY
URL = os.getenv("EMBEDDED_URL") or os.environ["DATABASE_URL"]
VALUES = {
    "due_on": date(2027, 3, 1),
    "due_at": datetime.fromisoformat("2027-03-01T00:00"),
    "note": "paid",
    "details": {"total": 30},
}
background = set()


class Raw(Exception):
    def __repr__(self):
        return "a\0b\ud83d'\\"


async def resolved(value):
    return await value if inspect.isawaitable(value) else value


async def within(block, work):
    if IS_ASYNC:
        async with block as value:
            return await work(value)
    with block as value:
        return await work(value)


def run_blocking(coroutine):
    with contextlib.suppress(StopIteration):
        coroutine.send(None)


class Psycopg:
    def options(self):
        return {"url": os.getenv("EMBEDDED_URL")}

    async def sql(self, db, text):
        await resolved(db.execute(text))

    async def inner(self, db, work):
        await within(db.transaction(), work)

    async def connection(self, db):
        return db

    async def store(self, db, caller):
        row = [caller, *(VALUES | {"details": psycopg.types.json.Jsonb(VALUES["details"])}).values()]
        await resolved(db.execute("INSERT INTO stored VALUES (%s, %s, %s, %s, %s)", row))

    async def store_as_service(self):
        with connect(URL) as db:
            await self.store(db, "service")


class SqlAlchemy:
    def __init__(self):
        import sqlalchemy as sa
        from sqlalchemy import orm
        from sqlalchemy.dialects.postgresql import JSONB
        from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

        driver = {"sqlalchemy-psycopg2": "psycopg2", "sqlalchemy-asyncpg": "asyncpg"}.get(LIBRARY, "psycopg")
        # These are SQLAlchemy's documented settings for PgBouncer. The worker must not need the pool's only connection.
        arguments = {"psycopg": {"prepare_threshold": None}, "psycopg2": {}}.get(driver)
        if arguments is None:
            arguments = {"statement_cache_size": 0, "prepared_statement_cache_size": 0}
            arguments["prepared_statement_name_func"] = lambda: f"s{os.urandom(8).hex()}"
        options = {"connect_args": arguments, "pool_size": 1, "max_overflow": 0}
        if os.getenv("NULL_POOL"):
            names = {name: it for name, it in arguments.items() if name == "prepared_statement_name_func"}
            options = {"connect_args": names, "poolclass": sa.NullPool}
        if level := os.getenv("ISOLATION"):
            options["isolation_level"] = level
        url = URL.replace("postgresql:", f"postgresql+{driver}:")
        engine = (create_async_engine if IS_ASYNC else sa.create_engine)(url, **options)
        self.sessions = (async_sessionmaker if IS_ASYNC else orm.sessionmaker)(engine)
        self.text = sa.text

        @sa.event.listens_for(engine.sync_engine if IS_ASYNC else engine, "connect")
        def prepare(connection, _):
            connection.cursor().execute(os.getenv("CONNECT_SQL", "SELECT 1"))
            connection.commit()

        if begin_sql := os.getenv("BEGIN_SQL"):
            sa.event.listen(
                engine.sync_engine if IS_ASYNC else engine, "begin", lambda db: db.exec_driver_sql(begin_sql)
            )

        @sa.event.listens_for(orm.Session, "after_commit")
        def run_jobs(session):
            for text in session.info.get("jobs", []):
                with connect(URL) as job:
                    job.execute(text)

        class Stored(orm.declarative_base()):
            __tablename__ = "stored"
            caller = sa.Column(sa.Text, primary_key=True)
            due_on, due_at = sa.Column(sa.Date), sa.Column(sa.DateTime)
            note, details = sa.Column(sa.Text), sa.Column(JSONB)

        self.model = Stored

    def options(self):
        return {"sessions": self.sessions}

    async def sql(self, session, text):
        await resolved(session.execute(self.text(text.replace(":", r"\:"))))

    async def inner(self, session, work):
        """A session has no nested commits, so the outermost block commits the earlier work first."""
        if session.info.get("is_in_block"):
            return await within(session.begin_nested(), work)
        await resolved(session.commit())
        session.info["is_in_block"] = True
        try:
            return await within(session.begin(), work)
        finally:
            session.info["is_in_block"] = False

    async def connection(self, session):
        return await resolved(session.connection())

    async def store(self, session, caller):
        session.add(self.model(caller=caller, **VALUES))

    async def store_as_service(self):
        await within(self.sessions.begin(), lambda session: self.store(session, "service"))


library = SqlAlchemy() if LIBRARY.startswith("sqlalchemy") else Psycopg()


async def wait_for_release():
    while True:
        with contextlib.suppress(asyncio.CancelledError if IS_ASYNC else BaseException):
            while not os.path.exists(os.environ["RELEASE_FILE"]):
                await resolved((asyncio if IS_ASYNC else time).sleep(0.05))
            return


async def run_late(db, text):
    await resolved((asyncio if IS_ASYNC else time).sleep(0.3))
    try:
        await library.sql(db, text)
        print("accepted", file=sys.stderr, flush=True)
    except Exception:  # noqa: BLE001 (Each library has its own errors.)
        print("refused", file=sys.stderr, flush=True)


async def remind(db, key):
    in_an_hour = datetime.now(UTC) + timedelta(hours=1)
    await resolved(schedule(db, "reminder", key, "Kept", {"a": 1}, in_an_hour, new_trace=True))
    await resolved(schedule(db, "reminder", key, "Cancelled", {}, timedelta(hours=1)))
    results = [await resolved(cancel(db, "reminder", key, "Cancelled")) for _ in range(2)]
    await resolved(emit(db, "invoice", key, "Reminded", results))


def fork():
    """The signal that ends a forked child must not stop the worker."""
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[3600])
    child.start()
    child.terminate()
    child.join()


async def run_step(db, step, event):
    match step["do"]:
        case "sql":
            await library.sql(db, step["text"])
        case "inner":
            await library.inner(db, lambda _: run(db, step["steps"], event))
        case "try":
            with contextlib.suppress(Exception):
                await run(db, step["steps"], event)
        case "fail":
            raise Raw
        case "commit" | "rollback" as name:
            await resolved(getattr(await library.connection(db), name)())
        case "later":
            raise RetryAfter(step["seconds"], whole_type=step.get("wholeType", False))
        case "never":
            raise Discard(step["reason"])
        case "late" if IS_ASYNC:
            background.add(asyncio.create_task(run_late(db, step["text"])))
        case "late":
            threading.Thread(target=run_blocking, args=[run_late(db, step["text"])]).start()
        case "hang":
            await wait_for_release()
            with contextlib.suppress(Exception):
                await library.sql(db, step["text"])
            print("released", file=sys.stderr, flush=True)
        case "freeze":
            re.match("(a+)+b", "a" * 100)
        case "block":
            threading.Event().wait(step["seconds"])
        case "fork":
            fork()
        case "exit":
            sys.exit(0)
        case "after-commit":
            db.info.setdefault("jobs", []).append(step["text"])
        case "elsewhere":
            with connect(step["url"]) as other, other.transaction():
                emit(other, "invoice", 1, "Elsewhere", {})
        case "values":
            await library.store_as_service()
            await library.store(db, "handler")
        case "send":
            payload = {"id": UUID(int=7), "total": Decimal("9.90"), "at": event["sent_at"]}
            await resolved(emit(db, "invoice", 42, "Sent", payload))
        case "remind":
            await remind(db, event["key"])


async def run(db, steps, event):
    for step in steps:
        if not (step.get("once") and event["attempts"]):
            await run_step(db, step, event)


async def run_event(db, event):
    await run(db, event["data"]["steps"], event)


async def run_batch(db, events):
    for event in events:
        await run_event(db, event)


async def reply(db, event):
    await resolved(emit(db, "invoice", event["key"], "InvoiceCreated", event["data"]))


@dataclass
class Recipient:
    account: int


@dataclass
class Transfer:
    to: Recipient


async def transfer(db, event: Event[Transfer]):
    delivery = "redelivery" if event["is_redelivery"] else "first"
    await library.sql(db, f"INSERT INTO effects (name) VALUES ('{event['data'].to.account}:{delivery}')")


def as_handler(function):
    return function if IS_ASYNC else functools.wraps(function)(lambda db, event: run_blocking(function(db, event)))


async def share_event_loop(worker):
    async with worker:
        await wait_for_release()


handlers = {
    "Run": as_handler(run_event),
    "Batch": Batch(as_handler(run_batch), size=int(os.getenv("BATCH_SIZE", "10"))),
    "OrderPlaced": as_handler(reply),
}
if os.getenv("TYPED"):
    handlers["Typed"] = as_handler(transfer)
options = library.options() | {
    "concurrency": int(os.getenv("CONCURRENCY", "1")),
    "time_limit": float(os.getenv("TIME_LIMIT", "60")),
    "given_up": os.getenv("GIVEN_UP", "").split(),
}
if not os.getenv("EMBEDDED_URL"):
    serve("invoices", handlers, **options)
    sys.exit()
if IS_ASYNC:
    asyncio.run(share_event_loop(Worker(handlers, schema="public", ends_process=True, **options)))
else:
    with Worker(handlers, schema="public", ends_process=True, **options):
        run_blocking(wait_for_release())
print("stopped", file=sys.stderr, flush=True)
