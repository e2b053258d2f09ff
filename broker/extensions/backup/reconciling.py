"""Makes the restored partitions of a cluster fit together, if they were copied at different moments.

1. Go back to `Manifest.moment_ms`, if there is one: truncate each log at its first transaction marker or coordinator
   record from that time on. A transaction is then committed in all its partitions or in none, together with its
   offsets. This drops only records that were written during the backup, and never those in the copied segments.
2. End the transactions that no coordinator would end (`open_transactions.py`).
3. Lower the offsets of groups that are beyond the end of a partition (`group_positions.py`).

These steps need all nodes of the cluster: all processes of one `serve --processes`, or a single node.

The backup of a cluster that is one process with `flush=commit` is already consistent, so no records change.
"""

from __future__ import annotations

import time
from collections.abc import Container, Mapping
from dataclasses import dataclass, field

from millstream.broker.extensions.backup.group_positions import rewind_consumer_groups, rewind_share_groups
from millstream.broker.extensions.backup.open_transactions import EndedTransactions, end_transactions
from millstream.broker.extensions.backup.restored_logs import RestoredLogs, headers
from millstream.broker.metadata import (
    CONSUMER_OFFSETS,
    SHARE_GROUP_STATE,
    TRANSACTION_STATE,
    MetadataImage,
)
from millstream.broker.metadata_log import append_as_only_voter
from millstream.protocol.errors import KafkaError, ProtocolError
from millstream.wal import CorruptionError, OsFilesystem

OF_COORDINATORS = (CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE)


@dataclass(frozen=True, slots=True)
class Moment:
    """The moment of the backup that a restore goes back to.

    `segment_ends` has the end offset of each partition's segments in the backup, by node id and directory name. Their
    records are older than `time_ms`."""

    time_ms: int
    segment_ends: Mapping[tuple[int, str], int]


@dataclass(slots=True)
class Reconciled:
    """What `reconcile` has changed. `cut` are the truncated partitions. If some are `offline`, nothing was changed."""

    cut: list[str] = field(default_factory=list)
    transactions: EndedTransactions = field(default_factory=EndedTransactions)
    groups: list[str] = field(default_factory=list)
    offline: list[str] = field(default_factory=list)


def is_whole_cluster(image: MetadataImage, node_ids: set[int]) -> bool:
    """Whether `node_ids` include every node that the metadata names.

    They may include more, because the metadata does not list a controller that is the cluster's only one."""
    replicas = {each for topic in image.topics_by_id.values() for one in topic.partitions for each in one.replicas}
    return {*image.brokers, *image.members, *replicas} <= node_ids


def reconcile(
    directories: Mapping[int, str], metadata: str, image: MetadataImage, moment: Moment | None, outdated: Container[str]
) -> Reconciled:
    """Make the restored logs of all nodes consistent with each other, by the steps in the module's docstring.

    `directories` are by node id. The first is that of the controller, which has `image` in its log `metadata`.
    `outdated` names the partitions that may lack records from before the final copy of the backup.

    Raises StorageError."""
    logs = RestoredLogs(directories, image, time.time_ns() // 1_000_000)
    if logs.offline:
        logs.abandon()
        return Reconciled(offline=logs.offline)
    try:
        cut = [] if moment is None else _go_back(logs, moment)
        logs.cut_followers()
        transactions = end_transactions(logs, has_one_moment=moment is not None, outdated=outdated)
        groups = sorted({*rewind_consumer_groups(logs), *rewind_share_groups(logs)})
    except (KafkaError, ProtocolError) as error:
        logs.abandon()
        raise CorruptionError(f"the restored partitions cannot be made to fit together: {error}") from error
    logs.save()
    if elections := logs.elections():
        append_as_only_voter(OsFilesystem(), metadata, next(iter(directories)), elections)
    return Reconciled(cut, transactions, groups)


def _go_back(logs: RestoredLogs, moment: Moment) -> list[str]:
    """Truncate each log at its first marker or coordinator record from `moment` on.

    Returns the truncated partitions."""
    cut = []
    for key, log in logs.leading.items():
        kept_offset = min(moment.segment_ends.get((logs.leaders[key], str(log)), 0), log.log_end_offset)
        for header in headers(log, kept_offset):
            # Only timestamps that the broker has set can be trusted, because clients choose those of their own records.
            has_brokers_time = header.is_control or log.topic in OF_COORDINATORS
            if has_brokers_time and header.max_timestamp >= moment.time_ms:
                log.truncate_to(header.base_offset)
                cut.append(str(log))
                break
    return cut
