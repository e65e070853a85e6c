import asyncio
import contextlib
import dataclasses
import enum
import gc
import inspect
import math
import os
import unittest
from datetime import UTC, date, datetime
from decimal import Decimal
from uuid import UUID, uuid4

import asyncpg
import psycopg
import psycopg2
import psycopg_pool
import pydantic
import pytest
import sqlalchemy
from events import cancel, connect, emit, schedule
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

URL = os.environ["DATABASE_URL"]
engine = sqlalchemy.create_engine(
    URL.replace("postgresql:", "postgresql+psycopg:"), connect_args={"prepare_threshold": None}
)
# PgBouncer may not keep prepared statements.
ASYNCPG = {"statement_cache_size": 0}
async_engine = create_async_engine(
    URL.replace("postgresql:", "postgresql+asyncpg:"),
    poolclass=sqlalchemy.NullPool,
    connect_args={"prepared_statement_name_func": lambda: str(uuid4()), **ASYNCPG},
)
async_psycopg_engine = create_async_engine(engine.url, poolclass=sqlalchemy.NullPool)


class Rollback(Exception):
    pass


class Kind(enum.Enum):
    SENT = "Sent"


class Invoice(pydantic.BaseModel):
    total: Decimal
    due: date = pydantic.Field(alias="dueOn")


class Measurement(pydantic.BaseModel):
    value: float = 0
    details: dict = {}


class Wrapper:
    """A service's own layer, which hides its driver's state."""

    def __init__(self, db):
        self.execute = db.execute


@dataclasses.dataclass
class Line:
    product: UUID
    kind: Kind


class Order(orm.declarative_base()):
    __tablename__ = "orders"
    id = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)


class RoutingSession(orm.Session):
    def get_bind(self, mapper=None, *, clause=None, **options):
        assert isinstance(clause, sqlalchemy.TextClause), "this would open a connection to a replica"
        return engine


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
        async with asyncpg.create_pool(URL, min_size=1, **ASYNCPG) as pool, pool.acquire() as db, db.transaction():
            await send(db, "asyncpg", commits)


async def send_in_less_obvious_transactions(commits):
    with contextlib.suppress(Rollback), connect() as db, db.transaction():
        await send(db, "psycopg block", commits)
    with contextlib.suppress(Rollback), connect() as db, db.transaction(), db.cursor() as cursor:
        await send(cursor, "psycopg cursor", commits)
    with contextlib.suppress(Rollback), connect() as db, db.transaction():
        await send(Wrapper(db), "wrapper", commits)
    # Despite autocommit, this block begins a transaction with its first statement.
    with contextlib.suppress(Rollback), connect_psycopg2_with_autocommit() as db:
        await send(db, "psycopg2 block", commits)
    with contextlib.suppress(Rollback), orm.Session(engine) as db:
        await send(db, "sqlalchemy lazy", commits)
        db.commit()
    with contextlib.suppress(Rollback), RoutingSession() as db, db.begin():
        await send(db, "sqlalchemy routing", commits)
    scoped = orm.scoped_session(orm.sessionmaker(engine))
    with contextlib.suppress(Rollback), scoped():
        await send(scoped, "sqlalchemy scoped", commits)
        scoped.commit()
    with contextlib.suppress(Rollback):
        async with AsyncSession(async_engine) as db:
            await send(db, "sqlalchemy lazy async", commits)
            await db.commit()
    with contextlib.suppress(Rollback):
        async with async_psycopg_engine.connect() as db:
            await send(db, "sqlalchemy async connection", commits)
            await db.commit()


def connect_psycopg2_with_autocommit():
    db = psycopg2.connect(URL)
    db.autocommit = True
    return db


async def send_outside(db, name):
    operations = {
        "emit": lambda: emit(db, "order", "refused", "Sent", {}),
        "schedule": lambda: schedule(db, "order", "refused", "Scheduled", {}, "1 hour"),
        "cancel": lambda: cancel(db, "order", "refused", "Kept"),
    }
    for operation, call in operations.items():
        try:
            await resolved(call())
        except RuntimeError as error:
            assert "need a transaction" in str(error), error
            print(f"refused: {operation} with {name}")


