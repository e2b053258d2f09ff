"""Isolation levels (KIP-98): up to which offset a consumer may read a partition."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum

from millstream.broker.log import ReadResult


class IsolationLevel(IntEnum):
    READ_UNCOMMITTED = 0
    READ_COMMITTED = 1


@dataclass(slots=True)
class PartitionRead:
    """The result of reading one partition. `records` are whole batches. End offsets are exclusive."""

    records: ReadResult
    high_watermark: int
    last_stable_offset: int
    log_start_offset: int


def readable_end(isolation: IsolationLevel, high_watermark: int, last_stable_offset: int) -> int:
    """The offset before which a consumer stops. With read_committed, it sees nothing from an open transaction on."""
    return last_stable_offset if isolation is IsolationLevel.READ_COMMITTED else high_watermark
