"""Resets the offsets of a group, and deletes a group or its offsets, each with its effect."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from http import HTTPStatus
from typing import Annotated, TypeVar

import msgspec

from millstream.broker.client.offsets import found_or_end, nearest_offset
from millstream.broker.extensions.console.confirmation import Effect, Unchanged, confirm, is_from_page, require_name
from millstream.broker.extensions.console.gateway.visitor import Visitor, check
from millstream.broker.extensions.console.groups.group_views import GroupView
from millstream.broker.extensions.console.groups.share_offsets import ALTER_OFFSETS_VERSION, alter_request
from millstream.broker.extensions.console.messages.topic_client import TopicClient
from millstream.broker.extensions.console.parameters import OFFSET_MAX
from millstream.broker.extensions.console.rendering.html import Html, element, join
from millstream.broker.extensions.console.rendering.layout import NONE, at_least, number, table
from millstream.broker.extensions.console.topics.topic_actions import INT32_MAX
from millstream.broker.metadata import name_some
from millstream.broker.network import PeerUnreachable
from millstream.broker.network.http import HttpError
from millstream.broker.security import READ_TOPIC
from millstream.broker.text import count_text
from millstream.protocol import Request, Response
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.committed_offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
    OffsetDeleteResponse,
)
from millstream.protocol.messages.groups import SHARE_PROTOCOL, DeleteGroupsRequest, DeleteGroupsResponse
from millstream.protocol.messages.list_offsets import EARLIEST, LATEST
from millstream.protocol.messages.share_groups import (
    AlterShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequestTopic,
    DeleteShareGroupOffsetsResponse,
)

# The last version that identifies topics by name.
OFFSET_COMMIT_VERSION = 9
DELETE_GROUPS_VERSION = 2
DELETE_OFFSETS_VERSION = 0
TIMEOUT_MS = 5_000
# The most rows in each table of a group's partitions or members.
ROWS_MAX = 200

Partition = Annotated[int, msgspec.Meta(ge=0, le=INT32_MAX)]
Offset = Annotated[int, msgspec.Meta(ge=0, le=OFFSET_MAX)]
R = TypeVar("R", bound=Response)


class Target(StrEnum):
    """Where the group continues."""

    EARLIEST = "earliest"
    LATEST = "latest"
    TIME = "time"
    OFFSET = "offset"


@dataclass(frozen=True, slots=True)
class NewOffset:
    """The group's offset in one partition before and after a reset. `first` is the start offset of the partition."""

    topic: str
    partition: int
    before: int | None
    after: int
    first: int

    @property
    def step(self) -> int:
        """The offsets that are skipped, or if negative, read again. Without an offset, the group has read nothing."""
        return max(self.after, self.first) - max(self.before or 0, self.first)


@dataclass(frozen=True, slots=True)
class ResetPlan:
    """The preview of a group's new offsets. `notes` say which partitions are missing, and why."""

    group: str
    offsets: list[NewOffset]
    notes: list[str]


async def plan_reset(
    visitor: Visitor, group: GroupView, topics: Iterable[str], target: Target, value: int
) -> ResetPlan:
    """The new offsets for `topics`. `value` is the time in milliseconds or the offset, if `target` needs one."""
    committed = {(each.topic, each.partition): each.committed_offset for each in group.partitions}
    offsets: list[NewOffset] = []
    notes: list[str] = []
    for name in topics:
        topic = visitor.view.topic(name, READ_TOPIC)
        if topic is None:
            notes.append(f"Topic {name} no longer exists.")
            continue
        client = TopicClient(topic, visitor.connect)
        try:
            starts = await client.offsets(range(len(topic.partitions)), EARLIEST)
            ends = await client.offsets(starts, LATEST)
            at_time = await client.offsets(ends, value) if target is Target.TIME else {}
        finally:
            client.close()
        notes += client.notes
        for partition, end in sorted(ends.items()):
            if target is Target.TIME and partition not in at_time:
                continue  # the search has failed, and at the end the group would skip records
            wanted = {
                Target.EARLIEST: starts[partition],
                Target.LATEST: end,
                Target.TIME: found_or_end(at_time.get(partition, -1), end),
                Target.OFFSET: value,
            }[target]
            after = nearest_offset(wanted, starts[partition], end)
            offsets.append(NewOffset(name, partition, committed.get((name, partition)), after, starts[partition]))
    return ResetPlan(group.group, offsets, notes)


