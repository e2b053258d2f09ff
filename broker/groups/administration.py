"""Lists, describes and deletes groups."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence, Set
from dataclasses import replace
from functools import partial
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, TypeVar

from millstream.broker.coordination import Reply
from millstream.broker.event_loop.slices import Steps
from millstream.broker.groups.classic.group import ClassicGroup, describe
from millstream.broker.groups.classic.leaving import leave
from millstream.broker.groups.common.group import AssignedGroup
from millstream.broker.groups.consumer.assignment import preferred_assignor
from millstream.broker.groups.consumer.group import ConsumerGroup
from millstream.broker.groups.consumer.group import describe as describe_consumer_group
from millstream.broker.groups.group import Group
from millstream.broker.groups.offset_store import OffsetStore
from millstream.broker.groups.records import DeletedOffset, GroupDecision, GroupLogRecord
from millstream.broker.groups.runtime import GroupRuntime
from millstream.broker.groups.shard import GroupShard
from millstream.broker.wire.group_history import CHECKED_OFFSETS_MAX, UNCHANGED_MS_MIN, Recent, Unchanged
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.consumer_groups import DescribedGroup as ConsumerGroupDescription
from millstream.protocol.messages.groups import (
    CONSUMER_PROTOCOL,
    SHARE_PROTOCOL,
    STREAMS_PROTOCOL,
    DeletableGroupResult,
    DescribedGroup,
    LeaveGroupRequest,
    ListedGroup,
    ListGroupsRequest,
    ListGroupsResponse,
    MemberIdentity,
)

if TYPE_CHECKING:
    from millstream.broker.groups.share.heartbeat import ShareGroups
    from millstream.broker.groups.streams.group import StreamsGroup
    from millstream.protocol.messages.share_groups import DescribedGroup as ShareGroupDescription
    from millstream.protocol.messages.streams_groups import DescribedGroup as StreamsGroupDescription

# The most groups that are handled in one event-loop iteration, which keeps the iteration to a few milliseconds.
GROUPS_AT_ONCE = 200

# The type of a group's description, which depends on the group protocol.
D = TypeVar("D")


class GroupAdministration:
    """One method for each API that administrators use."""

    def __init__(self, runtime: GroupRuntime, *, share: Callable[[], ShareGroups]) -> None:
        self._runtime = runtime
        self._share = share

    async def describe_groups(self, group_ids: Sequence[str]) -> list[DescribedGroup]:
        """Describe classic groups (DescribeGroups). Unknown groups have the state Dead and no error."""
        described: list[DescribedGroup] = []
        async for index, of_partition in self._by_partition(group_ids):
            try:
                described += await self._runtime.ask(index, partial(_describe, of_partition))
            except KafkaError as error:
                described += [DescribedGroup(group_id=group_id, error_code=error.code) for group_id in of_partition]
        return described

    async def history_of(self, group_id: str) -> tuple[Recent, Set[str]] | None:
        """The recent events of a group of any protocol. None if the group is not here.

        Also returns the topics that a user must be allowed to describe in order to see its members."""
        try:
            found: tuple[Recent, Set[str]] | None = await self._runtime.ask_about(group_id, partial(_history, group_id))
        except KafkaError:
            return None
        return found

    async def describe_consumer_groups(self, group_ids: Sequence[str]) -> list[ConsumerGroupDescription]:
        """Describe consumer groups (ConsumerGroupDescribe).

        A group that is unknown, or has another protocol, gets GROUP_ID_NOT_FOUND. An empty id is invalid."""

        def describe(group: ConsumerGroup) -> Steps[ConsumerGroupDescription]:
            return describe_consumer_group(group, preferred_assignor(group, self._runtime.broker_config()))

        return await self._describe_copies(CONSUMER_PROTOCOL, group_ids, describe, ConsumerGroupDescription)

    async def describe_share_groups(self, group_ids: Sequence[str]) -> list[ShareGroupDescription]:
        """Describe share groups (ShareGroupDescribe). The errors are those of `describe_consumer_groups`."""
        from millstream.broker.groups.share.group import describe
        from millstream.protocol.messages.share_groups import DescribedGroup

        return await self._describe_copies(SHARE_PROTOCOL, group_ids, describe, DescribedGroup)

    async def describe_streams_groups(self, group_ids: Sequence[str]) -> list[StreamsGroupDescription]:
        """Describe streams groups (StreamsGroupDescribe). The errors are those of `describe_consumer_groups`."""
        from millstream.broker.groups.streams.describe import describe
        from millstream.protocol.messages.streams_groups import DescribedGroup

        def with_assignor(group: StreamsGroup) -> Steps[StreamsGroupDescription]:
            return describe(group, self._runtime.group_configs(group.group_id).streams_assignor_name)

        return await self._describe_copies(STREAMS_PROTOCOL, group_ids, with_assignor, DescribedGroup)

    async def _describe_copies(
        self,
        group_type: str,
        group_ids: Sequence[str],
        describe: Callable[[Any], Steps[D]],
        description: Callable[..., D],
    ) -> list[D]:
        """Describe groups of one protocol, without blocking the event loop for long.

        `describe` runs on a copy of each group, because it pauses for other requests, which may change the group.
        `description` is the class of a group's entry in the response. It is used for groups that have an error."""
        described: list[D] = []
        if "" in group_ids:
            message = "the group id is empty"
            described.append(description(group_id="", error_code=ErrorCode.INVALID_GROUP_ID, error_message=message))
            group_ids = list(filter(None, group_ids))
        async for index, of_partition in self._by_partition(group_ids):
            try:
                groups = await self._runtime.ask(index, partial(_copy, group_type, of_partition))
            except KafkaError as error:
                groups = dict.fromkeys(of_partition, error)
            described += await self._runtime.slices.run(_describe_each(groups, describe, description))
        return described

    async def list_groups(self, request: ListGroupsRequest) -> ListGroupsResponse:
        """The groups that this node coordinates. Returns an error while the list is incomplete, because a partition is
        loading."""
        states = await self._runtime.slices.run(_normalized(request.states_filter))
        types = await self._runtime.slices.run(_normalized(request.types_filter))
        groups: list[ListedGroup] = []
        for index in self._runtime.indexes():
            try:
                groups += await self._runtime.ask(index, partial(_list, states, types))
            except KafkaError as error:
                if error.code is not ErrorCode.NOT_COORDINATOR:
                    return ListGroupsResponse(error_code=error.code)
        return ListGroupsResponse(groups=groups)

    async def remove_all_members(self, group_id: str) -> None:
        """Empty a group of any protocol, for the reset of a test's cluster. Raises KafkaError."""
        await self._runtime.ask_about(group_id, partial(_remove_all_members, group_id))

    async def delete_groups(self, group_ids: Sequence[str]) -> list[DeletableGroupResult]:
        results: list[DeletableGroupResult] = []
        async for index, of_partition in self._by_partition(group_ids):
            try:
                deleted, share_groups = await self._runtime.ask(index, partial(_delete, of_partition))
            except KafkaError as error:
                results += [
                    DeletableGroupResult(group_id=group_id, error_code=error.code, error_message=error.message)
                    for group_id in of_partition
                ]
                continue
            results += deleted
            results += [await self._delete_share_group(group_id) for group_id in share_groups]
        return results

    async def _delete_share_group(self, group_id: str) -> DeletableGroupResult:
        try:
            await self._share().states.delete_group(group_id)
        except KafkaError as error:
            return DeletableGroupResult(group_id=group_id, error_code=error.code, error_message=error.message)
        return DeletableGroupResult(group_id=group_id)

    async def _by_partition(self, group_ids: Sequence[str]) -> AsyncIterator[tuple[int, list[str]]]:
        """Split the group ids by `__consumer_offsets` partition. Yields (partition index, group ids).

        Each item has at most `GROUPS_AT_ONCE` ids. Other requests are served between two items of a partition."""
        by_partition = await self._runtime.slices.run(self._sort(group_ids))
        for index, of_partition in by_partition.items():
            for start in range(0, len(of_partition), GROUPS_AT_ONCE):
                if start:
                    await asyncio.sleep(0)
                yield index, of_partition[start : start + GROUPS_AT_ONCE]

    def _sort(self, group_ids: Sequence[str]) -> Steps[dict[int, list[str]]]:
        by_partition: dict[int, list[str]] = {}
        for group_id in dict.fromkeys(group_ids):
            by_partition.setdefault(self._runtime.partition_of(group_id), []).append(group_id)
            yield
        return by_partition


