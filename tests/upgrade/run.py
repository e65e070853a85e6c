"""Replaces release 0.5.0 or a later one with this build under load, on one node and on a replica set.

The configuration file and the restricted database roles are those that the earlier release set up. With --project, they come
from its `pillion init` and `pillion setup`. This build then starts with two logins and migrates the SQL by itself, and
its worker is deployed under the same load.
"""

import argparse
import json
import os
import sys
import time
import urllib.request
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path += [str(Path(__file__).resolve().parent.parent / name) for name in ("peers", "outgrow")]

from confluent_kafka import Consumer, Producer, TopicPartition
from harness import Failed, Postgres, Program, free_ports, pillion_broker, run, scratch_folder, wait_for
from service import FAILING_KEY, TOPICS, Event, Service, compare

SETTINGS = """\
backup.url = "{folder}/backups"
backup.interval.ms = 5000
num.partitions = 2
offsets.topic.num.partitions = 2
transaction.state.log.num.partitions = 2
log.min.free.bytes = 0
"""
WITHOUT_PROJECT = """\
postgres.url = "{url}"
schedule.table = "scheduled_events"
on.error = "dead-letter"
[subscription.billing]
topics = {topics}
"""
REPLICA_SET = """\
cluster.postgres = "{url}"
# A busy machine must not cause elections.
cluster.session.timeout.ms = 10000
replica.lag.time.max.ms = 10000
"""
# The changelog has a step for each.
CHANGED_SETTINGS = {
    "message.prefix",
    "connector.billing.postgres.url",
    "subscription.billing.postgres.url",
    "subscription.billing.max.pending",
}
BAD_ROW = """
INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order line', 'bad', 'Added', '{"number": 1}')
"""


class Node:
    """One `pillion run`. It has a second file with its directory and addresses."""

    def __init__(self, folder: Path, node_id: int, ports: list[int], is_member: bool) -> None:
        self.node_id, self.log = node_id, folder / f"node{node_id}.log"
        self.address, self.console, peer = (f"127.0.0.1:{port}" for port in ports)
        own = {"node.id": node_id, "log.dirs": f"{folder}/node{node_id}", "ui.listen": self.console}
        own |= {"listeners": f"PLAINTEXT://{self.address}"} | ({"cluster.listener": peer} if is_member else {})
        file = folder / f"node{node_id}.toml"
        file.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in own.items()))
        self.flags = [f"--config={folder}/pillion.toml", f"--config={file}"]

    def start(self, program: str) -> None:
        self.program = program
        self.process = Program(f"node {self.node_id}", [program, "run", *self.flags], self.log)

    def stop(self) -> None:
        if code := self.process.stop():
            raise Failed(f"node {self.node_id} stopped with {code}")

    def command(self, line: str, *more: str) -> str:
        return run([self.program, *line.split(), *self.flags, *more], {"PILLION_BOOTSTRAP": self.address})

    def get(self, path: str) -> bytes | None:
        """The console's response, if its status is 200."""
        self.process.check()
        try:
            with urllib.request.urlopen(f"http://{self.console}{path}", timeout=10) as response:
                return response.read()
        except OSError:
            return None

    def wait_until_ready(self) -> None:
        wait_for(f"node {self.node_id} to be ready", lambda: self.get("/readyz?part=broker") is not None)


