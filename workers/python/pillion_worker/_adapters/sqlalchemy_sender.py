# mypy: disable-error-code="import-not-found"
"""Sends with a session or a connection of SQLAlchemy."""

import inspect
import weakref
from collections.abc import Coroutine
from typing import Any

import sqlalchemy

from .._coroutines import resolved
from .._internals import sqlalchemy_is_flushing
from .._log import log
from .._outbox import Query
from .base import NoTransaction, Sender, named_for_warning
from .dbapi import reports_transaction

# This attribute of a session or connection has its async calls that were not awaited.
_UNAWAITED = "_pillion_unawaited"
# This attribute of a session reports its transaction, unless that is ended on purpose.
_REPORT = "_pillion_report"


class SqlAlchemySender(Sender):
    def __init__(self, db: Any) -> None:
        # An engine and a sessionmaker cannot run a statement.
        if not hasattr(db, "execute"):
            raise NoTransaction
        self._is_session = hasattr(db, "flush")
        # Calling a scoped session returns the current one.
        self._db = db() if self._is_session and callable(db) else db
        self.is_async = inspect.iscoroutinefunction(self._db.execute)

    async def connection(self) -> Any:
        connection = self._db
        if self._is_session:
            # A session may choose its database by the kind of statement.
            arguments = {"clause": sqlalchemy.text("")}
            has_begun = self._db.in_transaction()
            connection = await resolved(self._db.connection(bind_arguments=arguments))
            if not has_begun:
                _expect_commit(self._db.sync_session if self.is_async else self._db)
        return connection.sync_connection if self.is_async else connection

    def reports_transaction(self, connection: Any) -> bool:
        return reports_transaction(connection.connection.dbapi_connection)

    async def flush(self) -> None:
        if self._is_session and not sqlalchemy_is_flushing(self._db):
            await resolved(self._db.flush())

    async def run(self, query: Query) -> bool | None:
        values = {f"p{index}": value for index, value in enumerate(query.parameters)}
        statement = sqlalchemy.text(query.sql % tuple(f":{name}" for name in values))
        result = await resolved(self._db.execute(statement, values))
        has_row = result.returns_rows and result.first() is not None
        return bool(has_row) if query.is_question else None

    def start[T](self, sending: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
        """SQLAlchemy allows no concurrent statement, so the commit fails instead."""
        target = self._db.sync_session if self._is_session else self._db.sync_connection
        if target is None:
            return sending
        if not hasattr(target, _UNAWAITED):
            hook = "before_commit" if self._is_session else "commit"
            sqlalchemy.event.listen(target, hook, _refuse_unawaited)
        setattr(target, _UNAWAITED, [*_unstarted(target), sending])
        return named_for_warning(sending)


def _expect_commit(session: Any) -> None:
    """A call after the service's commit begins a transaction that nobody may commit.

    It cannot be refused, because it may also be the first statement of the next one.
    """
    if not hasattr(session, _REPORT):
        for hook in ("after_commit", "after_rollback"):
            sqlalchemy.event.listen(session, hook, _withdraw_report)
    message = (
        "a call of emit, schedule or cancel had no effect, because its session was "
        "closed without a commit. Make the call before the commit of your changes"
    )
    report = weakref.finalize(session.get_transaction(), log.error, message)
    setattr(session, _REPORT, report)


def _withdraw_report(session: Any) -> None:
    getattr(session, _REPORT).detach()


def _unstarted(target: object) -> list[Coroutine[Any, Any, object]]:
    sendings = getattr(target, _UNAWAITED, [])
    state = inspect.getcoroutinestate
    return [sending for sending in sendings if state(sending) == inspect.CORO_CREATED]


def _refuse_unawaited(target: Any) -> None:
    unstarted = _unstarted(target)
    if not unstarted:
        return
    for sending in unstarted:
        sending.close()
    if isinstance(target, sqlalchemy.Connection):
        # A connection does not roll back after an error of this hook.
        target.connection.rollback()
    raise RuntimeError(
        "the transaction was not committed, because its code has not awaited a call of "
        "emit, schedule or cancel"
    )
