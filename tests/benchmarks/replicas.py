"""Benchmarks a replica set of three pillions beside three Apache Kafka nodes, and prints a table of medians.

A step that fails is reported, and the others still run. Run it through `make bench-replicas`, which fetches Kafka.
"""

import argparse
import os
import shutil
import signal
import statistics
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

sys.path[:0] = [str(Path(__file__).resolve().parent.parent / name) for name in ("peers", "groups", "outgrow")]

from clusters import Cluster, kafka_nodes, pillion_members, single_node
from harness import Failed, scratch_folder
from measuring import number
from replicated import SIGNALS, Figures, failover, loads, memory

FAULTS = [*SIGNALS, "switchover"]
GROUPS = ["loads", *FAULTS, "memory", "single"]
PILLION, KAFKA, UNSYNCED = "Pillion", "Kafka", "Kafka without syncs"
AFTER, BEFORE = "A single pillion", "The earlier pillion"
EARLIER_SET = "The earlier replica set"
WARM_UP_ROUNDS = 2
FOOTNOTES = """\
Each cell has the median, then the value of each round. A ratio is pillion's median divided by the one to its left.
Replicated topics have one partition, three replicas and min.insync.replicas=2, and producers use acks=all.
Kafka has flush.messages=1, except in the column without syncs. Loads have records of 1 KiB and come from pillion-bench.
A pause is seen by a client that offers every node a record every 10 ms. A delay is the longest time from sending a record
to reading it, at 100 records/s, with librdkafka's default backoffs, idempotence and read_committed.
Timeouts are the defaults. SIGKILL closes the leader's ports, which peers can notice at once; SIGSTOP resembles a lost machine.
Resident memory includes the program's code, which can be charged to another cgroup. Private memory excludes mapped files."""


class Report:
    """The figures and failures so far."""

    def __init__(self) -> None:
        self.started = time.monotonic()
        self.figures: dict[str, dict[str, list[float]]] = {}
        self.steal: dict[tuple[str, str], float] = {}
        self.failures: list[str] = []

    def log(self, text: str) -> None:
        print(f"{time.monotonic() - self.started:4.0f} s  {text}", file=sys.stderr)

    @contextmanager
    def attempt(self, step: str) -> Iterator[None]:
        self.log(step)
        try:
            yield
        except Exception as error:  # noqa: BLE001 (no failure may lose the other steps' figures)
            self.failures.append(f"{step}: {error if isinstance(error, Failed) else repr(error)}")
            self.log(f"FAILED {self.failures[-1]}")

    def measure(self, side: str, step: str, figures: Figures, is_warm_up: bool = False) -> None:
        with self.attempt(f"{side}, {step}"):
            before = cpu_ticks()
            for name, value in figures:
                steal = steal_percent(before)
                self.log(f"    {name}: {number(value)} (steal {steal:.1f} %)")
                if not is_warm_up:
                    self.figures.setdefault(name, {}).setdefault(side, []).append(value)
                    self.steal[name, side] = max(steal, self.steal.get((name, side), 0))

    def print_table(self, ours: str, *others: str) -> None:
        rows = []
        for name, sides in self.figures.items():
            medians = {side: statistics.median(sides[side]) for side in (ours, *others) if side in sides}
            cells = {side: f"{number(medians[side])} ({'; '.join(map(number, sides[side]))})" for side in medians}
            row = [name, cells.get(ours, "")]
            for side in others:
                has_ratio = ours in medians and side in medians
                row += [cells.get(side, ""), number(medians[ours] / medians[side]) if has_ratio else ""]
            if medians:
                rows.append([*row, f"{max(self.steal[name, side] for side in medians):.1f} %"])
        head = ["Measurement", ours, *(title for side in others for title in (side, "Ratio")), "Highest CPU steal"]
        if rows:
            print(*(f"| {' | '.join(row)} |" for row in (head, ["-"] * len(head), *rows)), "", sep="\n")


def cpu_ticks() -> list[int]:
    """Returns the machine's CPU time by kind. The last kind is steal time."""
    return [int(ticks) for ticks in Path("/proc/stat").read_text().split()[1:9]]


def steal_percent(before: list[int]) -> float:
    spent = [now - then for now, then in zip(cpu_ticks(), before)]
    return 100 * spent[-1] / max(1, sum(spent))


