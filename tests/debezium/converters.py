#!/usr/bin/env python3
"""Compares an outbox's keys, values and headers with Debezium's, byte for byte, under each converter.

Both publish the same rows from a snapshot and from the stream, and pillion also republishes one. --record runs
Debezium and replaces the recording; otherwise the recording stands in for it.
"""

import argparse
import json
import lzma
import sys
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlparse

HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE.parent / "peers"), str(HERE.parent / "capture")]

import debezium
from connector import consume
from harness import (
    Failed,
    Postgres,
    Program,
    pillion_broker,
    postgres_binaries,
    run,
    scratch_folder,
    wait_for,
)

RECORDING = HERE / "converters.json.xz"
CLASSES = {
    "string": "org.apache.kafka.connect.storage.StringConverter",
    "json": "org.apache.kafka.connect.json.JsonConverter",
}
DOCUMENTS = [
    r"""'{"n": 1, "big": 5000000000, "total": 12.50, "ok": true, "none": null, "empty": [], "text": "ü\"\n😀"}'""",
    """'{"a": {"b": {}}, "items": [{"sku": "a"}, {"sku": "b"}], "tags": ["x"], "deep": [[{"c": {"d": 1}}]]}'""",
    """'{"mixed": [1, "a"]}'""",
    """'"text"'""",
    "NULL",
]
# Each table's key column, its value, the payload column, and its values.
TABLES = {
    "usual": ("varchar(255) NOT NULL", "'4\"2 ü😀'", "jsonb", DOCUMENTS),
    "nullable": ("text", "NULL", "text NOT NULL", ["'plain'", "''"]),
    "uuids": ("uuid NOT NULL DEFAULT gen_random_uuid()", "md5('a')::uuid", "json NOT NULL DEFAULT '{}'", ["'{}'"]),
    "serials": ("bigserial", "42", "varchar(8000)", ["'{\"a\":  1}'"]),
    "enums": ("kind NOT NULL", "'b'", "document", ["'{}'"]),
    "domains": ("counter DEFAULT 3", "7", "text", ["'x'"]),
    "decimals": ("numeric(10, 2)", "12.5", "text", ["'x'"]),
    "raw": ("integer NOT NULL", "1", "bytea", [r"'\x00ff7b7d'", "NULL"]),
    "encoded": ("bytea NOT NULL", r"'\xfbff'", "bytea", [r"'\x0001feff'", r"'\x1234'", "'{}'", "''", "NULL"]),
}
EXPAND = {"table.expand.json.payload": "true"}
ENVELOPE = {"table.fields.additional.placement": "type:envelope:kind,type:header,at:envelope,zoned:envelope"}
KEY_HEADER = {"table.fields.additional.placement": "aggregateid:header"}
TOMBSTONES = {"route.tombstone.on.empty.payload": "true"}
NULLS = {"table.json.payload.null.behavior": "optional_bytes"}
# The converter, whether it has schemas, the tables, and the router's options.
SCENARIOS = {
    "text": ("string", False, [name for name in TABLES if name not in ("raw", "encoded")], {}),
    "quoted": ("json", False, TABLES, {}),
    "wrapped": ("json", True, TABLES, {}),
    "expanded": ("json", False, TABLES, EXPAND),
    "expanded_wrapped": ("json", True, TABLES, EXPAND | NULLS | TOMBSTONES),
    "enveloped": ("json", False, ["usual"], ENVELOPE),
    "enveloped_wrapped": ("json", True, ["usual"], ENVELOPE | {"table.field.event.schema.version": "version"}),
    "both_wrapped": ("json", True, ["usual"], EXPAND | ENVELOPE),
    "base64": ("string", False, ["encoded"], KEY_HEADER | TOMBSTONES),
    "base64_url": ("json", False, ["encoded"], KEY_HEADER | EXPAND),
    "hex": ("string", False, ["encoded", "decimals"], KEY_HEADER),
    "hex_wrapped": ("json", True, ["encoded", "decimals"], EXPAND),
    "times": ("json", True, ["serials"], {"table.fields.additional.placement": "at:header,at:envelope,zoned:header"}),
}
TYPE_MODES = {
    "base64": {"binary.handling.mode": "base64"},
    "base64_url": {"binary.handling.mode": "base64-url-safe"},
    "hex": {"binary.handling.mode": "hex", "decimal.handling.mode": "double"},
    "hex_wrapped": {"binary.handling.mode": "hex", "decimal.handling.mode": "double"},
    "times": {"time.precision.mode": "connect"},
}


def sql(url, text):
    command = [f"{postgres_binaries()}/psql", "-XAtq", "-v", "ON_ERROR_STOP=1", url]
    return run(command, {"PGCLIENTENCODING": "UTF8"}, text=text).strip()


def create_tables(url):
    text = """DROP SCHEMA IF EXISTS shop CASCADE; CREATE SCHEMA shop; SET search_path = shop;
        CREATE TYPE kind AS ENUM ('a', 'b'); CREATE DOMAIN document AS jsonb; CREATE DOMAIN counter AS bigint;"""
    for name, (key, _, payload, _) in TABLES.items():
        text += f"""CREATE TABLE {name} (id text PRIMARY KEY, aggregateid {key}, payload {payload},
            aggregatetype text DEFAULT 'order', type text NOT NULL DEFAULT 'Placed', version int DEFAULT 2,
            at timestamp NOT NULL DEFAULT '2026-01-02 03:04:05.678901', zoned timestamptz DEFAULT now());"""
    sql(url, text)
    insert(url, "snapshot")


