"""Benchmarks the five workers beside Graphile Worker and a bare DELETE loop. `make bench-workers` runs it.

Each drains a backlog on the same server, with a handler that does nothing and a different key for each event.
"""

import argparse
import os
import re
import shutil
import statistics
import sys
import time
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from delivery import POSTGRES, Failed, Postgres, Program, connect, run, scratch_folder, wait_for
from measuring import number

TESTS = Path(__file__).resolve().parents[1]
SERVICES = {
    "python": "service.py",
    "django": "manage.py",
    "node": "service.mjs",
    "go": "service.go",
    "java": "Service.java",
}
BACKLOG, WARM_UP_SECONDS, SECONDS = 100_000, 2, 4
LIMIT = "pgbench, bare loop"
STATEMENTS = {
    LIMIT: """DELETE FROM pillion.received_events WHERE seq = (
        SELECT seq FROM pillion.received_events ORDER BY seq LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING *""",
    "pgbench, take_types": "SELECT * FROM pillion.received_events_take_types('{Nothing}')",
    "pgbench, take": "SELECT * FROM pillion.received_events_take()",
}
EVENTS = f"""TRUNCATE pillion.received_events;
    INSERT INTO pillion.received_events (id, type, key, payload, topic, partition, record_offset, lane)
    SELECT gen_random_uuid(), 'Nothing', n, repeat('x', 256), 'orders', 0, n, n FROM generate_series(1, {BACKLOG}) n"""
JOBS = f"""TRUNCATE graphile_worker._private_jobs;
    SELECT count(*) FROM graphile_worker.add_jobs(ARRAY(
        SELECT ('nothing', to_json(repeat('x', 256)), NULL, NULL, NULL, NULL, NULL, NULL)::graphile_worker.job_spec
        FROM generate_series(1, {BACKLOG})))"""
GRAPHILE = """import { Logger, run, runMigrations } from "graphile-worker";
const options = { connectionString: process.env.DATABASE_URL, logger: new Logger(() => () => {}) };
if (!process.env.CONCURRENCY) await runMigrations(options);
else await run({ ...options, concurrency: Number(process.env.CONCURRENCY), taskList: { nothing() {} } });
"""


def fill(database, statements, table):
    database.execute(statements)
    database.execute(f"VACUUM ANALYZE {table}")
    database.execute("CHECKPOINT")


def drain(postgres, folder, command, statements, table, handlers):
    """Returns the rows per second that a program removes from the table."""
    jdbc = f"jdbc:postgresql://127.0.0.1:{postgres.port}/postgres?user=postgres"
    variables = {"DATABASE_URL": postgres.url, "JDBC_DATABASE_URL": jdbc, "CONCURRENCY": str(handlers)}
    with connect(postgres.url) as database:

        def remaining():
            return database.execute(f"SELECT count(*), extract(epoch FROM now())::float FROM {table}").fetchone()

        fill(database, statements, table)
        with Program("the worker", command, folder / "worker.log", variables) as worker:
            wait_for("the first event", lambda: worker.check() or remaining()[0] < BACKLOG)
            time.sleep(WARM_UP_SECONDS)
            before, start = remaining()
            time.sleep(SECONDS)
            after, end = remaining()
    if after == 0:
        raise Failed("the backlog is too small for this machine")
    return (before - after) / (end - start)


def pgbench(postgres, folder, statement, clients):
    with connect(postgres.url) as database:
        fill(database, EVENTS, "pillion.received_events")
        script = folder / "take.sql"
        script.write_text(f"BEGIN;\n{statement};\nCOMMIT;\n")
        flags = ["--no-vacuum", f"--client={clients}", f"--time={SECONDS}", f"--file={script}"]
        output = run([f"{postgres.binaries}/pgbench", *flags, postgres.url])
        (remaining,) = database.execute("SELECT count(*) FROM pillion.received_events").fetchone()
    # A transaction that has taken nothing does not count.
    transactions = int(re.search(r"actually processed: (\d+)", output)[1])
    return float(re.search(r"tps = ([\d.]+)", output)[1]) * (BACKLOG - remaining) / transactions


def contenders(pillion, postgres, folder, languages):
    """Returns a function for each, which measures its rate with a number of handlers."""
    all_of_them = {name: partial(pgbench, postgres, folder, statement) for name, statement in STATEMENTS.items()}
    for language in languages:
        (folder / language).mkdir()
        service = TESTS / "tests/subscriptions/services" / SERVICES[language]
        build = [TESTS / "tests/subscriptions/build_worker.sh", pillion, language, service, folder / language]
        command = run(build, seconds=1200).splitlines()
        all_of_them[language] = partial(drain, postgres, folder, command, EVENTS, "pillion.received_events")
    if "node" in languages:
        run(
            ["npm", "--prefix", folder / "graphile", "install", "--ignore-scripts", "graphile-worker@0.17"], seconds=600
        )
        command = [shutil.which("node"), folder / "graphile/run.mjs"]
        command[1].write_text(GRAPHILE)
        run(command, {"DATABASE_URL": postgres.url})
        all_of_them["Graphile Worker"] = partial(
            drain, postgres, folder, command, JOBS, "graphile_worker._private_jobs"
        )
    return all_of_them


@contextmanager
def database_with_tables(pillion, folder):
    postgres = Postgres(folder, POSTGRES)
    try:
        init = ["subscription", "init", "bench", "--table=pillion.received_events", f"--postgres={postgres.url}"]
        run([pillion, *init, "--apply"])
        yield postgres
    finally:
        postgres.stop()


def main(pillion, languages, rounds):
    rates = {}
    with scratch_folder() as folder, database_with_tables(pillion, folder) as postgres:
        measures = contenders(pillion, postgres, folder, languages)
        for _ in range(rounds):
            for handlers in (1, 8):
                for name, measure in measures.items():
                    rate = measure(handlers)
                    rates.setdefault(name, {1: [], 8: []})[handlers].append(rate)
                    print(f"{name}, {handlers}: {number(rate)}", file=sys.stderr)

    print("| Events per second | 1 handler | Share of the limit | 8 handlers | Share of the limit |\n|-|-|-|-|-|")
    for name, by_handlers in rates.items():
        cells = []
        for handlers, values in by_handlers.items():
            shares = [value / limit for value, limit in zip(values, rates[LIMIT][handlers], strict=True)]
            cells += [number(statistics.median(values)), f"{statistics.median(shares):.2f}"]
        print(f"| {name} | {' | '.join(cells)} |")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=os.path.abspath)
    parser.add_argument("--languages", nargs="*", choices=SERVICES, default=list(SERVICES))
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    main(arguments.pillion, arguments.languages, arguments.rounds)
