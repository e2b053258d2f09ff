"""What is known about the files of replicas: what brokers report in heartbeats, and what partitions wait for.

The metadata says which replicas have all acknowledged records. Only the brokers know whether that is still true for
their disks. The controller needs their reports before it elects a leader.

A partition without a leader waits until a member of the in-sync set can lead. If the last member is without its files,
the partition also waits for the eligible replicas. An operator can accept the loss instead, with an unclean election:

    millstream partitions elect-leaders TOPIC:PARTITION --unclean
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum
from typing import NamedTuple

from millstream.broker.metadata.image import NO_LEADER, MetadataImage, PartitionImage
from millstream.broker.platform.stored_marks import MAY_BE_OLD, POWER_FAILURE_PREFIX

# The highest leader epoch that the metadata accepts from stored data. A damaged value must not use up all epochs.
RECOVERED_EPOCH_MAX = 2**30


class ReplicaState(IntEnum):
    # The replica has every record that it ever acknowledged, as far as its node knows.
    WHOLE = 0
    # The replica's files are missing, damaged, or end before records that are known to be committed.
    LOST_RECORDS = 1
    # The replica has no records, and nothing on its node says that it ever had any.
    NEVER_WRITTEN = 2
    # The replica has committed records that its leader lacks.
    AHEAD_OF_LEADER = 3
    # The replica's files are damaged or incomplete, and its node does not open them until an operator has acted.
    # It is only reported when the metadata does not count on the replica.
    OFFLINE = 4
    # The replica had records, but its directory is missing. Only reported after a power failure, where LOST_RECORDS
    # means that the log has lost its end.
    NO_DIRECTORY = 5
    # The last in-sync replica lacks only its oldest segments, and an operator has accepted that loss.
    LOST_START = 6
    # The leader has found that the partition had a later leader epoch before, which it reports as `last_epoch`.
    EPOCH_TOO_LOW = 7


class ReplicaReport(NamedTuple):
    """What a broker reports about one of its replicas.

    `leader_epoch` is that of the partition in the broker's metadata. `last_epoch` and `end_offset` describe the end of
    its log."""

    state: ReplicaState
    leader_epoch: int
    last_epoch: int = -1
    end_offset: int = 0


# A broker's reports about its replicas, by topic id and partition.
ReplicaReports = Mapping[tuple[bytes, int], ReplicaReport]


def power_failure_mark(metadata_offset: int) -> bytes:
    """A special value of `PartitionImage.last_directory`: the last in-sync replica has lost its page cache.

    Its metadata log then ended at `metadata_offset`."""
    return POWER_FAILURE_PREFIX + metadata_offset.to_bytes(8, signed=True)


def power_failure_offset(partition: PartitionImage) -> int | None:
    """The offset in the partition's `power_failure_mark`. None if it has no such mark."""
    mark = partition.last_directory
    return int.from_bytes(mark[8:], signed=True) if mark.startswith(POWER_FAILURE_PREFIX) else None


class AwaitedReplica(NamedTuple):
    """A replica that a partition without a leader waits for.

    `lost_files`: the node came back without all records of the partition, so its files must be restored."""

    node_id: int
    lost_files: bool


def awaited_replicas(image: MetadataImage, partition: PartitionImage) -> tuple[AwaitedReplica, ...]:
    """Return the replicas that a leaderless partition waits for. The first one to come back becomes its leader.

    The result is empty if `partition` has a leader."""
    if partition.leader != NO_LEADER:
        return ()
    in_sync = [AwaitedReplica(node_id, not has_files(image, partition, node_id)) for node_id in partition.isr]
    eligible = [AwaitedReplica(node_id, False) for node_id in partition.eligible_replicas if partition.last_directory]
    return (*in_sync, *eligible)


def has_files(image: MetadataImage, partition: PartitionImage, node_id: int) -> bool:
    """Whether this in-sync replica still has its files, as far as the cluster knows. Its broker may be stopped."""
    if not partition.last_directory:
        return True
    if partition.last_directory == MAY_BE_OLD:
        return not partition.eligible_replicas
    broker = image.brokers.get(node_id)
    return broker is not None and broker.directory_id == partition.last_directory


def must_report_loss(image: MetadataImage, partition: PartitionImage, node_id: int) -> bool:
    """Whether this replica may be elected because the cluster does not know yet that it lost records."""
    if node_id in partition.eligible_replicas:
        return True
    return node_id in partition.isr and (partition.last_directory == MAY_BE_OLD or has_files(image, partition, node_id))
