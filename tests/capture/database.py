"""The database of the comparison, and the configurations of its connectors."""

import configparser
import signal
from contextlib import contextmanager
from pathlib import Path

from harness import Postgres, postgres_binaries, run

HERE = Path(__file__).resolve().parent
STEPS = (HERE / "changes.sql").read_text(encoding="utf-8").split("\n-- step\n")


def scenarios(registry_url):
    """Returns each scenario's Debezium properties by its name."""
    parser = configparser.ConfigParser(interpolation=None, delimiters="=")
    parser.optionxform = str
    parser.read(HERE / "scenarios.ini", encoding="utf-8")
    return {name: properties(name, dict(parser[name]), registry_url) for name in parser.sections()}


def properties(name, section, registry_url):
    tables = [table if "." in table else f"public.{table}" for table in [*section.pop("tables").split(), "steps"]]
    found = {
        "name": name,
        "topic.prefix": name,
        "slot.name": name,
        "publication.name": "captured",
        "publish.via.partition.root": "true",
        "table.include.list": ",".join(tables),
    }
    if section["converter"].endswith("AvroConverter"):
        section = {key: value for key, value in section.items() if not key.startswith("converter.")}
        section["converter.schema.registry.url"] = registry_url
    for key, value in section.items():
        is_shared = key.split(".")[0] == "converter"
        found.update({f"key.{key}": value, f"value.{key}": value} if is_shared else {key: value})
    return found


class Database:
    """The database at `url`. Creating this object creates the tables and their first rows."""

    def __init__(self, url):
        self.url = url
        for script in ("types.sql", "tables.sql"):
            self.query((HERE / script).read_text(encoding="utf-8"))

    def query(self, sql):
        """Runs a script, and returns the lines of its output."""
        command = [f"{postgres_binaries()}/psql", "-XAtq", "-v", "ON_ERROR_STOP=1", self.url]
        return run(command, {"PGCLIENTENCODING": "UTF8"}, text=sql).splitlines()

    def streaming_connectors(self):
        return len(self.query("SELECT pid FROM pg_stat_replication WHERE state IN ('catchup', 'streaming')"))

    def apply_changes(self, wait_for_step):
        """Runs each step of changes.sql, and then `wait_for_step` with the number of rows in the table `steps`."""
        for number, step in enumerate(STEPS, 1):
            self.query(f"{step}\nINSERT INTO steps VALUES ({number});")
            wait_for_step(number)


@contextmanager
def server(folder):
    """Starts a server with room for all scenarios, and yields its URL."""
    postgres = Postgres(folder, ["max_replication_slots=40", "max_wal_senders=40", "max_connections=200", "fsync=off"])
    try:
        yield postgres.url
    finally:
        # A fast shutdown does not wait for sessions.
        postgres.program.process.send_signal(signal.SIGINT)
        postgres.stop()
