"""Finds the anomalies in what a run left: its history, the topics as a read_committed consumer sees them at the end,
the outbox table, and the members' logs."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

import reading
from harness import Failed
from history import Event, Partition

PRODUCERS, COPIERS, READERS = (
    [f"{library}-{role}" for library in ("java", "librdkafka") for role in roles]
    for roles in (["producer"], ["copier"], ["classic", "consumer"])
)
WORKLOADS = [*PRODUCERS, *COPIERS, *READERS, "outbox"]
OUTBOX_TOPICS = reading.TOPICS


class Record(NamedTuple):
    offset: int
    key: str
    # An outbox event's id, and its number among the events of its key.
    row_id: str = ""
    number: int = 0


Topics = dict[Partition, list[Record]]
# The kind, and a description.
Anomalies = Iterator[tuple[str, str]]


@dataclass(frozen=True)
class Evidence:
    events: list[Event]
    topics: Topics
    outbox_rows: list[str]
    # The epoch and node id of every leader that served.
    leaderships: list[tuple[int, int]]
    crashes: list[str]

    def of_kind(self, kind: str) -> Iterator[Event]:
        return (event for event in self.events if event.kind == kind)

    def records(self, *topics: str) -> Iterator[tuple[Partition, Record]]:
        return ((one, record) for one, records in self.topics.items() if one[0] in topics for record in records)


def check(evidence: Evidence) -> Anomalies:
    for rule in (writes, transactions, copies, reads, offsets, outbox, processes):
        yield from rule(evidence)


def writes(evidence: Evidence) -> Anomalies:
    """Every acknowledged record is at its offset, once, and in its producer's order."""
    places: dict[str, tuple[Partition, int]] = {}
    latest: dict[tuple[str, Partition], int] = {}
    for partition, record in evidence.records("source", "copies"):
        client, number = record.key.split(":")[:2]
        if record.key in places:
            yield "repeated", f"{record.key} is at {places[record.key]} and at {partition, record.offset}"
            continue
        if int(number) < latest.get((client, partition), 0):
            yield "reordered", f"{record.key} follows number {latest[client, partition]} in {partition}"
        places[record.key], latest[client, partition] = (partition, record.offset), int(number)
    for ack in evidence.of_kind("ack"):
        # The acknowledgement of a retry may have no offset.
        if ack.key not in places or (ack.offset >= 0 and places[ack.key] != (ack.partition, ack.offset)):
            yield "lost", f"{ack.key} was acknowledged at {ack.partition, ack.offset}, and is at {places.get(ack.key)}"


def transactions(evidence: Evidence) -> Anomalies:
    """A transaction is visible whole or not at all: always if it committed, and never unless a commit was requested."""

    def transaction_of(key: str) -> tuple[str, str]:
        client, _, transaction, *_ = key.split(":")
        return client, transaction

    requested, committed = ({(e.client, e.words[0]) for e in evidence.of_kind(k)} for k in ("commit", "committed"))
    visible = Counter(transaction_of(record.key) for _, record in evidence.records("copies"))
    for begin in evidence.of_kind("begin"):
        transaction, size = (begin.client, begin.words[0]), int(begin.words[1])
        if visible[transaction] and transaction not in requested:
            yield "aborted read", f"transaction {transaction} did not commit, and is visible"
        if 0 < visible[transaction] < size:
            yield "torn transaction", f"{visible[transaction]} of the {size} records of {transaction} are visible"
        if not visible[transaction] and transaction in committed:
            yield "lost", f"transaction {transaction} committed, and is not visible"
    for read in evidence.of_kind("read"):
        if read.partition[0] == "copies" and transaction_of(read.key) not in requested:
            yield "aborted read", f"{read.client} read {read.key}, whose transaction did not commit"


def copies(evidence: Evidence) -> Anomalies:
    """A copier's records and offsets commit together, so it copies each record below its offset exactly once."""
    copied: Counter[tuple[str, int, int]] = Counter()
    for _, record in evidence.records("copies"):
        client, _, _, index, offset = record.key.split(":")
        copied[client, int(index), int(offset)] += 1
    ends = {(e.client, e.partition): e.offset for e in evidence.events if e.kind in ("offset", "fetched")}
    for partition, record in evidence.records("source"):
        for client in COPIERS:
            times = copied[client, partition[1], record.offset]
            if times > 1 or (times == 0 and record.offset < ends.get((client, partition), 0)):
                yield "inexact copy", f"{client} copied {partition, record.offset} {times} times"


def reads(evidence: Evidence) -> Anomalies:
    """A reader sees the final log in order and without gaps. It goes back only when a partition is assigned to it."""
    indexes = {(one, r.offset, r.key): i for one, records in evidence.topics.items() for i, r in enumerate(records)}
    seen: dict[tuple[str, Partition], set[int]] = defaultdict(set)
    previous: dict[tuple[str, Partition], int] = {}
    for event in evidence.events:
        if event.kind == "assigned":
            previous.pop((event.client, event.partition), None)
        if event.kind != "read":
            continue
        reader, what = (event.client, event.partition), f"{event.client} read {' '.join(event.words)}"
        if (index := indexes.get((event.partition, event.offset, event.key))) is None:
            yield "lost", f"{what}, which is not in the final log"
            continue
        if index <= previous.get(reader, -1):
            yield "repeated read" if index in seen[reader] else "reordered read", f"{what} after a later record"
        elif index > 0 and index - 1 not in seen[reader]:
            yield "skipped read", f"{what}, but not the record before it"
        seen[reader].add(index)
        previous[reader] = index


def offsets(evidence: Evidence) -> Anomalies:
    """Once an offset was acknowledged or returned, no lower one is returned, and no reader resumes below it."""
    highest: dict[tuple[str, Partition], int] = {}
    resumes_at: dict[tuple[str, Partition], int] = {}
    for event in evidence.events:
        if event.kind not in ("offset", "fetched", "assigned", "read"):
            continue
        group = event.client, event.partition
        if event.kind == "assigned":
            resumes_at[group] = highest.get(group, 0)
        elif event.kind == "read":
            if event.offset < (committed := resumes_at.pop(group, 0)):
                yield "offset went back", f"{group} resumed at {event.offset} after committing {committed}"
        elif event.offset >= 0 or group in highest:
            if event.kind == "fetched" and event.offset < highest.get(group, 0):
                yield "offset went back", f"{group} fetched {event.offset} after committing {highest[group]}"
            highest[group] = max(event.offset, highest.get(group, 0))


def outbox(evidence: Evidence) -> Anomalies:
    """Every row is published exactly once, in the order of its key."""
    published = [(*one, r.row_id, r.key, r.number) for one, r in evidence.records(*OUTBOX_TOPICS)]
    try:
        reading.check([[row] for row in evidence.outbox_rows], published)
    except Failed as failure:
        yield "outbox", str(failure)


def processes(evidence: Evidence) -> Anomalies:
    """Every workload made progress, no member or client failed, and no epoch had two leaders."""
    for name in sorted({*WORKLOADS} - {event.progress for event in evidence.events}):
        yield "no progress", f"{name} completed no operation"
    for event in evidence.of_kind("failed"):
        yield "client failure", f"{event.client}: {' '.join(event.words)}"
    for crash in evidence.crashes:
        yield "crash", crash
    for (epoch, node), (next_epoch, next_node) in pairwise(sorted(evidence.leaderships)):
        if epoch == next_epoch and node != next_node:
            yield "two leaders", f"nodes {node} and {next_node} both served epoch {epoch}"