async def reset(visitor: Visitor, group: GroupView, form: Mapping[str, str]) -> None:
    """Commit the offsets of a plan. The field `offsets` is JSON: {"orders": {"0": 120, "1": 99}}."""
    try:
        wanted = msgspec.json.decode(form.get("offsets", ""), type=dict[str, dict[Partition, Offset]])
    except msgspec.DecodeError as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, f'offsets must look like {{"orders": {{"0": 120}}}}: {error}') from None
    _require_no_members(group)
    if is_from_page(form):
        present = await plan_reset(visitor, group, wanted, Target.EARLIEST, 0)
        planned = [
            replace(each, after=wanted[each.topic][each.partition])
            for each in present.offsets
            if each.partition in wanted[each.topic]
        ]
        if len(planned) < sum(map(len, wanted.values())):
            reason = f"nothing has changed, because the effect on some partitions is unknown. {' '.join(present.notes)}"
            raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, reason.strip())
        confirm(form, reset_effect(replace(present, offsets=planned), group))
        if all(each.before == each.after for each in planned):
            raise Unchanged("the group has these offsets already")
    if group.group_type == SHARE_PROTOCOL:
        altered = await _send(
            visitor, group, alter_request(group.group, wanted), AlterShareGroupOffsetsResponse, ALTER_OFFSETS_VERSION
        )
        check(altered)
        for altered_topic in altered.responses:
            for each in altered_topic.partitions:
                check(each)
        return
    topics = []
    for name, partitions in wanted.items():
        offsets = [
            OffsetCommitRequestPartition(partition_index=partition, committed_offset=offset)
            for partition, offset in partitions.items()
        ]
        topics.append(OffsetCommitRequestTopic(name=name, partitions=offsets))
    request = OffsetCommitRequest(group_id=group.group, topics=topics)
    response = await _send(visitor, group, request, OffsetCommitResponse, OFFSET_COMMIT_VERSION)
    for topic in response.topics:
        for partition in topic.partitions:
            check(partition)


def reset_effect(plan: ResetPlan, group: GroupView) -> Effect:
    skipped = sum(each.step for each in plan.offsets if each.step > 0)
    repeated = -sum(each.step for each in plan.offsets if each.step < 0)
    totals = {"skips the messages of {}.": skipped, "reads the messages of {} again.": repeated}
    counts = [f"The group {text.format(count_text(count, 'offset'))}" for text, count in totals.items() if count]
    rows = [(each.topic, each.partition, *_offset_cells(each)) for each in plan.offsets[:ROWS_MAX]]
    return Effect(
        title=f"Change the offsets of {group.group}",
        button="Change the offsets",
        losses=["The group loses its present offsets.", *_redrive_loss(group)] if counts else [],
        basis=[(each.topic, each.partition, each.before, each.after) for each in plan.offsets],
        counts=counts or ["No message is skipped or read again." if rows else "No offset can be changed."],
        amount=skipped + repeated,
        notes=plan.notes,
        details=join(
            table(("Topic", "#Partition", "#Now", "#New", "What happens"), rows),
            rest_line(len(plan.offsets), "first partitions"),
        ),
    )


def _offset_cells(each: NewOffset) -> tuple[str, str, str]:
    effect = f"{count_text(abs(each.step), 'offset')} {'skipped' if each.step > 0 else 'read again'}"
    return "none" if each.before is None else number(each.before), number(each.after), effect if each.step else NONE


def rest_line(count: int, what: str) -> Html | None:
    return element("p", f"The {ROWS_MAX} {what}, of {count:,}.", class_="quiet") if count > ROWS_MAX else None


def _require_no_members(group: GroupView) -> None:
    if group.members:
        members = count_text(len(group.members), "member")
        raise HttpError(HTTPStatus.CONFLICT, f"group {group.group} has {members}. Stop them first")


