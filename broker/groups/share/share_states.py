"""Creates, replaces and deletes the share states of a group, which say what it has finished in each partition.

The share coordinator stores them, and may be on another node. So a change has three steps: the group writes down which
states will change, the share coordinator changes them, and the group writes down the result. While this happens, no
other request changes the states of the group.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TypeVar
from weakref import WeakValueDictionary

from millstream.broker.coordination import Reply
from millstream.broker.groups.group import Group
from millstream.broker.groups.records import GroupDecision
from millstream.broker.groups.runtime import GroupRuntime
from millstream.broker.groups.shard import GroupShard
from millstream.broker.groups.share.group import ShareGroup
from millstream.broker.share_coordinator import NO_START_OFFSET, ShareStateClient, ShareSummary
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode, KafkaError

logger = logging.getLogger(__name__)

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class _Change:
    """The partitions whose share states will be changed, and the group epoch that new states get."""

    partitions: frozenset[TopicIdPartition]
    epoch: int


class GroupShareStates:
    def __init__(self, runtime: GroupRuntime, client: ShareStateClient) -> None:
        self._runtime = runtime
        self._client = client
        # Held while a request changes the share states of a group.
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def _ask(self, group_id: str, rule: Callable[[ShareGroup, GroupDecision, Reply[T]], None]) -> T:
        """Call `rule` with an existing share group, and return the reply that it gives. Raises GROUP_ID_NOT_FOUND."""
        return await self._runtime.ask_about(
            group_id, lambda shard, decision, reply: rule(find_share_group(shard.groups, group_id), decision, reply)
        )

    def _lock(self, group_id: str) -> asyncio.Lock:
        lock = self._locks.get(group_id)
        if lock is None:
            lock = self._locks[group_id] = asyncio.Lock()
        return lock

    async def summarize(
        self, group_id: str, partitions: Collection[TopicIdPartition] | None
    ) -> Mapping[TopicIdPartition, ShareSummary]:
        """The progress of the group in these partitions, or in all. Leaves out partitions that it has never read.

        Raises KafkaError."""

        def rule(shard: GroupShard, decision: GroupDecision, reply: Reply[frozenset[TopicIdPartition]]) -> None:
            group = shard.groups.get(group_id)
            decision.reply(reply, group.states.initialized if isinstance(group, ShareGroup) else frozenset())

        initialized: frozenset[TopicIdPartition] = await self._runtime.ask_about(group_id, rule)
        chosen = initialized if partitions is None else initialized.intersection(partitions)
        return await self._client.summarize(group_id, chosen) if chosen else {}

    # --- creating and replacing ------------------------------------------------------------------------------------

    async def create_missing(self, group_id: str) -> None:
        """Create the share states of the group's uninitialized partitions.

        The heartbeat that found these partitions has already marked them as initializing."""
        lock = self._lock(group_id)
        if lock.locked():
            # Another request is changing the group's share states, and usually it creates these very states. So only
            # wait for that request. If states are still missing afterwards, the next heartbeat creates them.
            async with lock:
                return

        def rule(
            group: ShareGroup, decision: GroupDecision, reply: Reply[tuple[dict[TopicIdPartition, int], int]]
        ) -> None:
            missing = group.uninitialized()
            # KAFKA-20742: a partition that was added to a topic which the group already reads starts at offset 0, so
            # that its first records are not skipped. Other partitions get NO_START_OFFSET, which leaves the start to
            # share.auto.offset.reset.
            added = group.states.added_later(missing)
            decision.reply(reply, ({each: 0 if each in added else NO_START_OFFSET for each in missing}, group.epoch))

        async with lock:
            start_offsets, epoch = await self._ask(group_id, rule)
            if not start_offsets:
                return
            results = await self._initialize(group_id, start_offsets, epoch)
            # If one partition failed, keep its whole topic uninitialized, to be tried again. Otherwise, the retry could
            # mistake the failed partition for one that was added to the topic later, and start it at offset 0.
            failed = {topic_id for (topic_id, _), code in results.items() if code}
            await self._finish_initializing(group_id, [each for each in results if each[0] not in failed])

    async def create_added(self, group_id: str) -> None:
        """Create share states for partitions that were added to the group's topics.

        This does not wait for a heartbeat, so that the group's lag includes the new partitions even while no member is
        running."""

        def rule(group: ShareGroup, decision: GroupDecision, reply: Reply[None]) -> None:
            topics = group.cluster_topics()
            states = group.states.without_deleted_topics(topics)
            partitions = [
                (one, index) for one, name in states.names.items() for index in range(len(topics[name].partitions))
            ]
            if added := states.added_later(partitions) - states.initializing:
                decision.records.append(group.states_record(states.begin_initializing(added, {})))
            decision.reply(reply, None)

        with suppress(KafkaError):  # after an error, the next heartbeat creates the states
            async with self._lock(group_id):
                await self._ask(group_id, rule)
            await self.create_missing(group_id)

    async def set_start_offsets(
        self, group_id: str, start_offsets: Mapping[TopicIdPartition, int]
    ) -> Mapping[TopicIdPartition, ErrorCode]:
        """Forget the progress in these partitions, and start at the given offsets. Creates the group if necessary.

        The caller has checked that the partitions exist. Raises KafkaError, also if the group has members."""

        def rule(shard: GroupShard, decision: GroupDecision, reply: Reply[_Change]) -> None:
            shard.check_space_for(group_id)
            is_new = group_id not in shard.groups
            group = ShareGroup(group_id, shard.cluster_topics) if is_new else _find_empty(shard.groups, group_id)
            if start_offsets:
                _begin_replacing(group, start_offsets.keys(), decision)
            decision.reply(reply, _Change(frozenset(start_offsets), group.epoch + 1))

        async with self._lock(group_id):
            change: _Change = await self._runtime.ask_about(group_id, rule)
            if not start_offsets:
                return {}
            results = await self._initialize(group_id, start_offsets, change.epoch)
            await self._finish_initializing(group_id, [each for each, code in results.items() if not code])
            return results

    async def _initialize(
        self, group_id: str, start_offsets: Mapping[TopicIdPartition, int], epoch: int
    ) -> Mapping[TopicIdPartition, ErrorCode]:
        results = await self._client.initialize(group_id, start_offsets, epoch)
        if errors := [ErrorCode(code).name for code in results.values() if code]:
            codes = ", ".join(sorted(set(errors)))
            logger.warning("share group %s: %d partitions have no share state yet (%s)", group_id, len(errors), codes)
        return results

    async def _finish_initializing(self, group_id: str, initialized: Collection[TopicIdPartition]) -> None:
        """Record that the share states of these partitions now exist. The next heartbeat assigns the partitions."""

        def rule(group: ShareGroup, decision: GroupDecision, reply: Reply[None]) -> None:
            states = group.states.finish_initializing(initialized)
            if states != group.states:
                decision.records.append(group.states_record(states))
                # Begin a new group epoch, so that the partitions get assigned. Skip this for a small group that is
                # already due for a new assignment, which will include them. The due assignment of a large group may
                # already be in computation without these partitions.
                is_due = group.epoch > group.assignment_epoch and group.size() <= group.size_at_once
                if group.members and not is_due:
                    decision.records.append(group.next_epoch_record(group.metadata_hash))
            decision.reply(reply, None)

        await self._ask(group_id, rule)

    # --- deleting --------------------------------------------------------------------------------------------------

    async def delete(self, group_id: str, topic_ids: Collection[bytes]) -> Mapping[bytes, ErrorCode]:
        """Delete the group's share states for these topics. Returns an error code for each topic that had any.

        Raises KafkaError, also if the group has members."""
        async with self._lock(group_id):
            return await self._delete(group_id, topic_ids)

    async def delete_group(self, group_id: str) -> None:
        """Delete a share group and its share states.

        Raises KafkaError if the group has members, is unknown, or if its share states could not be deleted."""

        def rule(shard: GroupShard, decision: GroupDecision, reply: Reply[None]) -> None:
            decision.records += _find_empty(shard.groups, group_id).tombstones()
            decision.reply(reply, None)

        async with self._lock(group_id):
            for code in (await self._delete(group_id, None)).values():
                if code:
                    raise KafkaError(code, f"the share states of {group_id} could not be deleted: try again")
            await self._runtime.ask_about(group_id, rule)

    async def _delete(self, group_id: str, topic_ids: Collection[bytes] | None) -> Mapping[bytes, ErrorCode]:
        """Delete the share states of these topics, or of all if `topic_ids` is None.

        Returns a result for each topic that had share states."""

        def begin(shard: GroupShard, decision: GroupDecision, reply: Reply[frozenset[TopicIdPartition]]) -> None:
            group = _find_empty(shard.groups, group_id)
            decision.reply(reply, _begin_deleting(group, topic_ids, decision))

        partitions: frozenset[TopicIdPartition] = await self._runtime.ask_about(group_id, begin)
        if not partitions:
            return {}
        results = dict.fromkeys((topic_id for topic_id, _ in partitions), ErrorCode.NONE)
        for (topic_id, _), code in (await self._client.delete(group_id, partitions)).items():
            results[topic_id] = results[topic_id] or code
        deleted = [topic_id for topic_id, code in results.items() if not code]

        def finish(group: ShareGroup, decision: GroupDecision, reply: Reply[None]) -> None:
            states = group.states.without(group.states.deleting.intersection(deleted))
            if states != group.states:
                decision.records.append(group.states_record(states))
            decision.reply(reply, None)

        await self._ask(group_id, finish)
        return results


# --- rules -----------------------------------------------------------------------------------------------------------


def find_share_group(groups: Mapping[str, Group], group_id: str) -> ShareGroup:
    """The share group with this id. Raises GROUP_ID_NOT_FOUND."""
    group = groups.get(group_id)
    if not isinstance(group, ShareGroup):
        raise KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, f"no share group {group_id!r}")
    return group


def _find_empty(groups: Mapping[str, Group], group_id: str) -> ShareGroup:
    """The share group with this id, which must have no members. Raises GROUP_ID_NOT_FOUND or NON_EMPTY_GROUP."""
    group = find_share_group(groups, group_id)
    if not group.is_empty:
        raise KafkaError(ErrorCode.NON_EMPTY_GROUP, f"{group_id} has members: stop its consumers first")
    return group


def _begin_replacing(group: ShareGroup, partitions: Collection[TopicIdPartition], decision: GroupDecision) -> None:
    topics = group.cluster_topics()
    ids = {topic_id for topic_id, _ in partitions}
    names = {topic.topic_id: name for name, topic in topics.items() if topic.topic_id in ids}
    decision.records += [
        group.states_record(group.states.without_deleted_topics(topics).begin_initializing(partitions, names)),
        # The new share states get this higher epoch. Partition leaders that have loaded an old state can then no longer
        # write it.
        group.next_epoch_record(group.metadata_hash),
    ]


def _begin_deleting(
    group: ShareGroup, topic_ids: Collection[bytes] | None, decision: GroupDecision
) -> frozenset[TopicIdPartition]:
    """Record that the share states of these topics are being deleted, and return the topics' partitions.

    `topic_ids=None` means all topics. Topics without share states are ignored."""
    topics = group.cluster_topics()
    states = group.states.without_deleted_topics(topics)
    chosen = states.names.keys() if topic_ids is None else states.names.keys() & topic_ids
    partitions = frozenset(
        (topic_id, index) for topic_id in chosen for index in range(len(topics[states.names[topic_id]].partitions))
    )
    if states != group.states or partitions:
        decision.records.append(group.states_record(states.begin_deleting(chosen)))
    return partitions
