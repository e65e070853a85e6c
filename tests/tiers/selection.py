"""Divides the Rust tests into the short and the slow tier. These functions have no I/O."""

import re
from itertools import groupby
from typing import NamedTuple

SLOW_LIST = "tests/tiers/slow.txt"


class TierError(Exception):
    """The list of slow tests is invalid, or the tiers are not the whole suite."""


class Test(NamedTuple):
    binary: str
    name: str

    @property
    def needs_root(self) -> bool:
        return self.name.rpartition("::")[2].startswith("as_root_")

    def __str__(self) -> str:
        return f"{self.binary} {self.name}"


class Suite(NamedTuple):
    """`tests` are both tiers. `external` are the ignored tests that only their own make targets run."""

    tests: set[Test]
    slow: set[Test]
    external: set[Test]

    @classmethod
    def of(cls, is_ignored: dict[Test, bool], slow: set[Test]) -> Suite:
        refuse(slow - is_ignored.keys(), f"{SLOW_LIST} lists tests that do not exist. Rename or remove them")
        root_tests = {test for test in is_ignored if test.needs_root}
        refuse(root_tests - slow, f"The short tier must not need root. Add these tests to {SLOW_LIST}")
        external = {test for test, ignored in is_ignored.items() if ignored} - slow
        return cls(is_ignored.keys() - external, slow, external)


def parse_slow_list(text: str) -> set[Test]:
    tests = set()
    for number, line in enumerate(text.removeprefix("\ufeff").splitlines(), start=1):
        entry = line.partition("#")[0].strip()
        if not entry:
            continue
        fields = re.fullmatch(r"[\d.]+\s+(\S+)\s+(\S+)", entry)
        if not fields:
            raise TierError(f"{SLOW_LIST}:{number}: expected SECONDS BINARY TEST, but found: {entry}")
        tests.add(Test(fields[1], fields[2]))
    return tests


def filterset(tests: set[Test]) -> str:
    """Returns the nextest expression that matches exactly these tests."""
    terms = []
    for binary, group in groupby(sorted(tests), key=lambda test: test.binary):
        names = "|".join(test.name for test in group)
        terms.append(f"(binary_id(={binary}) & test(/^({names})$/))")
    return " | ".join(terms) or "none()"


def check_partition(suite: set[Test], short: set[Test], slow: set[Test]) -> None:
    refuse(suite - short - slow, "These tests are in neither tier")
    refuse(short & slow, "These tests are in both tiers")
    refuse((short | slow) - suite, "These tests are in a tier, but not in the suite")


def refuse(tests: set[Test], reason: str) -> None:
    if tests:
        raise TierError("\n  ".join([f"{reason}:", *map(str, sorted(tests))]))
