"""Copies the committed offsets of groups from one cluster to another, and where share groups begin.

A group keeps its offsets at the target if it has members there, or has read further there than at the source.

There is one exception to the second case. If the group has read up to a truncation of the copy, it gets the source's
offset. The results that it wrote for the records in between may have been truncated, too.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ignoring
from millstream.broker.client.groups import list_groups
from millstream.broker.client.offsets import (
    HAS_MEMBERS,
    CommittedOffset,
    commit_each,
    committed_in_full,
    end_offsets,
)
from millstream.broker.client.share_groups import SharePosition, set_start_offsets, share_offsets, share_positions
from millstream.broker.extensions.mirrors.sync.remarks import Skip
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.groups import SHARE_PROTOCOL

FINISHED_JOBS = "finished jobs"
# The kind under which the status reports that the offsets of a group could not be read or committed.
ONE_GROUP = "offsets of the group"
KEEPS_OWN = "it has members at the copy, so it keeps its offsets. To copy the offsets, stop these members"


def why_repeated(position: SharePosition) -> str:
    if position.finished is None:
        return f"the source does not say whether the group has finished records after offset {position.start}"
    return (
        f"the group has finished {position.finished} records after offset {position.start}, and the source does not "
        "say which. The copy delivers them again. To avoid that, let the workers finish all jobs before the move"
    )


def _never(partition: TopicPartition, offset: int) -> bool:
    return False


def _same(partition: TopicPartition, offset: int) -> int | None:
    return offset


@dataclass(slots=True)
class GroupCopier:
    """Copies the offsets of groups from one cluster to another.

    `topics` has the names at the source. `translate` maps an offset of the source to that of the same record at the
    target, or to None if the partition is not copied yet. `was_cut` says whether a truncation of a target
    partition has reached an offset."""

    settings: MirrorSettings
    skip: Skip
    topics: set[str]
    translate: Callable[[TopicPartition, int], int | None] = _same
    was_cut: Callable[[TopicPartition, int], bool] = _never
    # The end offsets of the partitions at the target. None for a partition without a leader.
    _ends: dict[TopicPartition, int | None] = field(default_factory=dict)

    def copy_groups(self, source: Client, target: Client) -> None:
        self._copy_each(self._copy_group, source, target, is_share=False)

    def copy_share_groups(self, source: Client, target: Client) -> None:
        self._copy_each(self._copy_share_group, source, target, is_share=True)

    def _copy_each(
        self, copy: Callable[[str, Client, Client], None], source: Client, target: Client, *, is_share: bool
    ) -> None:
        for group in list_groups(source):
            # Older clusters report no group type. They have no share groups, so their groups count as ordinary.
            if (
                self.settings.includes_group(group.group_id)
                and (group.group_type.lower() == SHARE_PROTOCOL) == is_share
            ):
                try:
                    copy(group.group_id, source, target)
                except KafkaError as error:
                    if error.code in HAS_MEMBERS:
                        self.skip("group", group.group_id, KEEPS_OWN)
                    else:
                        self.skip(ONE_GROUP, group.group_id, str(error))

    def _copy_group(self, group: str, source: Client, target: Client) -> None:
        found = committed_in_full(source, group).items()
        offsets = {self.settings.at_target(one): committed for one, committed in found if one[0] in self.topics}
        if not offsets:
            return
        known = {one: each.offset for one, each in committed_in_full(target, group).items()}
        wanted = {one: committed.offset for one, committed in offsets.items()}
        changes = {}
        for one, offset in self._forward(group, wanted, known, target).items():
            committed = offsets[one]
            # A committed leader epoch describes the record before the offset, so it is only valid for an unchanged
            # offset.
            epoch = committed.leader_epoch if offset == committed.offset and self.translate is _same else -1
            changes[one] = CommittedOffset(offset, epoch, committed.metadata)
        if changes:
            commit_each(target, group, changes)

    def _copy_share_group(self, group: str, source: Client, target: Client) -> None:
        offsets = {}
        for one, position in share_positions(source, group, self.topics).items():
            offsets[self.settings.at_target(one)] = position.start
            if position.finished != 0:
                self.skip(FINISHED_JOBS, "of {} in {}-{}".format(group, *one), why_repeated(position))
        if not offsets:
            return
        known = {}
        with ignoring(ErrorCode.GROUP_ID_NOT_FOUND):
            known = {one: each.start for one, each in share_offsets(target, group).items() if each.start is not None}
        if changes := self._forward(group, offsets, known, target):
            set_start_offsets(target, group, changes)

    def _forward(
        self, group: str, offsets: Mapping[TopicPartition, int], known: Mapping[TopicPartition, int], target: Client
    ) -> dict[TopicPartition, int]:
        """The offsets to commit at the target: those that move the group forward, capped at the end of the copy.

        `offsets` has the group's offsets at the source, and `known` those at the target. Both are keyed by the target's
        partitions."""
        if new := [one for one in offsets if one not in self._ends]:
            led = target.with_leader(new)
            ends = end_offsets(target, set(led).difference(target.unreachable(led)))
            self._ends.update((one, ends.get(one)) for one in new)
        changes = {}
        for one, offset in offsets.items():
            translated = self.translate(self.settings.at_source(one), offset)
            if translated is None:
                continue
            end, here = self._ends[one], known.get(one, -1)
            if here > translated and self.was_cut(one, here):
                here = -1
            name = "{} in {}-{}".format(group, *one)
            if end is None:
                self.skip("offset", name, "the partition has no leader at the copy. It is copied later")
                continue
            if here > translated:
                ahead = f"it has read up to {here} at the copy, and up to {translated} at the source"
                self.skip("offset", name, f"{ahead}. To move it back, use `millstream groups reset-offsets`")
            elif translated > end:
                self.skip(
                    "offset", name, f"it is {translated}, and records are only copied up to {end}. It is copied later"
                )
            if min(translated, end) > here:
                changes[one] = min(translated, end)
        return changes
