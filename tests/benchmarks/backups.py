"""Benchmarks backups to a directory, with pillion in a 64 MiB cgroup, and prints the medians of the rounds."""

import argparse
import json
import os
import shutil
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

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


def latencies(connection, side, is_over):
    """Produces a record of 1 kB every 2 ms, with acks=all."""
    record, times = random_batch(1, 1000), []
    while not is_over() or len(times) < 2:
        started = time.monotonic()
        produce(connection, "small", 0, record, 1, in_flight=1)
        times.append((time.monotonic() - started) * 1000)
        time.sleep(0.002)
    yield "Produce latency during a full backup, p50 (ms)", side, statistics.median(times)
    yield "Produce latency during a full backup, p99 (ms)", side, statistics.quantiles(times, n=100)[-1]


def increment(connection, now):
    produce(connection, "large", 0, MEGABYTE, 50)
    started = time.monotonic()
    uploaded = json.loads(run(now))["uploadedBytes"]
    return {"Backup of 50 new MB (s)": time.monotonic() - started, "Its upload (MB)": uploaded / 1e6}


def one_round(limited, folder, megabytes):
    data, store, copy = folder / "data", folder / "store", folder / "copy"
    now = [limited, "backup", "now", "--json", "--data-dir", data]
    settings = {"backup.url": store, "backup.interval.ms": 86400000, "ui.listen": "127.0.0.1:0"}
    with pillion_broker(limited, folder, settings) as broker, Connection(broker.port) as connection:
        wait_for("the first backup", lambda: list(store.glob("*/manifests/*")))
        for topic in ("large", "small"):
            create_topic(connection, topic, 1)
        yield from ((what, "an empty log", value) for what, value in increment(connection, now).items())
        produce(connection, "large", 0, MEGABYTE, megabytes)
        evict(data)
        end = time.monotonic() + 5
        yield from latencies(connection, "no backup", lambda: time.monotonic() > end)
        with ThreadPoolExecutor() as pool:
            backup = pool.submit(seconds, now)
            yield from latencies(connection, "pillion", backup.done)
        yield from ((what, "pillion", value) for what, value in increment(connection, now).items())
        yield "Peak resident memory (MB)", "pillion", peak_megabytes(broker)
    evict(data)
    total = megabytes + 100
    copied = total / seconds(["cp", "--recursive", "--reflink=never", data, copy], ["sync"])
    for directory in (data, copy):
        shutil.rmtree(directory)
    evict(store)
    restored = total / seconds([limited, "restore", store, "--data-dir", data])
    for what, rate in (("Full backup (MB/s)", megabytes / backup.result()), ("Restore (MB/s)", restored)):
        yield what, "pillion", rate
        yield what, "cp and sync", copied


def measurements(arguments):
    for _ in range(arguments.rounds):
        with scratch_folder() as folder, memory_limited(arguments.pillion.resolve(), folder) as limited:
            yield from one_round(limited, folder, arguments.megabytes)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=Path)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--megabytes", type=int, default=5000, help="the log's size; TMPDIR needs three times as much")
    print_comparison(measurements(parser.parse_args()))
