"""Wakes the slots that have found no event."""

import threading
import time
from concurrent.futures import Future


class IdleSlots:
    """One slot is woken at a time, so that the slots do not multiply the polls."""

    def __init__(self) -> None:
        self.poll_seconds = 0.2
        """A retry sends no notification, and neither does a pooler pass any on."""
        self.wake_count = 0
        self._waiting: list[Future[None]] = []
        self._polled_at = 0.0
        self._lock = threading.Lock()

    def enter(self, wake_count: int) -> Future[None]:
        """A slot that was polling when events arrived may have missed them.

        It does not wait, unless another slot has been woken for those events.
        """
        woken: Future[None] = Future()
        with self._lock:
            if wake_count != self.wake_count and not self._waiting:
                woken.set_result(None)
            else:
                self._waiting.append(woken)
        return woken

    def wake(self) -> None:
        self.wake_count += 1
        self.wake_another()

    def wake_another(self) -> None:
        with self._lock:
            if self._waiting:
                self._waiting.pop().set_result(None)

    def wake_all(self) -> None:
        with self._lock:
            while self._waiting:
                self._waiting.pop().set_result(None)

    def poll(self) -> None:
        if time.monotonic() >= self._polled_at + self.poll_seconds:
            self._polled_at = time.monotonic()
            self.wake_another()
