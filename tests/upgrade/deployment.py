"""A deployment that release 0.5.0 has set up as its manual taught, with running services."""

import json
import signal
import subprocess
import urllib.request
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from handlers import BILLING_TYPES
from harness import Failed, Postgres, Program, free_ports, run, wait_for
from service import RECEIVER_TABLES, TOPICS, Event, KafkaConsumer, Receiver, Sender, query

TEST_SETTINGS = {
    "PILLION_BACKUP_INTERVAL_MS": "5000",
    "PILLION_NUM_PARTITIONS": "2",
    "PILLION_OFFSETS_TOPIC_NUM_PARTITIONS": "2",
    "PILLION_TRANSACTION_STATE_LOG_NUM_PARTITIONS": "2",
    "PILLION_LOG_MIN_FREE_BYTES": "0",
}
# A busy machine must not cause elections.
MEMBER_SETTINGS = {"PILLION_CLUSTER_SESSION_TIMEOUT_MS": "10000", "PILLION_REPLICA_LAG_TIME_MAX_MS": "10000"}
SERVICES = ["orders", "billing"]
OWN_FILE = f"""\
postgres.url = "${{env:DATABASE_URL}}"
backup.url = "${{env:BACKUP_URL}}"
schedule.table = "scheduled_events"
on.error = "dead-letter"
[subscription.billing]
topics = {json.dumps(TOPICS)}
"""
COMMIT_TIMES_OFF = "track_commit_timestamp=off"


