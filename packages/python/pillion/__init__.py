"""Starts a temporary pillion for tests. Connect to it with any Kafka client."""

from __future__ import annotations

import asyncio
import importlib.metadata
import inspect
import json
import os
import re
import selectors
import subprocess
import tempfile
import time
from collections.abc import Coroutine, Mapping, Sequence
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

if TYPE_CHECKING:
    from typing import Self

__all__ = ["Broker", "PillionError", "executable"]

_DEFAULTS = {"log.durability": "async", "log.min.free.bytes": "0", "ui.listen": "none"}
# Other PILLION_* variables could point a test's broker at a real database, replica set or backup.
_INHERITED = ("PILLION_LOG", "PILLION_LOG_FORMAT", "PILLION_POSTGRES_BINARIES")
_BROKER_READY = re.compile(rb"(\S+)\n")
_POSTGRES_READY = re.compile(rb"(\S+)\n.*?(postgresql://\S+)\s.*?\nTest control ([^\n]+)\n", re.DOTALL)
_LOG_BYTES = 16 * 1024


class PillionError(RuntimeError):
    """The broker did not start, exited with an error, or could not do what a test has asked."""


def executable() -> Path:
    """Returns the path of the `pillion` program that this package installed."""
    recorded = [Path(file.locate()) for file in importlib.metadata.files("pillion") or [] if file.name == "pillion"]
    # `pip install --target` moves the program after recording its path.
    for path in [*recorded, Path(__file__).parent.parent / "bin" / "pillion"]:
        if path.is_file():
            return path.resolve()
    raise PillionError("the pillion program is missing. Install the wheel again.")