def _describe_each(
    groups: Mapping[str, Any], describe: Callable[[Any], Steps[D]], description: Callable[..., D]
) -> Steps[list[D]]:
    """Describe the groups in steps. `groups` has a group or a KafkaError for each group id."""
    described = []
    for group_id, group in groups.items():
        if isinstance(group, KafkaError):
            described.append(description(group_id=group_id, error_code=group.code, error_message=group.message))
            yield
        else:
            described.append((yield from describe(group)))
    return described


def _normalized(filters: Sequence[str]) -> Steps[frozenset[str]]:
    normalized: set[str] = set()
    for text in filters:
        normalized.add(text.strip().lower())
        yield
    return frozenset(normalized)


# --- rules -----------------------------------------------------------------------------------------------------------


def _describe(
    group_ids: Sequence[str], shard: GroupShard, decision: GroupDecision, reply: Reply[list[DescribedGroup]]
) -> None:
    """Reply with the descriptions of classic groups. Groups with another protocol are unknown, as in Kafka."""
    groups = {group_id: shard.groups.get(group_id) for group_id in group_ids}
    described = [
        describe(group_id, group if isinstance(group, ClassicGroup) else None) for group_id, group in groups.items()
    ]
    decision.reply(reply, described)


def _history(
    group_id: str, shard: GroupShard, decision: GroupDecision, reply: Reply[tuple[Recent, Set[str]] | None]
) -> None:
    group = shard.groups.get(group_id)
    if group is None:
        decision.reply(reply, None)
        return
    now_ms = decision.now_ms
    if isinstance(group, ClassicGroup):
        recent, topics = group.history.recent(now_ms), frozenset[str]()
    else:
        recent, topics = group.history.recent(now_ms, group.epoch), frozenset(group.topics_of_epoch())
    offsets = chain.from_iterable(each.values() for each in shard.offsets.of_group(group_id).values())
    unchanged = tuple(
        Unchanged(each.topic, each.partition, each.offset, now_ms - each.since_ms)
        for each in islice(offsets, CHECKED_OFFSETS_MAX if group.members or recent.rebalances else 0)
        if now_ms - each.since_ms >= UNCHANGED_MS_MIN
    )
    decision.reply(reply, (replace(recent, unchanged=unchanged), topics))


