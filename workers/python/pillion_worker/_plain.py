# mypy: disable-error-code="import-not-found"
"""Connections and transactions for a service that uses psycopg without an ORM."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any
from weakref import WeakKeyDictionary

from ._trace_context import span, trace_context, untraced

# A service that uses SQLAlchemy or Django may have another driver.
with suppress(ImportError):
    import psycopg

type Database = psycopg.Connection[dict[str, Any]]
type AsyncDatabase = psycopg.AsyncConnection[dict[str, Any]]

_schemas: WeakKeyDictionary[object, str] = WeakKeyDictionary()


def connect(url: str | None = None, schema: str | None = None) -> Database:
    """Connects to `url` or DATABASE_URL. The connection's events use `schema`."""
    from ._adapters.psycopg import connection_options

    db: Database = psycopg.connect(**connection_options(url))
    if schema:
        _schemas[db] = schema
    return db


@contextmanager
def transaction(db: Database, span_name: str) -> Iterator[None]:
    """A transaction outside a handler. Its events continue the trace of its span."""
    with span(span_name), db.transaction():
        share_trace_context(db)
        yield
        # This fails after an ignored SQL error, whereas COMMIT would silently roll back.
        with untraced():
            db.execute("SELECT")


def share_trace_context(db: Database) -> None:
    """Makes the current span the parent of the events that `db` sends in plain SQL."""
    if lines := trace_context():
        with untraced():
            db.execute("SELECT set_config('pillion.taken_context', %s, true)", [lines])


def schema_of_connection(db: object) -> str | None:
    if not _schemas:
        return None
    connection = db.connection if isinstance(db, psycopg.Cursor) else db
    is_known = isinstance(connection, psycopg.Connection)
    return _schemas.get(connection) if is_known else None
