"""The requests for committed offsets: OffsetCommit, TxnOffsetCommit, OffsetFetch and OffsetDelete."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Set

from millstream.broker.config.definition import LONG_MAX
from millstream.broker.coordination import Reply, TransactionalProducer
from millstream.broker.event_loop.slices import Steps
from millstream.broker.groups.group import Group
from millstream.broker.groups.offset_expiry import deleted_topic_records
from millstream.broker.groups.offset_store import CommittedOffset, Partitions
from millstream.broker.groups.records import GroupDecision, OffsetRecord
from millstream.broker.groups.runtime import GroupRuntime
from millstream.broker.groups.shard import GroupShard
from millstream.broker.request import RequestContext
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.committed_offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetDeleteRequest,
    OffsetDeleteResponse,
    OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
    TxnOffsetCommitRequest,
)
from millstream.protocol.messages.group_records import OffsetCommitValue
from millstream.protocol.primitives import ZERO_UUID

INVALID_OFFSET = -1
NO_LEADER_EPOCH = -1
_UNSET = -1


class GroupOffsets:
    def __init__(self, runtime: GroupRuntime) -> None:
        self._runtime = runtime

    def commit(
        self, context: RequestContext, request: OffsetCommitRequest | TxnOffsetCommitRequest
    ) -> asyncio.Future[Mapping[TopicPartition, ErrorCode] | KafkaError]:
        """Append offsets now. When they are committed, the future has an error code for each partition, or one error.

        Raises KafkaError if the request is rejected at once.

        The caller has checked that the partitions exist, and has filled in the topic names. If the request also has a
        topic's id, the id is stored with the offsets. They then do not apply to a topic that is recreated under the
        same name."""
        if isinstance(request, TxnOffsetCommitRequest) and not request.group_id:
            raise KafkaError(ErrorCode.INVALID_GROUP_ID, "the group id is empty")

        def rule(shard: GroupShard, decision: GroupDecision, reply: Reply) -> None:
            _check_commit(shard.groups.get(request.group_id), request, context.api_version, decision)
            shard.check_space_for(request.group_id)
            if isinstance(request, TxnOffsetCommitRequest):
                decision.producer = TransactionalProducer(request.producer_id, request.producer_epoch)
            decision.reply(reply, _commit(request, shard.broker_config().offset_metadata_max_bytes, decision))

        return self._runtime.ask_nowait(self._runtime.partition_of(request.group_id), rule)

    async def fetch(
        self, request: OffsetFetchRequestGroup, *, require_stable: bool = False
    ) -> OffsetFetchResponseGroup:
        """Return the committed offsets of one group (OffsetFetch).

        `require_stable`: return an error for partitions whose offset is being committed in a transaction."""
        group_id = request.group_id
        topics = None if request.topics is None else frozenset([topic.name for topic in request.topics])

        def rule(shard: GroupShard, decision: GroupDecision, reply: Reply) -> None:
            group = shard.groups.get(group_id)
            if group is not None:
                group.check_fetch(request.member_id, request.member_epoch)
            unstable = frozenset(shard.offsets.unstable_partitions(group_id) if require_stable else ())
            decision.reply(reply, (shard.offsets.copy_of_group(group_id, topics), unstable))

        try:
            committed, unstable = await self._runtime.ask_about(group_id, rule)
        except KafkaError as error:
            return OffsetFetchResponseGroup(group_id=group_id, error_code=error.code)
        return await self._runtime.slices.run(_fetch(committed, request, unstable))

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


# --- OffsetCommit and TxnOffsetCommit --------------------------------------------------------------------------------


def _check_commit(
    group: Group | None,
    request: OffsetCommitRequest | TxnOffsetCommitRequest,
    api_version: int,
    decision: GroupDecision,
) -> None:
    """Raises KafkaError if the sender may not commit offsets.

    A transaction may commit offsets during a rebalance: the generation shows that the member still owned its partitions
    (KIP-447). An administrator, or a consumer without membership, may commit to a group that does not exist, which
    creates the group."""
    if group is None:
        if request.generation_id_or_member_epoch < 0:
            return
        raise KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, f"no group {request.group_id!r}")
    if isinstance(request, TxnOffsetCommitRequest):
        group.check_transactional_commit(request)
    else:
        group.check_commit(request, decision, api_version=api_version)


def _commit(
    request: OffsetCommitRequest | TxnOffsetCommitRequest, metadata_max_bytes: int, decision: GroupDecision
) -> Mapping[TopicPartition, ErrorCode]:
    codes = {}
    for topic in request.topics:
        for partition in topic.partitions:
            index, metadata = partition.partition_index, partition.committed_metadata or ""
            if len(metadata) > metadata_max_bytes:
                codes[topic.name, index] = ErrorCode.OFFSET_METADATA_TOO_LARGE
                continue
            value = OffsetCommitValue(
                offset=partition.committed_offset,
                leader_epoch=partition.committed_leader_epoch,
                metadata=metadata,
                commit_timestamp=decision.now_ms,
                topic_id=topic.topic_id,
            )
            if isinstance(partition, OffsetCommitRequestPartition) and partition.commit_timestamp != _UNSET:
                value.commit_timestamp = partition.commit_timestamp  # only v1 requests can contain one
            if isinstance(request, OffsetCommitRequest) and request.retention_time_ms != _UNSET:
                value.expire_timestamp = min(decision.now_ms + request.retention_time_ms, LONG_MAX)
            decision.records.append(OffsetRecord(request.group_id, topic.name, index, value))
            codes[topic.name, index] = ErrorCode.NONE
    return codes


# --- OffsetFetch -------------------------------------------------------------------------------------------------


def _fetch(
    committed: Mapping[str, Partitions], request: OffsetFetchRequestGroup, unstable: Set[TopicPartition]
) -> Steps[OffsetFetchResponseGroup]:
    """Build the OffsetFetch response of one group, in steps.

    Unknown groups, topics and partitions have the offset -1 and no error. `topics=None` means all topics.

    Partitions in `unstable` get UNSTABLE_OFFSET_COMMIT, and the client repeats its request (KIP-447).

    A partition that is requested several times is returned once. Otherwise a small request could cause a huge response,
    because the metadata of an offset can be long."""
    response = OffsetFetchResponseGroup(group_id=request.group_id)
    topics = request.topics
    if topics is None:
        topics = [
            OffsetFetchRequestTopics(name=topic, partition_indexes=list(partitions))
            for topic, partitions in committed.items()
        ]
    returned: set[tuple[str, int]] = set()
    for topic in topics:
        partitions = committed.get(topic.name, {})
        answer = OffsetFetchResponseTopics(name=topic.name, topic_id=topic.topic_id)
        response.topics.append(answer)
        for index in topic.partition_indexes:
            if (topic.name, index) not in returned:
                returned.add((topic.name, index))
                if (topic.name, index) in unstable:
                    answer.partitions.append(_without_offset(index, ErrorCode.UNSTABLE_OFFSET_COMMIT))
                else:
                    answer.partitions.append(_fetch_partition(partitions.get(index), index, topic.topic_id))
            yield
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


def _delete(shard: GroupShard, request: OffsetDeleteRequest, decision: GroupDecision, reply: Reply) -> None:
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
                decision.records.append(OffsetRecord(group.group_id, topic.name, index, None))
            partitions.append(OffsetDeleteResponsePartition(partition_index=index, error_code=code))
        response.topics.append(OffsetDeleteResponseTopic(name=topic.name, partitions=partitions))
    decision.reply(reply, response)
