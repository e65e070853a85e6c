"""Each test fails if a library's release changes something that `_internals` uses.

DATABASE_URL must name a database. The tests change nothing in it.
"""

import asyncio
import os
import socket

import asyncpg
import dj_database_url
import django
import psycopg
import pytest
import sqlalchemy
from django.conf import settings
from django.db import connection, connections, transaction
from opentelemetry.instrumentation.utils import is_instrumentation_enabled
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

from pillion_worker import _internals
from pillion_worker._trace_context import untraced


def url(driver=""):
    return os.environ["DATABASE_URL"].replace("postgresql:", f"postgresql{driver}:")


@pytest.fixture
def engine():
    engine = sqlalchemy.create_engine(url("+psycopg"))
    yield engine
    engine.dispose()


@pytest.fixture(scope="module")
def with_django():
    database = dj_database_url.parse(url()) | {"OPTIONS": {"pool": True}}
    settings.configure(DATABASES={"default": database})
    django.setup()
    _internals.django_bypass_pool(connections["default"])
    yield
    connections.close_all()


def test_instrumentations_are_suppressed():
    with untraced():
        assert not is_instrumentation_enabled()
    assert is_instrumentation_enabled()


def test_asyncpg_has_a_socket():
    async def check():
        db = await asyncpg.connect(url())
        descriptor = socket.dup(_internals.asyncpg_file_descriptor(db))
        with socket.socket(fileno=descriptor) as duplicate:
            port = await db.fetchval("SELECT inet_client_port()")
            assert duplicate.getsockname()[1] == port
        await db.close()

    asyncio.run(check())


def test_the_methods_of_a_psycopg_connection_can_be_replaced():
    calls = []
    with psycopg.connect(url()) as db:
        with _internals.replaced_methods(db, commit=lambda: calls.append("commit")):
            db.commit()
        db.commit()
    assert calls == ["commit"]


def test_an_async_session_calls_the_replaced_methods_of_its_session():
    async def check():
        session, calls = AsyncSession(), []
        names = ["commit", "rollback", "close", "reset"]
        methods = {name: lambda name=name: calls.append(name) for name in names}
        with _internals.replaced_methods(session.sync_session, **methods):
            for name in names:
                await getattr(session, name)()
        assert calls == names

    asyncio.run(check())


def test_a_session_calls_its_replaced_get_bind(engine):
    with engine.connect() as chosen, orm.Session() as session:
        replaced = _internals.replaced_methods(session, get_bind=lambda **_: chosen)
        with replaced:
            assert session.execute(sqlalchemy.text("SELECT 1")).scalar() == 1


def test_the_hook_before_commit_can_be_called_alone():
    session, calls = orm.Session(), []
    for hook in ["before_commit", "after_commit"]:
        sqlalchemy.event.listen(session, hook, lambda _, hook=hook: calls.append(hook))
    _internals.sqlalchemy_call_before_commit(session)
    assert calls == ["before_commit"]


def test_a_session_shows_that_it_is_flushing(engine):
    class Row(orm.declarative_base()):
        __tablename__ = "flushed"
        __table_args__ = ({"prefixes": ["TEMPORARY"]},)
        id = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)

    with orm.Session(engine) as session:
        seen = [_internals.sqlalchemy_is_flushing(session)]

        @sqlalchemy.event.listens_for(session, "after_flush")
        def note(*_):
            seen.append(_internals.sqlalchemy_is_flushing(session))

        Row.__table__.create(session.connection())
        session.add(Row(id=1))
        session.flush()
    assert seen == [False, True]


def test_a_connection_of_another_pool_has_the_engines_hooks(engine):
    begun = []
    sqlalchemy.event.listen(engine, "begin", begun.append)
    pool = engine.pool.recreate()
    with _internals.sqlalchemy_connection(engine, pool.connect()) as own:
        assert own.exec_driver_sql("SELECT 1").scalar() == 1
        assert (begun, engine.pool.checkedout()) == ([own], 0)
    pool.dispose()


def test_sqlalchemy_can_be_kept_from_naming_asyncpgs_statements():
    async def check():
        engine = create_async_engine(url("+asyncpg"), poolclass=sqlalchemy.NullPool)
        count = "SELECT count(*) FROM pg_prepared_statements WHERE statement ~ 'count'"
        async with engine.connect() as db:
            dbapi = (await db.get_raw_connection()).dbapi_connection
            assert _internals.sqlalchemy_caches_asyncpg_statements(dbapi)
            _internals.sqlalchemy_use_unnamed_asyncpg_statements(dbapi)
            assert not _internals.sqlalchemy_caches_asyncpg_statements(dbapi)
            for _ in range(2):
                assert (await db.exec_driver_sql(count)).scalar() == 0

    asyncio.run(check())


def test_a_connection_of_django_bypasses_its_pool(with_django):
    assert connection.pool is None
    assert settings.DATABASES["default"]["OPTIONS"] == {"pool": True}


def test_a_durable_block_of_django_can_be_nested(with_django):
    outer = transaction.atomic()
    _internals.django_allow_durable_blocks_inside(outer)
    with outer, transaction.atomic(durable=True):
        assert connection.in_atomic_block


def test_django_calls_the_replaced_methods_of_its_connection(with_django):
    calls = []
    with _internals.replaced_methods(
        connections["default"], commit=lambda: calls.append("commit")
    ):
        transaction.commit()
    assert calls == ["commit"]
