"""asyncpg, for sending and as the driver of SQLAlchemy."""

import asyncio
from contextlib import suppress
from typing import Any

from .._event import Row
from .._internals import asyncpg_file_descriptor
from .._outbox import Query
from .base import CHANNEL, Driver, Sender


class AsyncpgSender(Sender):
    is_async = True

    def __init__(self, db: Any) -> None:
        self._db = db

    async def connection(self) -> Any:
        return self._db

    def reports_transaction(self, connection: Any) -> bool:
        # A pool lacks the method.
        is_connection = hasattr(connection, "is_in_transaction")
        return is_connection and connection.is_in_transaction() is True

    async def run(self, query: Query) -> bool | None:
        numbers = range(1, len(query.parameters) + 1)
        sql = query.sql % tuple(f"${number}" for number in numbers)
        row = await self._db.fetchrow(sql, *query.parameters)
        return row is not None if query.is_question else None


class Asyncpg(Driver):
    def __init__(self, raw: Any) -> None:
        super().__init__(raw)
        self._notified = asyncio.Event()

    def backend_pid(self) -> int:
        return int(self.raw.get_server_pid())

    def file_descriptor(self) -> int:
        return asyncpg_file_descriptor(self.raw)

    def is_in_transaction(self) -> bool:
        return bool(self.raw.is_closed() or self.raw.is_in_transaction())

    async def query(self, sql: str) -> list[Row]:
        """The statement is unnamed, because a pooler may not keep prepared ones."""
        statement = await self.raw.prepare(sql, name="")
        return [dict(row) for row in await statement.fetch()]

    async def execute(self, sql: str) -> None:
        await self.raw.execute(sql)

    async def query_alone(self, sql: str) -> list[Row]:
        async with self.raw.transaction(isolation="read_committed"):
            return await self.query(sql)

    async def listen(self) -> None:
        await self.raw.add_listener(CHANNEL, lambda *_: self._notified.set())

    async def wait_for_notification(self, seconds: float) -> bool:
        with suppress(TimeoutError):
            await asyncio.wait_for(self._notified.wait(), seconds)
        has_arrived = self._notified.is_set()
        self._notified.clear()
        return has_arrived

    async def close(self) -> None:
        self.raw.terminate()
