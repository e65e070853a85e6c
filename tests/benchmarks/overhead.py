"""Benchmarks what pillion costs the application's database. `make bench-overhead` runs it."""

import argparse
import os
import statistics
import time
from contextlib import contextmanager
from pathlib import Path

from delivery import Failed, Servers, alternating, connect, print_comparison, run, scratch_folder, services

WRITES_PER_SECOND, EVENTS_PER_SECOND, SECONDS = 500, 100, 6


def idle(program, _rounds):
    """Transactions in the second idle minute with timers and one subscription; once"""
    with scratch_folder() as folder, Servers(program, folder) as servers:
        postgres = servers.postgres("service")
        run([program, "outbox", "init", "--scheduled", "--apply", "--postgres", postgres.url])
        flags = [*servers.subscription("service", postgres), "--set=schedule.table=public.scheduled_events"]
        servers.pillion(postgres, flags)
        counts, query = [], "SELECT xact_commit + xact_rollback FROM pg_stat_database WHERE datname = 'postgres'"
        for _ in range(2):
            time.sleep(60)
            counts.append(int(postgres.query(query)[0][0]))
        yield "Idle: transactions per minute", "pillion", counts[1] - counts[0]


def disk(program, rounds):
    """The application's mean commit time at 100 events/s, on a shared disk with 500 writes/s; needs root"""
    intervals = [0, 10, 100, 250]
    for interval in alternating([None, *intervals], rounds):
        with scratch_folder() as folder, shared_disk(folder) as limited, Servers(program, folder) as servers:
            postgres = servers.postgres("service")
            if interval is not None:
                servers.pillion(postgres, [f"--set=commit.interval.ms={interval}"])
            commit_time(postgres, 1)
            os.sync()
            with limited():
                mean = commit_time(postgres, SECONDS)
        side, rows = ("no connector", intervals) if interval is None else ("pillion", [interval])
        yield from ((f"Commit time with commit.interval.ms={row}: ms", side, mean) for row in rows)


def commit_time(postgres, seconds):
    times, start = [], time.time()
    with connect(postgres.url) as database:
        while time.time() < start + seconds:
            time.sleep(max(0, start + len(times) / EVENTS_PER_SECOND - time.time()))
            began = time.time()
            times.append(services.send(database, len(times)) - began)
    return statistics.mean(times) * 1000


@contextmanager
def shared_disk(folder):
    """Moves this process into a new cgroup, and yields a context in which the writes to `folder`'s disk are limited."""
    parent, file, prefix, unlimited = Path("/sys/fs/cgroup/blkio"), "blkio.throttle.write_iops_device", "", 0
    if not parent.is_dir():
        parent, file, prefix, unlimited = parent.parent, "io.max", "wiops=", "max"
    number = folder.stat().st_dev
    block = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
    cgroup = parent / f"pillion-bench-{os.getpid()}"
    memberships = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    original = parent / memberships["" if prefix else "blkio"].lstrip("/")
    try:
        device = ((block.parent if (block / "partition").exists() else block) / "dev").read_text().strip()
        cgroup.mkdir()
    except OSError as error:
        raise Failed(f"{error}. Run this benchmark as root, with TMPDIR on a disk.") from None

    @contextmanager
    def limited():
        (cgroup / file).write_text(f"{device} {prefix}{WRITES_PER_SECOND}")
        yield
        (cgroup / file).write_text(f"{device} {prefix}{unlimited}")

    try:
        (cgroup / "cgroup.procs").write_text(str(os.getpid()))
        yield limited
    finally:
        (original / "cgroup.procs").write_text(str(os.getpid()))
        cgroup.rmdir()


if __name__ == "__main__":
    benchmarks = {one.__name__: one for one in (idle, disk)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=os.path.abspath)
    parser.add_argument("--only", nargs="+", choices=benchmarks, default=list(benchmarks))
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    print_comparison(row for name in arguments.only for row in benchmarks[name](arguments.pillion, arguments.rounds))