def measure_all(options: argparse.Namespace, folder: Path, report: Report) -> None:
    """Kafka starts once, after the steps that do not need it. Its failovers take longest, so they come last."""
    pillion, bench, seconds = options.pillion.resolve(), options.bench.resolve(), options.seconds
    rounds = range(1, options.rounds + 1)

    builds = [(PILLION, pillion), *([(EARLIER_SET, options.before.resolve())] if options.before else [])]

    def failovers(sides: list[tuple[str, Cluster]], faults: list[str]) -> None:
        for turn in rounds:
            for fault in (fault for fault in faults if fault in options.only):
                for side, cluster in sides[:: 1 if turn % 2 else -1]:
                    program = dict(builds).get(side, pillion)
                    report.measure(side, f"{fault}, round {turn}", failover(cluster, program, fault))

    def start_sets(stack: ExitStack, name: str) -> list[tuple[str, Cluster]]:
        sets = []
        for index, (side, program) in enumerate(builds):
            with report.attempt(f"starting {program}"):
                sets.append((side, stack.enter_context(pillion_members(program, folder / f"{name}{index}"))))
        return sets

    def interleaved_loads(sides: list[tuple[str, Cluster]]) -> None:
        for turn in rounds:
            for side, cluster in sides[:: 1 if turn % 2 else -1]:
                report.measure(side, f"loads, round {turn}", loads(cluster, bench, seconds, side != UNSYNCED))

    if set(FAULTS) & set(options.only):
        with ExitStack() as pillions:
            failovers(start_sets(pillions, "failovers"), FAULTS)
    if "memory" in options.only:
        with report.attempt("starting pillion in 64 MiB"), pillion_members(pillion, folder / "memory", True) as members:
            for turn in rounds:
                report.measure(PILLION, f"memory, round {turn}", memory(members, pillion, bench, seconds))
    if "single" in options.only and options.before:
        with (
            report.attempt("starting the single nodes"),
            single_node(pillion, folder / "after") as after,
            single_node(options.before.resolve(), folder / "before") as before,
        ):
            interleaved_loads([(AFTER, after), (BEFORE, before)])
    with ExitStack() as stack:
        nodes = None
        if not options.without_kafka and {"loads", *SIGNALS} & set(options.only):
            with report.attempt("starting Kafka"):
                nodes = stack.enter_context(kafka_nodes(folder / "kafka"))
        if "loads" in options.only:
            sides = [(UNSYNCED, nodes), (KAFKA, nodes)] if nodes else []
            for side, cluster in sides * WARM_UP_ROUNDS:
                report.measure(side, "warm-up", loads(cluster, bench, seconds, side != UNSYNCED), is_warm_up=True)
            with ExitStack() as pillions:
                interleaved_loads(sides + start_sets(pillions, "loads"))
        if nodes:
            failovers([(KAFKA, nodes)], list(SIGNALS))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=Path)
    parser.add_argument("bench", type=Path, help="the load generator, pillion-bench")
    parser.add_argument("--before", type=Path, help="an earlier pillion, to compare a set and a single node")
    parser.add_argument("--only", nargs="+", choices=GROUPS, default=GROUPS)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=4, help="the duration of a bulk load; the others grow with it")
    parser.add_argument("--time-limit", type=int, default=0, metavar="SECONDS", help="stop then, and print the table")
    parser.add_argument("--without-kafka", action="store_true")
    parser.add_argument("--keep-logs", type=Path, metavar="DIRECTORY", help="copy the logs there")
    options = parser.parse_args()
    for program in (options.pillion, options.bench, options.before):
        if program and not os.access(program, os.X_OK):
            parser.error(f"{program} is not an executable file")
    if options.only == ["single"] and not options.before:
        parser.error("the group `single` needs --before")
    if "KAFKA_RUN" not in os.environ:
        parser.error("KAFKA_RUN is not set. Run `make bench-replicas`, which fetches Kafka and sets it.")
    for ending in (signal.SIGALRM, signal.SIGTERM):
        signal.signal(ending, signal.default_int_handler)
    report, ticks = Report(), cpu_ticks()
    with scratch_folder() as folder:
        try:
            signal.alarm(options.time_limit)
            measure_all(options, folder, report)
            signal.alarm(0)
        except KeyboardInterrupt:
            report.failures.append("the run was interrupted or reached its time limit")
        report.print_table(PILLION, KAFKA, UNSYNCED, *([EARLIER_SET] if options.before else []))
        report.print_table(AFTER, BEFORE)
        print(FOOTNOTES)
        print(f"It took {time.monotonic() - report.started:.0f} s. CPU steal time: {steal_percent(ticks):.1f} %.")
        for log in folder.glob("*/*.log") if options.keep_logs else []:
            (options.keep_logs / log.parent.name).mkdir(parents=True, exist_ok=True)
            shutil.copy(log, options.keep_logs / log.parent.name)
        if report.failures:
            raise Failed("\n".join(report.failures))


if __name__ == "__main__":
    main()
