"""What a partition knows of one idempotent producer: its epoch, its last five batches, and its open transaction."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

BATCHES_KEPT = 5
NO_OFFSET = -1
SEQUENCE_MAX = 0x7FFF_FFFF  # after this sequence number, producers wrap around to 0


def is_later_sequence(sequence: int, other: int) -> bool:
    """Whether a producer uses `sequence` after `other`. Of the two ways round, the shorter one counts."""
    return 0 < (sequence - other) & SEQUENCE_MAX <= SEQUENCE_MAX // 2


class ProducedBatch(NamedTuple):
    first_sequence: int
    last_offset_delta: int
    first_offset: int
    timestamp: int

    @property
    def last_sequence(self) -> int:
        return (self.first_sequence + self.last_offset_delta) & SEQUENCE_MAX

    @property
    def last_offset(self) -> int:
        return self.first_offset + self.last_offset_delta


class ProducerEntry:
    """State of one producer id. `next_sequence` is 0 if the current epoch has no batch yet."""

    __slots__ = (
        "_batches",
        "coordinator_epoch",
        "last_timestamp",
        "next_sequence",
        "producer_epoch",
        "transaction_first_offset",
    )

    def __init__(self, producer_epoch: int) -> None:
        self.producer_epoch = producer_epoch
        self.next_sequence = 0
        self.coordinator_epoch = -1
        self.last_timestamp = -1
        self.transaction_first_offset = NO_OFFSET
        # Plain tuples with the fields of ProducedBatch, because creating a named tuple for each batch is expensive.
        self._batches: list[tuple[int, int, int, int]] = []

    @property
    def batches(self) -> list[ProducedBatch]:
        """The last five batches of the current epoch, oldest first."""
        return [ProducedBatch(*batch) for batch in self._batches]

    @property
    def last_sequence(self) -> int:
        return (self.next_sequence - 1) & SEQUENCE_MAX if self._batches else -1

    @property
    def last_offset(self) -> int:
        """Last offset of the latest data batch of the current epoch, or -1 if there is none."""
        return ProducedBatch(*self._batches[-1]).last_offset if self._batches else NO_OFFSET

    def add(self, sequence: int, last_offset_delta: int, first_offset: int, timestamp: int) -> None:
        """Add the next data batch of the current epoch. Hot path: runs for every batch of an idempotent producer."""
        batches = self._batches
        batches.append((sequence, last_offset_delta, first_offset, timestamp))
        if len(batches) > BATCHES_KEPT:
            del batches[0]
        self.next_sequence = (sequence + last_offset_delta + 1) & SEQUENCE_MAX
        self.last_timestamp = timestamp

    def begin_epoch(self, producer_epoch: int) -> None:
        self.producer_epoch = producer_epoch
        self.next_sequence = 0
        self._batches.clear()

    def find(self, sequence: int, last_offset_delta: int) -> ProducedBatch | None:
        """Returns the known batch with this first and last sequence.

        Searches the newest first: if a producer started again at sequence 0, recovery may restore an older batch with
        the same sequences that retention had deleted."""
        for batch in reversed(self._batches):
            if batch[0] == sequence and batch[1] == last_offset_delta:
                return ProducedBatch(*batch)
        return None


@dataclass(slots=True)
class ActiveProducer:
    """One producer for DescribeProducers. Unknown values and missing transactions are -1."""

    producer_id: int
    producer_epoch: int
    last_sequence: int
    last_timestamp_ms: int
    coordinator_epoch: int
    current_transaction_first_offset: int