async def send_outside_with_each_library():
    with connect() as db:
        await send_outside(db, "connect")
        await send_outside(db.cursor(), "psycopg cursor")
        await send_outside(Wrapper(db), "wrapper")
    async with await psycopg.AsyncConnection.connect(URL, autocommit=True, prepare_threshold=None) as db:
        await send_outside(db, "psycopg async")
    await send_outside(connect_psycopg2_with_autocommit(), "psycopg2")
    async with asyncpg.create_pool(URL, min_size=1, **ASYNCPG) as pool, pool.acquire() as db:
        await send_outside(pool, "asyncpg pool")
        await send_outside(db, "asyncpg")
    # SQLAlchemy's own `begin` sends nothing at this level.
    autocommit = engine.execution_options(isolation_level="AUTOCOMMIT")
    with autocommit.begin() as db:
        await send_outside(db, "sqlalchemy connection")
    with orm.Session(autocommit) as db, db.begin():
        await send_outside(db, "sqlalchemy session")
    async with AsyncSession(async_psycopg_engine.execution_options(isolation_level="AUTOCOMMIT")) as db:
        await send_outside(db, "sqlalchemy async")
    await send_outside(engine, "sqlalchemy engine")
    with psycopg_pool.ConnectionPool(URL, open=True) as pool:
        await send_outside(pool, "psycopg pool")


def send_invalid_values():
    """The transaction commits, which shows that a refusal has neither sent anything nor aborted it."""
    payloads = {
        "NaN": math.nan,
        "infinity": {"total": [-math.inf]},
        "object": object(),
        "NaN in a model": Measurement(value=math.nan),
        "NaN in a model's dict": Measurement(details={"ratios": (1.5, math.nan)}),
    }
    with connect() as db, db.transaction():
        for name, payload in payloads.items():
            try:
                emit(db, "order", "refused", "Sent", payload)
            except TypeError, ValueError:
                print(f"refused: {name}")
        db.execute("SELECT")


async def send_without_await():
    """Each order must commit together with its event, or not at all."""
    with connect() as db:
        db.execute("CREATE TABLE placed (name text)")
    insert = "INSERT INTO placed VALUES ('{}')"
    async with await psycopg.AsyncConnection.connect(URL) as db:
        emit(db, "order", "psycopg", "Unawaited", {})
        emit(db, "order", "psycopg", "Unawaited", {})
        await db.execute(insert.format("psycopg"))
    db = await asyncpg.connect(URL, **ASYNCPG)
    with contextlib.suppress(asyncpg.InterfaceError):
        async with db.transaction():
            await db.execute(insert.format("asyncpg"))
            emit(db, "order", "asyncpg", "Unawaited", {})
    db.terminate()

    pooled_engine = create_async_engine(engine.url, connect_args={"prepare_threshold": None})
    for db in [AsyncSession(async_engine), pooled_engine.connect()]:
        with pytest.raises(RuntimeError, match="has not awaited"):
            async with db:
                await db.execute(sqlalchemy.text(insert.format("sqlalchemy")))
                emit(db, "order", "sqlalchemy", "Unawaited", {})
                await db.commit()
    # The next user of the same connection commits.
    async with pooled_engine.begin() as db:
        await db.execute(sqlalchemy.text("SELECT"))

    with connect() as db:
        sent = db.execute(
            "DELETE FROM pillion.outbox WHERE type = 'Unawaited' RETURNING aggregateid AS name"
        ).fetchall()
        assert sent == db.execute("TABLE placed").fetchall() * 2 == [{"name": "psycopg"}] * 2, sent


def send_after_the_commit():
    with unittest.TestCase().assertLogs("events", "ERROR") as logs:
        for end in ["commit", "rollback", "close"]:
            with orm.Session(engine) as db:
                db.commit()
                cancel(db, "order", "nothing", "Kept")
                getattr(db, end)()
            gc.collect()
    assert ["closed without a commit" in line for line in logs.output] == [True], logs.output


def check_payloads_from_a_flush_hook():
    """Nothing of this commits."""
    at = datetime(2027, 3, 1, tzinfo=UTC)
    payload = [Invoice(total=Decimal("9.90"), dueOn=at.date()), Line(UUID(int=7), Kind.SENT), at, Decimal("0.10")]
    with orm.Session(engine) as db:
        Order.__table__.create(db.connection())
        sqlalchemy.event.listen(db, "after_flush", lambda *_: emit(db, "order", 42, "Flushed", payload))
        db.add(Order(id=42))
        db.flush()
        sent = db.execute(
            sqlalchemy.text("SELECT aggregateid, payload FROM pillion.outbox WHERE type = 'Flushed'")
        ).all()
    line = {"product": "00000000-0000-0000-0000-000000000007", "kind": "Sent"}
    assert sent == [("42", [{"total": "9.90", "dueOn": "2027-03-01"}, line, "2027-03-01T00:00:00+00:00", "0.10"])], sent


for commits in (True, False):
    asyncio.run(send_with_each_library(commits))
    asyncio.run(send_in_less_obvious_transactions(commits))
asyncio.run(send_without_await())
send_after_the_commit()
send_invalid_values()
asyncio.run(send_outside_with_each_library())
check_payloads_from_a_flush_hook()
