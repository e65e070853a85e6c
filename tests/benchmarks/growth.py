"""Runs a generated project in 64 MiB with short retentions, and fails if a size does not level off.

Each period has the same load, with backups, tracing, a crash and a lost slot. `make test-growth` runs it, as root.
"""

import argparse
import os
import re
import subprocess
import sys
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import pairwise
from pathlib import Path
from statistics import median
from threading import Thread

from delivery import Broker, Failed, Servers, connect, free_ports, memory_limited, run, scratch_folder, wait_for
from services import COLUMNS, EVENT

SERVICES, RATE, SECONDS, RETENTION_MS = ("orders", "payments"), 25, 40, 20_000
RETENTIONS = ["outbox", "log", "backup", "log.cleaner.delete", *(f"subscription.{it}.deduplicate" for it in SERVICES)]
INTERVALS = ["log.roll", "log.retention.check.interval", "log.cleaner.backoff", "log.segment.delete.delay"]
# The catalogue is compacted only once its segment has 1 MiB.
MARGINS = {"Private memory, kB": 400, "Descriptors": 2, "Threads": 1, "data/__pillion_catalogue, kB": 1100}
CONTEXT = "'traceparent=00-' || md5(random()::text) || '-00f067aa0ba902b7-01'"
SIZES = """SELECT relname, pg_total_relation_size(oid) / 1000 FROM pg_class
    WHERE relnamespace = 'pillion'::regnamespace AND relkind = 'r'"""
# As in Kafka, these files of the compacted topics gain a line per start, with which clients detect truncation.
# The test therefore limits their lines instead of their size.
EPOCHS = "data/__*/leader-epoch-checkpoint"
SLOTS = "SELECT count(*), max(pg_current_wal_lsn() - restart_lsn)::int8 / 1000 FROM pg_replication_slots"


class Collector(BaseHTTPRequestHandler):
    """Counts and discards exported spans."""

    requests = 0

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        Collector.requests += 1
        self.send_response_only(200)
        self.end_headers()


def start(servers, urls):
    program, folder, (port,) = servers.program, servers.folder, free_ports(1)
    collector = ThreadingHTTPServer(("127.0.0.1", 0), Collector)
    Thread(target=collector.serve_forever, daemon=True).start()
    os.environ.update({f"{name.upper()}_DATABASE_URL": url for name, url in urls.items()})
    os.environ["OTEL_EXPORTER_OTLP_ENDPOINT"] = f"http://127.0.0.1:{collector.server_port}"
    os.environ["OTEL_EXPORTER_OTLP_PROTOCOL"] = "http/protobuf"
    subprocess.run([program, "init", *SERVICES], cwd=folder, check=True, capture_output=True)
    config = ["--config", folder / "pillion.toml"]
    run([program, "setup", *config, "--apply"])
    settings = [f"{name}.retention.ms={RETENTION_MS}" for name in RETENTIONS] + [f"{it}.ms=2000" for it in INTERVALS]
    settings += [f"backup.url={folder}/backups", "backup.interval.ms=5000", "backup.restore=if-empty"]
    settings += ["ui.listen=127.0.0.1:0", "log.min.free.bytes=0"]
    command = [servers.enter_context(memory_limited(program, folder)), "run", *config, "--data-dir", folder / "data"]
    command += ["--listen", f"PLAINTEXT://127.0.0.1:{port}", *(f"--set={setting}" for setting in settings)]
    return servers.enter_context(Broker("pillion", command, folder, "127.0.0.1", port))


def send(database, number):
    """Every tenth event is a timer."""
    table, column, value = ("outbox", "", "") if number % 10 else ("scheduled_events", ", deliver_at", ", now()")
    insert = f"INSERT INTO pillion.{table} ({COLUMNS}, tracingspancontext{column})"
    database.execute(f"{insert} SELECT {EVENT}, {CONTEXT}{value} FROM CAST(%s AS integer) n", [number])


def load(pillion, folder, databases):
    """Sends a period's events, and checks that every service receives each once. Yields the sizes in its second half."""
    received, began, count = Counter(), time.monotonic(), RATE * SECONDS

    def has_all():
        pillion.check()
        for database in databases:
            with database.transaction():
                received.update(
                    database.execute("SELECT current_database(), id FROM pillion.received_events_take(100)")
                )
        return len(received) == count * len(databases) ** 2

    for number in range(count):
        time.sleep(max(0, began + number / RATE - time.monotonic()))
        for database in databases:
            # The first event was sent while pillion was down.
            if number > 0:
                send(database, number)
            # Autovacuum's interval is shortened like the retentions.
            if number % (5 * RATE) == 0:
                database.execute("VACUUM")
        has_all()
        if number >= count / 2 and number % 11 == 0:
            yield sizes(pillion, folder, databases)
    wait_for("all events", has_all)
    if max(received.values()) > 1:
        raise Failed("an event arrived twice")


