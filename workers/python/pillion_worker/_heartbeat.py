"""The slot that requests the event types, and wakes another one when events arrive."""

import time

from ._adapters.base import Connection
from ._log import log
from ._slot import Slot
from ._sql import call

VERSION = 4
HEARTBEAT_SECONDS = 5


class HeartbeatSlot(Slot):
    async def work(self, connection: Connection) -> None:
        supervisor = self.supervisor
        supervisor.leave_servers_except(connection.session.server)
        # Through a pooler, the process ids differ and LISTEN may not work.
        is_listening = connection.session.backend == connection.driver.backend_pid()
        if is_listening:
            await self.limited(connection.driver.listen())
        supervisor.idle.poll_seconds = 1 if is_listening else 0.2

        for message in await self._send(connection):
            log.warning("%s", message)
        if not supervisor.ready.done():
            supervisor.ready.set_result(None)
        sent_at = time.monotonic()
        while not supervisor.is_stopping and not self.retired_at:
            if time.monotonic() >= sent_at + HEARTBEAT_SECONDS:
                await self._send(connection)
                sent_at = time.monotonic()
            if await connection.driver.wait_for_notification(0.2):
                supervisor.idle.wake()

    async def _send(self, connection: Connection) -> list[str]:
        options = self.options
        arguments = [options.routes.types, VERSION, options.given_up]
        heartbeat = call(options.schema, "heartbeat", *arguments)
        sql = f"SELECT pg_backend_pid() AS backend, ARRAY(SELECT {heartbeat}) AS lines"
        (row,) = await self.query_alone(connection, sql)
        # A connection that changes its session has a pooler in transaction mode.
        if row["backend"] != connection.session.backend:
            self.supervisor.shares_sessions = True
        return list(row["lines"])
