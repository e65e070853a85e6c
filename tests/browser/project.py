"""A project from `pillion init` under `pillion dev`, which can be restarted with its data."""

import contextlib
import json
import os
import pathlib
import re
import subprocess
import tempfile
import urllib.parse
import urllib.request

from chromium import PATIENCE, until

from pillion import Pillion


def literal(text):
    return "'" + text.replace("'", "''") + "'"


class Project(Pillion):
    """Each service has a database, a connector, and a subscription to every topic."""

    def __init__(self, program, services, *arguments):
        super().__init__(program, "dev", *arguments)
        self.services = services

    async def __aenter__(self):
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="pillion-project-"))
        # PostgreSQL runs as another account where this one is root.
        self.directory.chmod(0o755)
        self.environment = {
            key: value for key, value in os.environ.items() if not key.startswith(("OTEL_", "PILLION_"))
        }
        self.environment["PATH"] = f"{self.program.parent}{os.pathsep}{os.environ['PATH']}"
        self.shell(f"pillion init {' '.join(self.services)}")
        async with contextlib.AsyncExitStack() as on_failure:
            on_failure.push_async_exit(self)
            await self.start()
            on_failure.pop_all()
        return self

    async def start(self):
        command = [self.program, "dev", "--config=pillion.toml", "--data-dir=data", *self.arguments]
        command += ["--listen=127.0.0.1:0", "--set=ui.listen=127.0.0.1:0"]
        environment = {**self.environment, "PILLION_LOG": "info", "PILLION_LOG_FORMAT": "human", "NO_COLOR": "1"}
        self.spawn(command, environment)
        self.url = await self.find("log", r"console on (http://\S+)")
        self.address = await self.find("out", r"^(127\.0\.0\.1:\d+)$")
        await self.ready()
        variables = await until("the URLs", lambda: next(self.directory.glob("data/.pillion-dev/env"), None))
        self.urls = dict(re.findall(r"(\w*DATABASE_URL)=['\"]?([^'\"\s]+)", variables.read_text()))

    def spawn(self, command, environment):
        with open(self.directory / "out", "wb") as out, open(self.directory / "log", "wb") as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=out, stderr=log, env=environment, cwd=self.directory
            )

    async def restart(self):
        self.process.terminate()
        self.process.wait(PATIENCE)
        await self.start()

    def shell(self, command, **variables):
        environment = {**self.environment, **variables}
        return subprocess.check_output(
            ["sh", "-c", command], cwd=self.directory, env=environment, text=True, timeout=PATIENCE
        )

    def paste(self, command):
        """Runs a command in the project's folder. The variables name only the addresses, which are not the defaults."""
        addresses = {
            "PILLION_BOOTSTRAP": self.address,
            "PILLION_LISTENERS": f"PLAINTEXT://{self.address}",
            "PILLION_UI_LISTEN": self.url.removeprefix("http://"),
        }
        return self.shell(command, **addresses, **self.urls)

    def api(self, path, **parameters):
        with urllib.request.urlopen(
            f"{self.url}/api/{path}?{urllib.parse.urlencode(parameters)}", timeout=PATIENCE
        ) as response:
            return json.load(response)

    def sql(self, service, statements):
        url = self.urls.get(f"{service.upper()}_DATABASE_URL") or self.urls["DATABASE_URL"]
        return subprocess.check_output(["psql", url, "-XqAtc", statements], text=True, timeout=PATIENCE).strip()

    def send(self, service, aggregate, keys, event="OrderPlaced"):
        rows = ", ".join(
            f"(gen_random_uuid(), {literal(aggregate)}, {literal(key)}, {literal(event)}, '{{}}')" for key in keys
        )
        self.sql(service, f"insert into pillion.outbox (id, aggregatetype, aggregateid, type, payload) values {rows}")

    def schedule(self, service, keys, event="PaymentTimedOut"):
        """Each timer is due an hour before the previous one."""
        rows = ", ".join(
            f"(gen_random_uuid(), 'order', {literal(key)}, {literal(event)}, now() + '{len(keys) - index} hours')"
            for index, key in enumerate(keys)
        )
        self.sql(
            service,
            f"insert into pillion.scheduled_events (id, aggregatetype, aggregateid, type, deliver_at) values {rows}",
        )

    async def received(self, service, count):
        await until(
            "the delivery", lambda: self.sql(service, "select count(*) from pillion.received_events") == str(count)
        )

    def fail(self, service, key, error):
        """Fails the first event of a key, which then waits for an hour."""
        first = f"(select min(seq) from pillion.received_events where key = {literal(key)})"
        self.sql(service, f"select pillion.received_events_fail({first}, {literal(error)})")
        self.sql(service, f"update pillion.received_events set retry_at = now() + '1 hour' where seq = {first}")