def sizes(pillion, folder, databases):
    process, found = Path(f"/proc/{pillion.process.pid}"), Counter()
    found["Private memory, kB"] = int(re.findall(r"RssAnon:\s*(\d+)", (process / "status").read_text())[0])
    found["Descriptors"], found["Threads"] = (len(os.listdir(process / name)) for name in ("fd", "task"))
    found["Slots"], found["Retained WAL, kB"] = databases[0].execute(SLOTS).fetchone()
    for database in databases:
        found.update({f"{table} with indexes, kB": size for table, size in database.execute(SIZES)})
    listing = ["find", "data", "backups", "-type", "f", "!", "-path", EPOCHS, "-printf", "%s %p\n"]
    # A file may expire during the listing.
    for line in subprocess.run(listing, cwd=folder, check=False, capture_output=True, text=True).stdout.splitlines():
        size, name = re.findall(r"(\d+) (backups|data/(?:__[a-z_-]*[a-z]|outbox)|data)", line)[0]
        found.update({f"{name}, kB": int(size) / 1000, f"{name.split('/')[0]}, files": 1})
    return found


def check_epochs(folder, starts):
    if not (paths := list(folder.glob(EPOCHS))):
        raise Failed(f"no file matches {EPOCHS}")
    for path in paths:
        # Two lines are the header.
        if len(path.read_text().splitlines()) - 2 > starts:
            raise Failed(f"{path} has more leader epochs than the {starts} starts")


def periods(servers, count, has_faults):
    postgres = servers.postgres("server")
    for name in SERVICES:
        postgres.query(f"CREATE DATABASE {name}")
    urls = {name: postgres.url.removesuffix("postgres") + name for name in SERVICES}
    pillion, databases = start(servers, urls), [servers.enter_context(connect(url)) for url in urls.values()]
    for period in range(count):
        if period > 0 and has_faults:
            pillion.kill()
            wait_for("the slots", lambda: not postgres.query("SELECT 1 FROM pg_replication_slots WHERE active"))
            name = SERVICES[period % 2]
            postgres.query(
                f"SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = '{name}'"
            )
        for database in databases:
            send(database, 1)
        began = time.monotonic()
        if not pillion.is_alive():
            pillion.start()
        start_up = {"Start-up, ms": (time.monotonic() - began) * 1000}
        samples = list(load(pillion, servers.folder, databases))
        check_epochs(servers.folder, period + 1 if has_faults else 1)
        yield {name: median(sample[name] for sample in samples) for name in samples[-1]} | start_up


def grows(name, values):
    """Whether the whole last third is above the first half by more than the noise, or the size rises steadily.

    >>> [grows("data, files", [100 + min(period, last) for period in range(30)]) for last in (15, 30)]
    [False, True]
    """
    early, late = max(values[: len(values) // 2]), min(values[-(len(values) // 3) :])
    # A leak of one file per restart stays within the noise margin, but puts each sixth above the previous one.
    step = len(values) // 6
    sixths = [values[-step * count :][:step] for count in (3, 2, 1)]
    rises = step > 2 and name not in MARGINS and all(max(one) < min(later) for one, later in pairwise(sixths))
    return rises or late > early + MARGINS.get(name, early / 5)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=os.path.abspath)
    # The allocator takes about fifteen periods to settle.
    parser.add_argument("--periods", type=int, default=30, choices=range(3, 1001), metavar="3..1000")
    parser.add_argument("--without-faults", action="store_true", help="keep one process, so that a leak shows")
    options = parser.parse_args()
    with scratch_folder() as folder, Servers(options.pillion, folder) as servers:
        samples = list(periods(servers, options.periods, not options.without_faults))
    series = {name: [sample.get(name, 0) for sample in samples] for name in sorted(samples[-1])}
    for name, values in series.items():
        print(f"{name:48}", *(f"{value:7.0f}" for value in values))
    if not Collector.requests:
        sys.exit("no spans were exported")
    # A time is only reported, because it depends on the machine's load.
    if growing := [name for name, values in series.items() if grows(name, values) and not name.endswith(", ms")]:
        sys.exit(f"these keep growing: {'; '.join(growing)}")


if __name__ == "__main__":
    main()
