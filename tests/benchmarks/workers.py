"""Benchmarks the five workers beside Graphile Worker. `make bench-workers` runs it.

Each drains a backlog over 1,000 keys on the same server, with a handler that inserts one row for each event.
"""

import argparse
import os
import shutil
import statistics
import sys
import time
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from delivery import POSTGRES, Postgres, Program, connect, run, scratch_folder, wait_for
from measuring import number

TESTS = Path(__file__).resolve().parents[1]
SERVICES = {
    "go": "service.go",
    "java": "Service.java",
    "node": "service.mjs",
    "python": "service.py",
    "django": "manage.py",
}
# The number of handlers, the size of a payload, and the size of the backlog.
LOADS = [(1, 250, 40_000), (8, 250, 80_000), (1, 100_000, 4000), (8, 100_000, 4000)]
KEYS, WARM_UP_SECONDS, SECONDS = 1000, 1.5, 2.5
BASELINE = "Graphile Worker"
# PostgreSQL cannot compress the padding.
PAYLOAD = """json_build_object('steps', '[{{"do": "sql", "text": "INSERT INTO effects DEFAULT VALUES"}}]'::json,
    'padding', (SELECT left(string_agg(md5(n::text), ''), {size} - 90) FROM generate_series(0, {size} / 32) n))"""
EVENTS = f"""INSERT INTO pillion.received_events (id, type, key, payload, topic, partition, record_offset, lane, ready_at, earlier_from)
    SELECT gen_random_uuid(), '{{type}}', n % {KEYS}, payload, 'orders', 0, n, n % {KEYS}, CASE WHEN n <= {KEYS} THEN clock_timestamp() END, NULL
    FROM (SELECT {PAYLOAD}::text OFFSET 0) p (payload), generate_series(1, {{count}}) n"""
JOBS = f"""SELECT count(*) FROM graphile_worker.add_jobs(ARRAY(
    SELECT ('run', payload, NULL, NULL, NULL, NULL, NULL, NULL)::graphile_worker.job_spec
    FROM (SELECT {PAYLOAD} OFFSET 0) p (payload), generate_series(1, {{count}})))"""
GRAPHILE = """import { Logger, run, runMigrations } from "graphile-worker";
const options = { connectionString: process.env.DATABASE_URL, logger: new Logger(() => () => {}) };
const tuning = process.env.TUNED ? { localQueue: { size: 500 }, completeJobBatchDelay: 0, failJobBatchDelay: 0 } : {};
const worker = { concurrentJobs: Number(process.env.CONCURRENCY), ...tuning };
if (!process.env.CONCURRENCY) await runMigrations(options);
else await run({ ...options, preset: { worker }, taskList: { run: ({ steps }, { query }) => query(steps[0].text) } });
"""


@dataclass
class Contender:
    command: list
    table: str
    fill: str
    event_type: str = ""
    variables: dict = field(default_factory=dict)


def drain(postgres, folder, contender, load):
    """Returns the events per second between the end of the warm-up and that of the time or the backlog."""
    handlers, size, count = load
    jdbc = f"jdbc:postgresql://127.0.0.1:{postgres.port}/postgres?user=postgres"
    variables = {"DATABASE_URL": postgres.url, "JDBC_DATABASE_URL": jdbc, "CONCURRENCY": str(handlers)}
    with connect(postgres.url) as database:
        database.execute(f"TRUNCATE effects, {contender.table} RESTART IDENTITY")
        database.execute(contender.fill.format(type=contender.event_type, size=size, count=count))
        database.execute(f"VACUUM ANALYZE {contender.table}")
        database.execute("CHECKPOINT")

        def progress_after(seconds, events):
            deadline = time.monotonic() + seconds
            while True:
                (handled,) = database.execute("SELECT coalesce(pg_sequence_last_value('effects_n_seq'), 0)").fetchone()
                if handled >= events or time.monotonic() >= deadline:
                    return handled, time.monotonic()
                time.sleep(0.02)

        with Program("the worker", contender.command, folder / "worker.log", variables | contender.variables) as worker:
            wait_for("the first event", lambda: worker.check() or progress_after(0.2, 1)[0], pause=0)
            before, start = progress_after(WARM_UP_SECONDS, count * 0.3)
            after, end = progress_after(SECONDS, count * 0.9)
        database.execute(f"TRUNCATE {contender.table}")
    return (after - before) / (end - start)


def contenders(pillion, postgres, folder, languages):
    run(["npm", "--prefix", folder / "graphile", "install", "--ignore-scripts", "graphile-worker@0.18"], seconds=600)
    command = [shutil.which("node"), folder / "graphile/run.mjs"]
    command[1].write_text(GRAPHILE)
    run(command, {"DATABASE_URL": postgres.url})
    jobs = "graphile_worker._private_jobs"
    found = {
        BASELINE: Contender(command, jobs, JOBS),
        f"{BASELINE}, with its batching": Contender(command, jobs, JOBS, variables={"TUNED": "1"}),
    }
    for language in languages:
        (folder / language).mkdir()
        service = TESTS / "tests/subscriptions/services" / SERVICES[language]
        build = [TESTS / "tests/subscriptions/build_worker.sh", pillion, language, service, folder / language]
        command = run([*build, "libraries"], seconds=1200).splitlines()
        found[language] = Contender(command, "pillion.received_events", EVENTS, "Run")
        found[f"{language}, batches"] = Contender(
            command, "pillion.received_events", EVENTS, "Batch", {"BATCH_SIZE": "100"}
        )
    return found


@contextmanager
def database_with_tables(pillion, folder):
    postgres = Postgres(folder, POSTGRES)
    try:
        init = ["subscription", "init", "bench", "--table=pillion.received_events", f"--postgres={postgres.url}"]
        run([pillion, *init, "--apply"])
        postgres.query("CREATE TABLE effects (n bigserial)")
        yield postgres
    finally:
        postgres.stop()


def main(pillion, languages, rounds):
    rates = {}
    with scratch_folder() as folder, database_with_tables(pillion, folder) as postgres:
        measured = contenders(pillion, postgres, folder, languages)
        for _ in range(rounds):
            for load in LOADS:
                for name, contender in measured.items():
                    rate = drain(postgres, folder, contender, load)
                    rates.setdefault(name, {}).setdefault(load, []).append(rate)
                    print(f"{name}, {load}: {number(rate)}", file=sys.stderr)

    columns = " | ".join(f"{handlers} × {size:,} bytes" for handlers, size, _ in LOADS)
    print(f"| Events per second, and the ratio to {BASELINE} | {columns} |\n|-|-|-|-|-|")
    for name, by_load in rates.items():
        cells = []
        for load, values in by_load.items():
            ratios = [value / baseline for value, baseline in zip(values, rates[BASELINE][load], strict=True)]
            cells.append(f"{number(statistics.median(values))} ({statistics.median(ratios):.1f})")
        print(f"| {name} | {' | '.join(cells)} |")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=os.path.abspath)
    parser.add_argument("--languages", nargs="*", choices=SERVICES, default=list(SERVICES))
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    main(arguments.pillion, arguments.languages, arguments.rounds)
