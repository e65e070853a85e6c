"""Proves the checker after a run without anomalies: each planted one must be reported."""

import shutil
import signal
from collections.abc import Callable, Iterator
from dataclasses import replace

from checker import OUTBOX_TOPICS, Anomalies, Evidence, Record, check
from comparison import compare
from harness import Failed, run
from history import Event, Partition
from replica_set import ReplicaSet


def expect(kind: str, anomalies: Anomalies) -> None:
    if not any(found == kind for found, _ in anomalies):
        raise Failed(f"the checker missed a planted anomaly: {kind}")


def falsifications(real: Evidence) -> Iterator[tuple[str, Evidence]]:
    """Copies of real evidence with one change each, and the kind of anomaly that it is."""

    def with_log(partition: Partition, records: list[Record]) -> Evidence:
        return replace(real, topics={**real.topics, partition: records})

    def with_events(*events: Event) -> Evidence:
        return replace(real, events=[*real.events, *events])

    def without_events(is_dropped: Callable[[Event], bool]) -> Evidence:
        return replace(real, events=[event for event in real.events if not is_dropped(event)])

    def read(record: Record, client: str) -> Event:
        return Event(client, "read", ("source", "0", str(record.offset), record.key))

    source = real.topics["source", 0]
    first, second = [record for record in source if record.key.startswith("java-")][:2]
    swapped = {first: first._replace(key=second.key), second: second._replace(key=first.key)}
    yield "lost", with_log(("source", 0), source[1:])
    yield "lost", with_events(read(first._replace(key="java-producer:-1"), "new"))
    yield "repeated", with_log(("source", 0), [*source, first._replace(offset=source[-1].offset + 1)])
    yield "reordered", with_log(("source", 0), [swapped.get(record, record) for record in source])
    yield "repeated read", with_events(read(source[0], "new"), read(source[0], "new"))
    yield "reordered read", with_events(read(source[1], "new"), read(source[0], "new"))
    yield "skipped read", with_events(read(source[0], "new"), read(source[2], "new"))

    copies = real.topics["copies", 0]
    client, _, transaction, *_ = copies[0].key.split(":")
    commit = Event(client, "commit", (transaction,))
    yield "aborted read", without_events(lambda event: event == commit)
    yield "aborted read", with_events(Event("new", "read", ("copies", "0", "0", f"{client}:0:-1:0:0")))
    yield "lost", with_events(Event(client, "begin", ("-1", "1")), Event(client, "committed", ("-1",)))
    yield "torn transaction", with_events(Event(client, "begin", (transaction, "1000")))
    yield "inexact copy", with_log(("copies", 0), copies[1:])
    yield "inexact copy", with_log(("copies", 0), [*copies, copies[0]])

    yield "offset went back", with_events(Event("java-copier", "fetched", ("source", "0", "1")))
    assigned = Event("java-classic", "assigned", ("source", "0"))
    yield "offset went back", with_events(assigned, read(source[0], "java-classic"))

    outbox = max((one for one in real.topics if one[0] in OUTBOX_TOPICS), key=lambda one: len(real.topics[one]))
    events = real.topics[outbox]
    for changed in (events[1:], [*events, events[0]], events[::-1]):
        yield "outbox", with_log(outbox, changed)

    yield "no progress", without_events(lambda event: event.client == "librdkafka-copier")
    yield "client failure", with_events(Event("java-producer", "failed", ()))
    yield "two leaders", replace(real, leaderships=[*real.leaderships, (real.leaderships[0][0], 4)])


def back_up(replicas: ReplicaSet) -> None:
    """Copies the members' disks, and writes an outbox row that the copies cannot contain."""
    for member in replicas.members:
        member.kill()
    for member in replicas.members:
        run(["cp", "--archive", member.data, member.data.with_suffix(".backup")])
    late = """INSERT INTO outbox VALUES (DEFAULT, 'order', 'late', 'Happened', '{"number": 1}')"""
    replicas.database.primary.query(late)
    for member in replicas.members:
        member.start()


def prove(replicas: ReplicaSet, real: Evidence, collect: Callable[[], Evidence], seconds: float) -> int:
    """Destroys the set's data, and returns the number of planted anomalies. Records must follow `back_up`."""
    # Without most reads, the checks are faster, and the rules for reads cannot stand in for the others.
    kept = [event for event in real.events if event.kind not in ("read", "fetched") or event.progress == "outbox"]
    falsified = list(falsifications(replace(real, events=kept)))
    for kind, evidence in falsified:
        expect(kind, check(evidence))

    # The remaining ones are real. One member has an older disk than the others.
    first, *others = replicas.members
    directories = [first.data.with_suffix(".backup"), *(member.data for member in others)]
    expect("replicas differ", compare(replicas.pillion, directories, seconds=0))

    # A member hangs, and then exits.
    first.freeze()
    try:
        replicas.wait_until_healthy(seconds=0)
    except Failed:
        first.signal(signal.SIGKILL)
    else:
        raise Failed("the checker missed a planted anomaly: no recovery")

    # Every disk loses acknowledged records. The connector would notice and stop its member, so it does not run.
    first.wait_for_exit()
    for member in others:
        member.kill()
    replicas.database.primary.query("DELETE FROM pillion_replica_sets")
    for member in replicas.members:
        shutil.rmtree(member.data)
        member.data.with_suffix(".backup").rename(member.data)
        options = [word for word in member.command[2:] if not word.startswith(("--postgres", "--auto-init"))]
        member.command = [replicas.pillion, "broker", *options]
        member.start()
    replicas.wait_until_healthy(seconds)
    evidence = collect()
    kinds = ["crash", "lost", "outbox"]
    for kind in kinds:
        expect(kind, check(evidence))
    return len(falsified) + 2 + len(kinds)
