"""Benchmarks recovery from the outbox table, with pillion in a 64 MiB cgroup, and prints the medians of the rounds."""

import argparse
import json
import re
import sys
import time
import urllib.request
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "peers"))

from harness import Failed, Postgres, Program, free_ports, run, scratch_folder, wait_for
from measuring import memory_limited, peak_megabytes, print_comparison

POSTGRES = ["max_wal_size=16GB", "checkpoint_timeout=1h", "autovacuum=off"]
# The size of a backlog's transaction, and of the small gap.
BATCH = 100
ROWS_READ = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'outbox'"


def insert(kind, count):
    return f"""INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
        SELECT '{kind}', n, 'Placed', to_jsonb(repeat(md5(random()::text), 6)) FROM generate_series(1, {count}) n;"""


def write_backlog(postgres, rows):
    """A replication origin backdates the commits, so that the streamed records are an hour old."""
    postgres.query(f"""SET synchronous_commit = off;
        SELECT pg_replication_origin_create('past'), pg_replication_origin_session_setup('past');
        SELECT pg_replication_origin_xact_setup('0/1', now() - interval '1 hour');
        DO $$ BEGIN FOR batch IN 1..{rows // BATCH} LOOP {insert("order", BATCH)} COMMIT; END LOOP; END $$;
        VACUUM ANALYZE outbox; CHECKPOINT""")


class Side:
    """A pillion with its own slot and data directory. All sides read the same table."""

    def __init__(self, stack, program, folder, postgres, settings=()):
        folder.mkdir()
        self.program, self.postgres, self.slot, self.log = program, postgres, folder.name, folder / "log"
        self.broker, self.console = (f"127.0.0.1:{port}" for port in free_ports(2))
        self.source = ["--postgres", postgres.url, "--slot", self.slot, "--publication", self.slot]
        self.init()
        limited = stack.enter_context(memory_limited(program.resolve(), folder))
        self.command = [limited, "run", *self.source, f"--listen=PLAINTEXT://{self.broker}"]
        self.command += ["--data-dir", folder / "data"]
        self.command += [f"--set={it}" for it in (f"ui.listen={self.console}", "log.min.free.bytes=0", *settings)]

    def init(self):
        run([self.program, "outbox", "init", "--apply", "--set=snapshot=never", *self.source])

    def metric(self, series):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with suppress(OSError), opener.open(f"http://{self.console}/metrics", timeout=60) as response:
            return sum(map(float, re.findall(rf"(?m)^pillion_{series}\S* (\S+)$", response.read().decode())))
        return 0

    @contextmanager
    def running(self, events=0, *flags):
        """Starts pillion, and yields the seconds until it has published `events` and streams."""

        def is_ready():
            self.process.check()
            has_published = self.metric("connector_published_events_total") >= events
            return has_published and self.metric('connector_state.*"streaming"')

        started = time.monotonic()
        with Program("pillion", [*self.command, *flags], self.log) as self.process:
            wait_for(f"{events} events of {self.slot}", is_ready, seconds=900, pause=0.05)
            yield time.monotonic() - started

    def drop_slot(self):
        self.postgres.query(f"SELECT pg_drop_replication_slot('{self.slot}')")

    def latency(self, events):
        command = [self.program, "bench", "outbox", "--json", "-n", str(events), "-b", self.broker, *self.source]
        return json.loads(run(command))["latencyMs"]


def advance_horizon(postgres):
    """A connector samples its horizon every five seconds, and stores it with a later event."""
    for _ in range(12):
        postgres.query(insert("tick", 1))
        time.sleep(1)


def rows_read(postgres):
    """A session reports its statistics at the latest when it ends."""
    sessions = "SELECT 1 FROM pg_stat_activity WHERE application_name LIKE 'pillion%'"
    wait_for("pillion's sessions to end", lambda: not postgres.query(sessions))
    return int(postgres.query(ROWS_READ)[0][0])


def small_gap(side, postgres, rows):
    # Transaction markers cannot be backdated, so the old records are published without transactions.
    with side.running(rows, "--set=delivery=at-least-once", "--set=on.gap=stop"):
        pass
    side.drop_slot()
    side.init()
    with side.running():
        advance_horizon(postgres)
    before, what = rows_read(postgres), f"Gap of {BATCH} rows beside {rows:,} old ones"
    side.drop_slot()
    postgres.query(insert("order", BATCH))
    with side.running(BATCH) as seconds:
        yield f"{what}: time (s)", "pillion", seconds
        for name, series in (("pillion", "log_fetched_bytes_total"), ("the topics' size", "log_size_bytes")):
            yield f"{what}: fetched (kB)", name, side.metric(series) / 1000
    yield f"{what}: table scans", "pillion", (rows_read(postgres) - before) / (rows + BATCH)


def one_round(stack, folder, arguments, is_reversed):
    postgres, rows = Postgres(folder, POSTGRES), arguments.rows // BATCH * BATCH
    stack.callback(postgres.stop)
    postgres.query("ALTER TABLE outbox ADD created_at timestamptz NOT NULL DEFAULT clock_timestamp()")
    gap = Side(stack, arguments.pillion, folder / "gap", postgres, ["on.gap=recover"])
    with gap.running():
        advance_horizon(postgres)
    stream = Side(stack, arguments.pillion, folder / "stream", postgres, ["on.gap=recover"])
    old = Side(stack, arguments.pillion, folder / "old", postgres, ["on.gap=recover"])
    sides = [("pillion", stream)]
    if arguments.before:
        sides.insert(0 if is_reversed else 1, ("before", Side(stack, arguments.before, folder / "before", postgres)))
    write_backlog(postgres, rows)
    gap.drop_slot()
    rate, memory = (f"Gap of {rows:,} rows: {what}" for what in ("rate (rows/s)", "peak resident memory (MB)"))
    with gap.running(rows) as seconds:
        if (published := gap.metric("connector_published_events_total")) != rows:
            raise Failed(f"the recovery published {published:.0f} events for {rows} rows")
        yield rate, "pillion", rows / seconds
        yield memory, "pillion", peak_megabytes(gap.process)
    for name, side in sides:
        with side.running(rows) as seconds:
            yield "Streamed backlog (rows/s)", name, rows / seconds
            if side is stream:
                yield rate, "streamed", rows / seconds
                yield memory, "streamed", peak_megabytes(side.process)
            latency = side.latency(min(2000, rows // BATCH))
            yield from ((f"Commit to consumer, {share} (ms)", name, latency[share]) for share in ("p50", "p99"))
    yield from small_gap(old, postgres, rows)


def measurements(arguments):
    for number in range(arguments.rounds):
        with scratch_folder() as folder, ExitStack() as stack:
            yield from one_round(stack, folder, arguments, is_reversed=number % 2 == 1)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=Path)
    parser.add_argument("--before", type=Path, help="an earlier build, to compare streaming with")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--rows", type=int, default=1_000_000)
    print_comparison(measurements(parser.parse_args()))
