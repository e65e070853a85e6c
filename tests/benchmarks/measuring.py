"""What the benchmarks share: topics, pipelined requests, and a broker's CPU time and memory."""

import os
import re
import shlex
import statistics
import struct
import sys
from contextlib import contextmanager, nullcontext
from pathlib import Path

from harness import Failed, any_broker, wait_for
from protocol import Codec, batch, errors


def number(value):
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def must(connection, api, version, /, **request):
    return checked(api, connection.call(api, version, **request))


def checked(api, response):
    if codes := errors(response):
        raise Failed(f"{api} returned the error codes {codes}")
    return response


def until_ok(connection, api, version, /, **request):
    wait_for(f"{api} to succeed", lambda: not errors(connection.call(api, version, **request)))


def create_topic(connection, name, partitions):
    """Creates a topic, waits until it is served, and returns its id."""
    topic = {"Name": name, "NumPartitions": partitions, "ReplicationFactor": 1}
    topic_id = must(connection, "CreateTopics", 7, Topics=[topic])["Topics"][0]["TopicId"]
    ends = [{"PartitionIndex": index, "Timestamp": -1} for index in range(partitions)]
    until_ok(connection, "ListOffsets", 7, ReplicaId=-1, Topics=[{"Name": name, "Partitions": ends}])
    return topic_id


def random_batch(records, size):
    return batch([os.urandom(size) for _ in range(records)])


def produce(connection, topic, partition, records, count, in_flight=5):
    """Produces one batch `count` times. The request is encoded once, so that the client costs little CPU."""
    data = [{"Name": topic, "PartitionData": [{"Index": partition, "Records": records}]}]
    body = Codec("ProduceRequest", 12).encode({"Acks": -1, "TimeoutMs": 60000, "TopicData": data})
    request = struct.pack(">hhihb", 0, 12, 0, 0, 0) + body
    frame = struct.pack(">i", len(request)) + request
    # The correlation id, tags, the topic and the partition's index come before the error code.
    error_at = 12 + len(topic)
    for number in range(count + in_flight):
        if number >= in_flight and any(connection.receive_frame()[error_at : error_at + 2]):
            raise Failed(f"producing to {topic} failed")
        if number < count:
            connection.socket.sendall(frame)


def cpu_seconds(broker):
    fields = Path(f"/proc/{broker.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def peak_megabytes(broker):
    broker.check()
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{broker.process.pid}/status").read_text())[1]) * 1024 / 1e6


@contextmanager
def memory_limited(program, folder):
    """Yields a script in `folder` that runs `program` in a cgroup with 64 MiB of memory and no swap. It needs root."""
    parent, limit, swap = Path("/sys/fs/cgroup/memory"), "memory.limit_in_bytes", "memory.swappiness"
    if not parent.is_dir():
        parent, limit, swap = parent.parent, "memory.max", "memory.swap.max"
    cgroup = parent / f"pillion-bench-{os.getpid()}-{folder.name}"
    try:
        cgroup.mkdir()
    except OSError as error:
        raise Failed(f"cannot create a cgroup: {error.strerror}. Run this benchmark as root.") from None
    try:
        (cgroup / limit).write_text(str(64 << 20))
        if (cgroup / swap).exists():
            (cgroup / swap).write_text("0")
        wrapper = folder / "limited"
        wrapper.write_text(f'#!/bin/sh\necho $$ >{cgroup}/cgroup.procs && exec {shlex.quote(str(program))} "$@"\n')
        wrapper.chmod(0o755)
        yield wrapper
    finally:
        cgroup.rmdir()


@contextmanager
def small_broker(program, folder, settings, **listener):
    """Starts pillion with 64 MiB of memory. Kafka is not limited."""
    with (
        memory_limited(program, folder) if program else nullcontext() as limited,
        any_broker(limited, folder, settings, **listener) as broker,
    ):
        yield broker


def print_comparison(measurements):
    """Prints the medians of (measurement, side, value), where the side is pillion or its baseline."""
    figures = {}
    for what, side, value in measurements:
        print(f"{what}: {side}: {number(value)}", file=sys.stderr)
        figures.setdefault(what, {}).setdefault(side, []).append(value)
    print("| Measurement | Pillion | Compared with | Baseline | Ratio |\n|-|-|-|-|-|")
    for what, sides in figures.items():
        medians = {side: statistics.median(values) for side, values in sides.items()}
        ours = medians.pop("pillion")
        baseline = "".join(f"{side} | {number(theirs)} | {ours / theirs:.2f}" for side, theirs in medians.items())
        print(f"| {what} | {number(ours)} | {baseline or '| |'} |")
