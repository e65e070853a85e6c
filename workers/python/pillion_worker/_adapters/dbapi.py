"""Sends with a connection or cursor of psycopg or psycopg2, or with a wrapper of one."""

import inspect
from typing import Any

from .._coroutines import resolved
from .._outbox import Query
from .base import NoTransaction, Sender

_IN_TRANSACTION = 2  # This is libpq's status PQTRANS_INTRANS.


def reports_transaction(connection: Any) -> bool:
    if getattr(connection, "autocommit", None) is False:
        return True
    info = getattr(connection, "info", None)
    return getattr(info, "transaction_status", None) == _IN_TRANSACTION


class DbApiSender(Sender):
    def __init__(self, db: Any) -> None:
        # A pool has neither method.
        if not hasattr(db, "execute") and not hasattr(db, "cursor"):
            raise NoTransaction
        self._db = db
        execute = getattr(db, "execute", None)
        self.is_async = hasattr(db, "__aenter__") or inspect.iscoroutinefunction(
            execute
        )

    async def connection(self) -> Any:
        return getattr(self._db, "connection", self._db)

    def reports_transaction(self, connection: Any) -> bool:
        return reports_transaction(connection)

    async def run(self, query: Query) -> bool | None:
        cursor = self._db if hasattr(self._db, "execute") else self._db.cursor()
        result = await resolved(cursor.execute(query.sql, query.parameters)) or cursor
        if query.is_question:
            return await resolved(result.fetchone()) is not None
        return None
