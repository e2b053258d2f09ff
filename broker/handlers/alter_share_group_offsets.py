"""AlterShareGroupOffsets (API key 91): sets where a share group without members reads next (KIP-932).

Creates the group if it does not exist. The start offset -1 leaves the position open: when a member first reads the
partition, the group's setting share.auto.offset.reset determines where it starts.
"""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check, require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.handler_support.share_groups import share_groups
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.broker.share_coordinator import NO_START_OFFSET
from millstream.protocol import TopicIdPartition
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages import share_groups as messages
from millstream.protocol.primitives import ZERO_UUID

GROUP_PERMISSION = permission_of(ApiKey.ALTER_SHARE_GROUP_OFFSETS, Resource.GROUP)
TOPIC_PERMISSION = permission_of(ApiKey.ALTER_SHARE_GROUP_OFFSETS, Resource.TOPIC)


async def handle(
    services: Services, context: RequestContext, request: messages.AlterShareGroupOffsetsRequest
) -> messages.AlterShareGroupOffsetsResponse:
    try:
        states = share_groups(services).states
        require(services, context, GROUP_PERMISSION, request.group_id)
        if not request.group_id:
            raise KafkaError(ErrorCode.INVALID_GROUP_ID, "the group id is empty")
        response, start_offsets = await services.slices.run(_check_topics(services, context, request))
        results = await states.set_start_offsets(request.group_id, start_offsets)
    except KafkaError as error:
        return messages.AlterShareGroupOffsetsResponse(error_code=error.code, error_message=error.message)
    await services.slices.run(_fill(response, results))
    return response


def _check_topics(
    services: Services, context: RequestContext, request: messages.AlterShareGroupOffsetsRequest
) -> Steps[tuple[messages.AlterShareGroupOffsetsResponse, dict[TopicIdPartition, int]]]:
    """Check each partition of the request.

    Returns the response, with the errors of invalid partitions filled in, and the start offsets of the valid ones."""
    response = messages.AlterShareGroupOffsetsResponse()
    start_offsets: dict[TopicIdPartition, int] = {}
    for topic in request.topics:
        code = check(services, context, TOPIC_PERMISSION, topic.topic_name)
        found = None if code else services.metadata.image.topics_by_name.get(topic.topic_name)
        answered = messages.AlterShareGroupOffsetsResponseTopic(
            topic_name=topic.topic_name, topic_id=ZERO_UUID if found is None else found.topic_id
        )
        for partition in topic.partitions:
            index, message = partition.partition_index, None
            if not code and (found is None or not 0 <= index < len(found.partitions)):
                error, message = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "the partition does not exist"
            elif not code and partition.start_offset < NO_START_OFFSET:
                error, message = ErrorCode.INVALID_REQUEST, f"{partition.start_offset} is no offset"
            else:
                error = code
            if not error:
                start_offsets[answered.topic_id, index] = partition.start_offset
            answered.partitions.append(
                messages.AlterShareGroupOffsetsResponsePartition(
                    partition_index=index, error_code=error, error_message=message
                )
            )
            yield
        response.responses.append(answered)
        yield
    return response, start_offsets


def _fill(
    response: messages.AlterShareGroupOffsetsResponse, results: Mapping[TopicIdPartition, ErrorCode]
) -> Steps[None]:
    for topic in response.responses:
        for partition in topic.partitions:
            partition.error_code = partition.error_code or results[topic.topic_id, partition.partition_index]
            yield
