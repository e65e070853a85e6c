"""The operations that the package needs from a driver or an ORM."""

from __future__ import annotations

import asyncio
import socket
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from .._coroutines import resolved
from .._event import Row
from .._outbox import Query

if TYPE_CHECKING:
    from .._attempt import Attempt
    from .._guard import Guard
    from .._pooler import Pooler

CHANNEL = "received_events"
READ_COMMITTED = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED"
# A handler cannot release a session's advisory lock once its transaction has failed.
# The chained transaction keeps the session through a pooler, and the library ends it.
UNLOCK = "ROLLBACK AND CHAIN; SELECT pg_advisory_unlock_all()"
_TCP_OPTIONS = {"TCP_KEEPIDLE": 15, "TCP_KEEPINTVL": 5, "TCP_USER_TIMEOUT": 45_000}


class NoTransaction(RuntimeError):
    def __init__(self) -> None:
        super().__init__(
            "emit, schedule and cancel need a transaction, but got a pool or a "
            "connection without one, so they would commit separately from your data. "
            "Begin a transaction, as in psycopg's `with db.transaction():` or "
            "SQLAlchemy's `with Session.begin() as session:`, and pass its connection "
            "or session. SQLAlchemy begins none at the isolation level AUTOCOMMIT"
        )


class Sender(ABC):
    """Runs the statements of `emit`, `schedule` and `cancel` on the caller's object."""

    is_async: bool

    @abstractmethod
    async def connection(self) -> Any:
        """Returns the connection on which the statements will run."""

    @abstractmethod
    def reports_transaction(self, connection: Any) -> bool:
        """Whether that connection is known to be in a transaction, or to begin one."""

    @abstractmethod
    async def run(self, query: Query) -> bool | None:
        """For a question, the result is whether the query has returned a row."""

    async def flush(self) -> None:
        """Writes the service's own rows, whose locks put concurrent events in order."""
        return

    def start[T](self, sending: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
        """Makes sure that a missing `await` cannot lose the event.

        The statement reaches the connection at once, and so precedes the commit.
        """
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            return sending
        task = asyncio.Task(sending, loop=loop, eager_start=True)
        if task.done():
            task.result()

        async def result() -> T:
            return await task

        return named_for_warning(result())


def named_for_warning[T](sending: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
    """Python's warning about a missing `await` shows this name."""
    setattr(sending, "__qualname__", "emit, schedule or cancel")  # noqa: B010
    return sending


class Driver(ABC):
    """Runs the worker's own statements, which have no parameters and no spans."""

    def __init__(self, raw: Any) -> None:
        self.raw = raw

    def backend_pid(self) -> int:
        """The id that the server, or a proxy before it, has announced."""
        return int(self.raw.info.backend_pid)

    def file_descriptor(self) -> int:
        return int(self.raw.fileno())

    def is_in_transaction(self) -> bool:
        """A lost connection counts too, so that its next statement reports the cause."""
        return bool(self.raw.info.transaction_status != 0)

    @abstractmethod
    async def query(self, sql: str) -> list[Row]:
        """Returns the rows of the last statement."""

    async def execute(self, sql: str) -> None:
        await self.query(sql)

    async def query_alone(self, sql: str) -> list[Row]:
        """Runs one statement in a transaction of its own."""
        rows = await self.query(f"{READ_COMMITTED}; {sql}")
        await resolved(self.raw.commit())
        return rows

    async def finish(self, sql: str) -> None:
        """Runs the statements that precede the library's commit."""
        await self.execute(sql)

    def guarded(self, guard: Guard) -> AbstractContextManager[None]:
        """Guards the uses that bypass an ORM, as far as the driver allows that."""
        return nullcontext()

    async def listen(self) -> None:
        await self.query_alone(f"LISTEN {CHANNEL}")

    @abstractmethod
    async def wait_for_notification(self, seconds: float) -> bool: ...

    async def close(self) -> None:
        await resolved(self.raw.close())


@dataclass(frozen=True)
class Session:
    """The result of the SQL function `_open`."""

    server: str
    backend: int
    subscription: str | None
    take_sql: str
    finish_sql: str
    finish_with_reset_sql: str
    sending_check_sql: str


class Connection(ABC):
    """A connection of the worker's own, which one library opens and lends to handlers."""

    driver: Driver
    session: Session
    pooler: Pooler
    has_hooks = True
    """Whether the service's own code may have made settings on it."""
    host: str | None = None
    is_spent = False
    """Whether it must be replaced before the next take."""
    _socket: socket.socket | None = None

    @property
    def has_proxy(self) -> bool:
        return self.session.backend != self.driver.backend_pid()

    @property
    def resets_session(self) -> bool:
        """A reset also removes the settings that the guard cannot see."""
        return not self.has_hooks or self.pooler.shares_sessions

    @abstractmethod
    async def connect(self) -> str | None:
        """Returns the isolation level of the library's transactions, if it sets one."""

    @abstractmethod
    async def take(self) -> list[Row]:
        """Begins a transaction, and takes the next event or batch."""

    @abstractmethod
    async def commit_empty_take(self) -> None:
        """A take that finds nothing may have recorded the failures of dead workers."""

    @abstractmethod
    async def handle(
        self, attempt: Attempt, takes_next: Callable[[], bool]
    ) -> list[Row] | None:
        """Calls the handler, and commits.

        It returns the next take's rows, if that has shared the commit's round trip.
        """

    @abstractmethod
    async def rollback(self) -> None: ...

    def attach(self, driver: Driver) -> None:
        """A duplicate of the socket lets any thread cut the connection."""
        self.driver = driver
        self._socket = socket.socket(fileno=socket.dup(driver.file_descriptor()))
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _TCP_OPTIONS.items():
            # Not every system has these options, and a Unix socket has none.
            with suppress(AttributeError, OSError):
                option = getattr(socket, name)
                self._socket.setsockopt(socket.IPPROTO_TCP, option, value)

    def cut(self) -> bool:
        """Returns False if the connection has not been opened yet."""
        if self._socket:
            with suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)
        return self._socket is not None

    async def close(self) -> None:
        if self._socket:
            with self._socket, suppress(Exception):
                await self.driver.close()


def sql_state(error: BaseException) -> str:
    error = getattr(error, "orig", None) or error  # SQLAlchemy wraps a driver's error.
    return getattr(error, "sqlstate", None) or getattr(error, "pgcode", None) or ""


def error_context(error: BaseException) -> str:
    """The SQL functions in which PostgreSQL has raised an error."""
    return getattr(getattr(error, "diag", error), "context", None) or ""


@contextmanager
def explaining_finish(guard: Guard) -> Iterator[None]:
    """Names the handler's mistake if the statements before the commit fail."""
    try:
        yield
    except Exception as error:
        if sql_state(error) == "25P02":
            raise RuntimeError("the handler ignored an SQL error") from error
        if sql_state(error) == "34000" and "pillion_attempt" in str(error):
            guard.refuse_end()
        raise
