"""The groups of all nodes, with their lag in each partition."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from http import HTTPStatus
from itertools import chain

from millstream.broker.client.client import Client
from millstream.broker.client.groups import describe_group
from millstream.broker.client.share_groups import is_paused, offsets_request
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.extensions.admin.group_lag import GroupOffsets
from millstream.broker.extensions.admin.group_metrics import GroupLag, LagReader
from millstream.broker.extensions.admin.share_lag import DESCRIBE_OFFSETS_VERSION, with_offsets
from millstream.broker.extensions.console.gateway.nodes import ask_coordinators, require_listed
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.groups.group_members import HIDDEN, GroupMembers, describe_groups
from millstream.broker.extensions.console.groups.lag_history import LagHistory
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.rendering.layout import at_least
from millstream.broker.handler_support.end_offsets import TIMEOUT_MS
from millstream.broker.health.groups import Cause
from millstream.broker.metadata import CONSUMER_OFFSETS
from millstream.broker.network import PeerConnection
from millstream.broker.network.http import HttpError
from millstream.broker.operations.group_causes import find_causes
from millstream.broker.operations.redrive_progress import redriven_queue
from millstream.broker.security import DESCRIBE_GROUP, DESCRIBE_TOPIC, READ_TOPIC
from millstream.broker.wire.group_history import Event, Recent
from millstream.protocol import TopicPartition
from millstream.protocol.messages.committed_offsets import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
)
from millstream.protocol.messages.groups import SHARE_PROTOCOL, ListGroupsRequest, ListGroupsResponse
from millstream.protocol.messages.share_groups import DescribeShareGroupOffsetsResponse

GROUPS_MAX = 200
# How many groups one OffsetFetch request names. A larger response would take too long to decode.
GROUPS_PER_REQUEST = 10
LAGS_SHOWN = 5
LIST_GROUPS_VERSION = 4
# The last version that identifies topics by name.
OFFSET_FETCH_VERSION = 9


@dataclass(frozen=True, slots=True)
class MemberView:
    """One member of a group.

    `protocol` is the group protocol that the member uses: "classic", "consumer", "share" or "streams"."""

    client_id: str
    host: str
    member_id: str
    protocol: str


@dataclass(frozen=True, slots=True)
class LagView:
    """The lag of a group in one partition.

    `end_offset`, `lag` and `lag_seconds` are None if the leader did not answer, or if the partition was deleted.
    `lag_seconds` is the age of the first message that the group has not committed. `member` reads the partition now.
    `committed_offset` is None if the group has none. Then all messages of the partition count as its lag.

    In a share group, `committed_offset` is the first unfinished message, and `member` is None if several members read
    the partition."""

    topic: str
    partition: int
    committed_offset: int | None
    end_offset: int | None
    lag: int | None
    lag_seconds: float | None
    member: MemberView | None


@dataclass(frozen=True, slots=True)
class GroupView:
    """A group with its members and its lag. `lag_seconds` is the greatest of all partitions.

    Both lags are None if a partition's is unknown. `known_lag` is the sum of the other partitions. `group_type` is
    "classic", "consumer", "share" or "streams". `redrive_of` names a queue, if the group only stores which failed jobs
    of that queue were given back."""

    group: str
    state: str
    coordinator: int
    members: list[MemberView]
    partitions: list[LagView]
    lag: int | None
    known_lag: int
    lag_seconds: float | None
    group_type: str
    redrive_of: str | None
    paused: bool = False


@dataclass(slots=True)
class GroupList:
    """The first `GROUPS_MAX` groups of each node. `notes` say what is missing."""

    groups: list[GroupView] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class GroupCauses:
    """Why a group lags. Its recent `rebalances` and `timeouts` begin with the newest.

    `notes` say what is unknown about the group."""

    notes: Sequence[str] = ()
    causes: Sequence[Cause] = ()
    rebalances: Sequence[Event] = ()
    timeouts: Sequence[Event] = ()


@dataclass(frozen=True, slots=True)
class GroupSummary:
    """A group's number of members and total lag. See `GroupView`."""

    group: str
    members: int
    lag: int | None
    known_lag: int
    lag_seconds: float | None


@dataclass(frozen=True, slots=True)
class HighestLags:
    """The groups that are furthest behind, and then those whose lag is unknown."""

    highest_lags: list[GroupSummary]