class Broker:
    """A running broker on a free port of 127.0.0.1. It stops with `stop`, a `with` block, or this process.

    With `postgres`, it runs `pillion dev`, which adds a PostgreSQL server and publishes its outbox. That is
    `pillion.outbox` if there is a project, and otherwise `outbox`. `project` is the project's file or folder, and the
    default is the current folder.
    `settings` are those of `pillion config keys`, and `args` are further flags. `timeout` bounds the start, in seconds.
    """

    bootstrap_servers: str
    postgres_url: str  # Empty without `postgres`.

    def __init__(
        self,
        *,
        postgres: bool = False,
        project: str | os.PathLike[str] | None = None,
        settings: Mapping[str, object] | None = None,
        args: Sequence[str] = (),
        timeout: float = 120,
    ) -> None:
        command = [str(executable()), "dev" if postgres else "broker", "--listen=127.0.0.1:0", *args]
        if postgres:
            command.append("--test-control")
        folder = None
        if project is not None:
            file = _project_file(Path(project), postgres)
            # The file's relative paths begin in its folder.
            folder = file.parent
            command.append(f"--config={file.name}")
        self._waits: list[Coroutine[Any, Any, object]] = []
        for key, value in {**_DEFAULTS, **(settings or {})}.items():
            text = ",".join(map(str, value)) if isinstance(value, (list, tuple)) else str(value)
            command.append(f"--set={key}={text.lower() if isinstance(value, bool) else text}")
        self._log: IO[bytes] = tempfile.TemporaryFile()  # noqa: SIM115
        self._final_log = ""
        self._supervisor = subprocess.Popen(
            ["/bin/sh", str(Path(__file__).resolve().with_name("supervise.sh")), *command],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._log,
            cwd=folder,
            env=_environment(),
            start_new_session=True,
        )
        try:
            ready = self._read_until(_POSTGRES_READY if postgres else _BROKER_READY, timeout)
        except BaseException as error:
            self._shut_down()
            if isinstance(error, PillionError):
                raise PillionError(f"{error}. Its log:\n{self.log()}") from None
            raise
        self.bootstrap_servers = ready[1].decode()
        self.postgres_url = ready[2].decode() if postgres else ""
        self._control: dict[str, Any] | None = json.loads(ready[3]) if postgres else None

    def url(self, service: str) -> str:
        """Returns the URL of a service's database."""
        return self._address(service)["url"]

    def schema(self, service: str) -> str:
        """Returns the schema of a service's outbox and received events, which differs if services share a database."""
        return self._address(service)["schema"]

    def wait_until_handled(self, *services: str, timeout: float = 30) -> Any:
        """Waits until these services, or all of them, have handled every event, including those that handlers send.

        In async code, await the result, because the handlers may need the same event loop.
        After `timeout` seconds, it raises `PillionError` with an unfinished event and its handler's error.
        """
        arguments = ["wait", f"--timeout={timeout}", "--", *services]
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            self._run_test_command(arguments)
            return None
        wait = asyncio.to_thread(self._run_test_command, arguments)
        self._waits = [*filter(_is_unstarted, self._waits), wait]
        return wait

    def make_due(self, event_type: str | None = None, key: object = None) -> int:
        """Makes the scheduled events with this type and key due, or all of them. Returns their number.

        That includes the next run of each such recurring event.
        """
        flags = {"--type": event_type, "--key": key}
        arguments = [f"{flag}={value}" for flag, value in flags.items() if value is not None]
        return int(self._run_test_command(["make-due", *arguments]))

    def log(self) -> str:
        """Returns the end of the broker's log."""
        if self._log.closed:
            return self._final_log
        start = max(0, os.fstat(self._log.fileno()).st_size - _LOG_BYTES)
        return os.pread(self._log.fileno(), _LOG_BYTES, start).decode(errors="replace")

    def stop(self) -> None:
        """Stops the broker and deletes its data. Raises `PillionError` if it had failed."""
        if not self._log.closed and (code := self._shut_down()) != 0:
            raise PillionError(f"pillion exited with code {code}. Its log:\n{self.log()}")
        waits, self._waits = self._waits, []
        if any(map(_is_unstarted, waits)):
            raise PillionError("an async test has not waited for its events. Write `await` before wait_until_handled")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _require_control(self) -> dict[str, Any]:
        if self._control is None:
            raise PillionError("this broker has no database. Use `pillion_outbox`, or pass postgres=True")
        return self._control

    def _address(self, service: str) -> dict[str, str]:
        services: dict[str, dict[str, str]] = self._require_control()["services"]
        if service not in services:
            known = ", ".join(services)
            raise PillionError(f"there is no service {service!r}, only {known}. Check which project the test runs")
        return services[service]

    def _run_test_command(self, arguments: list[str]) -> str:
        """Returns the output of `pillion test`, which limits its own time."""
        variables = _environment() | {"PILLION_TEST_CONTROL": self._require_control()["address"]}
        command = [str(executable()), "test", *arguments]
        ended = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
        if ended.returncode != 0:
            raise PillionError(ended.stderr.strip().removeprefix("error: "))
        return ended.stdout

    def _read_until(self, pattern: re.Pattern[bytes], timeout: float) -> re.Match[bytes]:
        assert self._supervisor.stdout
        deadline, output = time.monotonic() + timeout, b""
        with selectors.DefaultSelector() as selector:
            selector.register(self._supervisor.stdout, selectors.EVENT_READ)
            while not (match := pattern.match(output)):
                if not selector.select(deadline - time.monotonic()):
                    raise PillionError(f"pillion did not start within {timeout} seconds")
                if not (chunk := self._supervisor.stdout.read(4096)):
                    raise PillionError("pillion exited before it was ready")
                output += chunk
        return match

    def _shut_down(self) -> int:
        # Closing the pipe is not enough, because a forked child of this process may hold it too.
        self._supervisor.communicate(b"\n", timeout=120)
        self._final_log = self.log()
        self._log.close()
        return self._supervisor.returncode


def _environment() -> dict[str, str]:
    return {name: text for name, text in os.environ.items() if name in _INHERITED or not name.startswith("PILLION_")}


def _project_file(project: Path, postgres: bool) -> Path:
    file = project / "pillion.toml" if project.is_dir() else project
    if not postgres:
        raise PillionError("a project needs a database. Pass postgres=True")
    if not file.is_file():
        raise PillionError(f"the project's file {file.absolute()} does not exist")
    return file


def _is_unstarted(wait: Coroutine[Any, Any, object]) -> bool:
    return inspect.getcoroutinestate(wait) == inspect.CORO_CREATED
