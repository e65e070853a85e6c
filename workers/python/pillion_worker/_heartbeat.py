"""The slot that requests the event types, and wakes another one when events arrive."""

import time

from ._adapters.base import Connection
from ._log import log
from ._pooler import PAUSE_SECONDS
from ._slot import Slot
from ._sql import call

VERSION = 4
HEARTBEAT_SECONDS = 5


class HeartbeatSlot(Slot):
    async def work(self, connection: Connection) -> None:
        supervisor, pooler = self.supervisor, self.supervisor.pooler
        supervisor.leave_servers_except(connection.session.server)
        # LISTEN may not work through a proxy.
        is_listening = not connection.has_proxy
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
            is_probing = pooler.is_heartbeats_turn and not pooler.is_known
            if is_probing:
                has_own_session = await self.has_own_session(connection)
                pooler.note_sample(True, has_own_session)
            seconds = 2 * PAUSE_SECONDS if is_probing else 0.2
            if await connection.driver.wait_for_notification(seconds):
                supervisor.idle.wake()

    async def _send(self, connection: Connection) -> list[str]:
        options = self.options
        arguments = [options.routes.types, VERSION, options.given_up]
        heartbeat = call(options.schema, "heartbeat", *arguments)
        sql = f"SELECT pg_backend_pid() AS backend, ARRAY(SELECT {heartbeat}) AS lines"
        (row,) = await self.query_alone(connection, sql)
        # A connection that changes its session has a pooler in transaction mode.
        if row["backend"] != connection.session.backend:
            self.supervisor.pooler.shares_sessions = True
        return list(row["lines"])
