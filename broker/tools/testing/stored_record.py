"""The records that a test reads. This module is imported late, because the protocol takes long to load."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from millstream.protocol.records import Record


@dataclass(slots=True, eq=False)
class StoredRecord(Record):
    """A record with its partition. Records of different partitions can be equal."""

    # Bytes or None, unless they were decoded with their schemas.
    key: Any
    value: Any
    partition: int = 0

    def __eq__(self, other: object) -> bool:
        return _content(self) == _content(other) if isinstance(other, Record) else NotImplemented


def _content(record: Record) -> tuple[object, ...]:
    return record.offset, record.timestamp, record.key, record.value, record.headers
