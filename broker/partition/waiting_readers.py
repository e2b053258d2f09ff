"""Notifies the fetches of consumers and followers that wait for new records of a partition."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, Protocol, TypeVar

# The type `Partition`, which cannot be imported here because its module imports this one.
P = TypeVar("P")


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