class Upgrade:
    """Sets up the earlier release, and starts it with the service."""

    def __init__(self, before: str, size: int, is_project: bool, folder: Path, processes: ExitStack) -> None:
        self.folder, self.postgres, self.is_project = folder, Postgres(folder), is_project
        processes.callback(self.postgres.stop)
        ports = free_ports(3 * size)
        self.nodes = [Node(folder, number + 1, ports[number::size], size > 1) for number in range(size)]
        self.file = folder / "pillion.toml"
        self.postgres.query("DROP TABLE outbox; CREATE ROLE worker LOGIN")
        settings = SETTINGS.format(folder=folder)
        if size > 1:
            settings += REPLICA_SET.format(url=self._url("relay"))
        if is_project:
            self._set_up_project(before, settings)
        else:
            self._set_up(before, settings)
        self.postgres.query("ALTER TABLE outbox ALTER id SET DEFAULT gen_random_uuid()")
        for node in self.nodes:
            node.start(before)
            processes.callback(lambda node=node: node.process.kill())
        for node in self.nodes:
            node.wait_until_ready()
        bootstrap = ",".join(node.address for node in self.nodes)
        for topic in TOPICS:
            run([before, "topic", "create", topic, "--partitions=2", f"--bootstrap={bootstrap}"])
        self.service = Service(self.postgres, self._url("worker"), bootstrap)
        processes.callback(self.service.close)

    def _url(self, role: str) -> str:
        return self.postgres.url.replace("postgres@", f"{role}@")

    def _set_up_project(self, before: str, settings: str) -> None:
        run([before, "init", "billing", f"--config={self.file}"])
        self.file.write_text(settings + self.file.read_text())
        self.postgres.query("CREATE ROLE billing LOGIN; ALTER DATABASE postgres OWNER TO billing")
        setup = [before, "setup", *self.nodes[0].flags, "--role=relay", "--worker-role=worker", "--apply"]
        if len(self.nodes) > 1:
            setup.append(f"--set=cluster.postgres={self.postgres.url}")
        os.environ.pop("PILLION_POSTGRES_REPLICATION_URL", None)
        run(setup, {"BILLING_DATABASE_URL": self.postgres.url})
        os.environ["BILLING_DATABASE_URL"] = self._url("relay")
        # The service names its tables without a schema.
        for role in ("postgres", "worker"):
            self.postgres.query(f"ALTER ROLE {role} SET search_path = public, pillion")

    def _set_up(self, before: str, settings: str) -> None:
        is_set = len(self.nodes) > 1
        # Only the replica set prunes, so that dead-letter topics are upgraded with and without a retention.
        if is_set:
            settings += "outbox.retention.ms = 604800000\n"
        self.file.write_text(settings + WITHOUT_PROJECT.format(url=self._url("relay"), topics=json.dumps(TOPICS)))
        self._run_inits(before)
        if is_set:
            self.postgres.query("GRANT CREATE ON SCHEMA public TO relay")

    def _run_inits(self, program: str) -> None:
        for line in ("outbox init --scheduled", "subscription init billing --worker-role=worker"):
            flags = [*self.nodes[0].flags, f"--postgres={self.postgres.url}", "--role=relay", "--apply"]
            run([program, *line.split(), *flags])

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

    def wait_for_traffic(self) -> None:
        """Waits until both receivers have events and timers that did not exist at the call."""
        earlier = {row[0] for row in self.postgres.query("SELECT id FROM outbox")}

        def has_new(events: list[Event]) -> bool:
            kinds = [event.key.startswith("timer") for event in events if event.id not in earlier]
            return min(kinds.count(True), kinds.count(False)) >= 10

        wait_for("new events", lambda: has_new(self.service.consumed()) and has_new(self.service.handled()))

    def prepare(self) -> None:
        """Leaves an open letter, events that wait for a failing one, and a backup."""
        self.postgres.query(BAD_ROW)
        self.wait_for_traffic()
        waiting = "SELECT 1 FROM received_events WHERE key = '{}' HAVING count(*) > 1 AND max(attempts) > 0"
        wait_for("waiting events", lambda: self.postgres.query(waiting.format(FAILING_KEY)))
        self.letters = wait_for("the dead letter", self.open_letters)
        self.backed_up = self.service.consumed()
        self.backup = json.loads(self.leader().command("backup now --json"))["number"]

    def replace(self, program: str) -> None:
        """Replaces one node at a time, and the leader last."""
        leader = self.leader()
        if self.is_project:
            os.environ["BILLING_DATABASE_URL"] = self._url("billing")
            os.environ["PILLION_POSTGRES_REPLICATION_URL"] = self._url("relay")
        for node in sorted(self.nodes, key=lambda node: node is leader):
            node.stop()
            self._wait_for_writes()
            node.start(program)
            node.wait_until_ready()
            if node is leader and not self.is_project:
                self._run_inits(program)
                wait_for("the subscription to resume", self._is_healthy, pause=1)
            self.wait_for_traffic()
        self.replaced_ms = time.time() * 1000

    def _is_healthy(self) -> bool:
        try:
            return bool(self.leader().command("doctor"))
        except Failed:
            return False

    def settings(self) -> dict[str, Any]:
        return {one["key"]: one["value"] for one in json.loads(self.nodes[0].command("config --json"))}

    def check_settings(self, earlier: dict[str, Any]) -> None:
        current = self.settings()
        kept = earlier.keys() & current.keys() - CHANGED_SETTINGS
        if changed := {key: (earlier[key], current[key]) for key in kept if current[key] != earlier[key]}:
            raise Failed(f"the upgrade has changed these settings: {changed}")
        print(f"  all {len(kept)} settings keep their values", flush=True)

    def adopt_this_release(self, program: str) -> None:
        """Deploys this release's worker."""
        run(["env", f"--chdir={self.folder}", program, "generate", "worker", "python", "--force"])
        self.service.deploy_generated_worker(self.folder / "events.py", self.wait_for_traffic)
        self.service.check_late_handler(self.folder / "events.py")
        print("  an event without a handler waits for it", flush=True)

    def check_committed_view(self) -> None:
        if shows_aborted_record(self.leader().address):
            raise Failed("the broker shows an aborted record")

    def _wait_for_writes(self) -> None:
        [[count]] = self.postgres.query("SELECT count(*) FROM outbox")
        more = f"SELECT 1 FROM outbox HAVING count(*) > {count} + 20"
        wait_for("rows while the node is down", lambda: self.postgres.query(more))

    def check_problems(self) -> None:
        codes = set()
        for node in self.nodes:
            reports = [*json.loads(node.command("doctor --json")), json.loads(node.command("status --json"))]
            problems = [problem for report in reports for problem in report["problemDetails"]]
            if any(problem["severity"] == "critical" for problem in problems) or node.get("/problemz") is None:
                raise Failed(f"node {node.node_id} has a critical problem: {problems}")
            codes |= {problem["code"] for problem in problems}
        print(f"  the warnings are {sorted(codes)}")

    def check_letter(self) -> None:
        letters = self.open_letters()
        if len(letters) != 1 or any(letters[0].get(field) != value for field, value in self.letters[0].items()):
            raise Failed(f"the open letters are {letters} instead of {self.letters}")
        self.leader().command("dead-letter replay --all --column=aggregatetype=order")
        if letters := self.open_letters():
            raise Failed(f"the replay has left {letters}")

    def check_events(self) -> None:
        self.service.accepts_all = True
        self.leader().command(f"subscription retry billing --key={FAILING_KEY}")
        expected = self.service.finish_writing()
        # An event that is repeated late arrives before these, which are the last in every partition.
        last = "INSERT INTO outbox (aggregatetype, aggregateid, type) SELECT kind, kind || n, 'Last' "
        last += "FROM unnest('{order,payment,timer}'::text[]) kind, generate_series(1, 8) n RETURNING aggregateid, id"
        expected += [Event(*row) for row in self.postgres.query(last)[:-1]]
        for name, received in (("the consumer", self.service.consumed), ("the worker", self.service.handled)):
            wait_for(f"{name} to have every event", lambda received=received: set(expected) <= set(received()))
            compare(name, received(), expected)
        if early := self.postgres.query("SELECT key FROM timers JOIN handled USING (key) WHERE handled_at < due"):
            raise Failed(f"timers fired early: {early}")
        self.leader().command("outbox audit --since=all")
        timers = sum(event.key.startswith("timer-") for event in expected)
        print(f"  {len(expected)} events, including {timers} timers, arrived once and in order")

    def check_backups(self) -> None:
        wait_for("a periodic backup", lambda: any(one["timeMs"] > self.replaced_ms for one in self.backups()), pause=1)
        if len({backup["history"] for backup in self.backups()}) != 1:
            raise Failed(f"the upgrade began another history: {self.backups()}")
        node, rehearsal = self.nodes[0], self.folder / "rehearsal"
        node.command("backup verify --all")
        rehearsal.mkdir()
        node.command(f"restore --backup={self.backup}", f"--data-dir={rehearsal}/data")
        with pillion_broker(node.program, rehearsal, {"ui.listen": "none"}) as broker:
            read = [node.program, "consume", f"--bootstrap={broker.address}", "--read-committed", "--exit-at-end"]
            records = [json.loads(line) for topic in TOPICS for line in run([*read, topic, "--json"]).splitlines()]
        restored = [Event(record["key"], header(record, "id")) for record in records]
        if missing := set(self.backed_up) - set(restored):
            raise Failed(f"the backup from before the upgrade lacks {missing}")
        compare("the backup", restored, [event for event in self.service.consumed() if event in restored])
        print(f"  backups continue, and one from before the upgrade restores {len(restored)} events")


