"""When a partition may elect its most complete replica after a power failure with `flush=os` or `flush=interval`.

Each broker that returns without its page cache leaves the in-sync set. The last member is no more complete than the
others, so its registration marks the partition (`power_failure_mark`), and all replicas report where their logs end.
The mark is in the metadata, so it outlasts restarts of brokers and controllers.

| the replicas | the most complete one leads |
|---|---|
| have all reported their logs | at once |
| one is down, and is eligible or has already returned once | when that one is back |
| one is down since before the failure, or lacks files | after `ABSENT_REPLICAS_MAX_MS`, unless a loss is known |

An eligible replica that kept its page cache leads without a comparison.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from millstream.broker.controller.leadership import is_active, partitions_in_sync
from millstream.broker.metadata import (
    NO_LEADER,
    MetadataImage,
    PartitionChangeRecord,
    PartitionImage,
    ReplicaReport,
    ReplicaState,
    power_failure_mark,
    power_failure_offset,
)
from millstream.broker.platform.stored_marks import MAY_BE_OLD

# The reports of a partition's active replicas in its current leader epoch, by node id.
PartitionReports = Mapping[int, ReplicaReport]

_HAS_LOG = (ReplicaState.WHOLE, ReplicaState.LOST_RECORDS)
_HAS_LOST_NOTHING = (ReplicaState.WHOLE, ReplicaState.NEVER_WRITTEN)


def mark_power_failure(
    image: MetadataImage, node_id: int, directory_id: bytes, failed_at: int, changes: Sequence[PartitionChangeRecord]
) -> list[PartitionChangeRecord]:
    """Returns the `changes` of a registration, with marks for the partitions that have no other complete replica.

    `failed_at`: where the broker's metadata log ended when the power failed."""
    by_key = {(each.topic_id, each.partition): each for each in changes}
    for topic_id, partition, _ in partitions_in_sync(image, node_id):
        key = (topic_id, partition.partition)
        change = by_key.get(key) or PartitionChangeRecord(*key)
        stays_last = len(partition.isr) == 1 < len(partition.replicas) and change.isr is None
        awaits_files = (change.last_directory or partition.last_directory) not in (b"", MAY_BE_OLD, directory_id)
        if stays_last and not awaits_files:
            by_key[key] = PartitionChangeRecord(*key, leader=NO_LEADER, last_directory=power_failure_mark(failed_at))
    return list(by_key.values())


def are_all_back(partition: PartitionImage, reports: PartitionReports) -> bool:
    """Whether the reports cover every record that is left. A partition without records may lack directories."""
    if len(reports) < len(partition.replicas):
        return False
    is_unwritten = all(each.state in _HAS_LOST_NOTHING and not each.end_offset for each in reports.values())
    return is_unwritten or all(each.state in _HAS_LOG for each in reports.values())


def can_do_without_absent(
    image: MetadataImage, partition: PartitionImage, reports: PartitionReports, leader: int
) -> bool:
    """Whether nothing suggests that an absent replica has committed records which `leader` lacks."""
    failed_at = power_failure_offset(partition)
    assert failed_at is not None, "only a marked partition compares its replicas"
    stopped = [
        image.brokers[each] for each in partition.replicas if each in image.brokers and not is_active(image, each)
    ]
    if partition.eligible_replicas or any(each.broker_epoch > failed_at for each in stopped):
        return False
    states = {node_id: report.state for node_id, report in reports.items()}
    # If all logs are empty, `leader` may be a replica without a directory.
    return states.get(leader) in _HAS_LOST_NOTHING and states.get(partition.isr[0]) is ReplicaState.WHOLE