def _redrive_loss(group: GroupView) -> list[str]:
    loss = (
        f"The queue {group.redrive_of} then lists the jobs that were given back as failed, and a redrive repeats them."
    )
    return [loss] if group.redrive_of else []


def _removal_effect(group: GroupView, topic: str = "") -> Effect:
    """The effect of deleting the offsets of a topic, or the whole group."""
    partitions = [each for each in group.partitions if topic in ("", each.topic)]
    unfinished = sum(each.lag or 0 for each in partitions)
    lag = at_least(unfinished, is_complete=group.lag is not None)
    names = name_some(sorted({each.topic for each in partitions}))
    if group.group_type == SHARE_PROTOCOL:
        loss = f"The queue loses its progress in {names}. New workers begin where share.auto.offset.reset says"
        count = f"Unfinished jobs, counted in offsets: {lag}."
    else:
        loss = f"The group loses its offsets in {names}. New consumers begin where auto.offset.reset says"
        count = f"Offsets that it has not read: {lag}."
    losses = _redrive_loss(group) or [f"{loss}. By default, they skip all that is not finished."]
    return Effect(
        title=f"Forget {topic} in {group.group}" if topic else f"Delete the group {group.group}",
        button="Forget the topic" if topic else "Delete",
        losses=losses if partitions else ["No offsets of the group were found."],
        counts=[] if group.redrive_of else [count],
        amount=0 if group.redrive_of else unfinished,
        name="" if topic else group.group,
    )


async def delete_group(visitor: Visitor, group: GroupView, form: Mapping[str, str]) -> None:
    if is_from_page(form):
        _require_no_members(group)
        confirm(form, _removal_effect(group))
    require_name(form, group.group)
    request = DeleteGroupsRequest(groups_names=[group.group])
    response = await _send(visitor, group, request, DeleteGroupsResponse, DELETE_GROUPS_VERSION)
    check(response.results[0])


async def forget_topic(visitor: Visitor, group: GroupView, form: Mapping[str, str]) -> None:
    """Delete the group's offsets of the `topic`. Raises HttpError."""
    name = form.get("topic", "")
    offsets = [each.partition for each in group.partitions if each.topic == name and each.committed_offset is not None]
    if not offsets:
        reason = f"group {group.group} has no offsets of a topic {name}, so nothing has changed"
        raise HttpError(HTTPStatus.BAD_REQUEST, reason)
    if is_from_page(form):
        confirm(form, _removal_effect(group, name))
    if group.group_type == SHARE_PROTOCOL:
        shared = DeleteShareGroupOffsetsRequest(
            group_id=group.group, topics=[DeleteShareGroupOffsetsRequestTopic(topic_name=name)]
        )
        answer = await _send(visitor, group, shared, DeleteShareGroupOffsetsResponse, DELETE_OFFSETS_VERSION)
        check(answer)
        for each in answer.responses:
            check(each)
        return
    partitions = [OffsetDeleteRequestPartition(partition_index=partition) for partition in offsets]
    request = OffsetDeleteRequest(
        group_id=group.group, topics=[OffsetDeleteRequestTopic(name=name, partitions=partitions)]
    )
    response = await _send(visitor, group, request, OffsetDeleteResponse, DELETE_OFFSETS_VERSION)
    check(response)
    for topic in response.topics:
        for partition in topic.partitions:
            if partition.error_code == ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC:
                reason = f"group {group.group} reads {name} at the moment. Stop its consumers first"
                raise HttpError(HTTPStatus.CONFLICT, reason)
            check(partition)


async def _send(visitor: Visitor, group: GroupView, request: Request, response_type: type[R], version: int) -> R:
    """Ask the group's coordinator."""
    peer = visitor.connect(group.coordinator, "console")
    try:
        return await peer.send(request, response_type, version=version, timeout_ms=TIMEOUT_MS)
    except PeerUnreachable as error:
        reason = f"node {group.coordinator}, which coordinates group {group.group}, did not answer: {error}"
        raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, reason) from None
    finally:
        peer.close()
