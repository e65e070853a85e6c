"""Flips a bit in a member's files, and recognizes when the member has replaced what was damaged."""

import random
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from comparison import base_offset, logs, read_batches
from harness import wait_for

CATALOGUE = "__pillion_catalogue-0"
# The positions of the header fields that a batch's checksum does not cover. The checksum itself is next.
HEADER_FIELDS = {"base offset": range(8), "length": range(8, 12), "leader epoch": range(12, 16), "magic": range(16, 17)}
CHECKSUM = 17
SMALL_FILES = ["meta.properties", "pillion.replica-set", "pillion-catalogue-applied", "*-checkpoint"]
SMALL_FILES += ["*/leader-epoch-checkpoint", "*/partition.metadata", "*/*.snapshot", "*/*index"]
TARGETS = ["records", "header", "catalogue", "metadata"]


@dataclass(frozen=True)
class Damage:
    description: str
    # The segment, and the damaged batch. A small file has neither: a member may rebuild it, or not need the bit.
    segment: Path | None = None
    batch: bytes = b""

    def remains(self) -> bool:
        if self.segment is None:
            return False
        try:
            # Compaction can move a batch to another segment.
            return any(self.batch in path.read_bytes() for path in self.segment.parent.glob("*.log"))
        except FileNotFoundError:
            return True


def flip(data: Path, target: str, consumed: dict[str, int], chance: random.Random) -> Damage:
    """`consumed` has the offset below which no client reads again, for each log that clients read."""

    def attempt() -> Damage | None:
        # A running member deletes files, and a stopped one may have none of the chosen kind.
        with suppress(FileNotFoundError, IndexError):
            return flip_small_file(data, chance) if target == "metadata" else flip_batch(data, target, consumed, chance)
        return None

    return wait_for(f"{target} to damage in {data.name}", attempt, 10, pause=0)


def flip_small_file(data: Path, chance: random.Random) -> Damage:
    paths = sorted(data.glob(chance.choice(SMALL_FILES)))
    # The transaction index has no checksum, and nothing checks the plausible entries of a running broker.
    path = chance.choice([path for path in paths if path.parent in (data, *logs(data)) and path.suffix != ".txnindex"])
    position, mask = chance.choice(range(path.stat().st_size)), 1 << chance.randrange(8)
    write_flipped(path, position, mask)
    return Damage(f"{path.relative_to(data)} byte {position} mask {mask}")


def flip_batch(data: Path, target: str, consumed: dict[str, int], chance: random.Random) -> Damage:
    log = chance.choice([log for log in logs(data) if (log.name == CATALOGUE) == (target == "catalogue")])
    batches = list(located_batches(log))
    is_header = target == "header" or (target == "catalogue" and chance.random() < 0.5)
    field = chance.choice(list(HEADER_FIELDS)) if is_header else "checksummed part"
    if is_header and log.name in consumed:
        # A client cannot notice a wrong offset or epoch, and would store it as its position.
        batches = [one for one, following in pairwise(batches) if base_offset(following[2]) <= consumed[log.name]]
    # Recovery treats a log's tail differently from what a checkpoint covers.
    segment, start, batch = chance.choice(chance.choice((batches, batches[-5:])))
    positions = HEADER_FIELDS.get(field, range(CHECKSUM, len(batch)))
    # The last byte of a number gives a plausible value.
    index, mask = chance.choice((chance.choice(positions), positions[-1])), 1 << chance.randrange(8)
    write_flipped(segment, start + index, mask)
    place = f"{segment.relative_to(data)} byte {start + index} mask {mask}"
    description = f"{place}, the {field} of the batch at offset {base_offset(batch)}"
    return Damage(description, segment, batch[:index] + bytes([batch[index] ^ mask]) + batch[index + 1 :])


def located_batches(log: Path) -> Iterator[tuple[Path, int, bytes]]:
    for segment in sorted(log.glob("*.log")):
        start = 0
        for batch in read_batches(segment):
            yield segment, start, batch
            start += len(batch)


def write_flipped(path: Path, position: int, mask: int) -> None:
    with path.open("r+b", buffering=0) as file:
        file.seek(position)
        byte = file.read(1)[0]
        file.seek(position)
        file.write(bytes([byte ^ mask]))