def shows_aborted_record(address: str) -> bool:
    topic = f"aborted-{time.time_ns()}"
    producer = Producer({"bootstrap.servers": address, "transactional.id": topic})
    producer.init_transactions(60)
    for value, end in (("aborted", producer.abort_transaction), ("committed", producer.commit_transaction)):
        producer.begin_transaction()
        producer.produce(topic, value, partition=0)
        producer.flush(60)
        end(60)
    settings = {"bootstrap.servers": address, "group.id": topic, "enable.auto.commit": False}
    with closing(Consumer(settings | {"isolation.level": "read_uncommitted"})) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])
        return {b"aborted": True, b"committed": False}[consumer.poll(60).value()]


def header(record: dict[str, Any], name: str) -> str:
    return next(one["value"] for one in record["headers"] if one["key"] == name)


def main() -> None:
    sizes = {"node": 1, "replica-set": 3}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=os.path.abspath, help="the program")
    parser.add_argument("--before", type=os.path.abspath, required=True, help="the earlier release's program")
    parser.add_argument("--only", choices=sizes)
    parser.add_argument("--project", action="store_true", help="start from the earlier release's project")
    options = parser.parse_args()
    for name in [options.only] if options.only else sizes:
        print(f"{name}:", flush=True)
        with scratch_folder() as folder, ExitStack() as processes:
            upgrade = Upgrade(options.before, sizes[name], options.project, folder, processes)
            upgrade.prepare()
            settings = upgrade.settings()
            upgrade.replace(options.pillion)
            upgrade.check_problems()
            upgrade.check_committed_view()
            if options.project:
                upgrade.check_settings(settings)
                upgrade.adopt_this_release(options.pillion)
            upgrade.check_letter()
            upgrade.check_events()
            upgrade.check_backups()
            upgrade.check_problems()
    print("passed")


if __name__ == "__main__":
    main()
