"""Starts the slots, enforces their time limits and wakes them for polls."""

import asyncio
import contextvars
import math
import time
from collections.abc import Callable
from concurrent.futures import Future, wait

from ._adapters.base import Connection, Session
from ._handling import HandlerSlot
from ._heartbeat import HeartbeatSlot
from ._idle import IdleSlots
from ._log import log
from ._options import Options
from ._pooler import Pooler
from ._process import MainThread
from ._slot import STATEMENT_SECONDS, Slot
from ._watchdog import Watchdog

# The number of hanging handlers at which a worker ends.
ABANDONED_MAX = 10


class Supervisor:
    """`run` needs a thread of its own, which no handler can block."""

    def __init__(
        self, options: Options, create_connection: Callable[[], Connection]
    ) -> None:
        self.options = options
        self.create_connection = create_connection
        self.context = contextvars.copy_context()
        self.loop: asyncio.AbstractEventLoop | None = None
        self.main_thread: MainThread | None = None
        self.idle = IdleSlots()
        self.watchdog = Watchdog()
        self.ready: Future[None] = Future()
        self.done: Future[None] = Future()
        self.error: BaseException | None = None
        self.pooler = Pooler()
        self._stop_at = math.inf
        self._slots: list[Slot] = []  # The first one sends the heartbeats.
        self._abandoned: list[Slot] = []

    @property
    def is_stopping(self) -> bool:
        return self._stop_at != math.inf

    @property
    def has_hanging_handlers(self) -> bool:
        return any(slot.hangs for slot in self._abandoned)

    def begin_stop(self, *_: object) -> None:
        stop_at = time.monotonic() + self.options.stop_timeout
        self._stop_at = min(self._stop_at, stop_at)

    def fail(self, error: BaseException) -> None:
        log.critical("the worker ends: %r", error)
        self.error = self.error or error
        self.begin_stop()

    def run(self) -> None:
        self._slots = [HeartbeatSlot(self).start()]
        while time.monotonic() < self._stop_at + 1.5:
            if len(self._slots) == 1 and self.ready.done() and not self.is_stopping:
                self._slots = self._slots + [
                    HandlerSlot(self).start(on_main_thread=number == 0)
                    for number in range(self.options.concurrency)
                ]
            self._slots = [self._check(slot) for slot in self._slots]
            self.idle.poll()
            if self.is_stopping:
                self.idle.wake_all()
                if all(slot.has_ended and not slot.retired_at for slot in self._slots):
                    break
            wait([self.done if self.ready.done() else self.ready], 0.1)
        for slot in self._slots:
            slot.retire("the worker has stopped")
        if self.error:
            self.done.set_exception(self.error)
        else:
            self.done.set_result(None)

    def leave_servers_except(self, server: str | None) -> None:
        """A connection to a replaced server may never report an error, so it is cut."""
        for slot in self._slots:
            session = slot.session
            if session and session.server != server:
                slot.retire(
                    "the database's server has been replaced, or has become read-only"
                )

    def compare_with_heartbeat(self, session: Session) -> None:
        """Two connections have one session only through a pooler in transaction mode."""
        other = self._slots[0].session
        if other and (other.server, other.backend) == (session.server, session.backend):
            self.pooler.shares_sessions = True

    def _check(self, slot: Slot) -> Slot:
        """Returns the slot, or its successor if it has exceeded a limit."""
        now, attempt = time.monotonic(), slot.attempt
        if attempt and now > self._stop_at:
            slot.retire("the worker stopped before the handler finished")
        elif attempt and now > attempt.deadline:
            slot.retire(attempt.overdue_reason)
        elif now > slot.deadline:
            slot.retire(f"the database has not responded for {STATEMENT_SECONDS} s")
        if not slot.retired_at or (not slot.has_ended and now < slot.retired_at + 0.5):
            return slot

        self._abandoned = [other for other in [*self._abandoned, slot] if other.hangs]
        if len(self._abandoned) >= ABANDONED_MAX and not self.is_stopping:
            advice = "Give their calls a timeout, and restart"
            self.fail(RuntimeError(f"{ABANDONED_MAX} handlers hang. {advice}"))
        successor = type(slot)(self, slot.report)
        return successor.start(on_main_thread=slot.is_on_main_thread and slot.has_ended)
