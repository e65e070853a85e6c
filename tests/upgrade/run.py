"""Follows the changelog's steps from release 0.5.0 to this build under load, on one node and on a replica set.

With --project, the deployment comes from that release's `pillion init`, and runs its generated workers at first. Otherwise, it
has a file of its own, keeps its single login, and runs a loop in SQL. With --skip, one step is left out until pillion has
reported it. Every event must take effect once and in order.
"""

import argparse
import json
import os
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parent.parent / "peers"))

import psycopg
from confluent_kafka import Consumer, Producer, TopicPartition
from deployment import Deployment, Node
from handlers import FAILING_KEY
from harness import Failed, pillion_broker, run, scratch_folder, wait_for
from service import TOPICS, Event, compare, query
from steps import AFTERWARDS, ON_EACH_MACHINE, RESTART, SINGLE_LOGIN_SETUP, Step, report

# The changelog describes each change. The keys have no prefix of a section here.
CHANGED_SETTINGS = (
    "authorizer.class.name",
    "commit.interval.ms",
    "listeners",
    "message.prefix",
    "on.error",
    "postgres.url",
    "max.pending",
)


class Upgrade:
    """Takes the steps, and checks their result against the state from before them."""

    def __init__(self, deployment: Deployment, pillion: str) -> None:
        self.deployment, self.pillion = deployment, pillion
        self._prepare()

    def take_all_steps(self) -> None:
        deployment, leader = self.deployment, self.deployment.leader()
        for node in sorted(deployment.nodes, key=lambda node: node is leader):
            for step in ON_EACH_MACHINE:
                if step is RESTART:
                    node.command("config check")
                step.take(deployment, self.pillion, node)
            # With a single login, nothing is delivered until the setup has run.
            if deployment.is_project or node is not leader:
                deployment.wait_for_traffic()
        for step in AFTERWARDS:
            step.take(deployment, self.pillion)
            deployment.wait_for_traffic()

    def skip_and_catch_up(self, skipped: Step) -> None:
        """Takes all other steps, although pillion reports the skipped one, and then takes that one too."""
        deployment, [node] = self.deployment, self.deployment.nodes
        for step in ON_EACH_MACHINE:
            if step is not skipped:
                step.take(deployment, self.pillion, node)
        is_reported_at_start = skipped in ON_EACH_MACHINE and skipped is not RESTART
        if is_reported_at_start:
            self._wait_for_message(skipped.message)
        for step in AFTERWARDS:
            if step is not skipped:
                step.take(deployment, self.pillion)
        if not is_reported_at_start:
            self._wait_for_message(skipped.message)
        deployment.wait_for_writes()
        if skipped in AFTERWARDS:
            skipped.take(deployment, self.pillion)
        else:
            skipped.take(deployment, self.pillion, node)
            if is_reported_at_start:
                RESTART.take(deployment, self.pillion, node)
        deployment.wait_for_traffic()

    def check_settings(self) -> None:
        earlier, current = self.settings, self._settings()
        kept = [key for key in earlier.keys() & current.keys() if not key.endswith(CHANGED_SETTINGS)]
        if changed := {key: (earlier[key], current[key]) for key in kept if current[key] != earlier[key]}:
            raise Failed(f"the upgrade has changed these settings: {changed}")
        print(f"  {len(kept)} settings keep their values", flush=True)

    def check_logins(self) -> None:
        node = self.deployment.leader()
        if self.deployment.consumer:
            if shows_aborted_record(node.address):
                raise Failed("the broker shows an aborted record")
        elif node.get("/api/overview") is not None:
            raise Failed("the console needs no login")

    def check_refusal(self) -> None:
        try:
            self.deployment.sender.send("order line", "refused", "Added")
        except psycopg.errors.CheckViolation:
            return
        raise Failed("the outbox accepts an event that cannot be published")

    def check_late_handler(self) -> None:
        """The events that the earlier release has set aside reach their first handler."""
        billing = self.deployment.billing
        billing.start(self.pillion, ["Late"])
        wait_for("the late handler", lambda: any(event.key == "late" for event in billing.handled()))

    def check_letter(self) -> None:
        letters = self.deployment.open_letters()
        if len(letters) != 1 or any(letters[0].get(field) != value for field, value in self.letters[0].items()):
            raise Failed(f"the open letters are {letters} instead of {self.letters}")
        self.deployment.leader().command("dead-letter replay --all --column=aggregatetype=order")
        if letters := self.deployment.open_letters():
            raise Failed(f"the replay has left {letters}")
        # The server counts the open letters periodically.
        wait_for(
            "the problem to end", lambda: "dead-letters-open" not in self.deployment.leader().output("status"), pause=1
        )

    def check_events(self) -> None:
        deployment = self.deployment
        for receiver in deployment.receivers:
            query(receiver.url, "INSERT INTO public.fixes DEFAULT VALUES")
        deployment.leader().command(f"subscription retry billing --key={FAILING_KEY}")
        expected = deployment.sender.finish()
        replies = [event for event in expected if event.key.startswith("writer")]
        receivers = {one.name: (one, replies if one.name == "orders" else expected) for one in deployment.receivers}
        if deployment.consumer:
            receivers["the Kafka consumer"] = (deployment.consumer, expected)
        for name, (receiver, events) in receivers.items():
            wait_for(
                f"{name} to have every event", lambda one=receiver, events=events: set(events) <= set(one.handled())
            )
            compare(name, receiver.handled(), events)
        compare("the topics", read_topics(deployment.leader()), expected)
        due_times, handling_times = (deployment.sender.due_times(), deployment.billing.handling_times())
        if early := [key for key, due in due_times.items() if handling_times[key] < due]:
            raise Failed(f"timers fired early: {early}")
        deployment.leader().command("outbox audit --since=all" + " --connector=orders" * deployment.is_project)
        print(f"  {len(expected)} events, including {len(due_times)} timers, took effect once and in order", flush=True)

    def check_backups(self) -> None:
        deployment, now_ms = self.deployment, time.time() * 1000
        deployment.sender.send("order", "after", "Last")
        wait_for("a periodic backup", lambda: any(one["timeMs"] > now_ms for one in deployment.backups()), pause=1)
        if len({backup["history"] for backup in deployment.backups()}) != 1:
            raise Failed(f"the upgrade began another history: {deployment.backups()}")
        if exposed := [path for path in deployment.backup_folder.glob("*/") if path.stat().st_mode & 0o007]:
            raise Failed(f"other users can read {exposed}")
        node, rehearsal = deployment.leader(), deployment.folder / "rehearsal"
        node.command("backup verify --all")
        rehearsal.mkdir()
        node.command(f"restore --backup={self.backup} --data-dir={rehearsal}/data")
        with pillion_broker(self.pillion, rehearsal, {"ui.listen": "none"}) as broker:
            read = [self.pillion, "consume", f"--bootstrap={broker.address}", "--exit-at-end", "--json"]
            restored = to_events("".join(run([*read, topic]) for topic in TOPICS))
        if missing := set(self.backed_up) - set(restored):
            raise Failed(f"the backup from before the upgrade lacks {missing}")
        compare("the backup", restored, [event for event in read_topics(node) if event in restored])
        print(f"  backups continue, and one from before the upgrade restores {len(restored)} events", flush=True)

    def check_problems(self) -> None:
        """No problem is critical, and in a project no step is reported as skipped."""
        codes = set()
        for node in self.deployment.nodes:
            if "\nfailed " in (text := node.output("doctor")):
                raise Failed(f"doctor has failed on {node.folder.name}:\n{text}")
            reports = [*json.loads(node.command("doctor --json")), json.loads(node.command("status --json"))]
            problems = [problem for one in reports for problem in one["problemDetails"]]
            if any(problem["severity"] == "critical" for problem in problems) or node.get("/problemz") is None:
                raise Failed(f"{node.folder.name} has a critical problem: {problems}")
            codes |= {problem["code"] for problem in problems}
        print(f"  the warnings are {sorted(codes)}", flush=True)

        def reports_no_step() -> bool:
            text = report(self.deployment.leader())
            return not any(step.message in text for step in ON_EACH_MACHINE + AFTERWARDS)

        if self.deployment.is_project:
            wait_for("doctor to report no skipped step", reports_no_step, pause=2)

    def _prepare(self) -> None:
        """Leaves an open letter, an event without a handler, events that wait for a failing one, and a backup."""
        deployment = self.deployment
        deployment.wait_for_traffic()
        deployment.sender.send("order line", "bad", "Added")
        table = "pillion.received_events" if deployment.is_project else "received_events"
        if deployment.is_project:
            deployment.sender.send("order", "late", "Late")
            wait_for("an event to be set aside", lambda: query(deployment.billing.url, f"TABLE {table}_aside"))
        waiting = f"SELECT 1 FROM {table} WHERE key = '{FAILING_KEY}' HAVING count(*) > 1 AND max(attempts) > 0"
        wait_for("waiting events", lambda: query(deployment.billing.url, waiting))
        self.letters = wait_for("the dead letter", deployment.open_letters)
        self.backed_up = deployment.billing.handled()
        self.backup = json.loads(deployment.leader().command("backup now --json"))["number"]
        self.settings = self._settings()

    def _settings(self) -> dict[str, Any]:
        return {one["key"]: one["value"] for one in json.loads(self.deployment.nodes[0].command("config --json"))}

    def _wait_for_message(self, text: str) -> None:
        def find() -> str | None:
            logs = [Path(program.log).read_text(encoding="utf-8") for program in self.deployment.billing.programs]
            lines = "\n".join([report(self.deployment.leader()), *logs]).splitlines()
            return next((line.strip() for line in lines if text in line), None)

        print(f"  {wait_for(f'the message {text!r}', find, pause=2)}", flush=True)


