# mypy: disable-error-code="import-not-found"
"""Lets a handler commit and roll back its session, as other code does."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Self

import sqlalchemy

from .._internals import replaced_methods


class Steps:
    """Divides a session's one transaction into steps, each of which is a savepoint.

    The handler's `commit`, `rollback`, `close` and `begin` act on the current step.
    They call none of the commit hooks, which run once, for the real commit.
    """

    def __init__(self, session: Any) -> None:
        self._session = session
        self._begin = session.begin
        self.connections: set[Any] = set()
        """The connections that the session has used in a step."""
        sqlalchemy.event.listen(session, "after_begin", self._note_connection)
        self._step = self._begin(nested=True)

    @contextmanager
    def lent(self) -> Iterator[None]:
        with replaced_methods(
            self._session,
            begin=self.begin,
            commit=self.commit,
            rollback=self.rollback,
            close=self.close,
        ):
            yield

    def begin(self, nested: bool = False) -> Any:
        if nested:
            return self._begin(nested=True)
        self.commit()
        return self

    def commit(self) -> None:
        self.end()
        self._step = self._begin(nested=True)
        if self._session.expire_on_commit:
            self._session.expire_all()

    def rollback(self) -> None:
        self._step.rollback()
        self._step = self._begin(nested=True)

    def close(self) -> None:
        # Unlike a rollback, `close` leaves the loaded attributes readable.
        self._session.expunge_all()
        self.rollback()

    def end(self) -> None:
        """Releases the step's savepoints."""
        if not self._step.is_active:
            raise RuntimeError(
                "the handler ignored an SQL error of a flush. Call session.rollback() "
                "before you continue"
            )
        self._session.flush()
        while (inner := self._session.get_nested_transaction()) is not self._step:
            inner.commit()
        # The step's own `commit` would call the hooks.
        for connection in self.connections:
            if savepoint := connection.get_nested_transaction():
                savepoint.commit()
        self._step.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        if error_type:
            self.rollback()
            return
        try:
            self.commit()
        except BaseException:
            self.rollback()
            raise

    def _note_connection(self, _session: Any, _step: Any, connection: Any) -> None:
        self.connections.add(connection)
