"""Copies the groups of the source. Their offsets are valid here, because the copies have the offsets of the source."""

from __future__ import annotations

from functools import partial

from millstream.broker.extensions.mirrors.sync.context import MirrorRun
from millstream.broker.extensions.mirrors.sync.group_offsets import GroupCopier
from millstream.broker.extensions.mirrors.sync.group_settings import copy_group_settings
from millstream.broker.extensions.mirrors.sync.steps import on_both
from millstream.broker.metadata import MirrorEventKind, StateKind
from millstream.protocol import TopicPartition


async def sync_group_offsets(run: MirrorRun) -> None:
    if topics := run.source_names(StateKind.OFFSETS):
        await on_both(run, GroupCopier(run.settings, run.skip, topics, was_cut=partial(_was_cut, run)).copy_groups)


async def sync_group_settings(run: MirrorRun) -> None:
    if topics := run.source_names(StateKind.SETTINGS):
        await on_both(run, partial(copy_group_settings, run.settings, topics, run.skip, promoted=run.promoted_names()))


async def sync_share_groups(run: MirrorRun) -> None:
    """Copy the start offsets of share groups, and report records after them that a group has already finished."""
    if topics := run.source_names(StateKind.JOBS):
        await on_both(
            run, GroupCopier(run.settings, run.skip, topics, was_cut=partial(_was_cut, run)).copy_share_groups
        )


def _was_cut(run: MirrorRun, partition: TopicPartition, offset: int) -> bool:
    """Whether a group at this offset was rewound to a cut of the copy, or has read records that were cut off."""
    topic = run.image.topics_by_name.get(partition[0])
    mirrored = None if topic is None else run.image.mirror_topics.get(topic.topic_id)
    events = () if mirrored is None else mirrored.partition(partition[1]).events
    return any(event.kind == MirrorEventKind.CUT and event.offset <= offset <= event.end_offset for event in events)
