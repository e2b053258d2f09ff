"""Committed offsets expire after `offsets.retention.minutes` (KIP-211), and are deleted with their topic."""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.groups.group import Group
from millstream.broker.groups.offset_store import OffsetStore
from millstream.broker.groups.records import NO_EXPIRY, CommittedOffset, DeletedOffset, GroupLogRecord
from millstream.broker.metadata import TopicImage
from millstream.broker.platform.clock import Dated
from millstream.protocol.primitives import ZERO_UUID


def expired_records(
    group: Group, offsets: OffsetStore, *, now_ms: int, retention_ms: int, dated: Dated
) -> list[GroupLogRecord]:
    """Tombstones for the expired offsets of a group, and for the group itself if it is empty and no offsets remain.

    An offset stays while a transaction is replacing it."""
    records: list[GroupLogRecord] = []
    unstable = offsets.unstable_partitions(group.group_id)
    all_expired = not unstable
    for topic, partitions in offsets.of_group(group.group_id).items():
        may_expire = group.may_expire_offsets_of(topic)
        for partition, committed in partitions.items():
            is_expired = may_expire and _is_expired(group, committed, now_ms, retention_ms, dated)
            if is_expired and (topic, partition) not in unstable:
                records.append(DeletedOffset(group.group_id, topic, partition))
            else:
                all_expired = False
    if all_expired and group.is_disposable:
        records += group.tombstones()
    return records


def _is_expired(group: Group, committed: CommittedOffset, now_ms: int, retention_ms: int, dated: Dated) -> bool:
    if committed.expire_timestamp_ms != NO_EXPIRY:
        requested_ms = committed.expire_timestamp_ms - committed.commit_timestamp_ms
        return now_ms - dated(committed.commit_timestamp_ms) >= requested_ms
    # Retention starts when the last member leaves the group. It starts with the commit if the group never had members,
    # or if an old record does not contain that time.
    started_ms = committed.commit_timestamp_ms if group.empty_since_ms is None else group.empty_since_ms
    return now_ms - dated(started_ms) >= retention_ms


def deleted_topic_records(offsets: OffsetStore, topics: Mapping[str, bytes]) -> list[GroupLogRecord]:
    """Tombstones for the offsets of deleted topics. `topics` maps their names to their ids.

    Offsets with another topic id belong to a new topic with the same name.
    """
    records: list[GroupLogRecord] = [
        DeletedOffset(group_id, topic, partition)
        for group_id, topic, partition, committed in offsets.of_topics(topics.keys())
        if committed.topic_id in (ZERO_UUID, topics[topic])
    ]
    records += [DeletedOffset(*unstable) for unstable in offsets.unstable_of(topics)]
    return records


def orphaned_records(offsets: OffsetStore, existing: Mapping[str, TopicImage]) -> list[GroupLogRecord]:
    """Tombstones for offsets whose topic no longer exists, or was replaced by another topic with the same name."""
    return [
        DeletedOffset(group_id, topic, partition)
        for group_id, topic, partition, committed in offsets.of_topics(offsets.topics())
        if topic not in existing or committed.topic_id not in (ZERO_UUID, existing[topic].topic_id)
    ]
