# mypy: disable-error-code="import-not-found"
"""SQLAlchemy. The handler's session owns the transaction, and so runs its hooks."""

from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager, suppress
from typing import Any

import sqlalchemy

from .. import _internals
from .._attempt import Attempt
from .._coroutines import run_blocking
from .._event import Row
from .._trace_context import untraced
from . import driver_for
from .base import UNLOCK, Connection, explaining_finish
from .sqlalchemy_steps import Steps


def engine_of(sessions: Callable[..., Any]) -> Any:
    engine = getattr(sessions(), "bind", None) if callable(sessions) else None
    if not hasattr(engine, "pool") or hasattr(sessions, "registry"):
        raise ValueError(
            "sessions must be a sessionmaker or async_sessionmaker with an engine"
        )
    engine = getattr(engine, "sync_engine", engine)
    if getattr(engine, "driver", None) not in ("psycopg", "psycopg2", "asyncpg"):
        raise ValueError("the engine's driver must be psycopg, psycopg2 or asyncpg")
    return engine


class SqlAlchemyConnection(Connection):
    """Each take gets a new object of SQLAlchemy for the same driver's connection.

    It is closed with the attempt, and then refuses the statements of that handler.
    """

    _steps: Steps

    def __init__(self, sessions: Callable[..., Any], engine: Any) -> None:
        self.host = engine.url.host
        self._sessions = sessions
        self._engine = engine
        self._is_async = engine.dialect.is_async
        self._pooled: Any = None
        self._options: dict[str, str] = {}
        self._connection: Any = None
        self._session: Any = None
        self._attempt: Attempt | None = None
        self._is_handler_running = False
        if self._is_async:
            from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession

            self._to_async = AsyncConnection
            self._bridge = AsyncSession()

    async def connect(self) -> str:
        return await self._run(self._connect)

    async def take(self) -> list[Row]:
        return await self._run(self._take)

    async def commit_empty_take(self) -> None:
        await self._run(self._commit_empty_take)

    async def handle(self, attempt: Attempt, takes_next: Callable[[], bool]) -> None:
        session = self._sessions(
            join_transaction_mode="control_fully", close_resets_only=False
        )
        self._session = session.sync_session if self._is_async else session
        if self._is_async:
            session.bind = self._to_async(session.bind, self._connection)
        self._attempt = attempt
        attempt.lent = self._connection
        steps = self._steps = await self._run(self._bind)
        with self._routing():
            self._is_handler_running = True
            try:
                with steps.lent(), self.driver.guarded(attempt.guard):
                    await attempt.call(session)
            finally:
                self._is_handler_running = False
            await attempt.in_handlers_context(self._run(lambda: self._commit(attempt)))

    async def rollback(self) -> None:
        await self._run(self._rollback)

    async def close(self) -> None:
        await super().close()
        with suppress(Exception):
            await self._run(self._discard)

    async def _run[T](self, function: Callable[[], T]) -> T:
        """Runs code that uses SQLAlchemy's synchronous API."""
        if self._is_async:
            result: T = await self._bridge.run_sync(lambda _: function())
            return result
        return function()

    def _wait(self, operation: Coroutine[Any, Any, None]) -> None:
        """Runs an operation of the driver from such code."""
        if self._is_async:
            self._dbapi.run_async(lambda _: operation)
        else:
            run_blocking(operation)

    def _connect(self) -> str:
        # A copy of the pool has the service's hooks, but none of its connections.
        self._pooled = self._engine.pool.recreate().connect()
        dbapi = self._dbapi = self._pooled.dbapi_connection
        self.attach(driver_for(self._pooled.driver_connection))
        dbapi.commit()
        self._lender = sqlalchemy.StaticPool(
            lambda: dbapi, reset_on_return=None, dialect=self._engine.dialect
        )
        self._avoid_lasting_prepared_statements()

        connection = self._begin()
        level: str = connection.exec_driver_sql("SHOW transaction_isolation").scalar()
        if dbapi.autocommit:
            self._options = {"isolation_level": level.upper()}
        connection.close()
        return level

    def _avoid_lasting_prepared_statements(self) -> None:
        """A service gives up its pool or its cache if a pooler cannot keep those."""
        has_pool = not isinstance(self._engine.pool, sqlalchemy.NullPool)
        if self._engine.driver == "psycopg" and not has_pool:
            self.driver.raw.prepare_threshold = None
        elif self._engine.driver == "asyncpg":
            has_cache = _internals.sqlalchemy_caches_asyncpg_statements(self._dbapi)
            if not (has_pool and has_cache):
                _internals.sqlalchemy_use_unnamed_asyncpg_statements(self._dbapi)

    def _begin(self) -> Any:
        lent = self._lender.connect()
        lent.info.update(self._pooled.info)
        connection = _internals.sqlalchemy_connection(self._engine, lent)
        self._connection = connection
        if self._options:
            connection.execution_options(**self._options)
        connection.begin()
        return connection

    def _take(self) -> list[Row]:
        """No session exists yet, so an empty take calls none of a session's hooks."""
        result = self._begin().exec_driver_sql(
            self.session.take_sql, execution_options={"no_parameters": True}
        )
        names = list(result.keys())
        return [dict(zip(names, row, strict=True)) for row in result]

    def _commit_empty_take(self) -> None:
        self._connection.commit()
        self._connection.close()

    def _bind(self) -> Steps:
        """The session joins the transaction on its first use, as in other code.

        Until then, a handler can choose its options, and prepare for `after_begin`.
        """
        connection = self._connection
        listen = sqlalchemy.event.listen
        listen(connection, "before_cursor_execute", self._translate, retval=True)
        listen(connection, "commit", self._before_commit)
        listen(connection, "rollback", self._before_rollback)
        self._session.bind = connection
        return Steps(self._session)

    def _routing(self) -> AbstractContextManager[None]:
        """Gives the session the event's connection whenever it chooses the engine."""
        choose, connection = self._session.get_bind, self._connection

        def get_bind(*arguments: Any, **options: Any) -> Any:
            bind = choose(*arguments, **options)
            return connection if bind is self._engine else bind

        return _internals.replaced_methods(self._session, get_bind=get_bind)

    def _commit(self, attempt: Attempt) -> None:
        attempt.guard.check()
        with explaining_finish(attempt.guard):
            self._steps.end()
        sqlalchemy.event.listen(self._session, "before_commit", self._commit_if_unused)
        self._session.commit()
        self._steps.detach_deleted()
        self._release()

    def _commit_if_unused(self, session: Any) -> None:
        """A session commits only what it has used. This hook follows the service's."""
        if not session.in_nested_transaction():
            session.flush()
            if self._connection not in self._steps.connections:
                self._connection.commit()

    def _rollback(self) -> None:
        self._attempt = None
        try:
            if self._session and self._connection.in_transaction():
                # This fails if a hook has raised after the commit.
                with suppress(sqlalchemy.exc.InvalidRequestError):
                    self._session.rollback()
        finally:
            self.is_spent |= self._connection.invalidated
            self._release()
        self._unlock()
        self._dbapi.rollback()

    def _release(self) -> None:
        session, self._session = self._session, None
        self._attempt = None
        if session:
            session.close()
        self._connection.close()

    def _discard(self) -> None:
        if self._connection is not None and not self._connection.closed:
            self._connection.invalidate()
            with suppress(Exception):
                self._release()
        if self._pooled is not None:
            self._pooled.invalidate()

    def _unlock(self) -> None:
        if self.driver.is_in_transaction():
            self._wait(self.driver.execute(UNLOCK))

    # The following methods are hooks of the connection that a handler has got.

    def _translate(
        self, _connection: Any, _cursor: Any, sql: str, parameters: Any, *_: object
    ) -> tuple[str, Any]:
        return self._attempt.guard.translate(sql) if self._attempt else sql, parameters

    def _before_commit(self, _connection: Any) -> None:
        """It commits at once, so that a later error is known to come from a hook."""
        attempt = self._attempt
        assert attempt is not None
        if self._is_handler_running:
            attempt.guard.refuse_end()
        # If a commit of another database failed afterwards, its writes would be lost.
        for other in self._steps.connections - {self._connection}:
            if other.engine is self._engine:
                raise RuntimeError("a handler's session must not be given its engine")
            other.connection.commit()
        with untraced(), explaining_finish(attempt.guard):
            self._wait(self.driver.finish(attempt.finish()))
            self._dbapi.commit()
        attempt.note_commit()

    def _before_rollback(self, connection: Any) -> None:
        if connection.invalidated:
            return
        if self._attempt and self._is_handler_running:
            self._attempt.guard.refuse_end()
        self._unlock()
