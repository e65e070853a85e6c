"""Runs the scenarios through pillion, each from a Debezium connector file."""

import json
import re
import urllib.parse
import urllib.request
from contextlib import ExitStack

from harness import Program, run, wait_for

# Pillion's defaults differ from these where Debezium's lose a value or a row.
DEBEZIUMS_DEFAULTS = [
    "unavailable.value.mode=placeholder",
    "resync.mode=report",
    "topic.creation.default.cleanup.policy=delete",
]


def start(pillion, folder, url, bootstrap, properties, *flags):
    """Starts `pillion cdc` with the file that Kafka Connect would export for these properties."""
    name, address = properties["name"], urllib.parse.urlsplit(url)
    config = {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "plugin.name": "pgoutput",
        "database.hostname": address.hostname,
        "database.port": str(address.port),
        "database.user": address.username,
        "database.dbname": address.path[1:],
        **properties,
    }
    path = folder / f"{name}.json"
    path.write_text(json.dumps({"name": name, "config": config}), encoding="utf-8")
    command = [pillion, "cdc", "--config", path, "--bootstrap", bootstrap, "--set=ui.listen=127.0.0.1:0", *flags]
    return Program(f"the connector {name}", command, folder / f"{name}.log")


def metrics(connector):
    """Returns the connector's metrics, summed by name. There are none before it listens."""
    connector.check()
    found = {}
    if address := re.search(r"console on (http://[\d.:]+)", connector.log.read_text(encoding="utf-8")):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"{address[1]}/metrics", timeout=60) as response:
            for name, value in re.findall(r"^pillion_connector_(\w+).* (\d+)$", response.read().decode(), re.MULTILINE):
                found[name] = found.get(name, 0) + int(value)
    return found


def has_finished_snapshots(connector):
    values = metrics(connector)
    return values.get("snapshot_rows", 0) > 0 and values["unfinished_snapshots"] == 0


def topics(pillion, bootstrap):
    return [
        topic["name"]
        for topic in json.loads(run([pillion, "topic", "list", "--all", "-J", "--timeout=2m", "-b", bootstrap]))
    ]


def consume(pillion, bootstrap, names):
    """Returns the committed records of these topics."""

    def decoded(line, name):
        if isinstance(line[name], dict):
            return bytes.fromhex(line[name]["hex"])
        return None if line[name] is None else line[name].encode()

    output = run(
        [pillion, "consume", "--read-committed", "--exit-at-end", "--json", "--timeout=2m", "-b", bootstrap, *names]
    )
    return [
        {
            "topic": line["topic"],
            "partition": line["partition"],
            "key": decoded(line, "key"),
            "value": decoded(line, "value"),
            "headers": [(header["key"], decoded(header, "value")) for header in line["headers"]],
        }
        for line in map(json.loads, output.split("\n")[:-1])
    ]


def publish(pillion, folder, database, bootstrap, scenarios):
    """Returns each scenario's records, in order within each topic."""
    with ExitStack() as stack:
        connectors = {}
        for name, properties in scenarios.items():
            flags = ["--auto-init", *(f"--set={setting}" for setting in DEBEZIUMS_DEFAULTS)]
            connectors[name] = start(pillion, folder, database.url, bootstrap, properties, *flags)
            stack.callback(connectors[name].kill)

        def are_running():
            for connector in connectors.values():
                connector.check()
            return True

        def has_published(step):
            wanted = {f"{name}.public.steps" for name in scenarios} | heartbeats
            if not (are_running() and wanted <= set(topics(pillion, bootstrap))):
                return False
            published = [record["topic"] for record in consume(pillion, bootstrap, wanted)]
            return all(published.count(topic) >= (1 if topic in heartbeats else step) for topic in wanted)

        heartbeats = {
            f"__debezium-heartbeat.{name}" for name in scenarios if "heartbeat.interval.ms" in scenarios[name]
        }
        wait_for("the connectors", lambda: are_running() and database.streaming_connectors() == len(scenarios), 300)
        for name, connector in connectors.items():
            if scenarios[name].get("snapshot.mode") != "no_data":
                wait_for(f"the snapshots of {name}", lambda one=connector: has_finished_snapshots(one), 300)
        database.apply_changes(lambda step: wait_for(f"step {step}", lambda: has_published(step), 300, 0.5))
    names = [topic for topic in topics(pillion, bootstrap) if scenario_of(topic) in scenarios]
    records = consume(pillion, bootstrap, names)
    return {name: [record for record in records if scenario_of(record["topic"]) == name] for name in scenarios}


def scenario_of(topic):
    return topic.removeprefix("__debezium-heartbeat.").split(".")[0]