@dataclass(frozen=True, slots=True)
class TopicGroups:
    """The groups that read a topic, with their lag there. `notes` say what is missing."""

    groups: list[GroupSummary]
    notes: list[str]


@dataclass(frozen=True, slots=True)
class _Found:
    """A group as its coordinator reports it. Without `has_all_offsets`, the coordinator could not read some."""

    coordinator: int
    described: GroupMembers
    offsets: GroupOffsets
    has_all_offsets: bool
    redrive_of: str | None = None
    is_paused: bool = False

    def is_measured(self, ends: Mapping[TopicPartition, int]) -> bool:
        """Whether the lag of each partition is known."""
        offsets = self.offsets
        has_starts = offsets.is_shared or None not in offsets.uncommitted.values()
        has_ends = offsets.committed.keys() <= ends.keys() and offsets.uncommitted.keys() <= ends.keys()
        return self.has_all_offsets and has_starts and has_ends

    def summary(self, lag: GroupLag, ends: Mapping[TopicPartition, int]) -> GroupSummary:
        total, offsets = lag.records_of_topic.total(), self.offsets
        if not self.is_measured(ends):
            return GroupSummary(offsets.group_id, offsets.members, None, total, None)
        seconds = lag.seconds_max if len(lag.seconds) == len(lag.records) else None
        return GroupSummary(offsets.group_id, offsets.members, total, total, seconds)


class GroupReader:
    """Reads groups from all nodes. `history` has the lags that were read."""

    def __init__(self, slices: Slices, lags: LagReader) -> None:
        self._slices = slices
        self._lags = lags
        self.history = LagHistory()

    async def read(self, visitor: Visitor, text: str) -> GroupList:
        """The groups whose names contain `text`, in any case."""
        notes: list[str] = []
        found, ends = await self._complete(await self._find(visitor, text, None, notes))
        return GroupList(await self._views(visitor, found, ends), notes)

    async def highest_lags(self, visitor: Visitor, notes: list[str]) -> HighestLags:
        """The groups that are furthest behind. Adds to `notes` what is missing."""
        found, ends = await self._complete(await self._find(visitor, "", None, notes))
        behind = await self._slices.run(_furthest_behind(found, ends))
        return HighestLags(await self._summaries(behind, ends))

    async def of_topic(self, visitor: Visitor, topic: str) -> TopicGroups:
        notes = [] if visitor.may(DESCRIBE_GROUP, "*") else ["Groups that you may not describe are not listed."]
        found = await self._find(visitor, "", None, notes)
        readers = await self._slices.run(_readers_of(found, topic))
        return TopicGroups(await self._summaries(*await self._complete(readers)), notes)

    async def find(self, visitor: Visitor, name: str, notes: list[str] | None = None) -> GroupView:
        """One group. Adds to `notes` what is missing. Raises HttpError if it does not exist."""
        visitor.require(DESCRIBE_GROUP, name)
        notes = [] if notes is None else notes
        found = await self._find(visitor, "", name, notes)
        if not found and notes:
            raise HttpError(
                HTTPStatus.SERVICE_UNAVAILABLE, f"it is unknown whether group {name} exists. {' '.join(notes)}"
            )
        if not found:
            raise HttpError(HTTPStatus.NOT_FOUND, f"there is no group {name}")
        [group] = await self._views(visitor, *await self._complete(found[:1]))
        return group

    async def _find(self, visitor: Visitor, text: str, name: str | None, notes: list[str]) -> list[_Found]:
        """The groups of all nodes, or only the group `name`. Raises HttpError if that one is hidden."""
        hidden: set[str] = set()

        async def ask(node_id: int, peer: PeerConnection) -> list[_Found]:
            names = [name] if name is not None else await group_names(visitor, peer, text)
            if len(names) > GROUPS_MAX:
                notes.append(f"Only the first {GROUPS_MAX} of {len(names):,} groups of node {node_id} were read.")
            described = await describe_groups(peer, names[:GROUPS_MAX]) if names else {}
            hidden.update(group for group, about in described.items() if about is HIDDEN)
            shown = {group: about for group, about in described.items() if about is not HIDDEN}
            return await self._with_offsets(visitor, peer, node_id, shown)

        of_nodes = await ask_coordinators(visitor, CONSUMER_OFFSETS, ask, "The groups", notes)
        if name in hidden:
            raise HttpError(HTTPStatus.FORBIDDEN, f"group {name} has topics that you may not describe")
        return sorted((each for found in of_nodes for each in found), key=lambda each: each.offsets.group_id)

    async def _with_offsets(
        self, visitor: Visitor, peer: PeerConnection, node_id: int, described: Mapping[str, GroupMembers]
    ) -> list[_Found]:
        """These groups with their offsets. Leaves out topics that the visitor may not see."""
        queues = [name for name, about in described.items() if about.group_type == SHARE_PROTOCOL]
        found = [await _queue(peer, node_id, name, described[name]) for name in queues]
        names = [name for name, about in described.items() if about.group_type != SHARE_PROTOCOL]
        for start in range(0, len(names), GROUPS_PER_REQUEST):
            wanted = names[start : start + GROUPS_PER_REQUEST]
            offsets = await peer.send(
                OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=name, topics=None) for name in wanted]),
                OffsetFetchResponse,
                version=OFFSET_FETCH_VERSION,
                timeout_ms=TIMEOUT_MS,
                slices=self._slices,
            )
            for group in offsets.groups:
                about = described[group.group_id]
                committed = await self._slices.run(_committed(group))
                # If OffsetFetch failed, leave out the assigned topics. Their partitions would seem to have no offset.
                topics = frozenset() if group.error_code else await self._slices.run(_assigned_topics(visitor, about))
                of_group = GroupOffsets(group.group_id, len(about.members), committed, subscribed=topics)
                marks = [each.partitions[0].metadata or "" for each in group.topics if each.partitions]
                found.append(
                    _Found(node_id, about, of_group, not group.error_code, redriven_queue(group.group_id, marks))
                )
        return found

    async def _complete(self, found: Sequence[_Found]) -> tuple[list[_Found], dict[TopicPartition, int]]:
        """Add to each group its partitions that have no committed offset. Also returns the partitions' end offsets."""
        groups, ends = await self._lags.complete([each.offsets for each in found])
        return [replace(each, offsets=offsets) for each, offsets in zip(found, groups, strict=True)], ends

    async def _summaries(self, found: Sequence[_Found], ends: Mapping[TopicPartition, int]) -> list[GroupSummary]:
        lags = await self._lags.measure([each.offsets for each in found], ends)
        return [each.summary(lag, ends) for each, lag in zip(found, lags, strict=True)]

    async def _views(
        self, visitor: Visitor, found: Sequence[_Found], ends: Mapping[TopicPartition, int]
    ) -> list[GroupView]:
        lags = await self._lags.measure([each.offsets for each in found], ends)
        views = []
        for each, lag in zip(found, lags, strict=True):
            view = await self._slices.run(_view(each, lag, ends))
            self.history.add(visitor.principal, view.group, view.lag, view.lag_seconds)
            views.append(view)
        return views


