"""Runs the scenarios through Debezium, all in one JVM."""

import base64
import json
import os
import shlex
from pathlib import Path

from harness import Failed, Program, wait_for

RUNNER = shlex.split(os.environ.get("DEBEZIUM", "")) or [Path(__file__).resolve().parents[1] / "peers" / "debezium.sh"]
ENVIRONMENT = {"JAVA_OPTS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Duser.timezone=UTC -Dfile.encoding=UTF-8"}


def publish(folder, database, scenarios):
    """Returns each scenario's records in the order of their publication."""
    command = [*RUNNER, "run"]
    for name, properties in scenarios.items():
        command += [*options(folder, database.url, name, properties), "--and"]
    with Program("Debezium", command[:-1], folder / "debezium.log", ENVIRONMENT) as debezium:

        def is_streaming():
            debezium.check()
            return database.streaming_connectors() == len(scenarios)

        def has_published(step):
            debezium.check()
            return all(read(folder, name).count(f'"{name}.public.steps"') == step for name in scenarios)

        wait_for("Debezium's snapshots", is_streaming, 900, 1)
        database.apply_changes(lambda step: wait_for(f"step {step}", lambda: has_published(step), 300, 1))
    return {name: [record(json.loads(line)) for line in read(folder, name).splitlines()] for name in scenarios}


def options(folder, url, name, properties):
    found = ["--router", "none", "--pg", url, "--slot", name, "--offsets", folder / f"{name}.offsets"]
    found += ["--sink", "file", "--output", folder / f"{name}.jsonl"]
    for part in ("key", "value"):
        found += [f"--{part}-converter", "avro" if "Avro" in properties[f"{part}.converter"] else "json"]
    # Debezium would otherwise stop at the first value that it cannot read.
    properties = {**properties, "event.processing.failure.handling.mode": "warn"}
    return found + [word for key, value in properties.items() for word in ("--set", f"{key}={value}")]


def read(folder, name):
    return (folder / f"{name}.jsonl").read_text(encoding="utf-8")


def record(line):
    def decoded(text):
        return None if text is None else base64.b64decode(text)

    if "error" in line:
        raise Failed(f"Debezium's converter rejected a record of {line['topic']}: {line['error']}")
    headers = [(name, decoded(value)) for name, value in line["headers"]]
    return {"topic": line["topic"], "key": decoded(line["key"]), "value": decoded(line["value"]), "headers": headers}
