#!/usr/bin/env python3
"""Runs a tier of the Rust tests with nextest, after `.ci/test` has built them.

The short tier has every test that is neither ignored nor listed in slow.txt. Before each run, nextest's own selections
must show that the short and the slow tier together are the whole suite. Further arguments go to `cargo nextest run`.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

from selection import Suite, Test, TierError, check_partition, filterset, parse_slow_list

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
BUILD = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
REPORTS = BUILD / "nextest"
SLOWEST_SHOWN = 10


def nextest(command: str, expression: str) -> list[str]:
    return [str(ROOT / ".ci/nextest"), command, "--workspace", "--run-ignored=all", "--filterset", expression]


def list_tests(expression: str) -> dict[Test, bool]:
    """Returns the tests that nextest selects, and whether each is marked as ignored."""
    output = subprocess.check_output([*nextest("list", expression), "--message-format=json", "--cargo-quiet"])
    return {
        Test(binary, name): case["ignored"]
        for binary, suite in json.loads(output)["rust-suites"].items()
        for name, case in suite["testcases"].items()
        if case["filter-match"]["status"] == "matches"
    }


def report_options(report: Path) -> list[str]:
    """Asks for a JUnit report in the build directory. A path in nextest.toml could not follow CARGO_TARGET_DIR."""
    REPORTS.mkdir(exist_ok=True)
    report.unlink(missing_ok=True)
    configuration = report.with_suffix(".toml")
    path = json.dumps(str(report), ensure_ascii=False)
    directory = json.dumps(str(REPORTS), ensure_ascii=False)
    configuration.write_text(f"store.dir = {directory}\nprofile.default.junit.path = {path}\n")
    return [f"--tool-config-file=tiers:{configuration}"]


def print_slowest(report: Path) -> None:
    """Prints lines in the format of slow.txt."""
    cases = [case.attrib for case in ElementTree.parse(report).iter("testcase")]
    cases.sort(key=lambda case: float(case["time"]), reverse=True)
    print(f"The slowest tests took these seconds. {report} has all durations.")
    for case in cases[:SLOWEST_SHOWN]:
        print(f"{float(case['time']):3.0f} {case['classname']} {case['name']}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("tier", choices=["short", "all"])
    parser.add_argument("-E", "--filterset", action="append", help="run only the tier's tests that this matches")
    options, nextest_arguments = parser.parse_known_args()

    suite = Suite.of(list_tests("all()"), parse_slow_list((HERE / "slow.txt").read_text(encoding="utf-8")))
    short = f"not ({filterset(suite.slow | suite.external)})"
    check_partition(suite.tests, set(list_tests(short)), set(list_tests(filterset(suite.slow))))
    print(f"Of {len(suite.tests)} tests, {len(suite.slow)} are slow and all others are in the short tier.", flush=True)

    # CI must run the tests that need root, so there they fail without it.
    omits_root_tests = options.tier == "all" and os.geteuid() != 0 and not os.environ.get("CI")
    omitted = {test for test in suite.tests if test.needs_root} if omits_root_tests else set()
    expression = short if options.tier == "short" else f"not ({filterset(suite.external | omitted)})"
    if options.filterset:
        # nextest would run the union of several expressions, including ignored tests that are in no tier.
        expression += f" & ({' | '.join(options.filterset)})"
    # nextest receives Ctrl-C too, and needs time to end the running tests.
    signal.signal(signal.SIGINT, lambda _number, _frame: None)
    report = REPORTS / f"{options.tier}.xml"
    status = subprocess.call([*nextest("run", expression), *report_options(report), *nextest_arguments])
    if report.exists():
        print_slowest(report)
    for test in sorted(omitted):
        print(f"Not run, because it needs root: {test}")
    return status


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
    except TierError as error:
        sys.exit(str(error))
    except subprocess.CalledProcessError as error:
        sys.exit(f"nextest could not list the tests, and exited with {error.returncode}")