def _copy(
    group_type: str,
    group_ids: Sequence[str],
    shard: GroupShard,
    decision: GroupDecision,
    reply: Reply[dict[str, AssignedGroup[Any, Any] | KafkaError]],
) -> None:
    """Reply with a copy of each group, by group id. Unknown groups, and groups with another protocol, are errors."""
    found: dict[str, AssignedGroup[Any, Any] | KafkaError] = {}
    for group_id in group_ids:
        group = shard.groups.get(group_id)
        if group is None or isinstance(group, ClassicGroup) or group.group_type != group_type:
            found[group_id] = KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, f"no {group_type} group {group_id!r}")
        else:
            found[group_id] = group.copy()
    decision.reply(reply, found)


def _list(
    states: frozenset[str],
    types: frozenset[str],
    shard: GroupShard,
    decision: GroupDecision,
    reply: Reply[list[ListedGroup]],
) -> None:
    """Reply with the groups of the shard that match the filters.

    The filters of ListGroups (KIP-518, KIP-848) are in lower case. An empty filter accepts every group."""
    listed = [
        ListedGroup(
            group_id=group.group_id,
            protocol_type=group.protocol_type or "",
            group_state=group.state.value,
            group_type=group.group_type,
        )
        for group in shard.groups.values()
        if (not states or group.state.value.lower() in states) and (not types or group.group_type in types)
    ]
    decision.reply(reply, listed)


def _remove_all_members(group_id: str, shard: GroupShard, decision: GroupDecision, reply: Reply[Any]) -> None:
    group = shard.groups.get(group_id)
    if isinstance(group, ClassicGroup):
        members = [MemberIdentity(member_id=each) for each in (*group.pending_members, *group.members)]
        leave(group, LeaveGroupRequest(group_id=group_id, members=members), reply, decision)
        return
    if group is not None and group.members:
        group.remove(list(group.members), shard.group_config(group_id), decision)
    decision.reply(reply, None)


def _delete(
    group_ids: Sequence[str],
    shard: GroupShard,
    decision: GroupDecision,
    reply: Reply[tuple[list[DeletableGroupResult], list[str]]],
) -> None:
    """Delete groups and their offsets.

    Replies with the results, and with the ids of share groups without members. Those are not deleted yet, because their
    share states must be deleted first."""
    results = []
    share_groups = []
    for group_id in group_ids:
        group = shard.groups.get(group_id)
        if group is not None and group.is_empty and not group.is_disposable:
            share_groups.append(group_id)
            continue
        result = DeletableGroupResult(group_id=group_id)
        try:
            decision.records += _deletion_records(group_id, group, shard.offsets)
        except KafkaError as error:
            result.error_code, result.error_message = error.code, error.message
        results.append(result)
    decision.reply(reply, (results, share_groups))


def _deletion_records(group_id: str, group: Group | None, offsets: OffsetStore) -> list[GroupLogRecord]:
    """Tombstones for a group and all its offsets (DeleteGroups). Raises KafkaError if it has members or is unknown."""
    if group is None:
        raise KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, f"no group {group_id!r}")
    if not group.is_empty:
        raise KafkaError(ErrorCode.NON_EMPTY_GROUP, f"{group_id} has members")
    committed = {(topic, index) for topic, partitions in offsets.of_group(group_id).items() for index in partitions}
    records: list[GroupLogRecord] = [
        DeletedOffset(group_id, topic, partition)
        for topic, partition in sorted(committed | offsets.unstable_partitions(group_id))
    ]
    return records + group.tombstones()
