"""One call of a handler, from the take to its outcome."""

from __future__ import annotations

import asyncio
import contextvars
import enum
import inspect
import threading
import time
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ._coroutines import run_blocking
from ._event import Row, to_event
from ._guard import Guard
from ._log import log
from ._outcomes import Outcome, outcome_of
from ._telemetry import Measurement

if TYPE_CHECKING:
    from ._adapters.base import Connection
    from ._options import Options

# A commit waits for a synchronous standby for as long as that is unreachable.
COMMIT_SECONDS = 600

current_attempt: contextvars.ContextVar[Attempt | None] = contextvars.ContextVar(
    "attempt", default=None
)


class Phase(enum.Enum):
    HANDLING = enum.auto()
    COMMITTING = enum.auto()
    """Neither a cancellation nor a termination may reach the session now. Both would
    make the commit visible before a synchronous standby has it."""
    COMMITTED = enum.auto()
    """The service's commit hooks may still run."""


@dataclass(frozen=True)
class Report:
    """The outcome of an attempt that the database has yet to record."""

    seqs: list[int]
    attempt_id: int | None
    """The report terminates the session of this transaction, if that is still open."""
    outcome: Outcome


class HandlerExit(RuntimeError):
    """A handler has called `sys.exit`, which would also end its event loop."""


async def without_exit(result: Any) -> None:
    try:
        await result
    except SystemExit as error:
        raise HandlerExit(f"the handler called sys.exit({error.code!r})") from error


class Attempt:
    _variables: contextvars.Context

    def __init__(self, options: Options, connection: Connection, rows: list[Row]):
        self.options = options
        self.connection = connection
        self.guard = Guard(connection.driver.is_in_transaction)
        self.phase = Phase.HANDLING
        self.deadline = time.monotonic() + options.time_limit
        self.lent: object = None
        """The connection that the handler has got, in its library's form."""
        self.cancel: Callable[[], object] | None = None
        """It interrupts a handler that runs outside its slot."""
        self.threads: set[Future[Any]] = set()
        """The handler's unfinished calls of `asyncio.to_thread`."""
        self._id: int = rows[0]["attempt"]
        self._seqs = [row["seq"] for row in rows]
        self._key = rows[0]["key"]
        self._name = rows[0]["type"] or rows[0]["topic"]
        self._route = options.routes[self._name]
        self._events = [to_event(row) for row in rows]
        self.trace_context = rows[0]["tracingspancontext"] if len(rows) == 1 else None
        self._sendings: list[Coroutine[Any, Any, object]] = []
        self._is_called = False
        self._is_concluded = False
        self._lock = threading.Lock()
        self._measurement = options.telemetry and Measurement(
            options.telemetry,
            self._events,
            is_batch=self._route.is_batch,
            host=connection.host,
            subscription=connection.session.subscription,
        )

    @property
    def has_new_trace_context(self) -> bool:
        return bool(self._measurement and self._measurement.has_new_context)

    @property
    def may_have_changed_session(self) -> bool:
        is_reset = self.connection.resets_session
        return self.guard.may_have_changed_session and not is_reset

    @property
    def is_connection_reusable(self) -> bool:
        return self.guard.is_intact and not self.may_have_changed_session

    @property
    def is_handling(self) -> bool:
        """A handler can outlast its attempt, and so can a timer that it has started."""
        return self.guard.is_open or self._is_called or bool(self.threads)

    @property
    def overdue_reason(self) -> str:
        if self.phase is Phase.COMMITTING:
            return f"the commit has not ended within {COMMIT_SECONDS} s"
        limit = self.options.time_limit
        return f"the handler exceeded its time limit of {limit:g} s"

    @property
    def sending_check_sql(self) -> str:
        """The statement that fails in any other transaction of this database."""
        sql = self.connection.session.sending_check_sql
        return sql.replace("ATTEMPT_ID", str(self._id))

    @contextmanager
    def current(self) -> Iterator[None]:
        span = self._measurement.current() if self._measurement else nullcontext()
        with span, current_attempt.set(self):
            yield

    async def call(self, *db: object) -> None:
        """Calls the handler with a copy of the context variables.

        Its changes of them therefore do not reach the next event.
        """
        self._is_called = True
        try:
            await self._call(*db, self._route.argument(self._events))
        finally:
            self._is_called = False

    async def _call(self, *arguments: object) -> None:
        variables = self._variables = contextvars.copy_context()
        result = variables.run(self._route.function, *arguments)
        if inspect.isawaitable(result) != self.options.is_async:
            if inspect.iscoroutine(result):
                result.close()
            raise TypeError(
                "either all handlers of a worker are `async def` functions, or none is"
            )
        if self.options.is_async:
            await asyncio.create_task(without_exit(result), context=variables)

    async def in_handlers_context(self, commit: Coroutine[Any, Any, None]) -> None:
        """An ORM's hooks may read a variable that the handler has set, such as its user."""
        if self.options.is_async:
            await asyncio.create_task(commit, context=self._variables)
        else:
            self._variables.run(run_blocking, commit)

    def expect_await(self, sending: Coroutine[Any, Any, object]) -> None:
        if self.guard.is_open:
            if self._sendings and _has_ended(self._sendings[-1]):
                del self._sendings[-1]
            self._sendings.append(sending)

    def finish(self) -> str:
        """Returns the statements that must precede the commit, or raises."""
        with self._lock:
            self.guard.finish()
            if not all(map(_has_ended, self._sendings)):
                raise RuntimeError(
                    "the handler has not awaited a call of emit, schedule or cancel"
                )
            self.phase = Phase.COMMITTING
            self.deadline = time.monotonic() + COMMIT_SECONDS
        connection = self.connection
        # A pooler may give the session of a replaced connection to another client.
        if connection.resets_session or (
            self.may_have_changed_session and connection.has_proxy
        ):
            return connection.session.finish_with_reset_sql
        return connection.session.finish_sql

    def note_commit(self) -> None:
        self.deadline = time.monotonic() + self.options.time_limit
        self.phase = Phase.COMMITTED
        if self._conclude() and self._measurement:
            self._measurement.end("handled")

    def fail(self, error: BaseException) -> Report | None:
        """Logs and measures the outcome. Only an attempt's first outcome counts."""
        if not self._conclude():
            if self.phase is Phase.COMMITTED:
                message = "a hook has failed after the commit of %r"
                log.error(message, self._name, exc_info=error)
            return None
        error = self.guard.violation or error
        outcome = outcome_of(error, len(self._seqs))
        self._log(outcome, error)
        if self._measurement:
            self._measurement.end(outcome.name, error)
        attempt_id = self._id if self.phase is Phase.HANDLING else None
        return Report(self._seqs, attempt_id, outcome)

    def _conclude(self) -> bool:
        with self._lock:
            self.guard.is_open = False
            is_first = not self._is_concluded
            self._is_concluded = True
        return is_first

    def _log(self, outcome: Outcome, error: BaseException) -> None:
        subject = f"for the key {self._key!r}"
        if len(self._seqs) > 1:
            subject = f"for a batch of {len(self._seqs)} events, so each is tried alone"
        if outcome.name == "paused":
            log.warning("%r is paused for %g s", self._name, outcome.delay_seconds)
        elif outcome.name == "discarded":
            log.warning("%r is discarded %s: %r", self._name, subject, outcome.reason)
        elif outcome.name == "failed":
            log.error("%r failed %s", self._name, subject, exc_info=error)


def _has_ended(coroutine: Coroutine[Any, Any, object]) -> bool:
    return inspect.getcoroutinestate(coroutine) == inspect.CORO_CLOSED
