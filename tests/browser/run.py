"""The console's page in a headless Chromium: every view on real data, on none, on much, and on hostile data.

    python3 tests/browser/run.py target/debug/pillion [--pictures DIRECTORY] [--only NAME]

Needs chromium and the packages in requirements.txt; `pillion dev` in it needs PostgreSQL's programs and psql.
"""

import argparse
import asyncio
import inspect
import pathlib
import sys

sys.dont_write_bytecode = True
import checks
import dead_letter_checks
import flow_checks
import management_checks
import problem_checks
import subscription_checks
import timeline_checks
import trace_checks
import view_checks
from chromium import Chromium


async def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=pathlib.Path)
    parser.add_argument("--pictures", type=pathlib.Path, help="keep a picture of each view there")
    parser.add_argument("--only", default="", help="only checks whose name holds this")
    asked = parser.parse_args()
    if asked.pictures:
        asked.pictures.mkdir(parents=True, exist_ok=True)
    found = [(name, check) for module in [checks, dead_letter_checks, flow_checks, management_checks, problem_checks, subscription_checks, timeline_checks, trace_checks, view_checks] for name, check in inspect.getmembers(module, inspect.iscoroutinefunction) if name.startswith("check_") and asked.only in name]
    assert found, f"no check is called {asked.only}"
    failed = []
    for name, check in found:
        try:
            async with Chromium() as browser:
                await check(browser, asked.program.resolve(), asked.pictures)
                assert browser.errors == [], browser.errors
            print(f"ok      {name}", flush=True)
        except Exception as error:
            failed.append(name)
            print(f"FAILED  {name}: {type(error).__name__}: {error}", flush=True)
    sys.exit(f"{len(failed)} of {len(found)} checks failed" if failed else 0)


asyncio.run(main())
