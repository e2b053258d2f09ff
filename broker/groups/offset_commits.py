"""OffsetCommit and TxnOffsetCommit: one pass over a request builds its records and its response."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

from millstream.broker.config.definition import LONG_MAX
from millstream.broker.coordination import Reply, TransactionalProducer
from millstream.broker.event_loop.slices import Steps
from millstream.broker.groups.group import Group
from millstream.broker.groups.records import NO_EXPIRY, CommittedOffset, GroupDecision, Offsets
from millstream.broker.groups.runtime import GroupRuntime
from millstream.broker.groups.shard import GroupShard
from millstream.broker.network.request import Deferred
from millstream.protocol import TopicPartition
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import NO_ERROR, ErrorCode, KafkaError
from millstream.protocol.messages import committed_offsets as messages

# The most partitions in one decision. Larger requests are split, so that they do not block the event loop.
PARTITIONS_AT_ONCE = 500
_UNSET = -1

M = TypeVar("M", messages.OffsetCommitResponse, messages.TxnOffsetCommitResponse)
# An offset, and its element of the response.
_Entry = tuple[CommittedOffset, messages.OffsetCommitResponsePartition]


class _Commit(Deferred[M]):
    """A request that commits offsets. Run `read`, and then `append` or `refuse`.

    If a partition is named several times, the last offset counts, as in Kafka. A topic id in the request is stored with
    the offsets. They then do not apply to a topic that is recreated under the same name."""

    __slots__ = ("_api_version", "_finished_count", "_message", "_request", "_runtime", "accepted")

    _response_class: type[M]
    _topic_class: Any

    def __init__(self, runtime: GroupRuntime, request: Any, api_version: int) -> None:
        Deferred.__init__(self)
        self._runtime = runtime
        self._request = request
        self._api_version = api_version
        self._message: M = self._response_class()
        self.accepted: dict[TopicPartition, _Entry] = {}
        self._finished_count = 0

    def read(self, check_topic: Callable[[Any], tuple[int, ErrorCode]]) -> Steps[None]:
        """`check_topic` returns how many partitions of a topic may get offsets, and the error for all others."""
        request, accepted, now_ms = self._request, self.accepted, self._runtime.clock.now_ms()
        metadata_max_bytes = self._runtime.broker_config().offset_metadata_max_bytes
        # Only old versions of OffsetCommit have a retention time, or a timestamp for each offset.
        retention_ms = getattr(request, "retention_time_ms", _UNSET)
        expiry_ms = NO_EXPIRY if retention_ms == _UNSET else min(now_ms + retention_ms, LONG_MAX)
        for topic in request.topics:
            partition_count, refusal = check_topic(topic)
            answered = self._topic_class(name=topic.name, topic_id=topic.topic_id)
            self._message.topics.append(answered)
            for each in topic.partitions:
                index = each.partition_index
                key = topic.name, index
                answer = messages.OffsetCommitResponsePartition(partition_index=index, error_code=refusal)
                if 0 <= index < partition_count:
                    timestamp_ms = getattr(each, "commit_timestamp", _UNSET)
                    offset = CommittedOffset(
                        request.group_id,
                        topic.name,
                        index,
                        each.committed_offset,
                        each.committed_leader_epoch,
                        each.committed_metadata or "",
                        now_ms if timestamp_ms == _UNSET else timestamp_ms,
                        expiry_ms,
                        topic.topic_id,
                    )
                    if key in accepted:
                        _, answer = accepted[key]
                    fits = len(offset.metadata) <= metadata_max_bytes
                    answer.error_code = NO_ERROR if fits else ErrorCode.OFFSET_METADATA_TOO_LARGE
                    accepted[key] = offset, answer
                answered.partitions.append(answer)
                yield
            if not topic.partitions:
                yield

    def append(self) -> Steps[None]:
        """Append the accepted offsets. The request is answered when all of them are committed."""
        entries, index = list(self.accepted.values()), self._runtime.partition_of(self._request.group_id)
        if not entries:
            self.resolve(self._message)
        for start in range(0, len(entries), PARTITIONS_AT_ONCE):
            if start:
                yield
            part = entries[start : start + PARTITIONS_AT_ONCE]
            self._runtime.submit(index, partial(self._decide, part), partial(self._finish, part))

    def refuse(self, code: ErrorCode) -> None:
        """Answer with this error for all accepted offsets."""
        self._finish(list(self.accepted.values()), KafkaError(code))

    def _decide(self, part: list[_Entry], shard: GroupShard, decision: GroupDecision, reply: Reply[None]) -> None:
        """An administrator, or a consumer without membership, may commit to an unknown group, which creates it."""
        offsets, group_id = [offset for offset, answer in part if not answer.error_code], self._request.group_id
        if (group := shard.groups.get(group_id)) is not None:
            self._check_sender(group, offsets, decision)
        elif self._request.generation_id_or_member_epoch < 0:
            shard.check_space_for(group_id)
        else:
            raise KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, f"no group {group_id!r}")
        decision.records += offsets
        decision.reply(reply, None)

    def _check_sender(self, group: Group, offsets: Offsets, decision: GroupDecision) -> None:
        group.check_commit(self._request, offsets, decision, api_version=self._api_version)

    def _finish(self, part: list[_Entry], error: KafkaError | None) -> None:
        if error is not None:
            for _, answer in part:
                answer.error_code = error.code
        self._finished_count += len(part)
        if self._finished_count == len(self.accepted):
            self.resolve(self._message)


class Commit(_Commit[messages.OffsetCommitResponse]):
    """An OffsetCommit request."""

    __slots__ = ()

    overlapping_keys = (ApiKey.OFFSET_COMMIT.to_bytes(2), ApiKey.PRODUCE.to_bytes(2))
    _response_class = messages.OffsetCommitResponse
    _topic_class = messages.OffsetCommitResponseTopic


class TransactionalCommit(_Commit[messages.TxnOffsetCommitResponse]):
    """A TxnOffsetCommit request. During a rebalance, its generation shows what the member owned (KIP-447)."""

    overlapping_keys = ()
    _response_class = messages.TxnOffsetCommitResponse
    _topic_class = messages.TxnOffsetCommitResponseTopic

    def _decide(self, part: list[_Entry], shard: GroupShard, decision: GroupDecision, reply: Reply[None]) -> None:
        if not self._request.group_id:
            raise KafkaError(ErrorCode.INVALID_GROUP_ID, "the group id is empty")
        super()._decide(part, shard, decision, reply)
        decision.producer = TransactionalProducer(self._request.producer_id, self._request.producer_epoch)

    def _check_sender(self, group: Group, offsets: Offsets, decision: GroupDecision) -> None:
        group.check_transactional_commit(self._request, offsets)
