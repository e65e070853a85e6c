"""Keeps a SQLite read model in step with a captured table.

Usage: read_model.py BROKER TOPIC DATABASE

The table `rows` gets one JSON document for each row. Offsets are committed in the same SQLite transaction as the rows,
so every change is applied exactly once, even if the program is killed.

A new primary key makes a new row, which has no stored TOAST values to keep. If keys can change, give the table
REPLICA IDENTITY FULL.
"""

import json
import sqlite3
import sys
import time
from contextlib import suppress
from typing import Any

import confluent_kafka as kafka  # type: ignore[import-not-found, unused-ignore]

TABLES = """
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS rows (key TEXT PRIMARY KEY, partition INTEGER NOT NULL, document TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS offsets (partition INTEGER PRIMARY KEY, next_offset INTEGER NOT NULL);
"""


def payload(data: bytes) -> Any:
    """Parses a key or a value, with or without its schema."""
    parsed = json.loads(data)
    return parsed["payload"] if parsed.keys() == {"schema", "payload"} else parsed


# region: apply
def apply(database: sqlite3.Connection, record: Any) -> None:
    if record.value() is None:
        return  # A tombstone follows a delete, which has removed the row already.
    change = payload(record.value())
    if change["op"] == "t":
        # The connector publishes this only in partitions whose rows it removes. Otherwise, it publishes deletes.
        database.execute("DELETE FROM rows WHERE partition = ?", [record.partition()])
        return
    key = json.dumps(payload(record.key()))
    if change["op"] == "d":
        database.execute("DELETE FROM rows WHERE key = ?", [key])
        return
    row = change["after"]
    if unavailable := dict(record.headers()).get("pillion.unavailable"):
        # PostgreSQL omits large (TOAST) values that an update did not change, so keep the stored ones.
        found = database.execute("SELECT document FROM rows WHERE key = ?", [key]).fetchone()
        stored = json.loads(found[0]) if found else {}
        row |= {column: stored.get(column) for column in json.loads(unavailable)}
    database.execute("REPLACE INTO rows VALUES (?, ?, ?)", [key, record.partition(), json.dumps(row)])
    # endregion


def main(broker: str, topic: str, path: str) -> None:
    database = sqlite3.connect(path)
    database.executescript(TABLES)
    settings = {
        "bootstrap.servers": broker,
        "group.id": "read-model",
        "isolation.level": "read_committed",
        "enable.auto.commit": False,
        # Stop if retention has deleted changes that were not applied.
        "auto.offset.reset": "error",
    }
    consumer = kafka.Consumer(settings)
    while not (partitions := consumer.list_topics(topic).topics[topic].partitions):
        print(f"waiting for topic {topic}", file=sys.stderr)
        time.sleep(1)

    # region: consume
    offsets = dict(database.execute("SELECT partition, next_offset FROM offsets"))
    consumer.assign([kafka.TopicPartition(topic, p, offsets.get(p, kafka.OFFSET_BEGINNING)) for p in partitions])
    while True:
        records = consumer.consume(num_messages=1000, timeout=0.1)
        with database:
            for record in records:
                if record.error():
                    raise kafka.KafkaException(record.error())
                apply(database, record)
                database.execute("REPLACE INTO offsets VALUES (?, ?)", [record.partition(), record.offset() + 1])
    # endregion


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    with suppress(KeyboardInterrupt):
        main(*sys.argv[1:])
