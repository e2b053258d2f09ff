"""Where a follower truncates its log.

A follower's log equals the leader's, batch by batch, except for a tail that the leader may not have. The leader finds
the point of divergence by comparing leader epochs (KIP-101, KIP-279, KIP-595). The follower then truncates its log
there. Truncations are journal entries, as appends are, so a replay after a crash repeats both in order.
"""

from __future__ import annotations

import logging

from millstream.broker.log import EarlierRecords, FullTruncation, LeaderEpochs, PartitionLog, Truncation
from millstream.broker.partition.partition import Partition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import EpochEndOffset, PartitionData

logger = logging.getLogger(__name__)

UNDEFINED = -1
# How often a follower refuses to truncate records that are certainly committed, before it logs an error for the
# operator. It never truncates them.
KNOWN_LOSS_RETRIES = 6


class LeaderLacksRecords(KafkaError):
    """This follower has committed records that its leader does not have."""


def truncate_to_leader(
    partition: Partition, leader_epoch: int, leader_end_offset: int, *, leader_high_watermark: int
) -> int:
    """Truncate the log where it diverges from the leader's, and return that offset. Raises StorageError.

    Raises LeaderLacksRecords if that would delete committed records, and no unclean election has accepted the loss.
    `FollowerRole.on_stored` is called when the truncation is durable."""
    log = partition.log
    offset = log.truncation_offset(truncation_offset(log, leader_epoch, leader_end_offset))
    require_accepted(partition, offset, leader_high_watermark)
    # Committed records are only truncated after an unclean election, or when the source of a mirror lacked the records.
    is_loss = offset < partition.high_watermark
    if partition.mirror and log.config.compact and offset < log.active.base_offset:
        # Compaction may have removed older values of keys whose newest ones are truncated. So catch up again from the
        # start of the log. The high watermark may be older than the compaction, and only the active segment was
        # certainly not compacted.
        offset = log.truncation_offset(log.log_start_offset)
    logger.log(
        logging.ERROR if is_loss else logging.DEBUG,
        "%s: truncating from offset %d to %d, where it diverges from the leader's log%s",
        partition,
        log.log_end_offset,
        offset,
        f"; this deletes committed records up to {partition.high_watermark}" if is_loss else "",
    )
    partition.truncate(Truncation(log, offset, refuses_gaps=partition.may_lose_records))
    return offset


def require_accepted(
    partition: Partition, offset: int, leader_high_watermark: int, *, acknowledged_end: int = 0
) -> None:
    """Raise LeaderLacksRecords if the truncation to `offset` would delete committed records, and no unclean election
    accepted that.

    The follower then keeps its records. If the leader has committed nothing after `offset`, this replica offers to
    lead, see `controller/lost_replicas.py`. Above its high watermark, the leader epochs alone decide, unless the
    caller knows that records up to `acknowledged_end` may be committed."""
    role, log, high_watermark = partition.following, partition.log, max(partition.high_watermark, acknowledged_end)
    if role is None or offset >= min(high_watermark, log.log_end_offset):
        return
    # An empty log knows no epoch. It has nothing to lose, unless its records are in tiered storage.
    lowest_epoch = 0 if log.config.remote_storage_enable else UNDEFINED
    if max(log.leader_epochs.epoch_of(high_watermark - 1), lowest_epoch) < role.unclean_leader_epoch:
        return
    if leader_high_watermark <= offset:
        role.shared_end_offset = offset
        partition.leader_lacks_records()
    role.refused_truncations += 1
    if role.refused_truncations == KNOWN_LOSS_RETRIES:
        logger.error(
            "%s keeps its committed records %d to %d, which leader %d lacks, and copies nothing from it. To give them "
            "up, stop this node and delete the partition's directory. To keep them, stop the leader and run "
            "`millstream partitions elect-leaders %s:%d --unclean`",
            partition,
            offset,
            high_watermark - 1,
            role.leader_id,
            partition.topic,
            partition.index,
        )
    raise LeaderLacksRecords(
        ErrorCode.UNKNOWN_LEADER_EPOCH, f"leader {role.leader_id} lacks records from offset {offset} on"
    )