def read_topics(node: Node) -> list[Event]:
    return to_events("".join(node.command(f"consume {topic} --exit-at-end --json") for topic in TOPICS))


def to_events(lines: str) -> list[Event]:
    def to_event(record: dict[str, Any]) -> Event:
        return Event(record["key"], next(one["value"] for one in record["headers"] if one["key"] == "id"))

    return [to_event(json.loads(line)) for line in lines.splitlines()]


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


def run_case(before: str, pillion: str, size: int, is_project: bool, skipped: Step | None = None) -> None:
    with scratch_folder() as folder, ExitStack() as processes:
        deployment = Deployment(before, size, is_project, folder, processes)
        # A project on one node has no Kafka clients, so that it gets the default logins.
        if not is_project or size > 1 or (skipped and skipped.name == "listener"):
            deployment.wait_for_traffic()
            deployment.add_kafka_consumer()
        upgrade = Upgrade(deployment, pillion)
        if skipped:
            upgrade.skip_and_catch_up(skipped)
        else:
            upgrade.take_all_steps()
        upgrade.check_logins()
        if is_project:
            upgrade.check_settings()
            upgrade.check_refusal()
            upgrade.check_late_handler()
        upgrade.check_letter()
        upgrade.check_events()
        if not skipped:
            upgrade.check_backups()
        upgrade.check_problems()


def main() -> None:
    sizes = {"node": 1, "replica-set": 3}
    steps = {step.name: step for step in ON_EACH_MACHINE + AFTERWARDS}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=os.path.abspath, help="the program")
    parser.add_argument("--before", type=os.path.abspath, required=True, help="the program of release 0.5.0")
    parser.add_argument("--only", choices=sizes)
    parser.add_argument("--project", action="store_true", help="start from that release's project")
    parser.add_argument(
        "--skip", nargs="+", choices=[*steps, "each"], help="skip these steps on one node, one at a time"
    )
    options = parser.parse_args()
    if options.skip:
        for name in steps if "each" in options.skip else options.skip:
            print(f"without the step {name}:", flush=True)
            run_case(options.before, options.pillion, 1, steps[name] is not SINGLE_LOGIN_SETUP, steps[name])
    else:
        for name in [options.only] if options.only else sizes:
            print(f"{name}:", flush=True)
            run_case(options.before, options.pillion, sizes[name], options.project)
    print("passed")


if __name__ == "__main__":
    main()
