"""The console's page in a headless Chromium: every view on real data, on none, on much, and on hostile data.

    python3 tests/browser/run.py target/debug/pillion [--pictures DIRECTORY] [--only NAME] [--scripts console/assets]

Needs chromium and the packages in requirements.txt; `pillion dev` in it needs PostgreSQL's programs and psql.
The checks against Apache Kafka need Java and Maven; `--clusters own,follower` omits them.
"""

import argparse
import asyncio
import functools
import importlib
import inspect
import pathlib
import sys
import traceback

sys.dont_write_bytecode = True
from chromium import Chromium
from clusters import CLUSTERS


def runs_of(name, check, program, clusters):
    """A check with a parameter `cluster` runs once on each kind, and gets the function that starts it."""
    if "cluster" not in inspect.signature(check).parameters:
        return [(name, check, program)]
    return [(f"{name} ({kind})", check, functools.partial(CLUSTERS[kind], program)) for kind in clusters]


async def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=pathlib.Path)
    parser.add_argument("--pictures", type=pathlib.Path, help="keep a picture of each view there")
    parser.add_argument("--only", default="", help="only checks whose name holds this")
    parser.add_argument("--scripts", type=pathlib.Path, help="serve the scripts from this folder instead of the program's, to try a change without a build")
    parser.add_argument("--clusters", default=",".join(CLUSTERS), help="the clusters for the checks that take one")
    asked = parser.parse_args()
    if asked.pictures:
        asked.pictures.mkdir(parents=True, exist_ok=True)
    modules = [importlib.import_module(file.stem) for file in sorted(pathlib.Path(__file__).parent.glob("*checks.py"))]
    found = [(name, check) for module in modules for name, check in inspect.getmembers(module, inspect.iscoroutinefunction) if name.startswith("check_") and asked.only in name]
    assert found, f"no check is called {asked.only}"
    failed = []
    runs = [run for name, check in found for run in runs_of(name, check, asked.program.resolve(), asked.clusters.split(","))]
    for name, check, subject in runs:
        try:
            async with Chromium(asked.scripts) as browser:
                await check(browser, subject, asked.pictures)
                assert browser.errors == [], browser.errors
            print(f"ok      {name}", flush=True)
        except Exception as error:
            failed.append(name)
            place = [frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename.endswith("checks.py")][-1:]
            print(f"FAILED  {name}: {type(error).__name__}: {error}\n{''.join(traceback.format_list(place))}", flush=True)
    sys.exit(f"{len(failed)} of {len(runs)} checks failed" if failed else 0)


asyncio.run(main())
