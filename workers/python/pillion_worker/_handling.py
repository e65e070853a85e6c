"""The slot that makes one attempt after another."""

import asyncio
import functools
from dataclasses import astuple

from ._adapters.base import Connection, sql_state
from ._attempt import Attempt
from ._event import Row
from ._log import log
from ._pooler import PAUSE_SECONDS
from ._slot import Slot
from ._sql import call, literal
from ._trace_context import trace_context

# A handler's `sys.exit` is an ordinary failure.
_FAILURES = (Exception, BaseExceptionGroup, SystemExit, asyncio.CancelledError)


@functools.cache
def _warn_of_replacements() -> None:
    log.warning(
        "a handler's statement may have changed a setting for the whole session, so its "
        "connection is replaced each time, which is slow. Use SET LOCAL instead"
    )


class HandlerSlot(Slot):
    async def work(self, connection: Connection) -> None:
        supervisor, idle = self.supervisor, self.supervisor.idle
        if connection.has_hooks and connection.has_proxy:
            await self._probe_pooler(connection)
        while not self.retired_at and not connection.is_spent:
            await self._send_report(connection)
            if supervisor.is_stopping:
                return

            wake_count = idle.wake_count
            rows = await self._take(connection)
            if rows:
                idle.wake_another()
            while rows and not self.retired_at:
                wake_count = idle.wake_count
                rows = await self._attempt(connection, rows)
            if rows == []:
                await self.limited(connection.commit_empty_take())
                woken = idle.enter(wake_count)
                if supervisor.loop:
                    await asyncio.wait([asyncio.wrap_future(woken)])
                else:
                    woken.result()

    async def _probe_pooler(self, connection: Connection) -> None:
        supervisor, pooler = self.supervisor, self.supervisor.pooler
        supervisor.compare_with_heartbeat(connection.session)
        while not (pooler.is_known or supervisor.is_stopping):
            pooler.note_sample(False, await self.has_own_session(connection))
            await self.sleep(PAUSE_SECONDS)

    async def _send_report(self, connection: Connection) -> None:
        if report := self.report:
            arguments = [report.seqs, report.attempt_id, *astuple(report.outcome)]
            sql = f"SELECT {call(self.options.schema, 'report', *arguments)}"
            await self.query_alone(connection, sql)
            self.report = None

    async def _take(self, connection: Connection) -> list[Row] | None:
        """Returns None if the take has met another transaction, and must be repeated."""
        try:
            return await self.limited(connection.take())
        except Exception as error:
            if not sql_state(error).startswith("40"):
                raise
        await self.limited(connection.rollback())
        return None

    async def _attempt(
        self, connection: Connection, rows: list[Row]
    ) -> list[Row] | None:
        """Returns the next take's rows, if that has shared the commit's round trip."""
        supervisor = self.supervisor
        attempt = self.attempt = Attempt(self.options, connection, rows)

        def takes_next() -> bool:
            return attempt.is_connection_reusable and not supervisor.is_stopping

        try:
            with supervisor.watchdog.handler(), attempt.current():
                if attempt.has_new_trace_context:
                    context = literal(trace_context())
                    sql = f"SELECT set_config('pillion.taken_context', {context}, true)"
                    await self.limited(connection.driver.execute(sql))
                next_rows = await connection.handle(attempt, takes_next)
        except _FAILURES as error:
            if self.retired_at:
                raise
            self.report = attempt.fail(error) or self.report
            self.attempt = None
            next_rows = None
            await self._roll_back(connection)
        self.attempt = None
        connection.is_spent |= not attempt.is_connection_reusable
        if attempt.may_have_changed_session:
            _warn_of_replacements()
        return next_rows

    async def _roll_back(self, connection: Connection) -> None:
        try:
            await self.limited(connection.rollback())
        except Exception:  # noqa: BLE001 (The attempt's own error names the cause.)
            connection.is_spent = True
