"""Ends the process if a handler keeps Python's global lock."""

import faulthandler
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import Future, wait
from contextlib import contextmanager


class Watchdog:
    """Such a handler stops all threads except the timer of faulthandler.

    That timer runs only while a handler does, because it cannot tell a frozen process
    from a suspended one.
    """

    def __init__(self) -> None:
        self._seconds: float | None = None
        self._lock = threading.Lock()
        self._running_handlers = 0
        self._is_armed = False

    def watch(self, time_limit: float, done: Future[None]) -> None:
        self._seconds = min(time_limit, 1e6) + 10
        while not wait([done], 1).done:
            with self._lock:
                self._restart_timer()
        with self._lock:
            self._seconds = None
            self._restart_timer()

    @contextmanager
    def handler(self) -> Iterator[None]:
        with self._lock:
            self._running_handlers += 1
            if not self._is_armed:
                self._restart_timer()
        try:
            yield
        finally:
            with self._lock:
                self._running_handlers -= 1

    def _restart_timer(self) -> None:
        # The debuggers of PyCharm and VS Code suspend all threads at a breakpoint.
        if self._seconds and self._running_handlers and "pydevd" not in sys.modules:
            faulthandler.dump_traceback_later(self._seconds, exit=True, file=2)
            self._is_armed = True
        elif self._is_armed:
            faulthandler.cancel_dump_traceback_later()
            self._is_armed = False
