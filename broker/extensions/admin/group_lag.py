"""Committed offsets and lag of the groups that this node coordinates. `share_lag` adds those of share groups.

The end of each partition is read after its committed offset. The lag is therefore never too low, and never negative.

A group reads all partitions of the topics that it has an offset of, or that its members subscribe to.
`client/lags.py` says what its lag in each of them is.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace

from millstream.broker.client.lags import lag_between
from millstream.broker.event_loop.slices import Steps
from millstream.broker.groups import GroupCoordinator
from millstream.broker.metadata import RESOURCE_GROUP, MetadataImage
from millstream.protocol import TopicPartition
from millstream.protocol.messages.groups import SHARE_PROTOCOL

# The most partitions without a committed offset that get a lag, in all groups together. There could be millions if many
# groups each commit one offset in a topic with many partitions.
UNCOMMITTED_MAX = 200_000


@dataclass(frozen=True, slots=True)
class GroupOffsets:
    group_id: str
    members: int
    committed: dict[TopicPartition, int]
    is_shared: bool = False
    # Only for share groups, which finish records in any order: the number of unfinished records of each partition. For
    # these groups, `committed` has the offset of the first unfinished record.
    unfinished: Mapping[TopicPartition, int] = field(default_factory=dict)
    # The topics that its members read.
    subscribed: Set[str] = frozenset()
    # The partitions without a committed offset, each with the offset from which its lag counts. None if it is unknown.
    uncommitted: Mapping[TopicPartition, int | None] = field(default_factory=dict)

    def positions(self) -> Iterator[tuple[TopicPartition, int]]:
        """The offset from which the lag of each partition counts, where it is known."""
        yield from self.committed.items()
        for key, offset in self.uncommitted.items():
            if offset is not None:
                yield key, offset

    def lags(self, ends: Mapping[TopicPartition, int]) -> Iterator[tuple[TopicPartition, int]]:
        """Yields each partition with its lag in records. Skips partitions whose end offset is not in `ends`."""
        for key, offset in self.positions():
            end = ends.get(key)
            if end is not None:
                yield key, self.unfinished.get(key, lag_between(offset, end))


def committed_offsets(groups: GroupCoordinator) -> Steps[list[GroupOffsets]]:
    """The committed offsets of the groups that this node coordinates. Yields after each group."""
    found = []
    for group, offsets in groups.groups_with_offsets():
        committed = {
            (topic, index): each.offset for topic, partitions in offsets.items() for index, each in partitions.items()
        }
        is_shared, subscribed = group.group_type == SHARE_PROTOCOL, group.known_subscriptions()
        found.append(GroupOffsets(group.group_id, len(group.members), committed, is_shared, subscribed=subscribed))
        yield
    return found


def with_uncommitted(groups: Sequence[GroupOffsets], image: MetadataImage) -> Steps[list[GroupOffsets]]:
    """The groups, with `uncommitted` filled: the partitions of their topics that have no committed offset.

    Share groups are returned unchanged, because they already have all partitions."""
    found, count = [], 0
    for group in groups:
        if group.is_shared:
            found.append(group)
            continue
        names = set(group.subscribed)
        for name, _ in group.committed:
            names.add(name)
            yield
        uncommitted: dict[TopicPartition, int | None] = {}
        for name in sorted(names):
            topic = image.topic(name)
            for index in range(0 if topic is None else len(topic.partitions)):
                if count >= UNCOMMITTED_MAX:
                    break
                if (name, index) not in group.committed:
                    uncommitted[name, index] = None
                    count += 1
                yield
        found.append(replace(group, uncommitted=uncommitted) if uncommitted else group)
    return found


def with_starts(
    groups: Sequence[GroupOffsets], starts: Mapping[TopicPartition, int], image: MetadataImage
) -> Steps[list[GroupOffsets]]:
    """Returns the groups with the log start offsets, `starts`, as the values of `uncommitted`.

    In a partition without a committed offset, the lag then counts from the first record."""
    found = []
    for group in groups:
        if not group.uncommitted or (group.is_shared and not _begins_at_first_record(group.group_id, image)):
            found.append(group)
            continue
        uncommitted = {}
        for key in group.uncommitted:
            uncommitted[key] = starts.get(key)
            yield
        found.append(replace(group, uncommitted=uncommitted))
    return found


def _begins_at_first_record(share_group: str, image: MetadataImage) -> bool:
    return image.resource_configs(RESOURCE_GROUP, share_group).get("share.auto.offset.reset", "").strip() == "earliest"
