# mypy: disable-error-code="import-not-found, import-untyped"
"""Django. Its `atomic` owns the transaction, and so runs the hooks of `on_commit`."""

import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Any

from django.db import connections, transaction

from .. import _internals
from .._attempt import Attempt, Phase
from .._event import Row
from .._statements import classify
from . import driver_for
from .base import UNLOCK, Connection, explaining_finish


class DjangoConnection(Connection):
    """Django gives each thread its own connections, so a handler's models use this one."""

    def __init__(self, alias: str) -> None:
        self.alias = alias
        self._django: Any = connections[alias]
        self._thread = threading.get_ident()
        self._attempt: Attempt | None = None
        self._block = ExitStack()
        self._wrapper = ExitStack()

    async def connect(self) -> str:
        # Hanging handlers would exhaust Django's pool.
        for connection in connections.all():
            connection.close()
            _internals.django_bypass_pool(connection)
        # With the setting AUTOCOMMIT turned off, `atomic` would not commit.
        if not self._django.get_autocommit():
            self._django.commit()
            self._django.set_autocommit(True)
        self.attach(driver_for(self._django.connection))
        self.host = self._django.settings_dict["HOST"] or None
        self._wrapper.enter_context(self._django.execute_wrapper(self._execute))
        with transaction.atomic(self.alias):
            (row,) = await self.driver.query("SHOW transaction_isolation")
        return str(row["transaction_isolation"])

    async def take(self) -> list[Row]:
        block = transaction.atomic(self.alias)
        _internals.django_allow_durable_blocks_inside(block)
        self._block.enter_context(block)
        return await self.driver.query(self.session.take_sql)

    async def commit_empty_take(self) -> None:
        self._block.close()

    async def handle(self, attempt: Attempt, takes_next: Callable[[], bool]) -> None:
        self._attempt = attempt
        attempt.lent = self.driver.raw
        guard, refuse = attempt.guard, attempt.guard.refuse_end
        # This hook runs before those of the handler.
        transaction.on_commit(attempt.note_commit, self.alias)
        try:
            with (
                _internals.replaced_methods(
                    self._django, commit=refuse, rollback=refuse
                ),
                self.driver.guarded(guard),
            ):
                await attempt.call()
            if transaction.get_rollback(self.alias):
                raise RuntimeError(
                    "the handler ignored an SQL error, or has marked its transaction "
                    "for a rollback"
                )
            await attempt.in_handlers_context(self._commit(attempt))
        finally:
            self._attempt = None
            self.is_spent |= self._django.connection is not self.driver.raw
            # Django does the same after each request, to replace broken connections.
            for connection in connections.all(initialized_only=True):
                if connection is not self._django:
                    connection.close_if_unusable_or_obsolete()
        if self._django.in_atomic_block:
            self.is_spent = True
            raise RuntimeError("the handler returned inside a block of `atomic`")

    async def rollback(self) -> None:
        try:
            if self.driver.is_in_transaction():
                await self.driver.execute(UNLOCK)
        finally:
            self._abort_block()

    async def close(self) -> None:
        await super().close()
        with suppress(Exception):
            self._abort_block()
        self._wrapper.close()
        connections.close_all()
        # Django never reopens a connection that was closed inside `atomic`.
        del connections[self.alias]

    async def _commit(self, attempt: Attempt) -> None:
        with explaining_finish(attempt.guard):
            await self.driver.finish(attempt.finish())
        self._block.close()

    def _abort_block(self) -> None:
        if self._django.in_atomic_block:
            self._django.set_rollback(True)
        self._block.close()

    def _execute(self, execute: Any, sql: Any, *arguments: Any) -> object:
        if threading.get_ident() != self._thread:
            raise RuntimeError(
                "the statement was refused, because it does not come from its "
                "handler's thread"
            )
        if not isinstance(sql, str):
            # It is one of the driver's composed statements.
            sql = sql.as_string(self.driver.raw)
        if self._attempt and self._attempt.phase is not Phase.COMMITTED:
            return execute(self._attempt.guard.translate(sql), *arguments)
        # A setting that a hook of `on_commit` makes must not reach the next event.
        statement = classify(sql)
        self.is_spent |= statement.kind == "session" or statement.text != sql
        return execute(sql, *arguments)
