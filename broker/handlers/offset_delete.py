"""OffsetDelete (API key 47): deletes committed offsets of a group (KIP-496)."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check, require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.committed_offsets import (
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
    OffsetDeleteResponse,
    OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
)

GROUP_PERMISSION = permission_of(ApiKey.OFFSET_DELETE, Resource.GROUP)
TOPIC_PERMISSION = permission_of(ApiKey.OFFSET_DELETE, Resource.TOPIC)

# The most partitions in one call to the coordinator. Larger requests are split, so that they do not block the event
# loop.
PARTITIONS_AT_ONCE = 500


async def handle(services: Services, context: RequestContext, request: OffsetDeleteRequest) -> OffsetDeleteResponse:
    """Let the coordinator delete the offsets. Partitions that do not exist get an error instead."""
    require(services, context, GROUP_PERMISSION, request.group_id)
    existing, codes = await services.slices.run(_existing(services, context, request.topics))
    # At least one call: the coordinator checks the group even if there is nothing to delete.
    for start in range(0, len(existing) or 1, PARTITIONS_AT_ONCE):
        if start:
            await asyncio.sleep(0)
        part = OffsetDeleteRequest(
            group_id=request.group_id, topics=_by_topic(existing[start : start + PARTITIONS_AT_ONCE])
        )
        response = await services.groups.offsets.delete(part)
        if response.error_code:
            return response
        for topic in response.topics:
            for partition in topic.partitions:
                codes[topic.name, partition.partition_index] = partition.error_code
    return await services.slices.run(_answer(request.topics, codes))


def _existing(
    services: Services, context: RequestContext, topics: Sequence[OffsetDeleteRequestTopic]
) -> Steps[tuple[list[tuple[str, int]], dict[tuple[str, int], int]]]:
    """Returns the partitions that exist, and the errors of those that the sender may not read."""
    image = services.metadata.image
    existing: dict[tuple[str, int], None] = {}
    codes: dict[tuple[str, int], int] = {}
    for topic in topics:
        denied = check(services, context, TOPIC_PERMISSION, topic.name)
        for partition in topic.partitions:
            if denied:
                codes[topic.name, partition.partition_index] = denied
            elif image.partition(topic.name, partition.partition_index) is not None:
                existing[topic.name, partition.partition_index] = None
            yield
    return list(existing), codes


def _by_topic(partitions: Sequence[tuple[str, int]]) -> list[OffsetDeleteRequestTopic]:
    topics: dict[str, OffsetDeleteRequestTopic] = {}
    for name, index in partitions:
        topic = topics.setdefault(name, OffsetDeleteRequestTopic(name=name))
        topic.partitions.append(OffsetDeleteRequestPartition(partition_index=index))
    return list(topics.values())


def _answer(
    topics: Sequence[OffsetDeleteRequestTopic], codes: Mapping[tuple[str, int], int]
) -> Steps[OffsetDeleteResponse]:
    response = OffsetDeleteResponse()
    for topic in topics:
        answer = OffsetDeleteResponseTopic(name=topic.name)
        response.topics.append(answer)
        for partition in topic.partitions:
            index = partition.partition_index
            code = codes.get((topic.name, index), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
            answer.partitions.append(OffsetDeleteResponsePartition(partition_index=index, error_code=code))
            yield
    return response
