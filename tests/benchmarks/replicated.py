"""Benchmarks of three replicas. Each function runs one round on one cluster, and yields its figures by name."""

import itertools
import json
import os
import re
import shutil
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from clusters import OUTBOX_TOPIC, STREAM_TOPIC, Cluster
from group import python_with_librdkafka
from harness import Failed, Program, run, tail, wait_for
from measuring import must, peak_megabytes
from protocol import Connection, batch, errors

Figures = Iterator[tuple[str, float]]

SIGNALS = {"kill": signal.SIGKILL, "stop": signal.SIGSTOP, "term": signal.SIGTERM}
BULK_RECORDS_PER_SECOND = 125_000
ROUNDTRIPS_PER_SECOND = 400
NUMBERS = itertools.count(1)


def generate(bench: Path, cluster: Cluster, topic: str, load: str, **options: float) -> dict[str, float]:
    """Runs a load of pillion-bench, which checks error codes and offsets, against the topic's leader."""
    leader = cluster.await_leader(topic)
    command = [bench, load, "--json", "--bootstrap", cluster.address(leader), "--topic", topic]
    command += [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]
    figures = json.loads(run(command, seconds=60))
    if cluster.leader(topic) != leader:
        raise Failed(f"the leader or the in-sync replicas changed during the {load} load")
    return figures


