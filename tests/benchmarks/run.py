"""Benchmarks security and the group protocols beside Apache Kafka, and prints a table of medians.

Each measurement starts a fresh broker, and the brokers take turns going first. The load comes from the same Python client
on the same machine, so a rate can be limited by the client; the broker's CPU time is not.
"""

import argparse
import resource
import statistics
import sys
from pathlib import Path

TESTS = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(TESTS / "peers"), str(TESTS / "groups")]

from grouped import join, members, share
from harness import scratch_folder
from measuring import number
from secured import acls, connections, tls, tls_synced

BENCHMARKS = {one.__name__: one for one in (tls, tls_synced, acls, connections, join, members, share)}


def main():
    described = "\n".join(f"{name}: {benchmark.__doc__}" for name, benchmark in BENCHMARKS.items())
    parser = argparse.ArgumentParser(
        description=__doc__, epilog=described, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("pillion", type=Path)
    parser.add_argument("--only", nargs="+", choices=BENCHMARKS, default=list(BENCHMARKS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=float, default=1, help="multiplies the amount of work")
    parser.add_argument("--without-kafka", action="store_true")
    arguments = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    sides = [("pillion", arguments.pillion.resolve())] + ([] if arguments.without_kafka else [("Kafka", None)])
    figures = {}
    for name in arguments.only:
        for turn in range(arguments.rounds):
            for side, program in sides[:: -1 if turn % 2 else 1]:
                with scratch_folder() as folder:
                    for what, value in BENCHMARKS[name](program, folder, arguments.scale).items():
                        print(f"{name}, round {turn + 1}, {side}: {what}: {number(value)}", file=sys.stderr)
                        figures.setdefault(f"{name}: {what}", {}).setdefault(side, []).append(value)
    print("| Measurement | Pillion | Kafka | Pillion / Kafka |\n|-|-|-|-|")
    for what, values in figures.items():
        ours, theirs = statistics.median(values["pillion"]), statistics.median(values.get("Kafka", [0]))
        print(f"| {what} | {number(ours)} | " + (f"{number(theirs)} | {ours / theirs:.2f} |" if theirs else "| |"))


if __name__ == "__main__":
    main()
