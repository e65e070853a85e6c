#!/usr/bin/env python3
"""Pillion takes over an outbox connector and a table connector that share Debezium's publication, with changes waiting.

The topics must then equal what Debezium reads from copies of the two slots.
"""

import argparse
import json
import re
import sys
from contextlib import ExitStack
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE.parent / "peers"), str(HERE.parent / "capture")]

import debezium
from connector import consume
from harness import Failed, Postgres, Program, pillion_broker, run, scratch_folder, wait_for

OUTBOX_TOPIC = "outbox.event.order"
TOPICS = [OUTBOX_TOPIC, "products.public.products"]
CONNECTORS = {
    "orders": {
        "table.include.list": "public.outbox",
        "transforms": "outbox",
        "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter",
    },
    "products": {"table.include.list": "public.products"},
}
# An event, and a product's insert, update, delete and tombstone.
RECORDS_PER_WRITE = 5


def properties(name):
    return CONNECTORS[name] | {
        "name": name,
        "topic.prefix": name,
        "publication.name": "dbz_publication",
        "publication.autocreate.mode": "all_tables",
        "snapshot.mode": "no_data",
        "extended.headers.enabled": "false",
        "key.converter": "org.apache.kafka.connect.json.JsonConverter",
        "key.converter.schemas.enable": "false",
        "value.converter": "org.apache.kafka.connect.json.JsonConverter",
        "value.converter.schemas.enable": "false",
    }


def write(postgres, numbers):
    """Every row is deleted again, so only the slots have these changes."""
    for number in numbers:
        postgres.query(f"""BEGIN;
            INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'Placed', '{number}');
            INSERT INTO products VALUES ({number}, 1); UPDATE products SET price = 2;
            DELETE FROM outbox; DELETE FROM products; COMMIT""")


def start_debezium(folder, postgres, name, slot, *sink):
    command = [*debezium.RUNNER, "run", "--pg", postgres.url, "--slot", slot, "--offsets", folder / f"{slot}.offsets"]
    command += ["--key-converter", "json", "--value-converter", "json", *sink]
    if name == "products":
        command += ["--router", "none"]
    command += [word for key, value in properties(name).items() for word in ("--set", f"{key}={value}")]
    return Program("Debezium", command, folder / f"{slot}.log", debezium.ENVIRONMENT)


def export_files(folder, postgres):
    files = folder / "connectors"
    files.mkdir()
    for name in CONNECTORS:
        offset = re.findall(rb'"lsn":(\d+)', (folder / f"{name}.offsets").read_bytes())[-1].decode()
        is_past = f"SELECT 1 FROM pg_replication_slots WHERE slot_name = '{name}' AND confirmed_flush_lsn - '0/0' > "
        if postgres.query(is_past + offset):
            raise Failed("Debezium has confirmed more than its last offset, which pillion would report as a gap")
        database = {"hostname": "127.0.0.1", "port": postgres.port, "user": "postgres", "dbname": "postgres"}
        config = properties(name) | {f"database.{key}": value for key, value in database.items()}
        (files / f"{name}.json").write_text(json.dumps(config | {"slot.name": name, "slot.start.lsn": offset}))
    return files


def take_over(pillion, folder, postgres, bootstrap):
    """Returns the records of 30 writes: ten under Debezium, ten that wait, and ten under pillion."""

    def wait_for_writes(count):
        wait_for(f"{count} writes", lambda: len(consume(pillion, bootstrap, TOPICS)) >= count * RECORDS_PER_WRITE)

    with ExitStack() as stack:
        for name in CONNECTORS:
            sink = ["--sink", "connect", "--bootstrap", bootstrap]
            stack.enter_context(start_debezium(folder, postgres, name, name, *sink))
            copy = f"""SELECT pg_copy_logical_replication_slot(slot_name, '{name}_copy') FROM pg_replication_slots
                JOIN pg_stat_replication ON pid = active_pid WHERE slot_name = '{name}' AND state = 'streaming'"""
            wait_for("Debezium's slot", lambda copy=copy: postgres.query(copy), 300)
        write(postgres, range(10))
        wait_for_writes(10)
    write(postgres, range(10, 20))
    flags = ["--config", export_files(folder, postgres), "--bootstrap", bootstrap]
    run([pillion, "config", "check", *flags])
    with Program("pillion", [pillion, "cdc", "--set=ui.listen=none", *flags], folder / "pillion.log"):
        write(postgres, range(20, 30))
        wait_for_writes(30)
    return consume(pillion, bootstrap, TOPICS)


def read_copies(folder, postgres):
    def records():
        lines = [line for path in folder.glob("*.jsonl") for line in path.read_text().split("\n")[:-1]]
        return [record for record in map(debezium.record, map(json.loads, lines)) if record["topic"] in TOPICS]

    with ExitStack() as stack:
        for name in CONNECTORS:
            sink = ["--sink", "file", "--output", folder / f"{name}.jsonl"]
            stack.enter_context(start_debezium(folder, postgres, name, f"{name}_copy", *sink))
        wait_for("the copies' records", lambda: len(records()) >= 30 * RECORDS_PER_WRITE, 300)
    return records()


def comparable(record):
    """Omits a change event's fields about its publisher, and the header `id` (../capture/differences.tsv)."""
    value = record["value"]
    if record["topic"] == OUTBOX_TOPIC:
        return [record["key"], record["headers"], value]
    if value:
        event = json.loads(value)
        value = [event["op"], event["before"], event["after"], event["source"]["lsn"], event["source"]["txId"]]
    return [record["key"], [header for header in record["headers"] if header[0] != "id"], value]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion")
    parser.add_argument("version", help="PostgreSQL's major version")
    arguments = parser.parse_args()
    pillion = arguments.pillion
    binaries = run(["bash", HERE.parent / "postgres/versions/fetch.sh", arguments.version], seconds=900).strip()
    with scratch_folder() as folder, ExitStack() as stack:
        postgres = Postgres(folder, server_binaries=binaries)
        stack.callback(postgres.stop)
        postgres.query("CREATE TABLE products (id int PRIMARY KEY, price int)")
        bootstrap = stack.enter_context(pillion_broker(pillion, folder, {"num.partitions": 1})).address
        for topic in TOPICS:
            run([pillion, "topic", "create", topic, "-b", bootstrap])
        published = take_over(pillion, folder, postgres, bootstrap)
        reference = read_copies(folder, postgres)
        for topic in TOPICS:
            found = [comparable(record) for record in published if record["topic"] == topic]
            expected = [comparable(record) for record in reference if record["topic"] == topic]
            if found != expected:
                raise Failed(f"{topic} has\n{found}\ninstead of\n{expected}")
        print(f"{len(published)} records equal Debezium's on PostgreSQL {postgres.query('SHOW server_version')[0][0]}")


if __name__ == "__main__":
    main()
