"""Runs each case of cases.py against each worker and library, directly and through PgBouncer."""

import argparse
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cases import CASES
from stage import LIBRARIES, SERVICES, Server, Stage, build

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "peers"))
from harness import Failed, run, scratch_folder


def passes(case, stage):
    name = f"{stage.library.name}{' through PgBouncer' if stage.is_pooled else ''}: {case.__name__}"
    started = time.monotonic()
    with stage:
        try:
            stage.server.create(stage.database, case.is_set_up)
            case(stage)
        except Failed as failure:
            print(f"FAILED {name}\n{failure}\nThe end of {stage.folder}/worker.log:\n{stage.log_tail()}\n", flush=True)
            return False
    print(f"ok {name} ({time.monotonic() - started:.0f} s)", flush=True)
    return True


def main(arguments, folder):
    libraries = [it for it in LIBRARIES if not arguments.names or {it.name, it.language} & set(arguments.names)]
    services = dict.fromkeys((library.language, library.release) for library in libraries)
    commands = {service: build(arguments.pillion, *service, folder / "-".join(service)) for service in services}
    routes = {"both": [False, True], "direct": [False], "pgbouncer": [True]}[arguments.route]
    runs = [
        (case, library, is_pooled)
        for library in libraries
        for case in CASES
        for is_pooled in routes
        if case.applies(library) and arguments.only in case.__name__ and (case.is_quick or not arguments.quick)
    ]
    if not runs:
        raise Failed("no case matches")

    subscription_sql = run([arguments.pillion, "subscription", "init", "billing"])
    with Server(folder / "server", subscription_sql) as server, ThreadPoolExecutor(arguments.jobs) as threads:

        def play(case, library, is_pooled):
            return passes(case, Stage(library, commands[library.language, library.release], is_pooled, server, folder))

        results = list(threads.map(play, *zip(*runs, strict=True)))
    if not all(results):
        raise Failed(f"{results.count(False)} of {len(results)} runs")
    print(f"all {len(results)} runs have passed")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pillion", type=lambda path: Path(path).resolve())
    choices = sorted({*SERVICES, *(library.name for library in LIBRARIES)})
    parser.add_argument("names", nargs="*", choices=choices, metavar="LANGUAGE|LIBRARY")
    parser.add_argument("--only", default="", help="a part of the cases' names")
    parser.add_argument("--quick", action="store_true", help="only the cases that run on every push")
    parser.add_argument("--route", choices=["both", "direct", "pgbouncer"], default="both")
    parser.add_argument("--jobs", type=int, default=4)
    options = parser.parse_args()
    with scratch_folder() as scratch:
        main(options, scratch)
