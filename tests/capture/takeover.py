#!/usr/bin/env python3
"""Pillion takes over the configuration and slot of a Debezium connector that captures tables, while rows are written.

The topics must then equal what an uninterrupted Debezium reads from a copy of the slot, including WAL positions,
transaction ids and commit times, and each key must have kept its partition. A Kafka Connect sink with JsonConverter
must read all records.
"""

import argparse
import json
import re
import sys
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path += [str(HERE.parent / name) for name in ("peers", "outgrow", "migration")]

import connector
import database
import debezium
from harness import Failed, Program, any_broker, postgres_binaries, run, scratch_folder, wait_for
from mirror import connect

TOPICS = ["changes.public.customers", "changes.public.full_identity"]
WRITERS = 3
RECORDS_EACH = 150
# Transactions overlap, so the order of their changes in the WAL differs from the order of their commits.
WRITER = """
DO $$
BEGIN
  FOR n IN 1..100000 LOOP
    EXIT WHEN EXISTS (SELECT FROM steps);
    INSERT INTO customers (id, name) VALUES ({base} + n, 'new');
    INSERT INTO full_identity VALUES ({base} + n, 'new');
    PERFORM pg_sleep(random() / 3);
    CASE n % 4
      WHEN 0 THEN UPDATE customers SET age = n WHERE id BETWEEN {base} + n - 2 AND {base} + n;
      WHEN 1 THEN UPDATE full_identity SET id = -id WHERE id = {base} + n;
      WHEN 2 THEN DELETE FROM customers WHERE id = {base} + n - 3;
      ELSE NULL;
    END CASE;
    COMMIT;
  END LOOP;
END $$
"""


def streamed_events(records):
    """Returns the streamed events by topic and key, without the fields that name the publisher and its clock."""
    found = defaultdict(list)
    for record in (record for record in records if record["topic"] in TOPICS):
        event = json.loads(record["value"])["payload"] if record["value"] else {"source": {}, "op": "tombstone"}
        if event["op"] != "r":
            source = {name: value for name, value in event["source"].items() if name not in ("version", "snapshot")}
            found[record["topic"], record["key"]].append([event["op"], event.get("before"), event.get("after"), source])
    return found


def has_last_row(records):
    return any(b"the last row" in (record["value"] or b"") for record in records)


def start_debezium(folder, data, properties, *options):
    slot = properties["slot.name"]
    command = [*debezium.RUNNER, "run", *debezium.options(folder, data.url, slot, properties), *options]
    return Program("Debezium", command, folder / f"debezium-{slot}.log", debezium.ENVIRONMENT)


def take_over(pillion, folder, stack, data, bootstrap, properties):
    """Returns the topics' records after Debezium and then pillion have published a part of the changes each."""

    def count():
        command = [pillion, "consume", "--read-committed", "--exit-at-end", "--wait=1m", "-b", bootstrap, "-f", "."]
        return len(run([*command, *TOPICS]))

    def wait_for_more(program):
        goal = count() + RECORDS_EACH
        wait_for(f"records from {program.name}", lambda: program.check() or count() >= goal, 300, 1)

    def records():
        return connector.consume(pillion, bootstrap, TOPICS)

    with start_debezium(folder, data, properties, "--sink", "connect", "--bootstrap", bootstrap) as first:
        wait_for("Debezium's snapshot", lambda: first.check() or data.streaming_connectors(), 900, 1)
        data.query("SELECT pg_copy_logical_replication_slot('changes', 'witness')")
        command = [f"{postgres_binaries()}/psql", "-X", data.url, "-c"]
        writers = [
            stack.enter_context(
                Program("a writer", [*command, WRITER.format(base=number * 1000000)], folder / "writers.log")
            )
            for number in range(1, WRITERS + 1)
        ]
        wait_for_more(first)
    position = re.findall(rb'"lsn":(\d+)', (folder / "changes.offsets").read_bytes())[-1].decode()
    print(f"Debezium stopped at {position}, after {count()} records", flush=True)

    with connector.start(
        pillion, folder, data.url, bootstrap, properties, f"--set=slot.start.lsn={position}"
    ) as second:
        wait_for_more(second)
    # The next start must neither need the position nor take a snapshot.
    with connector.start(pillion, folder, data.url, bootstrap, properties) as third:
        wait_for_more(third)
        data.query("INSERT INTO steps VALUES (1)")
        if any(writer.process.wait(60) for writer in writers):
            raise Failed("a writer failed")
        data.query("INSERT INTO customers (id, name) VALUES (0, 'the last row')")
        wait_for("the last row", lambda: third.check() or has_last_row(records()), 300, 1)
    return records()