def insert(url, phase):
    rows = [
        f"""INSERT INTO shop.{name} (id, aggregateid, payload, zoned)
            VALUES ('{phase}-{name}-{index}', {key}, {payload}, '2026-01-02 03:04:05.678901Z');"""
        for name, (_, key, _, payloads) in TABLES.items()
        for index, payload in enumerate(payloads)
    ]
    sql(url, "".join(rows))


def properties(name):
    converter, has_schemas, tables, options = SCENARIOS[name]
    router = {"type": "io.debezium.transforms.outbox.EventRouter", "route.topic.replacement": name, **options}
    found = {f"transforms.outbox.{key}": value for key, value in router.items()}
    for part in ("key", "value"):
        found[f"{part}.converter"] = CLASSES[converter]
        found[f"{part}.converter.schemas.enable"] = str(has_schemas).lower()
    return found | {
        "name": name,
        "topic.prefix": name,
        "transforms": "outbox",
        "table.include.list": ",".join(f"shop.{table}" for table in tables),
        "snapshot.mode": "initial",
        "decimal.handling.mode": "string",
        "extended.headers.enabled": "false",
        **TYPE_MODES.get(name, {}),
    }


def publish(url, program, read):
    """Returns the records of the snapshots and of the rows that are inserted after them."""
    count = sum(len(TABLES[table][3]) for _, _, tables, _ in SCENARIOS.values() for table in tables)
    wait_for("the snapshots", lambda: program.check() or len(read()) >= count, 300)
    insert(url, "stream")
    wait_for("the streams", lambda: program.check() or len(read()) >= 2 * count, 300)
    return lines(read())


def lines(records):
    return sorted(repr([record[part] for part in ("topic", "headers", "key", "value")]) for record in records)


def of_debezium(folder, url):
    def read():
        texts = [path.read_text() for path in folder.glob("*.jsonl")]
        return [debezium.record(json.loads(line)) for text in texts for line in text.split("\n")[:-1]]

    create_tables(url)
    sql(url, "CREATE PUBLICATION pillion_outbox FOR ALL TABLES")
    command = [*debezium.RUNNER, "run"]
    for name, (converter, *_) in SCENARIOS.items():
        command += ["--pg", url, "--slot", f"debezium_{name}", "--offsets", folder / f"{name}.offsets"]
        command += ["--sink", "file", "--output", folder / f"{name}.jsonl"]
        command += ["--key-converter", converter, "--value-converter", converter]
        command += [word for key, value in properties(name).items() for word in ("--set", f"{key}={value}")]
        command.append("--and")
    with Program("Debezium", command[:-1], folder / "debezium.log", debezium.ENVIRONMENT) as program:
        return publish(url, program, read)


def of_pillion(pillion, folder, url, bootstrap):
    create_tables(url)
    files, address = folder / "connectors", urlparse(url)
    files.mkdir()
    database = {"hostname": address.hostname, "port": address.port, "user": "postgres", "dbname": "postgres"}
    for name in SCENARIOS:
        config = properties(name) | {f"database.{key}": value for key, value in database.items()}
        (files / f"{name}.json").write_text(json.dumps(config | {"slot.name": name}))
        run([pillion, "topic", "create", name, "-b", bootstrap])
    flags = ["--config", files, "--bootstrap", bootstrap]
    with Program("pillion", [pillion, "cdc", "--set=ui.listen=none", *flags], folder / "pillion.log") as program:
        published = publish(url, program, lambda: consume(pillion, bootstrap, SCENARIOS))
        before = consume(pillion, bootstrap, ["wrapped"])
        run([pillion, "outbox", "republish", "--connector=wrapped", "--id=stream-usual-0", *flags])
        (again,) = wait_for("the republished row", lambda: consume(pillion, bootstrap, ["wrapped"])[len(before) :])
    if (again["key"], again["value"]) not in [(record["key"], record["value"]) for record in before]:
        raise Failed(f"the republished record differs: {again}")
    return published


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion")
    parser.add_argument("--record", action="store_true")
    parser.add_argument("--postgres", help="the URL of an empty server")
    parser.add_argument("--bootstrap", help="an empty broker whose topics have one partition")
    arguments = parser.parse_args()
    with scratch_folder() as folder, ExitStack() as stack:
        url, bootstrap = arguments.postgres, arguments.bootstrap
        if not url:
            postgres = Postgres(folder, ["max_replication_slots=60", "max_wal_senders=60", "max_connections=200"])
            stack.callback(postgres.stop)
            url = postgres.url
        if arguments.record:
            RECORDING.write_bytes(lzma.compress(json.dumps(of_debezium(folder, url), indent=0).encode()))
        if not bootstrap:
            bootstrap = stack.enter_context(pillion_broker(arguments.pillion, folder, {"num.partitions": 1})).address
        expected = json.loads(lzma.decompress(RECORDING.read_bytes()))
        found = of_pillion(arguments.pillion, folder, url, bootstrap)
        pairs = zip(expected, found, strict=False)
        differences = [f"Debezium {one}\npillion  {other}" for one, other in pairs if one != other]
        if found != expected:
            raise Failed("\n".join([f"{len(found)} records, and Debezium has {len(expected)}", *differences]))
        print(f"{len(found)} records in {len(SCENARIOS)} scenarios equal Debezium's")


if __name__ == "__main__":
    main()
