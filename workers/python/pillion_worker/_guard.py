"""Keeps a handler's statements inside the transaction of its event.

Before each statement, the guard does the following:

1. It refuses the statement if the attempt or its transaction has ended.
2. It turns a BEGIN, and its COMMIT or ROLLBACK, into a savepoint.
3. It refuses any other text that may end the transaction.
4. It makes a plain SET local. After any other change of a setting, the worker resets
   the session or replaces the connection.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import NoReturn

from ._statements import classify

# The inner transactions that the running code has begun, or was started in.
_enclosing: ContextVar[tuple[_Inner, ...]] = ContextVar("enclosing", default=())


@dataclass(eq=False)
class _Inner:
    """An open inner transaction."""

    savepoint: str
    is_shared: bool = False
    """Whether another task or thread has run a statement since it began."""


class Guard:
    def __init__(self, is_in_transaction: Callable[[], bool]) -> None:
        self.is_open = True
        self.violation: Exception | None = None
        """It fails the attempt, even if the handler catches it."""
        self.may_have_changed_session = False
        self._is_in_transaction = is_in_transaction
        self._inner: list[_Inner] = []
        self._inner_count = 0
        self._has_undone_others = False

    @property
    def is_intact(self) -> bool:
        return not (self.violation or self._inner)

    def check(self) -> None:
        """Raises unless the handler may use its connection."""
        if not self.is_open:
            raise RuntimeError(
                "the statement was refused, because its handler's attempt has ended"
            )
        if self.violation or not self._is_in_transaction():
            self.refuse_end()
        for inner in self._inner:
            inner.is_shared |= inner not in _enclosing.get()

    def translate(self, sql: str) -> str:
        """Returns the statement to run in the place of a handler's."""
        self.check()
        statement = classify(sql)
        if statement.kind in ("plain", "session"):
            self.may_have_changed_session |= statement.kind == "session"
            return statement.text
        if statement.kind == "begin":
            # PostgreSQL refuses an isolation level that differs from the attempt's.
            modes = statement.text and f"; SET TRANSACTION {statement.text}"
            return f"SAVEPOINT {self._begin().savepoint}{modes}"
        if statement.kind == "refused" or not self._inner:
            self.refuse_end()
        own = [inner for inner in _enclosing.get() if inner in self._inner]
        inner = (own or self._inner)[-1]
        is_rollback = statement.kind == "rollback"
        self._end(inner, is_rollback)
        return f"{'ROLLBACK TO' if is_rollback else 'RELEASE'} {inner.savepoint}"

    @contextmanager
    def inner_block(self) -> Iterator[None]:
        """Follows a block for which the library itself uses a savepoint."""
        inner = self._begin()
        is_rollback = True
        try:
            yield
            is_rollback = False
        finally:
            self._end(inner, is_rollback)

    def refuse_end(self, *_: object) -> NoReturn:
        self.violation = self.violation or RuntimeError(
            "a handler must not commit or roll back the transaction of its event, or "
            "close its connection. Use an inner transaction instead. If such a word is "
            "only part of a string, pass that string as a parameter"
        )
        raise self.violation

    def finish(self) -> None:
        """Refuses all further statements, and raises unless the attempt may commit."""
        self.check()
        self.is_open = False
        if self._inner:
            raise RuntimeError(
                "the handler returned before an inner transaction had ended"
            )
        if self._has_undone_others:
            raise RuntimeError(
                "an inner transaction has rolled back while other statements of the "
                "handler ran beside it. Run them inside it, or after it"
            )

    def _begin(self) -> _Inner:
        self._inner_count += 1
        inner = _Inner(f"pillion_{self._inner_count}")
        outer = [other for other in _enclosing.get() if other in self._inner]
        _enclosing.set((*outer, inner))
        self._inner.append(inner)
        return inner

    def _end(self, inner: _Inner, is_rollback: bool) -> None:
        self._inner.remove(inner)
        self._has_undone_others |= is_rollback and inner.is_shared
