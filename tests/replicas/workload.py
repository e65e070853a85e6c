"""Starts the clients and the outbox's writer, waits for their progress, and reads the topics at the end."""

import json
import subprocess
from itertools import islice, product
from pathlib import Path

from checker import COPIERS, OUTBOX_TOPICS, PRODUCERS, READERS, WORKLOADS, Record, Topics
from group import python_with_librdkafka
from harness import KAFKA, Failed, Program, run, wait_for
from history import History, Partition
from replica_set import ReplicaSet

HERE = Path(__file__).resolve().parent
TOPICS = ["source", "copies", *OUTBOX_TOPICS]


def java_jars() -> str:
    """The class path of Kafka's Java client and its logger. The first call fetches them."""
    libraries = Path(run([KAFKA.with_name("fetch.sh"), "kafka"], seconds=900).strip(), "libs")
    return ":".join(str(jar) for name in ("kafka-clients", "slf4j", "log4j") for jar in libraries.glob(f"{name}-*"))


class Workload:
    def __init__(self, replicas: ReplicaSet, history: History, seconds: float) -> None:
        self._set, self._history, self._seconds = replicas, history, seconds
        self._programs: list[Program] = []

    def start(self, timeout_ms: int, backoff_ms: int) -> None:
        for topic in TOPICS:
            self._pillion("topic", "create", topic, "--partitions=3", "--if-not-exists")
        slot = "SELECT 1 FROM pg_replication_slots WHERE confirmed_flush_lsn IS NOT NULL AND NOT temporary"
        wait_for("the connector's slot", lambda: self._set.database.primary.query(slot), self._seconds)
        arguments = [self._set.bootstrap, self._set.folder, str(timeout_ms), str(backoff_ms)]
        java = {"KAFKA_HEAP_OPTS": "-Xmx256M -XX:TieredStopAtLevel=1 -XX:-UsePerfData", "KAFKA_CLASSPATH": java_jars()}
        self._start("java", [KAFKA, HERE / "Clients.java", *arguments], java)
        # The JVM starts sooner on a machine without the other load.
        self.wait_for_progress(["java-producer"])
        self._start("librdkafka", [python_with_librdkafka(), "-B", HERE / "clients.py", *arguments], {})
        self._set.database.start_writing()

    def _start(self, name: str, command: list[str | Path], environment: dict[str, str]) -> None:
        command = self._set.clients.command(*command)
        self._programs.append(Program(name, command, self._set.folder / f"{name}.log", environment))

    def wait_for_progress(self, workloads: list[str] = WORKLOADS) -> None:
        """Waits until every workload has completed another operation."""
        self._history.refresh()
        before = self._history.progress.copy()

        def stalled() -> list[str]:
            for program in self._programs:
                program.check()
            self._history.refresh()
            return [name for name in workloads if self._history.progress[name] == before[name]]

        try:
            wait_for("progress", lambda: not stalled(), self._seconds, pause=0.1)
        except Failed as failure:
            raise Failed(f"{failure} of {', '.join(stalled())}") from None

    def wait_for_current_writer(self) -> None:
        """Waits until a client has read an event that was written after the database's last restart or failover."""
        prefix = f"{self._set.database.writer_name}-"

        def is_read() -> bool:
            self._history.refresh()
            reads = (event for event in reversed(self._history.events) if event.progress == "outbox")
            return any(event.key.startswith(prefix) for event in islice(reads, 100))

        wait_for("the outbox to resume", is_read, self._seconds, pause=0.1)

    def consumed(self) -> dict[str, int]:
        """The lowest offset that a consumer has committed, for the log of each partition."""
        ends, lowest = self._committed_offsets(), {}
        for topic, index in product(TOPICS, range(3)):
            consumers = READERS + COPIERS if topic == "source" else READERS
            lowest[f"{topic}-{index}"] = min(ends.get((name, (topic, index)), 0) for name in consumers)
        return lowest

    def _committed_offsets(self) -> dict[tuple[str, Partition], int]:
        self._history.refresh()
        events = (event for event in self._history.events if event.kind in ("offset", "fetched"))
        return {(event.client, event.partition): event.offset for event in events}

    def drain(self) -> None:
        """Stops writing, and waits until everything has been published, copied and read."""
        (self._set.folder / "drain").touch()
        self._set.database.stop_writing()
        try:
            wait_for("the clients to finish", lambda: not self._unfinished(), self._seconds, pause=0.5)
        except Failed as failure:
            raise Failed(f"{failure}: {', '.join(self._unfinished())}") from None

    def _unfinished(self) -> list[str]:
        ends = self._committed_offsets()
        done = {event.client for event in self._history.events if event.kind == "done"}
        # Reading the topics is slow, so it waits until the consumers have caught up with the producers.
        acked = {event.partition: event.offset for event in self._history.events if event.kind == "ack"}
        unfinished = {*PRODUCERS} - done
        unfinished |= {name for name in COPIERS + READERS for one in acked if ends.get((name, one), 0) <= acked[one]}
        if unfinished:
            return sorted(unfinished)
        # The topics are read after the history, so they contain every copy that the copiers' offsets account for.
        topics = self.read_topics()
        published = sum(len(records) for (topic, _), records in topics.items() if topic in OUTBOX_TOPICS)
        if published < len(self.outbox_rows()):
            unfinished.add("outbox")
        for partition, records in topics.items():
            consumers = READERS + COPIERS if partition[0] == "source" else READERS
            unfinished |= {name for name in consumers if ends.get((name, partition), 0) <= records[-1].offset}
        return sorted(unfinished)

    def stop(self) -> None:
        for program in self._programs:
            program.kill()
        self._set.database.stop_writing()
        self._history.refresh()

    def outbox_rows(self) -> list[str]:
        return self._set.database.primary.query("SELECT id FROM outbox")

    def read_topics(self) -> Topics:
        topics: Topics = {}
        for line in self._pillion("consume", *TOPICS, "--read-committed", "--exit-at-end", "--json").splitlines():
            found = json.loads(line)
            record = Record(found["offset"], found["key"])
            if found["topic"] in OUTBOX_TOPICS:
                row_id = next(header["value"] for header in found["headers"] if header["key"] == "id")
                record = record._replace(row_id=row_id, number=json.loads(found["value"])["number"])
            topics.setdefault((found["topic"], found["partition"]), []).append(record)
        return topics

    def _pillion(self, *arguments: str) -> str:
        """Repeats a command until it succeeds, because a busy machine can cause an election at any time."""
        command, errors = [self._set.pillion, *arguments, "-b", self._set.bootstrap], [""]

        def attempt() -> list[str]:
            try:
                return [run(command)]
            except (Failed, subprocess.TimeoutExpired) as failure:
                errors.append(str(failure))
                return []

        try:
            return wait_for(f"pillion {arguments[0]}", attempt, self._seconds)[0]
        except Failed as failure:
            raise Failed(f"{failure}: {errors[-1]}") from None