def restart_at(partition: Partition, offset: int, earlier: EarlierRecords | None = None) -> None:
    """Delete all records and continue at `offset`, where the leader's log starts. Raises StorageError.

    `earlier` describes the records before `offset`, if object storage has them.

    `FollowerRole.on_stored` is called when the deletion is durable."""
    log = partition.log
    if log.log_start_offset == log.log_end_offset:
        logger.info("%s: starting at offset %d, where the leader's records begin", partition, offset)
    elif log.log_end_offset <= offset:
        logger.info("%s: continuing at offset %d; the leader no longer keeps the records before it", partition, offset)
    else:
        logger.warning(
            "%s: deleting all records, and copying from offset %d: this log ends at %d and does not match the leader's",
            partition,
            offset,
            log.log_end_offset,
        )
    if log.config.compact and partition.following is not None:
        log.catch_up_source.begin_catch_up(partition.following.leader_id)
    partition.truncate(FullTruncation(log, offset, earlier, refuses_gaps=partition.may_lose_records))


def truncation_offset(
    log: PartitionLog, leader_epoch: int, leader_end_offset: int, epochs: LeaderEpochs | None = None
) -> int:
    """Return where to truncate `log`, given the leader's point of divergence. `epochs` replace the log's own.

    `leader_epoch` is the leader's largest epoch that is not above the follower's last one, and `leader_end_offset` is
    where it ended on the leader.

    KIP-279: if this log does not have that epoch, truncate at the end of its own next lower epoch. The next fetch
    compares that epoch. So the follower steps back through its history until both logs agree.
    """
    end_offset, epochs = log.log_end_offset, epochs or log.leader_epochs
    epoch, own_end_offset = epochs.end_offset_for(min(leader_epoch, epochs.latest), end_offset)
    if epoch == UNDEFINED:
        return min(leader_end_offset, end_offset)
    if epoch != leader_epoch:
        return min(own_end_offset, end_offset)
    return min(leader_end_offset, own_end_offset, end_offset)


# The result of `diverging_epoch` if the logs do not diverge, as is usual. It is the default object of the response's
# field, so the codec can skip it without a comparison.
NO_DIVERGENCE = PartitionData().diverging_epoch


def diverging_epoch(partition: Partition, last_fetched_epoch: int, fetch_offset: int) -> EpochEndOffset:
    """Return the leader's last epoch and end offset that both logs share, if the reader's last batch is not in this log
    (KIP-595).

    Raises KafkaError OFFSET_OUT_OF_RANGE if the epoch is unknown here.
    """
    if last_fetched_epoch < 0:
        return NO_DIVERGENCE
    log = partition.log
    epoch, end_offset = log.leader_epochs.end_offset_for(last_fetched_epoch, log.log_end_offset)
    if epoch < 0:
        if not partition.mirror or last_fetched_epoch >= partition.leader_epoch:
            message = f"leader epoch {last_fetched_epoch} is unknown to {partition}"
            raise KafkaError(ErrorCode.OFFSET_OUT_OF_RANGE, message)
        # A mirror's log lacks the epoch of its leader. The reader's epoch is older than that one, and was cut off here.
        latest = log.leader_epochs.latest
        epoch, end_offset = latest if latest >= 0 else last_fetched_epoch, log.log_end_offset
    if epoch < last_fetched_epoch or end_offset < fetch_offset:
        return EpochEndOffset(epoch=epoch, end_offset=end_offset)
    return NO_DIVERGENCE


def replica_divergence(partition: Partition, last_fetched_epoch: int, fetch_offset: int) -> EpochEndOffset:
    """Like `diverging_epoch`, for a follower. If it is ahead of this log and sent no epoch, return the end of this log.

    Kafka's follower would ask for the leader's log end offset in this case, and truncate to it.
    """
    found = diverging_epoch(partition, last_fetched_epoch, fetch_offset)
    end_offset = partition.log.journalled_end_offset
    if found.end_offset == -1 and fetch_offset > end_offset:
        return EpochEndOffset(end_offset=end_offset)
    return found
