"""What the broker needs from tiered storage (KIP-405). `extensions/tiering` implements it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Protocol

from millstream.broker.event_loop.background import BackgroundTasks
from millstream.broker.log import AbortedTransaction, EarlierRecords, LeaderEpochs, TimestampOffset
from millstream.broker.partition.isolation import IsolationLevel
from millstream.broker.partition.partition import Partition


@dataclass(slots=True)
class RemoteBatches:
    """Whole batches, and the aborted transactions that have records in them. The next read is at `end_offset`."""

    records: bytes | memoryview
    end_offset: int
    aborted: list[AbortedTransaction] = field(default_factory=list)


class RemoteRecords(Protocol):
    """Reads records in the object store."""

    def covers(self, partition: Partition, offset: int) -> bool:
        """Whether the record at `offset` is only in the object store."""
        ...

    def end_offset(self, partition: Partition) -> int:
        """The end of the partition's remote log. 0 if it has none."""
        ...

    def leader_epochs(self, partition: Partition) -> LeaderEpochs:
        """The leader epochs of the remote and the local records."""
        ...

    async def read(
        self, partition: Partition, offset: int, *, max_bytes: int, isolation: IsolationLevel, at_least_one_batch: bool
    ) -> RemoteBatches:
        """Read whole batches from `offset` on. Raises KafkaError."""
        ...

    async def batch_at(self, partition: Partition, offset: int) -> bytes | memoryview:
        """The uploaded batch with this offset, whatever the local log has. It may be empty. Raises KafkaError."""
        ...

    async def offset_for_timestamp(self, partition: Partition, timestamp: int) -> TimestampOffset | None:
        """Returns the first remote record whose timestamp is at least `timestamp`. Raises KafkaError."""
        ...

    async def offset_of_max_timestamp(self, partition: Partition) -> TimestampOffset | None:
        """Returns the first remote record with the largest timestamp. Raises KafkaError."""
        ...

    async def earlier_records(self, partition: Partition, offset: int) -> EarlierRecords | None:
        """The leader epochs and producer states before `offset`, which a replica needs to begin its log there.

        None if the records before `offset` have expired. Raises KafkaError."""
        ...


class StoreWork(Enum):
    FIND = auto()  # finding any of the cluster's objects after a start
    WRITE = auto()
    READ_BACK = auto()  # reading uploads before their local segments are deleted
    READ = auto()
    LIST = auto()
    DELETE = auto()


@dataclass(frozen=True, slots=True)
class StoreFailure:
    """Work that keeps failing. `partitions` is empty if only deleted topics are affected. `cause` may be empty."""

    work: StoreWork
    partitions: list[Partition]
    cause: str


class Doubt(Enum):
    """Why a leader has not taken back remote records that the metadata has lost."""

    SEVERAL_OWNERS = auto()
    NOT_FOUND = auto()
    LATER_RECORDS = auto()  # after the end of the local log
    MORE_PARTITIONS = auto()


class TieredStorage(Protocol):
    """Maintains the remote logs of the partitions that this node leads."""

    @property
    def reader(self) -> RemoteRecords: ...

    @property
    def variable_conflicts(self) -> Sequence[tuple[str, str, bool]]:
        """Each environment variable that contradicts a setting, that setting, and whether they name other servers."""
        ...

    def start(self, background: BackgroundTasks, *, may_lack_topics: bool) -> None:
        """Call it when the broker has joined. `may_lack_topics`: the disk is newer than the metadata."""
        ...

    async def store_lineage(self) -> None:
        """Wait until the disk has the owners of all remote segments, which `millstream recover` needs."""
        ...

    async def stop(self) -> None: ...

    def failures(self) -> Iterator[StoreFailure]: ...

    def doubts(self) -> dict[Doubt, list[Partition]]: ...

    def missing_objects(self) -> list[Partition]: ...

    def unknown_objects(self) -> dict[Partition, int]:
        """How many objects in the folder of each led partition the metadata does not name."""
        ...

    def inherited_objects(self) -> list[Partition]:
        """The led partitions with objects that wait for a hand-over."""
        ...

    def remote_end_offset(self, partition: Partition) -> int | None:
        """Retention may delete local segments up to this offset. None if the partition is not tiered."""
        ...

    async def truncate(self, partition: Partition, offset: int) -> None:
        """Give up the remote records from `offset` on, as the leader. Raises KafkaError."""
        ...

    async def delete_records_before(self, partition: Partition, offset: int) -> bool:
        """Delete the local and remote records before `offset`. Returns False if the partition is not tiered.

        Raises KafkaError."""
        ...
