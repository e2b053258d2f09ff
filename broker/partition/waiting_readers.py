"""The result of reading a partition, and the notification of fetches that wait for new records."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from enum import IntEnum
from typing import Generic, Protocol, TypeVar

from millstream.broker.log import ReadResult

# The type `Partition`, which cannot be imported here because its module imports this one.
P = TypeVar("P")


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


class ReplicaReader(Protocol):
    """One partition in the fetch session of a follower. The partition notifies it."""

    def log_grew(self) -> None: ...

    def offsets_moved(self) -> None:
        """The high watermark or the log start offset moved."""
        ...

    def role_ended(self) -> None: ...


class WaitingReaders(Generic[P]):
    """Fetches that wait until a partition has something new for them."""

    __slots__ = ("_on_progress", "_partition", "_replicas")

    def __init__(self, partition: P) -> None:
        self._partition = partition
        self._on_progress: dict[Callable[[P], None], None] = {}
        self._replicas: list[ReplicaReader] = []

    def subscribe(self, on_progress: Callable[[P], None]) -> None:
        """Call `on_progress` when the high watermark moves or the role ends, until `unsubscribe`."""
        self._on_progress[on_progress] = None

    def unsubscribe(self, on_progress: Callable[[P], None]) -> None:
        self._on_progress.pop(on_progress, None)

    @property
    def subscriber_count(self) -> int:
        return len(self._on_progress)

    def add_replica(self, reader: ReplicaReader) -> None:
        """Notify `reader` when a follower can fetch something new, until `remove_replica`."""
        self._replicas.append(reader)

    def remove_replica(self, reader: ReplicaReader) -> None:
        if reader in self._replicas:
            self._replicas.remove(reader)

    def notify_consumers(self) -> None:
        for on_progress in tuple(self._on_progress):
            on_progress(self._partition)

    def high_watermark_moved(self) -> None:
        """Notify consumers and followers. Hot path: runs once for each partition of a group commit."""
        if self._on_progress:
            self.notify_consumers()
        for reader in self._replicas:
            reader.offsets_moved()

    def offsets_moved(self) -> None:
        for reader in self._replicas:
            reader.offsets_moved()

    def log_grew(self) -> None:
        for reader in self._replicas:
            reader.log_grew()

    def role_ended(self) -> None:
        self.notify_consumers()
        for reader in tuple(self._replicas):
            reader.role_ended()


class CommittedBytes:
    """Counts the committed bytes of a partition. A fetch that waits for `min_bytes` compares two readings of `count`.

    Sizes are kept for each write to the journal, not for each batch. If the high watermark is inside a write, its bytes
    are counted in proportion to its records.
    """

    __slots__ = ("_forgotten", "_uncommitted", "count")

    def __init__(self) -> None:
        self.count = 0
        self._forgotten = 0
        # (start offset, end offset, bytes) of each write that is not fully committed.
        self._uncommitted: deque[tuple[int, int, int]] = deque()

    def written(self, start_offset: int, end_offset: int, size_bytes: int) -> None:
        self._uncommitted.append((start_offset, end_offset, size_bytes))

    def committed(self, end_offset: int) -> None:
        uncommitted = self._uncommitted
        while uncommitted and uncommitted[0][1] <= end_offset:
            self.count += uncommitted.popleft()[2]
        if uncommitted and uncommitted[0][0] < end_offset:
            start, end, size_bytes = uncommitted[0]
            share = max(1, size_bytes * (end_offset - start) // (end - start))
            uncommitted[0] = end_offset, end, size_bytes - share
            self.count += share

    def forget(self) -> None:
        """Discard the uncommitted writes: they were truncated, or failed."""
        self._forgotten += self._uncommitted_bytes
        self._uncommitted.clear()

    @property
    def written_bytes(self) -> int:
        """The bytes of all writes. Never decreases."""
        return self.count + self._forgotten + self._uncommitted_bytes

    @property
    def _uncommitted_bytes(self) -> int:
        return sum([size_bytes for _, _, size_bytes in self._uncommitted])
