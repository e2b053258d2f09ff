"""The requests for committed offsets: OffsetCommit, TxnOffsetCommit, OffsetFetch and OffsetDelete."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Set
from functools import partial

from millstream.broker.coordination import Reply
from millstream.broker.event_loop.slices import Steps, in_steps
from millstream.broker.groups.offset_commits import Commit, TransactionalCommit
from millstream.broker.groups.offset_expiry import deleted_topic_records
from millstream.broker.groups.offset_store import Partitions
from millstream.broker.groups.records import CommittedOffset, DeletedOffset, GroupDecision
from millstream.broker.groups.runtime import GroupRuntime
from millstream.broker.groups.shard import GroupShard
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.committed_offsets import (
    OffsetDeleteRequest,
    OffsetDeleteResponse,
    OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
)
from millstream.protocol.primitives import ZERO_UUID

INVALID_OFFSET = -1
NO_LEADER_EPOCH = -1

# The offsets of a group by topic, and the partitions whose offset is being committed in a transaction.
_Stored = tuple[dict[str, Partitions], Set[TopicPartition]]


class GroupOffsets:
    def __init__(self, runtime: GroupRuntime) -> None:
        self._runtime = runtime
        # Both take the request and its version.
        self.begin_commit = partial(Commit, runtime)
        self.begin_transactional_commit = partial(TransactionalCommit, runtime)

    def stored(self, group_id: str) -> Mapping[str, Partitions]:
        """The newest offsets by topic, also uncommitted ones. Empty unless this node coordinates the group."""
        shard = self._runtime.loaded_shard(self._runtime.partition_of(group_id))
        return {} if shard is None else shard.offsets.of_group(group_id)

    def begin_fetch(
        self, request: OffsetFetchRequestGroup, *, require_stable: bool = False
    ) -> Steps[OffsetFetchResponseGroup]:
        """Read the offsets of one group now (OffsetFetch). The steps wait until they are committed, and return them.

        `require_stable`: return an error for partitions whose offset is being committed in a transaction."""
        group_id = request.group_id
        topics = None if request.topics is None else frozenset([topic.name for topic in request.topics])

        def rule(shard: GroupShard, decision: GroupDecision, reply: Reply[_Stored]) -> None:
            group = shard.groups.get(group_id)
            if group is not None:
                group.check_fetch(request.member_id, request.member_epoch)
            unstable = frozenset(shard.offsets.unstable_partitions(group_id) if require_stable else ())
            decision.reply(reply, (shard.offsets.copy_of_group(group_id, topics), unstable))

        return _fetch(self._runtime.ask_nowait(self._runtime.partition_of(group_id), rule), request)

    async def delete(self, request: OffsetDeleteRequest) -> OffsetDeleteResponse:
        """Delete committed offsets of a group (KIP-496). The caller has checked that the topics exist."""
        if not request.group_id:
            return OffsetDeleteResponse(error_code=ErrorCode.INVALID_GROUP_ID)
        try:
            response: OffsetDeleteResponse = await self._runtime.ask_about(
                request.group_id, lambda shard, decision, reply: _delete(shard, request, decision, reply)
            )
        except KafkaError as error:
            return OffsetDeleteResponse(error_code=error.code)
        return response

    def delete_topics(self, topics: Mapping[str, bytes]) -> None:
        """Delete the offsets of deleted topics. `topics` maps their names to their ids."""

        def rule(shard: GroupShard, decision: GroupDecision) -> None:
            decision.records += deleted_topic_records(shard.offsets, topics)
            decision.may_be_split = True

        self._runtime.run_on_all(rule)


# --- OffsetFetch -------------------------------------------------------------------------------------------------


def _fetch(
    reply: asyncio.Future[_Stored | KafkaError], request: OffsetFetchRequestGroup
) -> Steps[OffsetFetchResponseGroup]:
    """Build the OffsetFetch response of one group, in steps.

    Unknown groups, topics and partitions have the offset -1 and no error. `topics=None` means all topics.

    Partitions in `unstable` get UNSTABLE_OFFSET_COMMIT, and the client repeats its request (KIP-447).

    A partition that is requested several times is returned once. Otherwise a small request could cause a huge response,
    because the metadata of an offset can be long."""
    if not reply.done():
        yield reply
    stored = reply.result()
    response = OffsetFetchResponseGroup(group_id=request.group_id)
    if isinstance(stored, KafkaError):
        # As in Kafka: COORDINATOR_NOT_AVAILABLE in this response ends Java's consumers before 3.9.
        is_unavailable = stored.code is ErrorCode.COORDINATOR_NOT_AVAILABLE
        response.error_code = ErrorCode.NOT_COORDINATOR if is_unavailable else stored.code
        return response
    committed, unstable = stored
    topics = request.topics
    if topics is None:
        topics = [
            OffsetFetchRequestTopics(name=topic, partition_indexes=list(partitions))
            for topic, partitions in committed.items()
        ]
    returned_of: dict[str, set[int]] = {}
    for topic in topics:
        partitions, returned = committed.get(topic.name, {}), returned_of.setdefault(topic.name, set())
        answer = OffsetFetchResponseTopics(name=topic.name, topic_id=topic.topic_id)
        response.topics.append(answer)
        for some in in_steps(topic.partition_indexes):
            for index in some:
                if index in returned:
                    continue
                returned.add(index)
                if unstable and (topic.name, index) in unstable:
                    answer.partitions.append(_without_offset(index, ErrorCode.UNSTABLE_OFFSET_COMMIT))
                else:
                    answer.partitions.append(_fetch_partition(partitions.get(index), index, topic.topic_id))
            yield
    return response


def _fetch_partition(committed: CommittedOffset | None, index: int, topic_id: bytes) -> OffsetFetchResponsePartitions:
    if committed is None or _is_of_another_topic(committed, topic_id):
        return _without_offset(index, ErrorCode.NONE)
    return OffsetFetchResponsePartitions(
        partition_index=index,
        committed_offset=committed.offset,
        committed_leader_epoch=committed.leader_epoch,
        metadata=committed.metadata,
    )


def _without_offset(index: int, code: ErrorCode) -> OffsetFetchResponsePartitions:
    return OffsetFetchResponsePartitions(
        partition_index=index, committed_offset=INVALID_OFFSET, committed_leader_epoch=NO_LEADER_EPOCH, error_code=code
    )


def _is_of_another_topic(committed: CommittedOffset, topic_id: bytes) -> bool:
    """Whether the offset belongs to a deleted topic with the same name (KIP-516)."""
    return topic_id != ZERO_UUID and committed.topic_id not in (ZERO_UUID, topic_id)


# --- OffsetDelete ------------------------------------------------------------------------------------------------


def _delete(
    shard: GroupShard, request: OffsetDeleteRequest, decision: GroupDecision, reply: Reply[OffsetDeleteResponse]
) -> None:
    """Handle OffsetDelete: delete offsets, except those of topics that the group subscribes to.

    Raises KafkaError to reject the whole request."""
    group, offsets = shard.groups.get(request.group_id), shard.offsets
    if group is None:
        raise KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, f"no group {request.group_id!r}")
    group.check_offset_deletion()
    response = OffsetDeleteResponse()
    for topic in request.topics:
        subscribed = group.is_subscribed_to(topic.name)
        code = ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC if subscribed else ErrorCode.NONE
        committed = offsets.of_topic(group.group_id, topic.name)
        unstable = offsets.unstable_partitions(group.group_id)
        partitions = []
        for partition in topic.partitions:
            index = partition.partition_index
            if not subscribed and (index in committed or (topic.name, index) in unstable):
                decision.records.append(DeletedOffset(group.group_id, topic.name, index))
            partitions.append(OffsetDeleteResponsePartition(partition_index=index, error_code=code))
        response.topics.append(OffsetDeleteResponseTopic(name=topic.name, partitions=partitions))
    decision.reply(reply, response)
