"""The threads and signals of a process that only handles events."""

import os
import queue
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

from ._attempt import current_attempt
from ._log import log

_STOPPING = {signal.SIGINT, signal.SIGTERM}


def spawn(function: Callable[..., object], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()


def exit_later(exit_code: int) -> None:
    time.sleep(2)
    log.error("exiting, although a handler still runs")
    os._exit(exit_code)


def refuse_green_threads() -> None:
    """The time limit needs a thread that runs beside the handlers, and real sockets."""
    gevent = sys.modules.get("gevent.monkey")
    eventlet = sys.modules.get("eventlet.patcher")
    if (gevent and gevent.is_anything_patched()) or (
        eventlet and any(map(eventlet.is_monkey_patched, ["thread", "socket"]))
    ):
        raise RuntimeError(
            "the worker cannot run after the monkey patching of gevent or eventlet, "
            "because it could not enforce its time limit. Run it in a process of its "
            "own, without that patching. Sending events works in any process"
        )


class HandlerExecutor(ThreadPoolExecutor):
    """Notes the threads of a handler, because they outlast its cancellation."""

    def submit(
        self, function: Callable[..., Any], /, *arguments: Any, **options: Any
    ) -> Future[Any]:
        call = super().submit(function, *arguments, **options)
        if attempt := current_attempt.get():
            attempt.threads.add(call)
            call.add_done_callback(attempt.threads.discard)
        return call


class Interrupted(BaseException):
    """It ends a handler whose attempt was aborted, and passes `except Exception`."""


class MainThread:
    """Runs one function at a time. Only here can a signal interrupt a handler."""

    def __init__(self) -> None:
        self._calls: queue.SimpleQueue[Callable[[], object] | None]
        self._calls = queue.SimpleQueue()
        self._is_interrupted = False
        self._has_returned = threading.Event()

    def submit(self, function: Callable[[], object]) -> None:
        self._is_interrupted = False
        self._calls.put(function)

    def run(self) -> None:
        while function := self._calls.get():
            function()
        self._has_returned.set()

    def release(self, exit_code: int) -> None:
        self._calls.put(None)
        if not self._has_returned.wait(0.5):
            log.error("exiting, because a handler blocks the main thread")
            os._exit(exit_code)

    def interrupt(self) -> None:
        self._is_interrupted = True
        if os.name == "posix":
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGURG)

    def raise_if_interrupted(self, *_: object) -> None:
        if self._is_interrupted and current_attempt.get():
            self._is_interrupted = False
            raise Interrupted


@contextmanager
def handling_signals(
    stop: Callable[..., None], interrupt: Callable[..., None]
) -> Iterator[None]:
    """Calls `stop` on SIGINT and SIGTERM, and `interrupt` on SIGURG.

    A forked child gets the earlier handlers back.
    """
    previous = {number: signal.signal(number, stop) for number in _STOPPING}
    # A handler that hangs in C code keeps Python from calling `stop`, so a thread
    # watches for the signals too.
    reader, writer = socket.socketpair()
    writer.setblocking(False)
    previous_descriptor = signal.set_wakeup_fd(writer.fileno())

    def watch() -> None:
        with reader:
            while numbers := reader.recv(64):
                if _STOPPING.intersection(numbers):
                    stop()

    def restore() -> None:
        if previous:
            signal.set_wakeup_fd(previous_descriptor)
        while previous:
            number, handler = previous.popitem()
            signal.signal(number, handler or signal.SIG_DFL)

    if os.name == "posix":
        previous[signal.SIGURG] = signal.signal(signal.SIGURG, interrupt)
        _call_in_forked_children(restore)
    spawn(watch)
    try:
        yield
    finally:
        restore()
        writer.close()


def _call_in_forked_children(restore_signals: Callable[[], object]) -> None:
    """Until then, the signals are blocked, so a child never runs its parent's `stop`."""
    masks = threading.local()

    def block() -> None:
        masks.earlier = signal.pthread_sigmask(signal.SIG_BLOCK, _STOPPING)

    def unblock() -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, masks.earlier)

    # Python calls a child's functions in the order of their registration.
    os.register_at_fork(after_in_child=restore_signals)
    os.register_at_fork(before=block, after_in_child=unblock, after_in_parent=unblock)
