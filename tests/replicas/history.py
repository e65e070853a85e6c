"""The history: one file to which the clients and the harness append lines of the form `TIME CLIENT KIND WORD…`.

    ack TOPIC PARTITION OFFSET KEY      a producer's record was acknowledged
    done                                the producer has stopped, and has no record in flight
    begin TRANSACTION RECORDS           a copier begins a transaction
    commit TRANSACTION                  it is about to request the commit; without this event, the records must abort
    committed TRANSACTION               the commit was acknowledged
    aborted TRANSACTION                 the abort was acknowledged
    offset TOPIC PARTITION OFFSET       an offset commit was acknowledged; each client has a group of its own
    fetched TOPIC PARTITION OFFSET      the coordinator returned the group's committed offset, or a negative number
    assigned TOPIC PARTITION            a reader resumes at its group's committed offset
    read TOPIC PARTITION OFFSET KEY     a read_committed consumer received a record
    error TEXT                          a call failed, and the client continues
    failed TEXT                         a call failed that must succeed if the client retries

A producer's keys are `CLIENT:NUMBER`, and a copier's are `CLIENT:NUMBER:TRANSACTION:SOURCE_PARTITION:SOURCE_OFFSET`.
"""

import sys
from collections import Counter
from datetime import UTC, datetime
from pathlib import Path
from typing import BinaryIO, NamedTuple

Partition = tuple[str, int]


class Event(NamedTuple):
    client: str
    kind: str
    words: tuple[str, ...]

    @property
    def partition(self) -> Partition:
        return self.words[0], int(self.words[1])

    @property
    def offset(self) -> int:
        return int(self.words[2])

    @property
    def key(self) -> str:
        return self.words[3]

    @property
    def progress(self) -> str | None:
        """The workload whose progress this event shows."""
        if self.kind == "read" and self.words[0].startswith("outbox."):
            return "outbox"
        return self.client if self.kind in ("ack", "offset") else None


def append(file: BinaryIO, client: str, *words: object) -> None:
    # One write per line, so that the lines of several processes do not mix.
    line = " ".join(map(str, (datetime.now(UTC).isoformat(), client, *words))).replace("\n", " ")
    file.write(f"{line}\n".encode())


class History:
    def __init__(self, path: Path) -> None:
        self.events: list[Event] = []
        self.progress: Counter[str | None] = Counter()
        self._writer, self._reader = path.open("ab", buffering=0), path.open("rb")
        self._incomplete = b""

    def note(self, *words: object) -> None:
        append(self._writer, "harness", *words)

    def refresh(self) -> None:
        """Reads the lines that were completed since the last call."""
        lines, _, self._incomplete = (self._incomplete + self._reader.read()).rpartition(b"\n")
        for line in lines.decode().splitlines():
            client, kind, *words = map(sys.intern, line.split()[1:])
            self.events.append(Event(client, kind, tuple(words)))
            self.progress[self.events[-1].progress] += 1
