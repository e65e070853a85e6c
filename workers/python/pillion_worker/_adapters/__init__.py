"""One module for each driver or ORM. A module is imported only if its library is used."""

from typing import Any

from .base import Driver, Sender
from .dbapi import DbApiSender


def sender_for(db: Any) -> Sender:
    libraries = _libraries(db)
    # The raw connections of SQLAlchemy behave like a driver's.
    if "sqlalchemy" in libraries and not hasattr(db, "cursor"):
        from .sqlalchemy_sender import SqlAlchemySender

        return SqlAlchemySender(db)
    if hasattr(db, "fetchrow"):
        from .asyncpg import AsyncpgSender

        return AsyncpgSender(db)
    return DbApiSender(db)


def driver_for(connection: Any) -> Driver:
    """Returns the driver of a connection that an ORM has opened."""
    libraries = _libraries(connection)
    if "asyncpg" in libraries:
        from .asyncpg import Asyncpg

        return Asyncpg(connection)
    if "psycopg2" in libraries:
        from .psycopg2 import Psycopg2

        return Psycopg2(connection)
    if "psycopg" in libraries:
        from .psycopg import Psycopg

        return Psycopg(connection)
    raise TypeError("the database's driver must be psycopg, psycopg2 or asyncpg")


def _libraries(value: object) -> set[str]:
    return {base.__module__.partition(".")[0] for base in value.__class__.__mro__}
