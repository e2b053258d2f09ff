"""`PartitionHost` for tests of a single partition."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field

from millstream.broker.durability import Committer, Durability
from millstream.broker.log import PartitionLog, Truncation
from millstream.broker.metadata import PartitionImage
from millstream.broker.partition import Partition
from millstream.broker.partition.first_batches import FirstBatches
from millstream.broker.partition.sequence_gaps import SequenceGaps
from millstream.broker.partition.truncation_queue import truncate_now
from millstream.broker.platform.clock import Clock, SystemClock
from millstream.wal import StorageError

NODE_ID = 1


@dataclass
class StandaloneHost:
    """All other brokers are alive. `schedule_write` is called when the partition has something to write."""

    durability: Durability
    schedule_write: Callable[[Partition], None]
    clock: Clock = field(default_factory=SystemClock)
    node_id: int = NODE_ID
    lag_time_max_ms: int = 30_000
    refusal: str = ""
    may_lose_records: bool = False
    silent_followers: frozenset[int] = frozenset()
    # By node. The others have a machine of their own.
    machines: Mapping[int, str] = field(default_factory=dict)
    unsettled: dict[Partition, None] = field(default_factory=dict)
    at_limit: dict[Partition, None] = field(default_factory=dict)
    first_batches: FirstBatches = field(default_factory=FirstBatches)

    def __post_init__(self) -> None:
        self.sequence_gaps = SequenceGaps(self.first_batches)

    def is_eligible(self, node_id: int, broker_epoch: int) -> bool:
        return True

    def references(self) -> Committer | None:
        return self.durability.references

    def min_isr_source(self, topic: str) -> str:
        return "the test"

    def machine_count(self, node_ids: Collection[int]) -> int:
        return len({self.machines.get(node_id, node_id) for node_id in node_ids})

    def assignment(self, key) -> None:
        """This host has no metadata."""

    def isr_change_proposed(self, partition: Partition) -> None:
        """Ignored: there is no controller."""

    def write_failed(self, partition: Partition, error: StorageError) -> None:
        """Ignored: there is no other replica."""

    def run_truncation(self, partition: Partition, steps: Truncation) -> None:
        truncate_now(partition, steps)

    def after_directory_sync(self, log: PartitionLog, callback: Callable[[], None]) -> None:
        callback()

    def follower_is_ahead(self, partition: Partition) -> None:
        """Ignored: there is no controller."""

    def truncation_finished(self, partition: Partition) -> None:
        """Ignored: nothing waits for it."""


def single_replica_partition(leader_epoch: int = 1) -> PartitionImage:
    """This node is the leader and the only replica."""
    return PartitionImage(0, replicas=(NODE_ID,), isr=(NODE_ID,), leader=NODE_ID, leader_epoch=leader_epoch)


@dataclass
class SessionOfFollower:
    """Replaces the fetch session of a follower. `is_in_use` is true while the follower fetches."""

    is_in_use: bool = True
