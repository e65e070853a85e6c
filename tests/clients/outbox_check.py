"""A consumer with its library's default isolation gets each event of a new project once, through kills and retention."""

import os
from itertools import zip_longest

from member import Member
from outbox_project import TOPIC, running_project
from programs import run
from waiting import expect, wait_for

GROUP = "readers"
ABORTING_KILLS = 3
# The size of the transaction that a kill interrupts. It doubles whenever the kill comes too late.
MIN_ROWS = 4_000
MAX_ROWS = 256_000


def check_outbox(program):
    with running_project(os.environ["PILLION"]) as project:
        member = Member(program, project.broker.address, TOPIC, GROUP, {"DEFAULT_ISOLATION": "1"})
        try:
            read_through_kills(project, member)
            read_through_retention(project, member)
        finally:
            member.stop()
        expect(not member.failure, f"the consumer {member.failure}")
        expect_events("the consumer", received(member), project.events)
        if repeats := len(member.records) - len(project.events):
            print(f"note  the next client delivered {repeats} records again at the same offsets", flush=True)


def read_through_kills(project, member):
    write_and_read(project, member)
    rows = MIN_ROWS
    for _ in range(ABORTING_KILLS):
        while not project.kill_while_publishing(rows):
            rows *= 2
            expect(rows <= MAX_ROWS, "no kill aborted a transaction of the connector")
            write_and_read(project, member)
        write_and_read(project, member)
    expect_end(project, member, project.events)
    project.abort_user_transaction()
    expect_end(project, member, project.events)


def read_through_retention(project, member):
    expired = len(project.events)
    project.expire_records()
    expect_end(project, member, [])
    project.broker.kill()
    project.broker.start()
    expect_end(project, member, [])
    write_and_read(project, member)
    expect_end(project, member, project.events[expired:])


def write_and_read(project, member):
    for _ in range(3):
        project.write(1)
    last = project.events[-1]
    wait_for("the events", lambda: last not in received(member) and f"{last} is missing", member.check)
    expect_events("the consumer", received(member), project.events)
    # Most of the programs exit if a kill interrupts their commit.
    wait_for("their commits", lambda: member.uncommitted, member.check)


def expect_end(project, member, retained):
    """The group has no lag, and `kcat -e` ends after the retained events, under both isolation levels."""
    wait_for("a lag of 0", lambda: [lag for lag in project.lags(GROUP) if lag], member.check)
    for level in ("read_uncommitted", "read_committed"):
        output = run(["kcat", "-b", project.broker.address, "-C", "-e", "-t", TOPIC, "-X", f"isolation.level={level}"])
        expect_events(f"kcat -e with {level}", output.splitlines(), retained)


def received(member):
    """Returns the values, without a client's redeliveries. A second copy of an event has its own offset, and stays."""
    return [each.record.value for each in dict.fromkeys(member.records.copy())]


def expect_events(reader, values, events):
    for value, event in zip_longest(values, events):
        expect(
            value == event,
            f"{reader} got {value!r:.40} instead of {event!r} ({len(values)} records for {len(events)} events)",
        )