def witnessed(folder, data, properties):
    """Returns the records that Debezium reads from the copy of the slot."""
    output = folder / "witness.jsonl"
    output.touch()

    def records():
        return [debezium.record(json.loads(line)) for line in output.read_text(encoding="utf-8").split("\n")[:-1]]

    with start_debezium(folder, data, {**properties, "slot.name": "witness", "snapshot.mode": "no_data"}) as witness:
        wait_for("the witness", lambda: witness.check() or has_last_row(records()), 300, 2)
    return records()


def read_with_sink(folder, bootstrap, topics, count):
    """Waits until a Connect worker with JsonConverter has written `count` records of these topics to a file."""
    output, converter = folder / "sink.txt", "org.apache.kafka.connect.json.JsonConverter"
    worker, sink = folder / "worker.properties", folder / "sink.properties"
    worker.write_text(
        f"bootstrap.servers={bootstrap}\nkey.converter={converter}\nvalue.converter={converter}\n"
        f"offset.storage.file.filename={folder}/worker.offsets\noffset.flush.interval.ms=1000\n"
        "listeners=http://127.0.0.1:0\nplugin.discovery=service_load\nconsumer.isolation.level=read_committed\n"
    )
    sink.write_text(f"name=sink\nconnector.class=FileStreamSink\ntopics={','.join(topics)}\nfile={output}\n")
    output.touch()
    with connect("Kafka Connect", "cli.ConnectStandalone", folder / "sink.log", worker, sink) as program:
        wait_for(
            "the sink",
            lambda: (
                program.check() or len(re.findall(rb"^(Struct{|null$)", output.read_bytes(), re.MULTILINE)) == count
            ),
            300,
            1,
        )


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("pillion", type=lambda path: Path(path).resolve())
    pillion = parser.parse_args().pillion
    with scratch_folder() as folder, ExitStack() as stack:
        data = database.Database(stack.enter_context(database.server(folder)))
        bootstrap = stack.enter_context(any_broker(pillion, folder, {"num.partitions": 6})).address
        properties = database.scenarios(None)["changes"]
        records = take_over(pillion, folder, stack, data, bootstrap, properties)
        actual, expected = streamed_events(records), streamed_events(witnessed(folder, data, properties))
        if wrong := [key for key in expected | actual if actual[key] != expected[key]]:
            raise Failed(
                f"{len(wrong)} keys differ, such as {wrong[0]}:\n{actual[wrong[0]]}\ninstead of\n{expected[wrong[0]]}"
            )
        if len({(record["topic"], record["key"], record["partition"]) for record in records}) != len(
            {(record["topic"], record["key"]) for record in records}
        ):
            raise Failed("a key has moved to another partition")
        if sum(b'"op":"r"' in (record["value"] or b"") for record in records) != 3:
            raise Failed("the topics must have the three rows of Debezium's snapshot, and no others")
        print(f"{len(records)} records equal those of an uninterrupted Debezium", flush=True)
        read_with_sink(folder, bootstrap, TOPICS, len(records))
        print("Kafka Connect has read them all")


if __name__ == "__main__":
    main()
