#!/usr/bin/env python3
"""Debezium's JDBC sink copies captured tables through changes, truncates, a migration and kills. Each copy must equal its table.

The first table is copied with the recipe in docs/tables.md, which this program reads from that page. The others are captured
with a Debezium file that publishes truncates, into topics with one and with three partitions. No setting concerns large values or compaction.
"""

import json
import re
import sys
from contextlib import ExitStack
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "peers"))

from harness import Broker, Failed, Postgres, Program, free_ports, run, scratch_folder, wait_for

PAGE = (HERE.parents[1] / "docs" / "tables.md").read_text(encoding="utf-8")
RECIPE = PAGE.split("\n## Copy a table with a JDBC sink\n")[1]
TABLES = ["products", "single", "spread"]
# PostgreSQL stores these values separately, and omits them from an update that does not change them.
LARGE = "(SELECT string_agg(md5(n || '-' || m), '') FROM generate_series(1, 300) m)"
COLUMNS = "id int PRIMARY KEY, name varchar(20) NOT NULL, price numeric(8, 2), changed timestamptz, manual text, details jsonb"


def load(version, first, last):
    values = f"n, 'v{version}', n / 4.0, now(), {LARGE}, jsonb_build_object('text', {LARGE})"
    return f"INSERT INTO {{table}} SELECT {values} FROM generate_series({first}, {last}) n"


def block(language, number=0):
    return re.findall(rf"```{language}\n(.*?)```", RECIPE, re.DOTALL)[number]


