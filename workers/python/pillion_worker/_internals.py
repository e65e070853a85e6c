"""Everything that this package uses of other libraries without their documentation.

`tests/test_internals.py` fails if a release changes one of these. The rest of the
package uses only public APIs.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

# OpenTelemetry's instrumentations skip a call whose context has this key.
SUPPRESS_INSTRUMENTATION = "suppress_instrumentation"


@contextmanager
def replaced_methods(target: object, **methods: Callable[..., Any]) -> Iterator[None]:
    """Replaces methods of one object, because no hook can cancel their effect.

    That object is SQLAlchemy's session, or a connection of Django or psycopg 3.
    """
    vars(target).update(methods)
    try:
        yield
    finally:
        for name in methods:
            del vars(target)[name]


def asyncpg_file_descriptor(connection: Any) -> int:
    """asyncpg's own `terminate` works only on the thread of its event loop."""
    return int(connection._transport.get_extra_info("socket").fileno())


def sqlalchemy_is_flushing(session: object) -> bool:
    """A session refuses a flush from one of its own flush hooks."""
    return bool(getattr(session, "_flushing", False))


def sqlalchemy_call_before_commit(session: Any) -> None:
    """Calls those hooks without the session's `commit`, which also calls `after_commit`."""
    session.dispatch.before_commit(session)


def sqlalchemy_connection(engine: Any, pooled: object) -> Any:
    """Returns a connection of the engine that comes from another pool than its own."""
    import sqlalchemy  # type: ignore[import-not-found, unused-ignore]

    connection: Any = sqlalchemy.Connection
    return connection(engine, pooled)


def sqlalchemy_caches_asyncpg_statements(dbapi_connection: Any) -> bool:
    return dbapi_connection._prepared_statement_cache is not None


def sqlalchemy_use_unnamed_asyncpg_statements(dbapi_connection: Any) -> None:
    """The options with these names can be given only to the whole engine."""
    dbapi_connection._prepared_statement_cache = None
    dbapi_connection._prepared_statement_name_func = lambda: ""


def django_allow_durable_blocks_inside(atomic: Any) -> None:
    """Marks the block as Django's TestCase marks its own."""
    atomic._from_testcase = True


def django_bypass_pool(connection: Any) -> None:
    """Changes the settings of this thread's connection, and of no other."""
    settings = connection.settings_dict
    options = {name: it for name, it in settings["OPTIONS"].items() if name != "pool"}
    connection.settings_dict = settings | {"OPTIONS": options}
