"""Measures what a take and a delivery cost PostgreSQL beside each kind of backlog. `make bench-backlogs` runs it.

Each program installs its SQL in a database of its own, and the programs take turns in each situation.
"""

import argparse
import os
import statistics
import time
from contextlib import ExitStack
from pathlib import Path

from delivery import Postgres, connect, run, scratch_folder

SETTINGS = ["shared_buffers=2GB", "fsync=off", "autovacuum=off", "max_wal_size=8GB"]
CHUNK, SAMPLES, SECONDS_MAX, ROUNDS = 10_000, 400, 3, 5
DELIVER = """SELECT received_events_deliver(0, 0, '[]', array_agg(gen_random_uuid()), array_agg(n::text), array_agg(%(type)s::text),
    array_agg(({key})::text), array_agg(repeat('x', 300)), array_agg('utf8'::text), array_agg('[]'::text), NULL,
    array_agg('orders'::text), array_agg(0), array_agg(n), array_agg(now()), array_agg(({key})::bigint))
    FROM generate_series(%(first)s::bigint, %(last)s) n"""
TAKE = "SELECT * FROM received_events_take_types(%s, %s)"
HOT_KEY = "0"


class Service:
    """A database with one program's SQL. Its worker handles the type Placed, and further types that have no events."""

    def __init__(self, postgres, name, pillion, stack, type_count=1):
        with connect(postgres.url) as administrator:
            administrator.execute(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")
            administrator.execute(f"CREATE DATABASE {name}")
        url = f"{postgres.url.rsplit('/', 1)[0]}/{name}"
        self.pillion, self.worker, self.other = (stack.enter_context(connect(url)) for _ in range(3))
        self.types = ["Placed", *(f"Rare{number}" for number in range(1, type_count))]
        self.delivered = 0
        self.pillion.execute(run([pillion, "subscription", "init", "bench"]))
        self.pillion.execute("INSERT INTO received_events_owner (name, token) VALUES ('bench', 0)")
        self.pillion.execute("CREATE EXTENSION pg_stat_statements")
        self.request_types()

    def request_types(self):
        """Another program handles the type Imported."""
        self.pillion.execute("SELECT received_events_request(%s)", [[*self.types, "Imported"]])

    def deliver(self, count, key="n", event_type="Placed"):
        """`key` is an SQL expression of the event's number n."""
        for start in range(0, count, CHUNK):
            size = min(CHUNK, count - start)
            numbers = {"first": self.delivered + 1, "last": self.delivered + size}
            self.pillion.execute(DELIVER.format(key=key), {"type": event_type, **numbers})
            self.delivered += size

    def take(self):
        with self.worker.transaction():
            if not self.worker.execute(TAKE, [self.types, 1]).fetchall():
                raise RuntimeError("no event was ready")

    def cost(self, connection, action):
        """Returns the mean pages and CPU microseconds of an action."""
        schedule = Path(f"/proc/{connection.info.backend_pid}/schedstat")
        self.pillion.execute("SELECT pg_stat_statements_reset()")
        before, deadline, count = int(schedule.read_text().split()[0]), time.monotonic() + SECONDS_MAX, 0
        while count < SAMPLES and time.monotonic() < deadline:
            action()
            count += 1
        nanoseconds = int(schedule.read_text().split()[0]) - before
        pages = "SELECT sum(shared_blks_hit + shared_blks_read)::float FROM pg_stat_statements WHERE query ~ 'received_events'"
        return self.pillion.execute(pages).fetchone()[0] / count, nanoseconds / count / 1000


def distinct_keys(service, size):
    service.deliver(size)


def own_busy_key(service, size):
    service.deliver(size, HOT_KEY)
    return HOT_KEY


def other_busy_key(service, size):
    service.deliver(size, HOT_KEY)
    service.other.execute("BEGIN")
    service.other.execute(TAKE, [service.types, 1])


def failing_keys(service, size):
    service.deliver(size, "-1 - mod(n, 10000)")
    service.pillion.execute("UPDATE received_events SET attempts = 9, retry_at = now() + '1 day' WHERE seq <= 10000")
    service.pillion.execute("VACUUM received_events")


def other_program(service, size):
    service.deliver(size, event_type="Imported")


def old_snapshot(service, size, key="n"):
    service.other.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    for _ in range(size // CHUNK):
        service.deliver(CHUNK, key)
        service.pillion.execute("DELETE FROM received_events WHERE seq > %s", [service.delivered - CHUNK])
    return key


# Each function fills the table. It returns the key of the measured events, unless they have keys of their own.
SITUATIONS = {
    "Nothing": lambda service, size: None,
    "Events with distinct keys": distinct_keys,
    "The same key's backlog": own_busy_key,
    "Another key's backlog, being handled": other_busy_key,
    "10,000 failing keys with their backlogs": failing_keys,
    "Another program's backlog": other_program,
    "Deleted rows that an old snapshot keeps": old_snapshot,
    "The same, all of the measured key": lambda service, size: old_snapshot(service, size, HOT_KEY),
}


def measure(service, key):
    """Returns the pages and the CPU time of a delivery of one event, and those of a take."""
    service.request_types()
    service.deliver(SAMPLES, key)
    delivery = service.cost(service.pillion, lambda: service.deliver(1, key))
    return *delivery, *service.cost(service.worker, service.take)


def compare(postgres, programs, label, fill, size, type_count=1):
    with ExitStack() as stack:
        services = [Service(postgres, f"bench{n}", it, stack, type_count) for n, it in enumerate(programs)]
        keys = [fill(service, size) or "n" for service in services]
        rounds = [list(map(measure, services, keys)) for _ in range(ROUNDS)]
    cells = []
    for results in zip(*rounds, strict=True):
        delivery_pages, delivery_time, pages, cpu_time = map(statistics.median, zip(*results, strict=True))
        cells += [f"{pages:,.0f} / {cpu_time:,.0f}", f"{delivery_pages:,.0f} / {delivery_time:,.0f}"]
    print(f"| {label} | {size:,} | {' | '.join(cells)} |", flush=True)


def main(programs, sizes):
    titles = [f"{action}, {Path(program).name}" for program in programs for action in ("Take", "Delivery")]
    print(f"Pages / CPU µs\n\n| Beside | Events | {' | '.join(titles)} |\n{'|-' * (2 + len(titles))}|")
    with scratch_folder() as folder:
        postgres = Postgres(folder, [*SETTINGS, "shared_preload_libraries=pg_stat_statements"])
        try:
            for label, fill in SITUATIONS.items():
                for size in [0] if label == "Nothing" else sizes:
                    compare(postgres, programs, label, fill, size)
            for type_count in (5, 20):
                compare(postgres, programs, f"Nothing, with {type_count} types", SITUATIONS["Nothing"], 0, type_count)
        finally:
            postgres.stop()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", nargs="+", type=os.path.abspath, help="the builds of pillion to compare")
    parser.add_argument("--sizes", nargs="*", type=int, default=[100_000, 1_000_000])
    arguments = parser.parse_args()
    main(arguments.programs, arguments.sizes)
