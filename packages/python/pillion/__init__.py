"""Starts a temporary pillion for tests. Connect to it with any Kafka client."""

from __future__ import annotations

import importlib.metadata
import json
import os
import re
import selectors
import socket
import subprocess
import tempfile
import time
from collections.abc import Mapping, Sequence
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
    `pillion.outbox` if the current folder has a project, and otherwise `outbox`.
    `settings` are those of `pillion config keys`, and `args` are further flags. `timeout` bounds the start, in seconds.
    """

    bootstrap_servers: str
    postgres_url: str  # Empty without `postgres`.

    def __init__(
        self,
        *,
        postgres: bool = False,
        settings: Mapping[str, object] | None = None,
        args: Sequence[str] = (),
        timeout: float = 120,
    ) -> None:
        command = [str(executable()), "dev" if postgres else "broker", "--listen=127.0.0.1:0", *args]
        if postgres:
            command.append("--test-control")
        for key, value in {**_DEFAULTS, **(settings or {})}.items():
            text = ",".join(map(str, value)) if isinstance(value, (list, tuple)) else str(value)
            command.append(f"--set={key}={text.lower() if isinstance(value, bool) else text}")
        self._log: IO[bytes] = tempfile.TemporaryFile()  # noqa: SIM115
        self._final_log = ""
        self._supervisor = subprocess.Popen(
            ["/bin/sh", str(Path(__file__).with_name("supervise.sh")), *command],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._log,
            env={name: text for name, text in os.environ.items() if name in _INHERITED or name[:8] != "PILLION_"},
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

    def wait_until_handled(self, *services: str, timeout: float = 30) -> None:
        """Waits until these services, or all of them, have handled every event, including those that handlers send.

        After `timeout` seconds, it raises `PillionError` with an unfinished event and its handler's error.
        """
        self._request({"command": "wait", "services": services, "timeout": timeout}, timeout)

    def make_due(self, event_type: str | None = None, key: object = None) -> int:
        """Makes the scheduled events with this type and key due, or all of them. Returns their number.

        That includes the next run of each such recurring event.
        """
        request = {"command": "make-due", "event_type": event_type, "key": None if key is None else str(key)}
        return int(self._request(request, 0))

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
            raise PillionError(f"there is no service {service!r}, only {known}. Run the tests in the project's folder")
        return services[service]

    def _request(self, request: Mapping[str, object], seconds: float) -> Any:
        control = self._require_control()
        try:
            with socket.create_connection(("127.0.0.1", control["port"]), seconds + 60) as connection:
                connection.sendall(json.dumps({**request, "secret": control["secret"]}).encode() + b"\n")
                with connection.makefile("rb") as lines:
                    response = json.loads(lines.readline())
        except (OSError, ValueError) as error:
            raise PillionError(f"pillion did not respond. Its log:\n{self.log()}") from error
        if "error" in response:
            raise PillionError(response["error"])
        return response["result"]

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
