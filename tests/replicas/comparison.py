"""Compares the members' logs on disk: byte by byte, or else record by record, to allow for compaction."""

import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from checker import Anomalies
from harness import Failed, run


class Entry(NamedTuple):
    epoch: int
    is_transactional: bool
    key: str
    # The whole record, and its producer.
    content: str


def compare(pillion: str, directories: list[Path], seconds: float) -> Anomalies:
    """The members are running, so a log that differs is compared again until `seconds` have passed."""
    deadline = time.monotonic() + seconds
    names = {log.name for directory in directories for log in logs(directory)}
    for name in sorted(names):
        while (found := difference(pillion, [directory / name for directory in directories])) is not None:
            if time.monotonic() > deadline:
                yield "replicas differ", f"{name}: {found}"
                break
            time.sleep(0.2)


def difference(pillion: str, copies: list[Path]) -> str | None:
    try:
        if len({batches(log) for log in copies}) == 1:
            return None
        replicas = [entries(pillion, log) for log in copies]
    except (Failed, FileNotFoundError) as failure:
        return str(failure)
    union = {offset: entry for replica in replicas for offset, entry in replica.items()}
    newest = {union[offset].key: offset for offset in sorted(union)}
    for offset, entry in sorted(union.items()):
        # Each member compacts the internal topics by itself, which removes superseded and aborted records, and markers.
        is_removable = copies[0].name.startswith("__") and (newest[entry.key] > offset or entry.is_transactional)
        found = [replica.get(offset) for replica in replicas]
        if any(other != entry and not (other is None and is_removable) for other in found):
            return f"offset {offset} holds {[other and (other.epoch, other.content[:150]) for other in found]}"
    return None


def has_caught_up(directory: Path, others: list[Path]) -> bool:
    """Whether a member has reached the batches that the other members both had when this call began."""
    try:
        names = [log.name for log in logs(others[0])]
        wanted = {name: min(last_batch_offset(other / name) for other in others) for name in names}
        return all(last_batch_offset(directory / name) >= offset for name, offset in wanted.items())
    except FileNotFoundError:
        return False


def logs(directory: Path) -> list[Path]:
    return sorted(path for path in directory.iterdir() if path.name.rpartition("-")[2].isdigit() and path.is_dir())


def last_batch_offset(log: Path) -> int:
    for segment in sorted(log.glob("*.log"), reverse=True):
        if found := list(read_batches(segment)):
            return base_offset(found[-1])
    return -1


def base_offset(batch: bytes) -> int:
    return int.from_bytes(batch[:8], "big")


def batches(log: Path) -> bytes:
    return b"".join(batch for segment in sorted(log.glob("*.log")) for batch in read_batches(segment))


def read_batches(segment: Path) -> Iterator[bytes]:
    """Stops at the zeros that are allocated ahead of writes."""
    data, start = segment.read_bytes(), 0
    while length := int.from_bytes(data[start + 8 : start + 12], "big"):
        yield data[start : start + 12 + length]
        start += 12 + length


def entries(pillion: str, log: Path) -> dict[int, Entry]:
    found = {}
    segments = sorted(log.glob("*.log"))
    for line in run([pillion, "log", "dump", "--records", "--json", *segments]).splitlines() if segments else []:
        item = json.loads(line)
        del item["file"]
        if item["type"] == "batch":
            batch = item
        elif "offset" in item:
            content = json.dumps([item, batch["producerId"], batch["producerEpoch"]])
            found[item["offset"]] = Entry(batch["leaderEpoch"], batch["transactional"], str(item.get("key")), content)
    return found
