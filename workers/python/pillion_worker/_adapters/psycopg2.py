# mypy: disable-error-code="import-not-found, import-untyped"
"""psycopg2, as the driver of SQLAlchemy or Django."""

import selectors

from psycopg2 import extensions

from .._event import Row
from .base import Driver


class Psycopg2(Driver):
    async def query(self, sql: str) -> list[Row]:
        # Unlike the connection's own cursors, this one has no instrumentation.
        with extensions.cursor(self.raw) as cursor:
            cursor.execute(sql)
            if not cursor.description:
                return []
            names = [column.name for column in cursor.description]
            return [dict(zip(names, row, strict=True)) for row in cursor]

    async def wait_for_notification(self, seconds: float) -> bool:
        if not self.raw.notifies:
            with selectors.DefaultSelector() as selector:
                selector.register(self.raw, selectors.EVENT_READ)
                selector.select(seconds)
            self.raw.poll()
        has_arrived = bool(self.raw.notifies)
        self.raw.notifies.clear()
        return has_arrived
