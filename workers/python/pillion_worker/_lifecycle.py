"""Starts and stops a worker, in the background or as the process's main job."""

import asyncio
import os
import signal
import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from typing import Self

from ._heartbeat import HEARTBEAT_SECONDS
from ._process import (
    HandlerExecutor,
    MainThread,
    exit_later,
    handling_signals,
    refuse_green_threads,
    spawn,
)
from ._supervisor import ABANDONED_MAX, Supervisor


class BaseWorker:
    def __init__(self, supervisor: Supervisor, *, ends_process: bool) -> None:
        refuse_green_threads()
        self._supervisor = supervisor
        self._process_id: int | None = None
        self.done: Future[None] = supervisor.done
        """It has an exception if the worker has ended by itself."""
        if ends_process:
            self.done.add_done_callback(_terminate_after_failure)

    def start(self) -> Self:
        """Returns once the worker has reached its database, or after five seconds.

        The worker keeps trying either way.
        """
        supervisor = self._supervisor
        if self._process_id is not None:
            raise RuntimeError("a worker can be started only once")
        self._process_id = os.getpid()
        if supervisor.options.is_async and not supervisor.loop:
            spawn(self._create_loop())
        spawn(supervisor.run)
        wait([supervisor.ready, self.done], HEARTBEAT_SECONDS, "FIRST_COMPLETED")
        if supervisor.error:
            self.done.result()
        return self

    def stop(self) -> None:
        """Waits for running handlers, and rolls them back after `stop_timeout`."""
        self._supervisor.begin_stop()
        # A forked child has none of the worker's threads.
        if self._process_id == os.getpid():
            self.done.result()

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()

    async def __aenter__(self) -> Self:
        if self._supervisor.options.is_async:
            self._supervisor.loop = asyncio.get_running_loop()
        return await asyncio.to_thread(self.start)

    async def __aexit__(self, *_: object) -> None:
        await asyncio.to_thread(self.stop)

    def _serve(self, on_ready: Callable[[], object] = lambda: None) -> None:
        """Runs until a signal, and lends the main thread to the handlers."""
        supervisor = self._supervisor
        supervisor.ready.add_done_callback(lambda _: on_ready())
        if threading.current_thread() is not threading.main_thread():
            self.start().done.result()
            return

        def exit_code() -> int:
            return 1 if supervisor.error else 0

        main_thread = supervisor.main_thread = MainThread()
        if supervisor.options.is_async:
            main_thread.submit(self._create_loop())
        self.done.add_done_callback(lambda _: main_thread.release(exit_code()))
        with handling_signals(supervisor.begin_stop, main_thread.raise_if_interrupted):
            spawn(supervisor.watchdog.watch, supervisor.options.time_limit, self.done)
            spawn(supervisor.run)
            main_thread.run()
        # Python waits for the threads of an executor before it exits.
        if supervisor.has_hanging_handlers:
            spawn(exit_later, exit_code())
        self.done.result()

    def _create_loop(self) -> Callable[[], None]:
        """Returns the function that runs the worker's own event loop to its end."""
        loop = self._supervisor.loop = asyncio.new_event_loop()
        loop.set_default_executor(HandlerExecutor(max_workers=32 + ABANDONED_MAX))
        self.done.add_done_callback(lambda _: loop.call_soon_threadsafe(loop.stop))

        def run() -> None:
            while not self.done.done():
                # A task's `sys.exit` leaves the loop, and also reaches its handler.
                with suppress(SystemExit):
                    loop.run_forever()

        return run


def _terminate_after_failure(done: Future[None]) -> None:
    """The signal lets a web server finish its requests."""
    if done.exception():
        os.kill(os.getpid(), signal.SIGTERM)