class Scene:
    def __init__(self, pillion, folder, stack):
        self.pillion, self.folder, self.stack = pillion, folder, stack
        self.postgres = Postgres(folder, ["fsync=off"])
        stack.callback(self.postgres.stop)
        self.postgres.query("CREATE DATABASE orders; CREATE DATABASE copy")
        self.change(f"CREATE TABLE {{table}} ({COLUMNS}); {load(0, 1, 30)}")
        self.broker = stack.enter_context(self.start_pillion())
        self.connector = stack.enter_context(self.start_debezium_file())
        listing = [self.pillion, "topic", "list", "-b", self.broker.address]
        wait_for("the topics", lambda: run(listing).count(".public.") == len(TABLES))
        self.sink = stack.enter_context(self.start_sink("copy"))

    def url(self, database, role="postgres"):
        return f"postgresql://{role}@127.0.0.1:{self.postgres.port}/{database}"

    def query(self, database, sql):
        return run([f"{self.postgres.binaries}/psql", "-XAtq", "-v", "ON_ERROR_STOP=1", self.url(database)], text=sql)

    def change(self, *statements):
        """Runs the statements on every table, each in a transaction of its own."""
        script = (f"BEGIN; {statement.format(table=table)}; COMMIT;" for statement in statements for table in TABLES)
        self.query("orders", "\n".join(script))

    def start_pillion(self):
        project = self.folder / "pillion.toml"
        run([self.pillion, "init", "orders", f"--config={project}"])
        project.write_text(f"num.partitions = 3\n{project.read_text()}\n{block('toml')}")
        setup = [self.pillion, "setup", f"--config={project}", "--role=relay", "--apply"]
        run(setup, {"ORDERS_DATABASE_URL": self.url("orders")})

        (port,) = free_ports(1)
        command = [self.pillion, "run", f"--config={project}", f"--listen=PLAINTEXT://127.0.0.1:{port}"]
        command += [f"--data-dir={self.folder}/data", "--set=ui.listen=none", "--set=log.min.free.bytes=0"]
        environment = {"ORDERS_DATABASE_URL": self.url("orders", "relay")}
        return Broker("pillion", command, self.folder, "127.0.0.1", port, environment)

    def start_debezium_file(self):
        file = self.folder / "debezium.json"
        file.write_text(json.dumps({"name": "debezium", "config": self.debezium_settings()}))
        command = [
            self.pillion,
            "cdc",
            f"--config={file}",
            f"--bootstrap={self.broker.address}",
            "--set=ui.listen=none",
        ]
        return Program("the connector", command, self.folder / "connector.log")

    def debezium_settings(self):
        return {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "database.hostname": "127.0.0.1",
            "database.port": self.postgres.port,
            "database.user": "postgres",
            "database.dbname": "orders",
            "plugin.name": "pgoutput",
            "topic.prefix": "shop",
            "publication.autocreate.mode": "filtered",
            "table.include.list": "public.single,public.spread",
            "skipped.operations": "none",
            "column.propagate.source.type": ".*",
            "datatype.propagate.source.type": r".+\.VARCHAR",
            "topic.creation.default.partitions": 3,
            "topic.creation.default.replication.factor": 1,
            "topic.creation.groups": "single",
            "topic.creation.single.include": ".*single",
            "topic.creation.single.partitions": 1,
        }

    def replace_sink(self):
        """Starts a sink with new groups and an empty database."""
        self.sink.kill()
        self.postgres.query("DROP DATABASE copy WITH (FORCE); CREATE DATABASE copy")
        self.sink = self.stack.enter_context(self.start_sink("later"))

    def start_sink(self, name):
        worker = {
            "bootstrap.servers": self.broker.address,
            "listeners": f"http://127.0.0.1:{free_ports(1)[0]}",
            "rest.advertised.host.name": "127.0.0.1",
            "plugin.discovery": "service_load",
            "offset.storage.file.filename": self.folder / "offsets",
            "offset.flush.interval.ms": 2000,
            # A killed worker leaves its group sooner.
            "consumer.session.timeout.ms": 6000,
            "key.converter": "org.apache.kafka.connect.json.JsonConverter",
            "value.converter": "org.apache.kafka.connect.json.JsonConverter",
        }
        files = {"worker": "".join(f"{key}={value}\n" for key, value in worker.items())}
        recipe = block("properties").replace("localhost:5432", f"127.0.0.1:{self.postgres.port}")
        files["products"] = recipe.replace("username=copier", "username=postgres").replace("-copy", f"-{name}")
        for table in TABLES[1:]:
            files[table] = files["products"].replace("copy.public.", "shop.public.").replace("products", table)
            files[table] += "truncate.enabled=true\n"
        for file, text in files.items():
            (self.folder / f"{file}.properties").write_text(text)

        libraries = run([HERE.parent / "peers" / "fetch.sh", "jdbc-sink"], seconds=900).strip() + "/libs/*"
        command = ["java", "-Xmx500m", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
        command += ["-cp", libraries, "org.apache.kafka.connect.cli.ConnectStandalone"]
        command += [self.folder / f"{file}.properties" for file in files]
        return Program("the sink", command, self.folder / "sink.log")

    def rows(self, database, table):
        exists = self.query(database, f"SELECT to_regclass('{table}')").strip()
        # The sink chooses its own types, so JSON is compared by its value.
        row = "to_jsonb(t) || jsonb_build_object('details', details::jsonb)"
        return exists and self.query(database, f"SELECT id, md5(({row})::text) FROM {table} t ORDER BY id")

    def compare(self, step):
        def different():
            for program in (self.broker, self.connector, self.sink):
                program.check()
            return [table for table in TABLES if self.rows("copy", table) != self.rows("orders", table)]

        try:
            wait_for("equal copies", lambda: not different(), 120, 0.5)
        except Failed as failure:
            raise Failed(f"after {step}, the copies of {', '.join(different())} differ: {failure}") from None
        print(f"equal after {step}", flush=True)


def exercise(scene):
    scene.compare("the snapshot")
    scene.change(
        load(1, 31, 40),
        "UPDATE {table} SET name = 'renamed', price = NULL WHERE id % 3 = 0",
        "UPDATE {table} SET name = 'brief' WHERE id = 5",
        "DELETE FROM {table} WHERE id % 5 = 0",
        "UPDATE {table} SET id = -id WHERE id % 7 = 0",
    )
    scene.compare("inserts, updates and deletes")
    for version in (2, 3):
        scene.change(f"TRUNCATE {{table}}; {load(version, 10 * version, 10 * version + 29)}")
        scene.compare(f"truncate and reload {version - 1}")
    scene.change(
        "ALTER TABLE {table} ADD stock int NOT NULL DEFAULT 7", "UPDATE {table} SET stock = 1 WHERE id % 2 = 0"
    )
    scene.compare("a migration")

    scene.change("TRUNCATE {table}", load(4, 1, 35))
    scene.connector.kill()
    scene.broker.kill()
    scene.change("DELETE FROM {table} WHERE id < 5", "UPDATE {table} SET name = 'meanwhile' WHERE id > 30")
    scene.broker.start()
    scene.connector.start()
    scene.compare("a kill of pillion during a reload")

    scene.sink.kill()
    scene.change("TRUNCATE {table}", load(5, 20, 60), "TRUNCATE {table}", load(6, 50, 79))
    scene.sink.start()
    scene.compare("two reloads while the sink was down")

    scene.replace_sink()
    scene.compare("adding a sink after the truncates")


def main():
    if len(sys.argv) != 2:
        raise SystemExit("usage: jdbc_sink.py PILLION")
    with scratch_folder() as folder, ExitStack() as stack:
        exercise(Scene(Path(sys.argv[1]).resolve(), folder, stack))


if __name__ == "__main__":
    main()
