"""Captures a table in Avro through a real schema registry, and reads the records with Confluent's Python client.

Usage: run.sh PILLION
"""

import sys
from contextlib import ExitStack
from datetime import date
from decimal import Decimal
from pathlib import Path

TESTS = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(TESTS / "peers")]

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext
from harness import Failed, Postgres, Program, free_ports, pillion_broker, run, scratch_folder, tail, wait_for

TOPIC = "pillion.public.items"
TABLE = """
CREATE TABLE items (
  id int PRIMARY KEY, "unit price" numeric(6, 2) DEFAULT 2, weight numeric, size smallint, ratio real DEFAULT 0.5,
  name text DEFAULT 'none', tags text[], photo bytea, day date, is_sold boolean NOT NULL DEFAULT false);
INSERT INTO items VALUES (1, -1.25, 0.001, 3, 0.25, NULL, '{né,NULL}', '\\x00ff', '2024-02-29', true);
"""
ROW = {
    "id": 1,
    "unit_price": Decimal("-1.25"),
    "weight": {"scale": 3, "value": b"\x01"},
    "size": 3,
    "ratio": 0.25,
    "name": None,
    "tags": ["né", None],
    "photo": b"\x00\xff",
    "day": date(2024, 2, 29),
    "is_sold": True,
}


class Changes:
    """The topic's records, each as its key, operation and new row."""

    def __init__(self, broker, registry):
        settings = {"bootstrap.servers": broker.address, "group.id": "test", "isolation.level": "read_committed"}
        self.consumer, self.decode = Consumer(settings), AvroDeserializer(registry)
        self.consumer.assign([TopicPartition(TOPIC, 0, OFFSET_BEGINNING)])

    def expect(self, what, *expected):
        record = self.consumer.poll(60)
        if record is None or record.error():
            raise Failed(f"no record arrived for {what}")
        key = self.decode(record.key(), SerializationContext(TOPIC, MessageField.KEY))
        value = self.decode(record.value(), SerializationContext(TOPIC, MessageField.VALUE))
        check(what, (key, value["op"], value["after"]), expected)


def check(what, found, expected):
    if found != expected:
        raise Failed(f"{what}: expected {expected}, found {found}")
    print(f"ok: {what}")


def wait_for_log(connector, text):
    wait_for(f"the connector to log '{text}'", lambda: text in tail(connector.log, 50))


def test(pillion, folder, stack):
    postgres = Postgres(folder)
    stack.callback(postgres.stop)
    postgres.query(TABLE)
    broker = stack.enter_context(pillion_broker(pillion, folder))
    run([pillion, "topic", "create", TOPIC, "-p", "1", "-b", broker.address])
    (port,) = free_ports(1)
    url = f"http://127.0.0.1:{port}/apis/ccompat/v6"
    registry = SchemaRegistryClient({"url": url})
    changes = Changes(broker, registry)
    stack.callback(changes.consumer.close)

    def capture(name, *settings):
        command = [pillion, "cdc", "--postgres", postgres.url, "--bootstrap", broker.address, "--auto-init"]
        command += ["--capture", "tables", "--table", "public.items", "--set", "time.precision.mode=connect"]
        for setting in ("key.format=avro", "value.format=avro", f"schema.registry.url={url}", *settings):
            command += ["--set", setting]
        return stack.enter_context(Program("the connector", command, folder / f"{name}.log"))

    connector = capture("first")
    wait_for_log(connector, "is unavailable")
    stack.enter_context(Program("the registry", [TESTS / "peers/registry.sh", str(port)], folder / "registry.log"))
    wait_for("the registry to start", lambda: "Listening on" in tail(folder / "registry.log", 200), 300)
    changes.expect("a snapshot row, once the registry has started", {"id": 1}, "r", ROW)

    registry.set_compatibility(f"{TOPIC}-value", "BACKWARD")
    postgres.query("ALTER TABLE items ADD note text, DROP photo; UPDATE items SET note = 'new'")
    row = {**ROW, "note": "new"}
    del row["photo"]
    changes.expect("an added and a dropped column", {"id": 1}, "u", row)
    check("two versions", registry.get_versions(f"{TOPIC}-value"), [1, 2])

    postgres.query("ALTER TABLE items ALTER size TYPE text; UPDATE items SET size = 'large'")
    wait_for_log(connector, f"incompatible with subject {TOPIC}-value")
    check("an incompatible schema stops the connector", connector.process.wait(60) != 0, True)
    connector = capture("unregistered", "auto.register.schemas=false")
    wait_for_log(connector, "register this schema")
    check("so does an unregistered one", connector.process.wait(60) != 0, True)

    registry.set_compatibility(f"{TOPIC}-value", "NONE")
    connector = capture("relaxed")
    changes.expect("the refused change, after the level was relaxed", {"id": 1}, "u", {**row, "size": "large"})
    connector.stop()
    capture("lookup", "auto.register.schemas=false")
    postgres.query("DELETE FROM items")
    changes.expect("a delete, with schemas that are only looked up", {"id": 1}, "d", None)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    with scratch_folder() as scratch, ExitStack() as programs:
        test(sys.argv[1], scratch, programs)
