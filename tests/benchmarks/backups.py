"""Benchmarks backups to a directory, with pillion in a 64 MiB cgroup, and prints the medians of the rounds."""

import argparse
import json
import os
import shutil
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "peers"))

from harness import pillion_broker, run, scratch_folder, wait_for
from measuring import create_topic, memory_limited, peak_megabytes, print_comparison, produce, random_batch
from protocol import Connection

# Random bytes do not compress, so a backup writes as much as cp does.
MEGABYTE = random_batch(100, 9990)


def seconds(*commands):
    started = time.monotonic()
    for command in commands:
        run(command, seconds=3600)
    return time.monotonic() - started


def evict(directory):
    """Removes a directory's files from the page cache, so that both sides read from the disk."""
    os.sync()
    for path in filter(Path.is_file, directory.rglob("*")):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def latencies(connection, is_over):
    """Produces a record of 1 kB every 2 ms, with acks=all."""
    record, times = random_batch(1, 1000), []
    while not is_over() or len(times) < 2:
        started = time.monotonic()
        produce(connection, "small", 0, record, 1, in_flight=1)
        times.append((time.monotonic() - started) * 1000)
        time.sleep(0.002)
    return {"p50": statistics.median(times), "p99": statistics.quantiles(times, n=100)[-1]}


@contextmanager
def backed_up(program, folder, store):
    """Yields a broker, a connection to it, and the command that takes a backup."""
    settings = {"backup.url": store, "backup.interval.ms": 86400000, "ui.listen": "127.0.0.1:0"}
    with pillion_broker(program, folder, settings) as broker, Connection(broker.port) as connection:
        wait_for("the first backup", lambda: list(store.glob("*/manifests/*")))
        for topic in ("large", "small"):
            create_topic(connection, topic, 1)
        yield broker, connection, [program, "backup", "now", "--json", "--data-dir", folder / "data"]


def full_backup(connection, now, megabytes, place):
    """Yields the produce latencies before and during a backup, and returns its rate."""
    produce(connection, "large", 0, MEGABYTE, megabytes)
    evict(now[-1])
    end = time.monotonic() + 5
    sides = {"no backup": latencies(connection, lambda: time.monotonic() > end)}
    with ThreadPoolExecutor() as pool:
        backup = pool.submit(seconds, now)
        sides["pillion"] = latencies(connection, backup.done)
    for side, figures in sides.items():
        for name, value in figures.items():
            yield f"Produce latency during a full backup to {place}, {name} (ms)", side, value
    return megabytes / backup.result()


def increment(connection, now):
    produce(connection, "large", 0, MEGABYTE, 50)
    started = time.monotonic()
    uploaded = json.loads(run(now))["uploadedBytes"]
    return {"Backup of 50 new MB (s)": time.monotonic() - started, "Its upload (MB)": uploaded / 1e6}


def one_round(limited, folder, megabytes):
    data, store, copy = folder / "data", folder / "store", folder / "copy"
    with backed_up(limited, folder, store) as (broker, connection, now):
        yield from ((what, "an empty log", value) for what, value in increment(connection, now).items())
        stored = yield from full_backup(connection, now, megabytes, "the same disk")
        yield from ((what, "pillion", value) for what, value in increment(connection, now).items())
        yield "Peak resident memory (MB)", "pillion", peak_megabytes(broker)
    evict(data)
    total = megabytes + 100
    copied = total / seconds(["cp", "--recursive", "--reflink=never", data, copy], ["sync"])
    for directory in (data, copy):
        shutil.rmtree(directory)
    evict(store)
    restored = total / seconds([limited, "restore", store, "--data-dir", data])
    for what, rate in (("Full backup (MB/s)", stored), ("Restore (MB/s)", restored)):
        yield what, "pillion", rate
        yield what, "cp and sync", copied


def measurements(arguments):
    for _ in range(arguments.rounds):
        with scratch_folder() as folder, memory_limited(arguments.pillion.resolve(), folder) as limited:
            yield from one_round(limited, folder, arguments.megabytes)
        # A tmpfs stands for another device. Its pages would count against a cgroup.
        with (
            scratch_folder() as folder,
            TemporaryDirectory(dir="/dev/shm") as store,
            backed_up(arguments.pillion.resolve(), folder, Path(store)) as (_, connection, now),
        ):
            yield from full_backup(connection, now, 1000, "a tmpfs")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=Path)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--megabytes", type=int, default=5000, help="the log's size; TMPDIR needs three times as much")
    print_comparison(measurements(parser.parse_args()))