async def group_causes(visitor: Visitor, group: GroupView, notes: Sequence[str]) -> GroupCauses:
    """Only leaders that have just reported a lag are asked, so one that hangs hides no other cause."""
    positions = {(each.topic, each.partition): each.committed_offset for each in group.partitions}
    lagging = [(each.topic, each.partition) for each in group.partitions if each.lag]
    readable = {topic for topic in {topic for topic, _ in lagging} if visitor.may(READ_TOPIC, topic)}
    find = partial(find_causes, is_paused=group.paused, may_read=readable.__contains__, refusal=HttpError)

    def explain(client: Client) -> GroupCauses:
        described = describe_group(client, group.group)
        recent = described.recent or Recent()
        return GroupCauses(notes, find(client, described, positions, lagging), recent.rebalances, recent.timeouts)

    try:
        return await run_operation(visitor, explain, TIMEOUT_MS / 1000)
    except HttpError as error:
        return GroupCauses([*notes, f"The causes of the lag are unknown: {error}."])


def lag_text(group: GroupView | GroupSummary) -> str:
    return at_least(group.known_lag, is_complete=group.lag is not None)


async def group_names(visitor: Visitor, peer: PeerConnection, text: str = "") -> list[str]:
    """The groups of a node whose names contain `text`, in any case."""
    response = await peer.send(
        ListGroupsRequest(), ListGroupsResponse, version=LIST_GROUPS_VERSION, timeout_ms=TIMEOUT_MS
    )
    require_listed(response.error_code)
    # A user who may describe the cluster gets the names of all groups, but could not open their pages.
    groups = await visitor.permitted(response.groups, DESCRIBE_GROUP, "group_id")
    return sorted(group.group_id for group in groups if text.lower() in group.group_id.lower())


