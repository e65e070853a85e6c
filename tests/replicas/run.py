"""Injects faults into a replica set under load, and checks the clients' history for anomalies, in the style of Jepsen.

The faults are divided into independent runs with consecutive seeds. A run that fails keeps its logs, data and history.
Needs root, iproute2, PostgreSQL's client programs, a JDK, Maven and Python's venv module.
"""

import argparse
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

sys.dont_write_bytecode = True
sys.path += [str(Path(__file__).resolve().parent.parent / name) for name in ("peers", "groups", "outgrow")]

import switchovers
from damage import TARGETS
from databases import server_binaries
from faults import KINDS
from group import python_with_librdkafka
from harness import Failed, run
from network import PRIVATE
from scenario import Scenario
from workload import java_jars


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("pillion", type=os.path.abspath, help="the program")
    add("--before", type=os.path.abspath, help="an earlier program, from which each run first upgrades its members")
    add("--faults", type=int, default=100, help="the number of faults in all")
    add("--faults-per-run", type=int, default=100, help="the number of faults between two checks of a fresh set")
    add("--seed", type=int, default=random.randrange(1_000_000), help="the first run's seed")
    add("--jobs", type=int, default=1, help="the number of runs at a time")
    add("--kinds", nargs="+", choices=KINDS, default=KINDS, metavar="KIND", help="the kinds of fault")
    add("--targets", nargs="+", choices=TARGETS, default=TARGETS, help="the data in which bits are flipped")
    add("--unhurried", type=float, default=0.1, help="the share of flip_running faults that no restart helps to find")
    add("--directory", default="/var/tmp", help="the directory for the runs' data, which must not be in memory")
    add("--session-ms", type=int, default=600, help="the members' session timeout, which scales the faults' durations")
    add("--client-timeout-ms", type=int, default=2000, help="the clients' request timeout")
    add("--client-backoff-ms", type=int, default=50, help="the clients' first delay before a retry")
    add("--deadline", type=int, default=120, help="the seconds in which the set and its clients must recover")
    add("--set", action="append", default=[], metavar="KEY=VALUE", help="another setting for the members")
    return parser.parse_args()


def run_privately(
    options: argparse.Namespace, index: int, outcomes: list[switchovers.Switchover]
) -> Counter[str] | None:
    """Returns the counts of one run, or None if it failed. Its switchovers are added to `outcomes`."""
    seed, faults = options.seed + index, min(options.faults_per_run, options.faults - index * options.faults_per_run)
    folder = tempfile.mkdtemp(prefix=f"pillion-replicas-{seed}-", dir=options.directory)
    # PostgreSQL runs as another user.
    os.chmod(folder, 0o755)
    own = json.dumps({**vars(options), "seed": seed, "faults": faults, "prove": index == 0, "folder": folder})
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("PILLION_", "OTEL_"))}
    environment |= {"REPLICA_FAULTS_RUN": own}
    started = time.monotonic()
    done = subprocess.run([*PRIVATE, sys.executable, __file__], env=environment, capture_output=True, check=False)
    outcomes += switchovers.read(Path(folder))
    if done.returncode != 0:
        print(f"seed {seed}: {done.stderr.decode(errors='replace').strip()}\nSee {folder}.", flush=True)
        return None
    shutil.rmtree(folder)
    print(f"seed {seed}: no anomaly in {faults} faults, {time.monotonic() - started:.0f} s", flush=True)
    return Counter(json.loads(done.stdout))


def main() -> None:
    options = parse_options()
    if options.faults < 1 or options.faults_per_run < 1:
        sys.exit("--faults and --faults-per-run must be at least 1.")
    if os.geteuid() != 0 or not shutil.which("ip"):
        sys.exit("This test creates network namespaces. Run it as root, with iproute2 installed.")
    if run(["stat", "--file-system", "--format=%T", options.directory]).strip() in ("tmpfs", "ramfs"):
        sys.exit(f"{options.directory} is in memory, where a sync does nothing. Pass --directory with one on a disk.")
    if options.before:
        # Even seeds upgrade the leader last, and odd seeds first.
        options.faults = max(options.faults, 2)
        options.faults_per_run = min(options.faults_per_run, -(-options.faults // 2))
    try:
        # The namespaces have no route to a package registry.
        server_binaries()
        java_jars()
        python_with_librdkafka()
    except Failed as failure:
        sys.exit(f"cannot fetch PostgreSQL or the clients: {failure}")
    print(f"{options.faults} faults from seed {options.seed}", flush=True)
    runs = range(-(-options.faults // options.faults_per_run))
    counts: Counter[str] = Counter()
    failed, outcomes = [], []
    pool = ThreadPoolExecutor(options.jobs)
    try:
        seeds = {pool.submit(run_privately, options, index, outcomes): options.seed + index for index in runs}
        for finished in as_completed(seeds):
            if (result := finished.result()) is None:
                failed.append(seeds[finished])
                continue
            counts += result
            faults = ", ".join(f"{kind} {counts[kind]}" for kind in options.kinds)
            others = ", ".join(f"{name} {count}" for name, count in counts.items() if name not in KINDS)
            total = sum(counts[kind] for kind in KINDS)
            print(f"  {total} faults in runs without an anomaly: {faults}\n  {others}", flush=True)
    finally:
        pool.shutdown(cancel_futures=True)
    print(*switchovers.summarize(outcomes), sep="\n", flush=True)
    if failed:
        sys.exit(f"failed with the seeds {sorted(failed)}")


if __name__ == "__main__":
    if "REPLICA_FAULTS_RUN" not in os.environ:
        main()
    else:
        own = argparse.Namespace(**json.loads(os.environ["REPLICA_FAULTS_RUN"]))
        try:
            print(json.dumps(Scenario(own, Path(own.folder)).run()))
        except Failed as failure:
            sys.exit(str(failure))
