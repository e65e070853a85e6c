"""Runs `pillion cluster switchover`, and explains the ones that do not report success."""

import json
import re
import subprocess
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from replica_set import ReplicaSet

FILE = "switchovers.jsonl"


class Switchover(NamedTuple):
    seed: int
    started: str
    seconds: float
    # Empty after a success.
    error: str
    leaders: str
    # The other faults between the set's last recovery and the command's exit.
    faults: list[str]


def start(replicas: ReplicaSet, seed: int, faults: Callable[[], list[str]], *options: str) -> threading.Thread:
    """Starts a thread that runs the command, and appends the outcome to the run's file."""
    command = [replicas.pillion, "cluster", "switchover", f"--cluster={replicas.database.url}", *options]
    before = replicas.leader()

    def switch_over() -> None:
        started, clock = datetime.now(UTC).strftime("%T.%f")[:-3], time.monotonic()
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=180, check=False)
            last_line = (done.stderr.strip() or f"exit code {done.returncode}").splitlines()[-1]
            error = last_line if done.returncode else ""
        except subprocess.TimeoutExpired:
            error = "the command did not exit"
            replicas.members[0].crashes.append("a switchover command did not exit")
        seconds, others = time.monotonic() - clock, faults()
        leaders = " to ".join(leader.host.name if leader else "none" for leader in (before, replicas.leader()))
        with (replicas.folder / FILE).open("a") as file:
            file.write(json.dumps(Switchover(seed, started, seconds, error, leaders, others)) + "\n")

    thread = threading.Thread(target=switch_over, daemon=True)
    thread.start()
    return thread


def read(folder: Path) -> list[Switchover]:
    path = folder / FILE
    return [Switchover(*json.loads(line)) for line in path.read_text().splitlines()] if path.exists() else []


def summarize(switchovers: list[Switchover]) -> Iterator[str]:
    by_cause = defaultdict(list)
    for one in switchovers:
        by_cause[re.sub(r"\d+", "N", one.error)].append(one)
    yield f"{len(by_cause.pop('', []))} of {len(switchovers)} switchovers reported success"
    for cause, failed in sorted(by_cause.items(), key=lambda item: -len(item[1])):
        yield f"{len(failed)} times: {cause}"
        for one in failed:
            faults = "; ".join(one.faults) or "NO OTHER FAULT"
            yield f"  seed {one.seed} at {one.started}, {one.seconds:.1f} s, leader {one.leaders}: {faults}"
