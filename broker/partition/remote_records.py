"""The interface of the records that are only in object storage (KIP-405)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from millstream.broker.log import AbortedTransaction, TimestampOffset
from millstream.broker.partition.partition import Partition
from millstream.broker.partition.reading import IsolationLevel


class RemoteBatches(Protocol):
    """Whole batches, and the aborted transactions that have records in them."""

    @property
    def records(self) -> bytes | memoryview: ...

    @property
    def end_offset(self) -> int:
        """The offset of the next read."""
        ...

    @property
    def aborted(self) -> Sequence[AbortedTransaction]: ...


class RemoteRecords(Protocol):
    """Reads records in the object store. `broker.tiering.RemoteReader` implements it."""

    def covers(self, partition: Partition, offset: int) -> bool:
        """Whether the record at `offset` is only in the object store."""
        ...

    async def read(
        self, partition: Partition, offset: int, *, max_bytes: int, isolation: IsolationLevel, at_least_one_batch: bool
    ) -> RemoteBatches:
        """Read whole batches from `offset` on. Raises KafkaError."""
        ...

    async def offset_for_timestamp(self, partition: Partition, timestamp: int) -> TimestampOffset | None:
        """Returns the first remote record whose timestamp is at least `timestamp`. Raises KafkaError."""
        ...
