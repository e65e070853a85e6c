"""Consumers that start while a transaction stays open survive the committed view's wait, and then get the right records."""

import os
import subprocess
import tempfile
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

from member import Member
from outbox_project import harness
from programs import run
from waiting import expect, wait_for

TOPIC = "undecided"
# The broker waits for at most eight seconds, so each client gets several errors before the commit.
OPEN_S = 50
VIEW = {"transaction.visibility": "committed", "num.partitions": 1, "ui.listen": "none"}


@contextmanager
def undecided_checks(programs):
    """Runs all clients against one transaction. Yields each client's check by its name."""
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        broker = stack.enter_context(harness.pillion_broker(Path(os.environ["PILLION"]).resolve(), folder, VIEW))
        produce = ["kcat", "-b", broker.address, "-P", "-q", "-t", TOPIC, "-k", "key", "-H", "id=1"]
        run(produce, "before\n")
        transactional = [*produce, "-X", "transactional.id=slow", "-X", "transaction.timeout.ms=600000"]
        with subprocess.Popen(transactional, stdin=subprocess.PIPE, text=True) as kcat:
            # kcat sends nothing until its input buffer is full.
            print(*["undecided" * 100] * 10, sep="\n", file=kcat.stdin, flush=True)
            log = Path(folder, "data", f"{TOPIC}-0", f"{0:020}.log")
            harness.wait_for("the transaction's records", lambda: b"undecided" in log.read_bytes())
            members = {name: start_members(stack, name, program, broker.address) for name, program in programs.items()}
            time.sleep(OPEN_S)
        yield {name: lambda pair=pair: check(*pair, produce) for name, pair in members.items()}


def start_members(stack, name, program, bootstrap):
    members = []
    for start, environment in (("earliest", {}), ("latest", {"FROM_LATEST": "1"})):
        members.append(Member(program, bootstrap, TOPIC, f"{name}-{start}", {"DEFAULT_ISOLATION": "1", **environment}))
        stack.callback(members[-1].stop)
    return members


def check(earliest, latest, produce):
    def lacks_later_record(member):
        if "after" in values(member):
            return None
        run(produce, "after\n")
        time.sleep(0.5)
        return "it has no record from after the commit"

    for member in (earliest, latest):
        member.check()
        wait_for("a later record", lambda member=member: lacks_later_record(member), member.check)
    expect(values(earliest)[:11] == ["before", *["undecided" * 100] * 10], "it has missed a record")
    expect("before" not in values(latest), "it has not started at the end")


def values(member):
    return [each.record.value for each in dict.fromkeys(member.records.copy())]
