# mypy: disable-error-code="import-not-found, import-untyped"
"""psycopg2, as the driver of SQLAlchemy or Django."""

import selectors
from contextlib import AbstractContextManager
from typing import Any

from psycopg2 import extensions

from .._event import Row
from .._guard import Guard
from .base import Driver
from .cursors import guarded_cursors


class Psycopg2(Driver):
    async def query(self, sql: str) -> list[Row]:
        # Unlike the connection's own cursors, this one has no instrumentation.
        with extensions.cursor(self.raw) as cursor:
            cursor.execute(sql)
            if not cursor.description:
                return []
            names = [column.name for column in cursor.description]
            return [dict(zip(names, row, strict=True)) for row in cursor]

    def guarded(self, guard: Guard) -> AbstractContextManager[None]:
        def translate(cursor: Any, query: Any) -> Any:
            if isinstance(query, bytes):
                # Functions such as `execute_values` have inserted the values already.
                guard.check()
                return query
            text = query if isinstance(query, str) else query.as_string(cursor)
            return guard.translate(text)

        factory = self.raw.cursor_factory or extensions.cursor
        return guarded_cursors(self.raw, factory, translate)

    async def wait_for_notification(self, seconds: float) -> bool:
        if not self.raw.notifies:
            with selectors.DefaultSelector() as selector:
                selector.register(self.raw, selectors.EVENT_READ)
                selector.select(seconds)
            self.raw.poll()
        has_arrived = bool(self.raw.notifies)
        self.raw.notifies.clear()
        return has_arrived