class Node:
    """One machine, with its own binary, `pillion.toml` and variables."""

    def __init__(self, program: str, folder: Path, ports: list[int]) -> None:
        self.program, self.folder, self.file = program, folder, folder / "pillion.toml"
        self.address, self.console, self.peer = (f"127.0.0.1:{port}" for port in ports)
        self.variables = TEST_SETTINGS | {"PILLION_LISTENERS": self.address, "PILLION_UI_LISTEN": self.console}
        self.process: Program | None = None
        folder.mkdir()

    def start(self) -> None:
        log = self.folder / f"run{len(list(self.folder.glob('run*.log')))}.log"
        self.process = Program(self.folder.name, self._command_line("run"), log, self.variables)

    def stop(self) -> None:
        if self.process.is_alive() and (code := self.process.stop()):
            raise Failed(f"{self.folder.name} stopped with {code}")

    def command(self, line: str, variables: dict[str, str] | None = None) -> str:
        return run(self._command_line(line), self.variables | (variables or {}))

    def output(self, line: str) -> str:
        """Everything that a command prints, whether or not it succeeds."""
        command = ["env", *(f"{name}={value}" for name, value in self.variables.items()), *self._command_line(line)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
        return done.stdout + done.stderr

    def get(self, path: str) -> bytes | None:
        """The console's response, if its status is 200."""
        try:
            with urllib.request.urlopen(f"http://{self.console}{path}", timeout=10) as response:
                return response.read()
        except OSError:
            return None

    def wait_until_ready_or_ended(self) -> None:
        def is_settled() -> bool:
            return not self.process.is_alive() or self.get("/readyz?part=broker") is not None

        wait_for(f"{self.folder.name} to be ready", is_settled)

    def _command_line(self, line: str) -> list[str]:
        return ["env", f"--chdir={self.folder}", self.program, *line.split(), "--config=pillion.toml"]


class Deployment:
    """With a project, `orders` sends to `billing`, which replies. Otherwise, one database sends to itself."""

    def __init__(self, before: str, size: int, is_project: bool, folder: Path, processes: ExitStack) -> None:
        self.folder, self.is_project, self._processes = folder, is_project, processes
        self.postgres = Postgres(folder, [COMMIT_TIMES_OFF])
        processes.callback(self.postgres.stop)
        self.postgres.query("DROP TABLE outbox")
        self.backup_folder = folder / "backups"
        self.backup_folder.mkdir()
        ports = free_ports(3 * size)
        self.nodes = [Node(before, folder / f"node{number + 1}", ports[number::size]) for number in range(size)]
        self.consumer: KafkaConsumer | None = None
        variables = self._set_up_project() if is_project else self._set_up_own_file()
        self._start_nodes(variables | {"BACKUP_URL": str(self.backup_folder)})
        self._start_services(before)

    def url(self, role: str, database: str) -> str:
        return f"postgresql://{role}@127.0.0.1:{self.postgres.port}/{database}"

    def service_urls(self, role: str | None = None) -> dict[str, str]:
        """The project's variables with the login of `role`, or else with each service's own."""
        return {f"{name.upper()}_DATABASE_URL": self.url(role or name, name) for name in SERVICES}

    def run_own_setup(self, node: Node) -> None:
        for line in ("outbox init --scheduled", "subscription init billing --worker-role=worker"):
            node.command(f"{line} --role=relay --apply", {"DATABASE_URL": self.postgres.url})

    def add_kafka_consumer(self) -> None:
        self.consumer = KafkaConsumer(",".join(node.address for node in self.nodes))
        self._processes.callback(self.consumer.threads.stop)

    def restart_postgres_with_commit_times(self) -> None:
        server = self.postgres.program
        server.process.send_signal(signal.SIGINT)
        server.process.wait(120)
        server.command.remove(f"--{COMMIT_TIMES_OFF}")
        server.start()
        wait_for("PostgreSQL", self.postgres.answers)

    def leader(self) -> Node:
        def leads(node: Node) -> bool:
            return json.loads(node.get("/api/replica-set") or "{}").get("replicaSet", {}).get("role") == "leader"

        if len(self.nodes) == 1:
            return self.nodes[0]
        return wait_for("a leader", lambda: next(filter(leads, self.nodes), None))

    def backups(self) -> list[dict[str, Any]]:
        return json.loads(self.nodes[0].command("backup list --json"))

    def open_letters(self) -> list[dict[str, Any]]:
        return list(map(json.loads, self.leader().command("dead-letter list --state=open --json").splitlines()))

    def wait_for_writes(self) -> None:
        count = len(self.sender.sent())
        wait_for("new rows", lambda: len(self.sender.sent()) > count + 20)

    def wait_for_traffic(self) -> None:
        """Waits until each receiver has handled events, and `billing` timers, that did not exist at the call."""
        earlier = {row[0] for row in query(self.sender.url, "SELECT id::text FROM outbox")}

        def has_new(events: list[Event], prefix: str) -> bool:
            return sum(event.key.startswith(prefix) and event.id not in earlier for event in events) >= 10

        def have_all_new() -> bool:
            self.sender.threads.check()
            for node in self.nodes:
                node.process.check()
            receivers = filter(None, [*self.receivers, self.consumer])
            return all(has_new(one.handled(), "writer") for one in receivers) and has_new(
                self.billing.handled(), "timer"
            )

        wait_for("new events", have_all_new, pause=0.5)

    def _set_up_project(self) -> dict[str, str]:
        node = self.nodes[0]
        node.command(f"init {' '.join(SERVICES)}")
        node.file.write_text(node.file.read_text().replace("# backup =", "backup ="))
        for name in SERVICES:
            self.postgres.query(
                f"CREATE ROLE {name} LOGIN; CREATE DATABASE {name} OWNER {name}; REVOKE CONNECT ON DATABASE {name} FROM PUBLIC"
            )
        node.command(
            "setup --role=relay --apply", self.service_urls("postgres") | {"BACKUP_URL": str(self.backup_folder)}
        )
        return self.service_urls("relay")

    def _set_up_own_file(self) -> dict[str, str]:
        node = self.nodes[0]
        # Only the replica set prunes, so that dead-letter topics are upgraded with and without a retention.
        pruning = "outbox.retention.ms = 604800000\n" if len(self.nodes) > 1 else ""
        node.file.write_text(pruning + OWN_FILE)
        node.variables["BACKUP_URL"] = str(self.backup_folder)
        self.postgres.query("CREATE ROLE worker LOGIN")
        self.run_own_setup(node)
        return {"DATABASE_URL": self.url("relay", "postgres")}

    def _start_nodes(self, variables: dict[str, str]) -> None:
        if len(self.nodes) > 1:
            self.postgres.query("CREATE DATABASE pillion_cluster OWNER relay")
            variables = variables | MEMBER_SETTINGS | {"PILLION_CLUSTER": self.url("relay", "pillion_cluster")}
        for number, node in enumerate(self.nodes, 1):
            node.file.write_text(self.nodes[0].file.read_text())
            node.variables |= variables
            if len(self.nodes) > 1:
                node.variables |= {"PILLION_NODE_ID": str(number), "PILLION_CLUSTER_LISTENER": node.peer}
            node.start()
            self._processes.callback(lambda node=node: node.process.kill())
        for node in self.nodes:
            node.wait_until_ready_or_ended()
            node.process.check()

    def _start_services(self, before: str) -> None:
        if self.is_project:
            billing = {"DATABASE_URL": self.url("billing", "billing"), "SENDS_REPLIES": "yes"}
            self.receivers = [
                Receiver("billing", BILLING_TYPES, self.folder, billing),
                Receiver("orders", ["Billed"], self.folder, {"DATABASE_URL": self.url("orders", "orders")}),
            ]
            for receiver in self.receivers:
                query(receiver.url, RECEIVER_TABLES)
            sender_url = self.url("orders", "orders") + "?options=-csearch_path%3Dpublic,pillion"
        else:
            billing = {"DATABASE_URL": self.url("worker", "postgres"), "EVENTS_SCHEMA": "public"}
            self.receivers = [Receiver("billing", BILLING_TYPES, self.folder, billing)]
            self.postgres.query(RECEIVER_TABLES)
            sender_url = self.postgres.url
        self.billing = self.receivers[0]
        for receiver in self.receivers:
            self._processes.callback(receiver.close)
            receiver.start(before if self.is_project else None)
        self.sender = Sender(sender_url)
        self._processes.callback(self.sender.threads.stop)
        wait_for("the first events", lambda: any(event.key.startswith("timer") for event in self.billing.handled()))
