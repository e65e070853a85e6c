"""Benchmarks what an event costs PostgreSQL in the services that do not handle it. `make bench-fan-out` runs it.

Each service of a generated project runs the manual's Python worker with a type of its own. One service sends events
that one other service handles.
"""

import argparse
import os
import signal
import sys
import time
from pathlib import Path

from delivery import Postgres, Program, Servers, alternating, connect, free_ports, run, scratch_folder, wait_for
from measuring import print_comparison

EVENTS_PER_SECOND, SECONDS = 50, 10
SIZES = [2, 10]
WARM_UP_ROUNDS = 3
POSTGRES = ["max_connections=200", "max_replication_slots=20", "max_wal_senders=20", "autovacuum=off"]
WORKER_FOLDER = Path(__file__).resolve().parents[2] / "examples/sql-saga"
WORKER = """
import sys
sys.path.insert(0, sys.argv[1])
import events
events.serve("service", {sys.argv[2]: lambda db, event: db.execute("INSERT INTO effects VALUES (%s)", [event["id"]])})
"""
SEND = """INSERT INTO pillion.outbox (aggregatetype, aggregateid, type, payload)
    VALUES ('order', %s, 'For1', jsonb_build_object('note', repeat('x', 240)))"""


def start_project(servers, size, worker_folder):
    """Returns the URLs of the services' databases, which share a server."""
    postgres = Postgres(servers.directory("postgres"), POSTGRES)
    servers.callback(postgres.stop)
    servers.callback(postgres.program.process.send_signal, signal.SIGINT)
    urls = {f"s{number}": f"{postgres.url.rsplit('/', 1)[0]}/s{number}" for number in range(size)}
    for name, url in urls.items():
        postgres.query(f"CREATE DATABASE {name}")
        with connect(url) as database:
            database.execute("CREATE TABLE effects (id text)")

    folder = servers.directory("project")
    pillion = ["env", *(f"{name.upper()}_DATABASE_URL={url}" for name, url in urls.items()), servers.program]
    config = f"--config={folder / 'pillion.toml'}"
    run([*pillion, "init", config, *urls])
    run([*pillion, "setup", config, "--apply"])
    flags = [f"--data-dir={folder / 'data'}", f"--listen=127.0.0.1:{free_ports(1)[0]}", "--set=ui.listen=127.0.0.1:0"]
    log = folder / "pillion.log"
    servers.enter_context(Program("pillion", [*pillion, "run", config, *flags, "--set=log.min.free.bytes=0"], log))
    for number, (name, url) in enumerate(urls.items()):
        worker = ["env", f"DATABASE_URL={url}", sys.executable, "-B", "-c", WORKER, worker_folder, f"For{number}"]
        servers.enter_context(Program(name, worker, folder / f"{name}.log"))
    return list(urls.values())


def sessions_seconds(database):
    """The CPU time of each session so far. A walsender is no session."""
    seconds = {}
    for (pid,) in database.execute("SELECT pid FROM pg_stat_activity WHERE backend_type = 'client backend'").fetchall():
        try:
            seconds[pid] = int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9
        except OSError:
            continue
    return seconds


def send_and_wait(sender, receiver):
    """Returns an event's CPU time in milliseconds, and its bytes of WAL."""
    count = EVENTS_PER_SECOND * SECONDS
    receiver.execute("TRUNCATE effects")
    (position,) = sender.execute("SELECT pg_current_wal_lsn()::text").fetchone()
    before, start = sessions_seconds(sender), time.monotonic()
    for number in range(count):
        time.sleep(max(0, start + number / EVENTS_PER_SECOND - time.monotonic()))
        sender.execute(SEND, [str(number)])
    wait_for("the effects", lambda: receiver.execute("SELECT count(*) FROM effects").fetchone()[0] == count)
    # The other services store their events up to a second later.
    time.sleep(1.2)
    seconds = sum(total - before.get(pid, 0) for pid, total in sessions_seconds(sender).items())
    (wal,) = sender.execute("SELECT pg_current_wal_lsn() - %s::pg_lsn", [position]).fetchone()
    return seconds * 1000 / count, float(wal) / count


def fan_out(program, worker_folder, rounds):
    for size in alternating(SIZES, rounds):
        with scratch_folder() as folder, Servers(program, folder) as servers:
            urls = start_project(servers, size, worker_folder)
            with connect(urls[0]) as sender, connect(urls[1]) as receiver:
                # The subscriptions find the topic and the event's type meanwhile, which can take 20 seconds.
                for _ in range(WARM_UP_ROUNDS):
                    send_and_wait(sender, receiver)
                milliseconds, wal = send_and_wait(sender, receiver)
        side = "pillion" if size == SIZES[-1] else f"{size} services"
        yield f"{SIZES[-1]} services: CPU time of an event in PostgreSQL's sessions, ms", side, milliseconds
        yield f"{SIZES[-1]} services: WAL of an event, bytes", side, wal


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=os.path.abspath)
    parser.add_argument(
        "--worker-folder", default=WORKER_FOLDER, help="the folder of an earlier release's generated worker"
    )
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    print_comparison(fan_out(arguments.pillion, arguments.worker_folder, arguments.rounds))
