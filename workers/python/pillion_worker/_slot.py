"""A thread or task that keeps one connection open."""

from __future__ import annotations

import asyncio
import math
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Self

from ._adapters.base import Connection, Session, error_context, sql_state
from ._attempt import Attempt, Phase, Report
from ._coroutines import resolved, run_blocking
from ._event import Row
from ._log import log
from ._process import spawn
from ._sql import call
from ._trace_context import untraced

if TYPE_CHECKING:
    from ._supervisor import Supervisor

# The limit for the worker's own statements, after which a connection counts as dead.
STATEMENT_SECONDS = 30


class Slot(ABC):
    """If it exceeds a limit, the supervisor retires it and starts a successor."""

    def __init__(self, supervisor: Supervisor, report: Report | None = None) -> None:
        self.supervisor = supervisor
        self.options = supervisor.options
        self.report = report
        self.attempt: Attempt | None = None
        self.session: Session | None = None
        self.deadline = math.inf
        """The end of the limit for a statement of the worker's own."""
        self.retired_at: float | None = None
        self.has_ended = False
        self.is_on_main_thread = False
        self._connection: Connection | None = None
        self._interrupt: Callable[[], object] = lambda: None

    @property
    def hangs(self) -> bool:
        """Whether the handler of a retired slot still runs."""
        attempt = self.attempt
        return attempt is not None and (not self.has_ended or bool(attempt.threads))

    def start(self, on_main_thread: bool = False) -> Self:
        supervisor = self.supervisor
        context, work = supervisor.context.copy(), self._keep_connected()
        if supervisor.loop:
            task = context.run(asyncio.run_coroutine_threadsafe, work, supervisor.loop)
            self._interrupt = task.cancel
        elif on_main_thread and supervisor.main_thread:
            self.is_on_main_thread = True
            self._interrupt = supervisor.main_thread.interrupt
            supervisor.main_thread.submit(lambda: context.run(run_blocking, work))
        else:
            spawn(context.run, run_blocking, work)
        return self

    def retire(self, reason: str) -> None:
        """Cuts the connection from any thread, so that it can send no commit."""
        if self.retired_at or self.has_ended:
            return
        self.retired_at = time.monotonic()
        if attempt := self.attempt:
            self.report = attempt.fail(TimeoutError(reason)) or self.report
        elif not self.supervisor.is_stopping:
            log.warning("reconnecting: %s", reason)
        is_cut = self._connection is not None and self._connection.cut()
        # An interrupted driver cancels its statement, which may be a commit.
        if attempt and attempt.phase is not Phase.COMMITTING:
            (attempt.cancel or self._interrupt)()
        elif not is_cut:
            self._interrupt()
        self.supervisor.idle.wake_all()

    @abstractmethod
    async def work(self, connection: Connection) -> None: ...

    async def limited[T](self, statements: Awaitable[T]) -> T:
        """Runs statements of the worker's own."""
        self.deadline = time.monotonic() + STATEMENT_SECONDS
        try:
            with untraced():
                return await statements
        finally:
            self.deadline = math.inf

    async def query_alone(self, connection: Connection, sql: str) -> list[Row]:
        return await self.limited(connection.driver.query_alone(sql))

    async def has_own_session(self, connection: Connection) -> bool:
        """Whether the connection still has the session on which it was opened."""
        (row,) = await self.query_alone(connection, "SELECT pg_backend_pid() AS id")
        return bool(row["id"] == connection.session.backend)

    async def sleep(self, seconds: float) -> None:
        await resolved((asyncio.sleep if self.supervisor.loop else time.sleep)(seconds))

    async def _keep_connected(self) -> None:
        """After a stop, it connects only to report an outcome."""
        supervisor = self.supervisor
        try:
            while not self.retired_at and (self.report or not supervisor.is_stopping):
                try:
                    await self._connect_and_work()
                except Exception as error:  # noqa: BLE001 (Each library has its own.)
                    if not self.retired_at:
                        self._explain(error)
                        await self.sleep(1)
        except BaseException as error:  # noqa: BLE001 (The future `done` reports it.)
            if not self.retired_at:
                supervisor.fail(error)
        finally:
            self.has_ended = True

    async def _connect_and_work(self) -> None:
        options, routes = self.options, self.options.routes
        connection = self._connection = self.supervisor.create_connection()
        connection.pooler = self.supervisor.pooler
        try:
            isolation = await self.limited(connection.connect())
            limits = [options.time_limit, options.concurrency, isolation]
            opening = call(options.schema, "open", routes.types, routes.sizes, *limits)
            (row,) = await self.query_alone(connection, f"SELECT * FROM {opening}")
            self.session = connection.session = Session(**row)
            if not self.retired_at:
                await self.work(connection)
        finally:
            self.session = None
            await connection.close()

    def _explain(self, error: Exception) -> None:
        state = sql_state(error)
        message = str(getattr(error, "orig", None) or error) or repr(error)
        summary = message.splitlines()[0]
        if state == "0A000" and "received_events_open" in error_context(error):
            self.supervisor.fail(ValueError(f"the worker cannot start: {summary}"))
        elif state in ("42883", "3F000"):
            advice = (
                "check EVENTS_SCHEMA, upgrade pillion, or run `pillion setup --apply`"
            )
            log.error("%s: %s", advice, summary)
        else:
            log.warning("reconnecting in a second: %s", message)
        if state == "25006":
            self.supervisor.leave_servers_except(None)
