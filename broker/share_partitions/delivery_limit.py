"""`share.delivery.count.limit`: when a record is given up, and how records that keep coming back are delivered."""

from __future__ import annotations

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.share_coordinator.state_batches import RecordState
from millstream.broker.share_partitions.record_ranges import RecordRange, Span

# Records that were released this often are delivered in small groups, because one of them may crash its consumers.
SUSPECT_COUNT_MIN = 2


def suspect_count(config: GroupConfig) -> int:
    """The delivery count from which records are suspected of crashing consumers, and delivered in small groups."""
    return max(SUSPECT_COUNT_MIN, (config.share_delivery_count_limit + 1) // 2)


def state_after_release(records: RecordRange, config: GroupConfig) -> RecordState:
    is_last = records.delivery_count >= config.share_delivery_count_limit
    return state_when_given_up(config) if is_last else RecordState.AVAILABLE


def state_when_given_up(config: GroupConfig) -> RecordState:
    """The next state of records that are not delivered any more, although nobody has accepted them."""
    return RecordState.ARCHIVING if config.errors_deadletterqueue_topic_name else RecordState.ARCHIVED


def suspect_size(delivery_count: int, batch: Span, config: GroupConfig) -> int:
    """How many records to deliver together: half of a batch, then a quarter, and single ones at the last attempt."""
    if delivery_count >= config.share_delivery_count_limit - 1:
        return 1
    return max(1, (batch.last - batch.first + 1) >> (delivery_count - suspect_count(config) + 1))