async def _queue(peer: PeerConnection, node_id: int, name: str, about: GroupMembers) -> _Found:
    response = await peer.send(
        offsets_request([name]),
        DescribeShareGroupOffsetsResponse,
        version=DESCRIBE_OFFSETS_VERSION,
        timeout_ms=TIMEOUT_MS,
    )
    [group] = response.groups
    has_failed = group.error_code or any(each.error_code for topic in group.topics for each in topic.partitions)
    offsets = with_offsets(GroupOffsets(name, len(about.members), {}, is_shared=True), group.topics)
    return _Found(node_id, about, offsets, not has_failed, is_paused=is_paused(response))


def _committed(group: OffsetFetchResponseGroup) -> Steps[dict[TopicPartition, int]]:
    committed = {}
    for topic in group.topics:
        for partition in topic.partitions:
            if partition.committed_offset >= 0:
                committed[topic.name, partition.partition_index] = partition.committed_offset
            yield
    return committed


def _assigned_topics(visitor: Visitor, group: GroupMembers) -> Steps[frozenset[str]]:
    topics = set()
    for member in group.members:
        topics |= {topic for topic, _ in member.assignment}
        yield
    visible = []
    for topic in topics:
        if visitor.may(DESCRIBE_TOPIC, topic):
            visible.append(topic)
        yield
    return frozenset(visible)


def _readers_of(found: Sequence[_Found], topic: str) -> Steps[list[_Found]]:
    """The groups that read the topic, without their other topics."""
    groups = []
    for each in found:
        committed = {}
        for key, offset in each.offsets.committed.items():
            if key[0] == topic:
                committed[key] = offset
            yield
        uncommitted = {key: offset for key, offset in each.offsets.uncommitted.items() if key[0] == topic}
        subscribed = each.offsets.subscribed & {topic}
        if (committed or uncommitted or subscribed) and not each.redrive_of:
            offsets = replace(each.offsets, committed=committed, uncommitted=uncommitted, subscribed=subscribed)
            groups.append(replace(each, offsets=offsets))
    return groups


def _furthest_behind(found: Sequence[_Found], ends: Mapping[TopicPartition, int]) -> Steps[list[_Found]]:
    behind = []
    for each in found:
        total = 0
        for _, lag in each.offsets.lags(ends):
            total += lag
            yield
        if (total or not each.is_measured(ends)) and not each.redrive_of:
            behind.append((total, each))
    behind.sort(key=lambda pair: pair[0], reverse=True)
    return [each for _, each in behind[:LAGS_SHOWN]]


def _view(found: _Found, lag: GroupLag, ends: Mapping[TopicPartition, int]) -> Steps[GroupView]:
    members = []
    readers: dict[TopicPartition, MemberView] = {}
    readers_of: Counter[TopicPartition] = Counter()
    for each in found.described.members:
        members.append(MemberView(each.client_id, each.host.removeprefix("/"), each.member_id, each.protocol))
        readers |= dict.fromkeys(each.assignment, members[-1])
        readers_of.update(each.assignment)
        yield
    partitions = []
    for key in chain(found.offsets.committed, found.offsets.uncommitted):
        yield
        offset = found.offsets.committed.get(key)
        if offset is None and lag.records.get(key) == 0 and key not in readers:
            continue
        partitions.append(
            LagView(
                topic=key[0],
                partition=key[1],
                committed_offset=offset,
                end_offset=ends.get(key),
                lag=lag.records.get(key),
                lag_seconds=lag.seconds.get(key),
                member=readers[key] if readers_of[key] == 1 else None,
            )
        )
    # The partitions are nearly sorted already, so this sort does not block the event loop for long.
    partitions.sort(key=lambda each: (each.topic, each.partition))
    summary = found.summary(lag, ends)
    return GroupView(
        group=found.offsets.group_id,
        state=found.described.state,
        coordinator=found.coordinator,
        members=members,
        partitions=partitions,
        lag=summary.lag,
        known_lag=summary.known_lag,
        lag_seconds=summary.lag_seconds,
        group_type=found.described.group_type,
        redrive_of=found.redrive_of,
        paused=found.is_paused,
    )
