# mypy: disable-error-code="import-not-found"
"""psycopg 3. Without an ORM, the worker owns the transaction."""

import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

import psycopg

from .._attempt import Attempt
from .._coroutines import resolved
from .._event import Row
from .._guard import Guard
from .._internals import replaced_methods
from .._trace_context import untraced
from .base import Connection, Driver, error_context, explaining_finish
from .cursors import guarded_cursors
from .psycopg_lending import lend, translate


def connection_options(url: str | None) -> dict[str, Any]:
    """Accepts SQLAlchemy's URLs too.

    An error does not quote the URL, as libpq's would, because it has the password.
    """
    url = url or os.environ.get("DATABASE_URL")
    if not url:
        raise ValueError("there is no database. Set DATABASE_URL, or pass a URL")
    url = re.sub(r"^(postgres\w*)\+\w+:", r"\1:", url)
    url = re.sub(r"(?<=[?&])ssl=(?!true)", "sslmode=", url)
    options: dict[str, Any] | None = None
    with suppress(psycopg.Error):
        options = psycopg.conninfo.conninfo_to_dict(url)
    # An unescaped character moves a part of the password into the host or the port.
    if (
        options is None
        or "@" in options.get("host", "")[1:]
        or re.search(r"[^\d,]", options.get("port", ""))
    ):
        raise ValueError(
            "the database URL is invalid. Write "
            "postgresql://USER:PASSWORD@HOST:PORT/DATABASE with libpq's parameters, "
            "and percent-encode the password's special characters"
        )
    return {
        "connect_timeout": 10,
        "keepalives_idle": 15,
        "tcp_user_timeout": 45_000,
        **options,
        "autocommit": True,
        "row_factory": psycopg.rows.dict_row,
        "prepare_threshold": None,  # PgBouncer may not keep prepared statements.
    }


class Psycopg(Driver):
    def __init__(self, raw: Any) -> None:
        super().__init__(raw)
        self._is_async = isinstance(raw, psycopg.AsyncConnection)
        # Unlike the connection's own cursors, this one has no instrumentation.
        cursor = psycopg.AsyncCursor if self._is_async else psycopg.Cursor
        self._cursor: Any = cursor(raw, row_factory=psycopg.rows.dict_row)

    def is_in_transaction(self) -> bool:
        return bool(self.raw.pgconn.transaction_status != 0)

    async def query(self, sql: str) -> list[Row]:
        cursor = self._cursor
        await resolved(cursor.execute(sql, prepare=False))
        while cursor.nextset():
            pass
        return await resolved(cursor.fetchall()) if cursor.pgresult.ntuples else []

    async def finish(self, sql: str) -> None:
        """psycopg follows the server's status, so its own commit then sends nothing."""
        await self.execute(f"{sql}; COMMIT")

    @contextmanager
    def guarded(self, guard: Guard) -> Iterator[None]:
        raw, refuse = self.raw, guard.refuse_end
        with (
            replaced_methods(raw, commit=refuse, rollback=refuse),
            guarded_cursors(raw, raw.cursor_factory, partial(translate, guard)),
        ):
            yield

    async def wait_for_notification(self, seconds: float) -> bool:
        notifications = self.raw.notifies(timeout=seconds, stop_after=1)
        if self._is_async:
            return bool([notification async for notification in notifications])
        return bool(list(notifications))


class PsycopgConnection(Connection):
    has_hooks = False

    def __init__(self, options: dict[str, Any], is_async: bool) -> None:
        self._options = options
        self._is_async = is_async

    async def connect(self) -> None:
        connect = psycopg.AsyncConnection.connect if self._is_async else psycopg.connect
        self.attach(Psycopg(await resolved(connect(**self._options))))
        self.host = self.driver.raw.info.host

    async def take(self) -> list[Row]:
        return await self.driver.query(f"BEGIN; {self.session.take_sql}")

    async def commit_empty_take(self) -> None:
        await self.driver.execute("COMMIT")

    async def handle(
        self, attempt: Attempt, takes_next: Callable[[], bool]
    ) -> list[Row] | None:
        attempt.lent = lend(self.driver.raw, attempt.guard)
        await attempt.call(attempt.lent)
        sql = f"{attempt.finish()}; COMMIT"
        rows = None
        with untraced(), explaining_finish(attempt.guard):
            if takes_next():
                rows = await self._commit_and_take(sql)
            else:
                await self.driver.execute(sql)
        attempt.note_commit()
        return rows

    async def rollback(self) -> None:
        # A handler cannot release a session's advisory lock after an SQL error.
        await self.driver.execute("ROLLBACK; SELECT pg_advisory_unlock_all()")

    async def _commit_and_take(self, sql: str) -> list[Row] | None:
        try:
            return await self.driver.query(f"{sql}; BEGIN; {self.session.take_sql}")
        except psycopg.Error as error:
            if "received_events_start" not in error_context(error):
                raise
        # An error of the take comes after the commit. The next take reports it again.
        with suppress(psycopg.Error):
            await self.driver.execute("ROLLBACK")
        return None
