"""Compares the members' logs on disk: byte by byte, or else record by record, to allow for compaction."""

import json
import time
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
    names = {path.parent.name for directory in directories for path in directory.glob("*/*.log")}
    for name in sorted(names):
        while (found := difference(pillion, [directory / name for directory in directories])) is not None:
            if time.monotonic() > deadline:
                yield "replicas differ", f"{name}: {found}"
                break
            time.sleep(0.2)


def difference(pillion: str, logs: list[Path]) -> str | None:
    try:
        if len({batches(log) for log in logs}) == 1:
            return None
        replicas = [entries(pillion, log) for log in logs]
    except (Failed, FileNotFoundError) as failure:
        return str(failure)
    union = {offset: entry for replica in replicas for offset, entry in replica.items()}
    newest = {union[offset].key: offset for offset in sorted(union)}
    for offset, entry in sorted(union.items()):
        # Each member compacts the internal topics by itself, which removes superseded and aborted records, and markers.
        is_removable = logs[0].name.startswith("__") and (newest[entry.key] > offset or entry.is_transactional)
        found = [replica.get(offset) for replica in replicas]
        if any(other != entry and not (other is None and is_removable) for other in found):
            return f"offset {offset} holds {[other and (other.epoch, other.content[:150]) for other in found]}"
    return None


def batches(log: Path) -> bytes:
    """The contents of the segments, without the zeros that are allocated ahead of writes."""
    contents = []
    for segment in sorted(log.glob("*.log")):
        data, end = segment.read_bytes(), 0
        while length := int.from_bytes(data[end + 8 : end + 12], "big"):
            end += 12 + length
        contents.append(data[:end])
    return b"".join(contents)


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