def loads(cluster: Cluster, bench: Path, seconds: int, is_synced: bool) -> Figures:
    """Measures throughput and latency on a new topic."""
    cluster.recover()
    topic, records = f"load-{next(NUMBERS)}", BULK_RECORDS_PER_SECOND * seconds
    cluster.create_topic(topic, is_synced)
    os.sync()
    # A virtual machine's first use of a page is slow, so the memory that the page cache will take is touched first.
    _ = b"\1" * min(
        len(cluster.nodes) * 1024 * records, os.sysconf("SC_AVPHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // 2
    )
    del _
    bulk = generate(bench, cluster, topic, "produce", records=records, seconds=seconds, warmup=records // 50)
    yield "Produce, batches of 100, records/s", bulk["records_per_s"]
    os.sync()
    single = generate(bench, cluster, topic, "produce", batch_records=1, connections=8, seconds=seconds / 2)
    yield "Produce, single records on 8 connections, records/s", single["records_per_s"]
    os.sync()
    count = ROUNDTRIPS_PER_SECOND * seconds
    roundtrip = generate(bench, cluster, topic, "roundtrip", count=count, warmup=count // 8)
    yield "Producer to consumer, one record at a time, p50, ms", roundtrip["way_p50_us"] / 1000
    yield "Producer to consumer, one record at a time, p99, ms", roundtrip["way_p99_us"] / 1000
    yield "Highest resident peak of a node, no memory limit, MB", max(map(peak_megabytes, cluster.nodes.values()))
    cluster.delete_topic(topic)
    # The files are removed in the background, which must not disturb the next load.
    time.sleep(1)


def failover(cluster: Cluster, pillion: Path, fault: str) -> Figures:
    """Signals the leader, or switches over, while a probe and the streams write."""
    leader = cluster.recover()
    name = f"Leader {SIGNALS[fault].name}" if fault in SIGNALS else "Switchover"
    process, acknowledged = cluster.nodes[leader].process, list[tuple[float, int]]()
    os.sync()
    with streams(cluster) as finish, ExitStack() as probes:
        for node, port in cluster.ports.items():
            probes.enter_context(repeating(probe, port, node, acknowledged))
        wait_for("the leader to acknowledge a write", lambda: acknowledged, cluster.timeout)
        first = len(acknowledged) - 1
        if acknowledged[first][1] != leader:
            raise Failed("the leader changed before the fault")
        if fault in SIGNALS:
            process.send_signal(SIGNALS[fault])
        else:
            run([pillion, "cluster", "switchover", "--cluster", cluster.postgres.url], seconds=cluster.timeout)
        wait_for("a successor to acknowledge a write", lambda: acknowledged[-1][1] != leader, cluster.timeout)
        if fault == "term":
            process.wait(cluster.timeout)
        # A second interruption soon after the first one counts too.
        time.sleep(1)
        times = sorted([at for at, _ in acknowledged[first:]] + [time.monotonic()])
        probes.close()
        yield f"{name}: pause in acknowledged writes, ms", max(b - a for a, b in itertools.pairwise(times)) * 1000
        process.send_signal(signal.SIGCONT)
        delays = finish()
    # Clients wait for a silent leader until their own request timeout, so their delay would not measure the broker.
    if fault != "stop":
        yield from ((f"{name}: longest delay, {path}, ms", delay) for path, delay in delays.items())


def memory(cluster: Cluster, pillion: Path, bench: Path, seconds: int) -> Figures:
    """Loads members that have 64 MiB each. One then rebuilds from an empty disk, leads, and serves every record."""
    cluster.recover()
    topic, private = f"load-{next(NUMBERS)}", dict.fromkeys(cluster.nodes, 0.0)
    leader = cluster.create_topic(topic)
    follower, wiped = (node for node in cluster.nodes if node != leader)

    def peaks(role: str, *nodes: int) -> Figures:
        yield f"64 MiB limit: private peak of {role}, MB", max(private[node] for node in nodes)
        yield f"64 MiB limit: resident peak of {role}, MB", max(peak_megabytes(cluster.nodes[node]) for node in nodes)

    with streams(cluster) as finish, repeating(sample_private_memory, cluster, private):
        records = BULK_RECORDS_PER_SECOND * seconds
        bulk = generate(bench, cluster, topic, "produce", records=records, seconds=seconds, connections=8)
        yield "64 MiB limit: produce, batches of 100 on 8 connections, records/s", bulk["records_per_s"]
        yield from peaks("a follower", follower, wiped)
        cluster.nodes[wiped].stop()
        cluster.await_leader(topic, missing=1)
        shutil.rmtree(cluster.folder / f"node{wiped}/data")
        private[wiped], started = 0, time.monotonic()
        cluster.nodes[wiped].start()
        cluster.await_leader(topic)
        megabytes = bulk["mb_per_s"] * bulk["seconds"]
        yield "64 MiB limit: rebuild, from start until in sync, MB/s", megabytes / (time.monotonic() - started)
        yield from peaks("the leader", leader)
        yield from peaks("a rebuilding member", wiped)
        run([pillion, "cluster", "switchover", f"--to={wiped}", "--cluster", cluster.postgres.url])
        wait_for("the rebuilt member to lead", lambda: cluster.leader(topic) == wiped, cluster.timeout)
        finish()
    with Connection(cluster.ports[wiped]) as connection:
        latest = [{"Name": topic, "Partitions": [{"Timestamp": -1}]}]
        (end,) = must(connection, "ListOffsets", 7, ReplicaId=-1, Topics=latest)["Topics"][0]["Partitions"]
    fetched = generate(bench, cluster, topic, "fetch", records=end["Offset"])
    if not end["Offset"] == fetched["records"] == bulk["records"]:
        raise Failed("the rebuilt member does not have every record")
    cluster.delete_topic(topic)


@contextmanager
def streams(cluster: Cluster) -> Iterator[Callable[[], dict[str, float]]]:
    """Runs stream.py, also through pillion's outbox. Yields a function that verifies them and returns their delays."""
    paths = {"producer to consumer": [STREAM_TOPIC]}
    if postgres := cluster.postgres:
        paths["outbox to consumer"] = [OUTBOX_TOPIC, f"{postgres.binaries}/psql", "-Xq", postgres.url]
    command = [python_with_librdkafka(), Path(__file__).with_name("stream.py"), cluster.address()]
    programs: dict[str, Program] = {}

    def is_flowing(program: Program) -> bool:
        program.check()
        return "flowing" in program.log.read_text()

    def delay(program: Program) -> float:
        if program.stop(cluster.timeout) != 0:
            raise Failed(f"{program.name}: {tail(program.log)}")
        return float(re.findall(r"longest delay: (\S+)", program.log.read_text())[0])

    with ExitStack() as stack:
        for path, arguments in paths.items():
            log = cluster.folder / f"stream-{next(NUMBERS)}.log"
            programs[path] = Program(f"the stream from {path}", command + arguments, log)
            stack.callback(programs[path].kill)
        wait_for("the streams to flow", lambda: all(map(is_flowing, programs.values())), cluster.timeout)
        yield lambda: {path: delay(program) for path, program in programs.items()}


@contextmanager
def repeating(steps: Callable[..., Iterator[None]], *arguments: Any) -> Iterator[None]:
    """Advances a generator every 10 ms on another thread."""
    stopping = threading.Event()

    def advance() -> None:
        for _ in steps(*arguments):
            if stopping.wait(0.01):
                return

    threading.Thread(target=advance, daemon=True).start()
    try:
        yield
    finally:
        stopping.set()


def probe(port: int, node: int, acknowledged: list[tuple[float, int]]) -> Iterator[None]:
    """Offers one node a record at each step, whether or not it leads, so that no client's backoff is measured."""
    data = [{"Name": STREAM_TOPIC, "PartitionData": [{"Index": 0, "Records": batch([b"probe"])}]}]
    while True:
        with suppress(OSError), Connection(port) as connection:
            while True:
                if not errors(connection.call("Produce", 9, Acks=-1, TimeoutMs=30000, TopicData=data)):
                    acknowledged.append((time.monotonic(), node))
                yield
        yield


def sample_private_memory(cluster: Cluster, peaks: dict[int, float]) -> Iterator[None]:
    while True:
        for node, program in cluster.nodes.items():
            with suppress(OSError):
                if found := re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{program.process.pid}/status").read_text()):
                    peaks[node] = max(peaks[node], int(found[1]) * 1024 / 1e6)
        yield
