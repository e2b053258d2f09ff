"""Reads the files of a replica, with kafka-python's decoder, and decides by the markers which records are committed."""

from __future__ import annotations

import struct
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from kafka.record.default_records import DefaultRecordBatch

from histories.history import Record
from millstream.protocol import TopicPartition

# Base offset, and the length of the rest of the batch.
PREFIX = struct.Struct(">qi")
HEADER_BYTES = 61
PRODUCER_ID = struct.Struct(">43xq")
COMMIT_KEY = struct.pack(">hh", 0, 1)


@dataclass
class Replica:
    """`start` is the offset in the name of the first file. `undecided` are the records of open transactions."""

    start: int = 0
    end: int = 0
    committed: list[Record] = field(default_factory=list)
    aborted: list[Record] = field(default_factory=list)
    undecided: list[Record] = field(default_factory=list)
    damage: list[str] = field(default_factory=list)


def read_replica(directory: Path, partition: TopicPartition) -> Replica:
    """Raises FileNotFoundError if a running node removes a file meanwhile."""
    files = segments(directory)
    replica = Replica(start=int(files[0].stem) if files else 0)
    pending: dict[int, list[Record]] = defaultdict(list)
    for data in (data for file in files for data in _undamaged_batches(file, replica)):
        batch, [producer_id] = DefaultRecordBatch(data), PRODUCER_ID.unpack_from(data)
        replica.end = batch.base_offset + batch.last_offset_delta + 1
        if batch.is_control_batch:
            for marker in batch:
                ended = pending.pop(producer_id, [])
                (replica.committed if marker.key == COMMIT_KEY else replica.aborted).extend(ended)
        else:
            records = [_record(partition, each) for each in batch]
            (pending[producer_id] if batch.is_transactional else replica.committed).extend(records)
    replica.end = max(replica.end, int(files[-1].stem) if files else 0)
    replica.committed.sort(key=lambda record: record.offset)
    replica.undecided = [record for records in pending.values() for record in records]
    return replica


def segments(directory: Path) -> list[Path]:
    return sorted(directory.glob("*.log"))


def batches(content: bytes) -> Iterator[tuple[int, bytes]]:
    """The batches of a segment with their positions, up to the first one with a wrong length or checksum."""
    position = 0
    while position + HEADER_BYTES <= len(content):
        size = PREFIX.size + PREFIX.unpack_from(content, position)[1]
        data = content[position : position + size]
        if not len(data) == size >= HEADER_BYTES or not DefaultRecordBatch(data).validate_crc():
            return
        yield position, data
        position += size


def _undamaged_batches(file: Path, replica: Replica) -> Iterator[bytes]:
    content, reached = file.read_bytes(), 0
    for position, data in batches(content):
        if PREFIX.unpack_from(data)[0] < replica.end:
            break
        yield data
        reached = position + len(data)
    if reached < len(content):
        replica.damage.append(f"{file} at position {reached}")


def _record(partition: TopicPartition, stored) -> Record:
    texts = (dict(stored.headers).get("id", b""), stored.key, stored.value)
    return Record(partition, stored.offset, *(None if data is None else bytes(data).decode() for data in texts))
