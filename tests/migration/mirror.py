"""Moves an outbox from Apache Kafka to pillion and on to an empty Kafka with MirrorMaker 2, as docs/kafka.md describes.

Rows are written throughout. After each move, the new side must have every committed event once and in order, the topics'
settings, and a group offset that skips nothing. A Kafka Connect file sink reads one topic from pillion.
"""

import argparse
import json
import sys
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

TESTS = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(TESTS / "peers"), str(TESTS / "outgrow")]

from harness import KAFKA, Failed, Postgres, Program, any_broker, run, scratch_folder, wait_for
from postgres import Writer
from protocol import Connection
from reading import TOPICS, check, events

TOPIC, PARTITIONS, RETENTION = TOPICS[0], 3, "retention.ms=864000000"
SETTINGS = {"offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3}


def connect(name, class_name, log, *arguments):
    """Starts a class of Kafka Connect."""
    libs = run([KAFKA.with_name("fetch.sh"), "connect"], seconds=900).strip() + "/libs/*"
    command = ["java", "-Xmx512M", "-XX:TieredStopAtLevel=1", "-cp", libs, f"org.apache.kafka.connect.{class_name}"]
    return Program(name, [*command, *arguments], log)


def documented_configuration(old, new):
    text = (TESTS.parent / "deploy/mirror.properties").read_text()
    return text.replace("old-broker:9092", old.address).replace("new-broker:9092", new.address)


class Migration:
    def __init__(self, pillion, folder, stack):
        self.pillion, self.folder, self.stack, self.connector = pillion, folder, stack, None
        self.postgres = Postgres(folder)
        stack.callback(self.postgres.stop)

    def keep(self, program):
        self.stack.callback(program.kill)
        return program

    def cli(self, broker, *arguments):
        return run([self.pillion, *arguments, "-b", broker.address])

    def records(self, broker):
        """The committed records of TOPIC; none if it does not exist yet."""
        if TOPIC not in self.cli(broker, "topic", "list"):
            return []
        lines = self.cli(broker, "consume", TOPIC, "--read-committed", "--exit-at-end", "--json").splitlines()
        return [json.loads(line) for line in lines]

    def await_progress(self, broker, *programs):
        target = len(self.records(broker)) + 100

        def has_grown():
            for program in programs:
                program.check()
            return len(self.records(broker)) > target

        wait_for(f"new records in {broker.name}", has_grown, 400, 2)

    def start_connector(self, broker):
        command = [self.pillion, "cdc", "--postgres", self.postgres.url, "--bootstrap", broker.address, "--auto-init"]
        command += ["--adopt-slot"] if self.connector else []
        self.connector = self.keep(Program("the connector", command, self.folder / "connector.log"))
        active = "SELECT 1 FROM pg_replication_slots WHERE active AND NOT temporary"
        wait_for("the connector to stream", lambda: self.connector.check() or self.postgres.query(active))

    def commit_near_the_end(self, broker, group):
        """Commits offsets that leave five records of each partition unread."""
        records = self.records(broker)
        offsets = [[one["offset"] for one in records if one["partition"] == at][-5] for at in range(PARTITIONS)]
        partitions = [{"PartitionIndex": at, "CommittedOffset": offset} for at, offset in enumerate(offsets)]
        with Connection(broker.port) as connection:

            def is_committed():
                connection.call("FindCoordinator", 3, Key=group)
                response = connection.call(
                    "OffsetCommit", 9, GroupId=group, Topics=[{"Name": TOPIC, "Partitions": partitions}]
                )
                return not any(one["ErrorCode"] for one in response["Topics"][0]["Partitions"])

            wait_for("an offset commit", is_committed)

    def unread(self, broker, group):
        """The events that a consumer in the group would get."""
        with Connection(broker.port) as connection:
            topics = connection.call("OffsetFetch", 7, GroupId=group, Topics=None)["Topics"]
        offsets = {one["PartitionIndex"]: one["CommittedOffset"] for topic in topics for one in topic["Partitions"]}
        records = self.records(broker)
        return {(one["key"], one["value"]) for one in records if one["offset"] >= offsets.get(one["partition"], 0)}

    def move(self, old, new, label, *victims):
        """Mirrors `old` to `new` while the connector publishes to `old`, and stops the connector."""
        self.await_progress(old, self.connector)
        self.commit_near_the_end(old, "billing")
        properties = self.folder / f"{label}.properties"
        properties.write_text(documented_configuration(old, new))
        mirror = self.keep(connect("MirrorMaker", "mirror.MirrorMaker", self.folder / f"{label}.log", properties))
        for victim in (mirror, *victims):
            self.await_progress(new, mirror, self.connector)
            victim.kill()
            victim.start()
            print(f"{label}: killed and restarted {victim.name}", flush=True)
        for _ in range(2):
            self.await_progress(old, self.connector)
            self.await_progress(new, mirror, self.connector)
        if code := self.connector.stop():
            raise Failed(f"the connector exited with {code}")
        self.commit_near_the_end(old, "billing")
        source = events(self.pillion, old.address, {})
        wait_for("the last records", lambda: len(events(self.pillion, new.address, {})) >= len(source), 180, 2)
        # The first commit left over 200 records unread, so only the last one can satisfy this.
        wait_for("the group's offsets", lambda: len(self.unread(new, "billing")) < 200, 180, 2)
        mirror.stop()
        if events_by_partition(events(self.pillion, new.address, {})) != events_by_partition(source):
            raise Failed(f"{new.name} does not have exactly the records of {old.name}")
        before, after = self.unread(old, "billing"), self.unread(new, "billing")
        if before - after:
            raise Failed(f"the translated offsets skip {len(before - after)} records")
        if RETENTION not in self.cli(new, "topic", "describe", TOPIC):
            raise Failed(f"{RETENTION} was not copied")
        print(f"{label}: {len(source)} events, each once; the group reads {len(after - before)} again", flush=True)

    def sink(self, broker):
        """Checks that a standalone Connect worker writes TOPIC's committed values to a file."""
        output, converter = self.folder / "sink.txt", "org.apache.kafka.connect.storage.StringConverter"
        worker, sink = self.folder / "worker.properties", self.folder / "sink.properties"
        worker.write_text(
            f"bootstrap.servers={broker.address}\nkey.converter={converter}\nvalue.converter={converter}\n"
            f"offset.storage.file.filename={self.folder}/worker.offsets\noffset.flush.interval.ms=1000\n"
            "listeners=http://127.0.0.1:0\nplugin.discovery=service_load\nconsumer.isolation.level=read_committed\n"
        )
        sink.write_text(f"name=sink\nconnector.class=FileStreamSink\ntopics={TOPIC}\nfile={output}\n")
        output.touch()
        expected = Counter(record["value"] for record in self.records(broker))
        with connect("Kafka Connect", "cli.ConnectStandalone", self.folder / "sink.log", worker, sink) as program:
            wait_for("the sink", lambda: program.check() or output.read_text().count("\n") >= expected.total(), 400, 1)
        if Counter(output.read_text().splitlines()) != expected:
            raise Failed("the file sink's lines differ from the topic's values")
        print(f"the file sink wrote {expected.total()} events", flush=True)


def events_by_partition(found):
    return sorted(found, key=lambda event: event[:2])


def scenario(this):
    def start(program, name):
        return this.keep(any_broker(program, this.folder / name, SETTINGS))

    first, pillion = start(None, "first"), start(this.pillion, "pillion")
    for topic in TOPICS:
        this.cli(first, "topic", "create", topic, "--partitions", str(PARTITIONS), "--config", RETENTION)
    this.start_connector(first)
    writer = Writer(this.postgres, "writer", 50, 20)
    this.stack.callback(writer.ending.set)
    writer.start()
    this.move(first, pillion, "kafka-to-pillion", pillion)
    first.kill()

    this.start_connector(pillion)
    second = start(None, "second")
    this.move(pillion, second, "pillion-to-kafka")
    writer.finish()
    this.sink(pillion)

    this.start_connector(second)
    rows = this.postgres.query("SELECT id FROM outbox")
    wait_for("the last events", lambda: len(events(this.pillion, second.address, {})) >= len(rows), 180, 2)
    check(rows, events(this.pillion, second.address, {}))
    print(f"Kafka has all {len(rows)} committed rows, each once and in order")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=Path)
    program = parser.parse_args().pillion.resolve()
    with scratch_folder() as scratch, ExitStack() as cleanup:
        scenario(Migration(program, scratch, cleanup))
