"""OffsetCommit (API key 8): stores the offsets up to which a group has read.

v1 has a timestamp for each offset, v2 a retention time instead, which v5 removes (KIP-211). v6 adds leader epochs
(KIP-320), v7 static members (KIP-345), v8 is flexible, v9 accepts member epochs (KIP-848), v10 names topics by id
(KIP-516).

v0 is not served: its clients expect offsets in ZooKeeper, and send the request to any broker instead of the
coordinator.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from copy import copy
from functools import partial
from typing import Any, TypeAlias

from millstream.broker.event_loop.slices import Steps
from millstream.broker.event_loop.taskless import taskless
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.request import RequestContext
from millstream.broker.security import Resource
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.committed_offsets import (
    OffsetCommitRequest,
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
    TxnOffsetCommitRequest,
)

GROUP_PERMISSION = permission_of(ApiKey.OFFSET_COMMIT, Resource.GROUP)
TOPIC_PERMISSION = permission_of(ApiKey.OFFSET_COMMIT, Resource.TOPIC)

TOPIC_ID_MIN_VERSION = 10
# The most partitions in one call to the coordinator. Larger requests are split, so that they do not block the event
# loop.
PARTITIONS_AT_ONCE = 500

# A topic of a request, and one of its partitions.
Committed: TypeAlias = tuple[Any, Any]


@taskless
async def handle(services: Services, context: RequestContext, request: OffsetCommitRequest) -> OffsetCommitResponse:
    commit = Commit(services, context, request, uses_topic_ids=context.api_version >= TOPIC_ID_MIN_VERSION)
    await services.slices.run(commit.check(check(services, context, GROUP_PERMISSION, request.group_id)))
    await commit.run(context.on_appended)
    response = OffsetCommitResponse()
    response.topics = await services.slices.run(commit.answer(OffsetCommitResponseTopic, OffsetCommitResponsePartition))
    return response


class Commit:
    """An OffsetCommit or TxnOffsetCommit request. `translate` turns the coordinator's errors into those for the client.

    Partitions that do not exist get an error, and the coordinator handles the others. If a partition is named several
    times, the last offset counts, as in Kafka."""

    def __init__(
        self,
        services: Services,
        context: RequestContext,
        request: OffsetCommitRequest | TxnOffsetCommitRequest,
        *,
        uses_topic_ids: bool,
        translate: Callable[[ErrorCode], ErrorCode] = lambda code: code,
    ) -> None:
        self._services = services
        self._context = context
        self._request = request
        self._uses_topic_ids = uses_topic_ids
        self._translate = translate
        # The error code of each partition, by (topic name or id, partition).
        self._codes: dict[tuple[str | bytes, int], ErrorCode] = {}
        self._accepted: dict[tuple[str | bytes, int], Committed] = {}
        # Also counts those that are refused or repeated.
        self._partition_count = 0

    def _key(self, topic: Any, partition: Any) -> tuple[str | bytes, int]:
        return topic.topic_id if self._uses_topic_ids else topic.name, partition.partition_index

    def check(self, refusal: ErrorCode) -> Steps[bool]:
        """Check the permissions for the partitions, and that they exist. Returns whether the coordinator is needed.

        `refusal` is an error for all partitions, or NONE. Sets the names of topics that are given by id."""
        image = self._services.metadata.image
        for topic in self._request.topics:
            if self._uses_topic_ids:
                known = image.topics_by_id.get(topic.topic_id)
                topic.name = "" if known is None else known.name
            else:
                known = image.topics_by_name.get(topic.name)
            self._partition_count += len(topic.partitions)
            denied = refusal
            if topic.name and not refusal:
                denied = check(self._services, self._context, TOPIC_PERMISSION, topic.name)
            for partition in topic.partitions:
                key = self._key(topic, partition)
                if denied:
                    self._codes[key] = denied
                elif known is None and self._uses_topic_ids:
                    self._codes[key] = ErrorCode.UNKNOWN_TOPIC_ID
                elif known is None or not 0 <= partition.partition_index < len(known.partitions):
                    self._codes[key] = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                else:
                    self._accepted[key] = (topic, partition)
                yield
            yield
        return bool(self._accepted)

    async def run(self, on_appended: Callable[[], None] | None = None) -> None:
        """Append all offsets, call `on_appended`, and wait until they are committed."""
        services, accepted, replies = self._services, list(self._accepted.values()), []
        for start in range(0, len(accepted), PARTITIONS_AT_ONCE):
            some = accepted[start : start + PARTITIONS_AT_ONCE]
            part = self._request
            if len(some) < self._partition_count or len(part.topics) > PARTITIONS_AT_ONCE:
                part = copy(part)
                part.topics = _by_topic(some)
            try:
                reply = await services.slices.run_short(partial(services.groups.offsets.commit, self._context, part))
                replies.append((some, reply))
            except KafkaError as error:
                self.refuse(error, some)
        if on_appended is not None:
            on_appended()
        for number, (some, reply) in enumerate(replies):
            if number:
                await asyncio.sleep(0)  # serve other requests, also if one commit has completed all parts
            codes = await reply
            if isinstance(codes, KafkaError):
                self.refuse(codes, some)
            else:
                for topic, partition in some:
                    self._codes[self._key(topic, partition)] = codes[topic.name, partition.partition_index]

    def refuse(self, error: KafkaError, partitions: Iterable[Committed] | None = None) -> None:
        """Set the error of `partitions`. Without `partitions`, all accepted partitions get it."""
        code = self._translate(error.code)
        for topic, partition in self._accepted.values() if partitions is None else partitions:
            self._codes[self._key(topic, partition)] = code

    def answer(self, topic_class: Callable[..., Any], partition_class: Callable[..., Any]) -> Steps[list[Any]]:
        """Build the topics of the response, with each partition's error code, from the API's message classes."""
        topics = []
        for topic in self._request.topics:
            answered = topic_class(name=topic.name, topic_id=topic.topic_id)
            topics.append(answered)
            for partition in topic.partitions:
                code = self._codes[self._key(topic, partition)]
                answered.partitions.append(partition_class(partition_index=partition.partition_index, error_code=code))
                yield
            yield
        return topics


def _by_topic(partitions: Iterable[Committed]) -> list[Any]:
    topics: dict[str, Any] = {}
    for topic, partition in partitions:
        if topic.name not in topics:
            topics[topic.name] = type(topic)(name=topic.name, topic_id=topic.topic_id)
        topics[topic.name].partitions.append(partition)
    return list(topics.values())
