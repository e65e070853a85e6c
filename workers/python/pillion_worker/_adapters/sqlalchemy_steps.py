# mypy: disable-error-code="import-not-found"
"""Lets a handler commit and roll back its session, as other code does."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Self

import sqlalchemy

from .._internals import replaced_methods, sqlalchemy_call_before_commit

_SAVEPOINT_CLAUSES = (
    sqlalchemy.SavepointClause,
    sqlalchemy.ReleaseSavepointClause,
    sqlalchemy.RollbackToSavepointClause,
)


class Steps:
    """Divides a session's one transaction into steps, each of which is a savepoint.

    The handler's `commit`, `rollback`, `close` and `begin` act on the current step.
    The hook `after_commit` runs only once, after the real commit.
    """

    def __init__(self, session: Any) -> None:
        self._session = session
        self._begin = session.begin
        self.connections: set[Any] = set()
        """The connections that the session has used in a step."""
        self._deleted: list[object] = []
        sqlalchemy.event.listen(session, "after_begin", self._note_connection)
        sqlalchemy.event.listen(session, "persistent_to_deleted", self._note_deletion)
        self._step = self._begin(nested=True)

    @contextmanager
    def lent(self) -> Iterator[None]:
        with replaced_methods(
            self._session,
            begin=self.begin,
            commit=self.commit,
            rollback=self.rollback,
            close=self.close,
            reset=self.close,
            in_nested_transaction=self._has_inner_transaction,
        ):
            yield

    def begin(self, nested: bool = False) -> Any:
        if nested:
            return self._begin(nested=True)
        self.commit()
        return self

    @property
    def is_active(self) -> bool:
        return bool(self._step.is_active)

    def commit(self) -> None:
        if self.is_active:
            # Such a hook often looks for the objects that have not been flushed yet.
            sqlalchemy_call_before_commit(self._session)
            self._session.flush()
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
        if not self.is_active:
            raise RuntimeError(
                "the handler ignored an SQL error of a flush. Call session.rollback() "
                "before you continue"
            )
        while self._has_inner_transaction():
            self._session.get_nested_transaction().commit()
        # The step's own `commit` would call the hooks.
        for connection in self.connections:
            if savepoint := connection.get_nested_transaction():
                savepoint.commit()
        self._step.close()

    def detach_deleted(self) -> None:
        """The real commit does this only for the objects that it has flushed itself."""
        for instance in self._deleted:
            if sqlalchemy.inspect(instance).deleted:
                self._session.expunge(instance)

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

    def _has_inner_transaction(self) -> bool:
        return self._session.get_nested_transaction() is not self._step

    def _note_connection(self, _session: Any, _step: Any, connection: Any) -> None:
        dbapi = connection.connection.dbapi_connection
        is_autocommit = getattr(dbapi, "autocommit", False) is True
        if is_autocommit and connection not in self.connections:
            listen = sqlalchemy.event.listen
            listen(connection, "before_execute", _skip_savepoint, retval=True)
        self.connections.add(connection)

    def _note_deletion(self, _session: Any, instance: object) -> None:
        self._deleted.append(instance)


def _skip_savepoint(
    _connection: Any, clause: Any, many: Any, parameters: Any, _options: Any
) -> tuple[Any, Any, Any]:
    """Another engine of the session, such as a replica's, may have no transactions."""
    is_savepoint = isinstance(clause, _SAVEPOINT_CLAUSES)
    return sqlalchemy.select(1) if is_savepoint else clause, many, parameters
