"""DeleteShareGroupOffsets (API key 92): deletes an empty share group's offsets of some topics (KIP-932)."""

from __future__ import annotations

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check, require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.handler_support.share_groups import share_groups
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages import share_groups as messages

GROUP_PERMISSION = permission_of(ApiKey.DELETE_SHARE_GROUP_OFFSETS, Resource.GROUP)
TOPIC_PERMISSION = permission_of(ApiKey.DELETE_SHARE_GROUP_OFFSETS, Resource.TOPIC)


async def handle(
    services: Services, context: RequestContext, request: messages.DeleteShareGroupOffsetsRequest
) -> messages.DeleteShareGroupOffsetsResponse:
    try:
        states = share_groups(services).states
        require(services, context, GROUP_PERMISSION, request.group_id)
        if not request.group_id:
            raise KafkaError(ErrorCode.INVALID_GROUP_ID, "the group id is empty")
        topics = await services.slices.run(_check_topics(services, context, request))
        permitted = [topic.topic_id for topic in topics if not topic.error_code]
        results = await states.delete(request.group_id, permitted)
    except KafkaError as error:
        return messages.DeleteShareGroupOffsetsResponse(error_code=error.code, error_message=error.message)
    for topic in topics:
        if topic.error_code:
            continue
        if topic.topic_id in results:
            topic.error_code = results[topic.topic_id]
        else:
            topic.error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            topic.error_message = "the group has not read from this topic"
    return messages.DeleteShareGroupOffsetsResponse(responses=topics)


def _check_topics(
    services: Services, context: RequestContext, request: messages.DeleteShareGroupOffsetsRequest
) -> Steps[list[messages.DeleteShareGroupOffsetsResponseTopic]]:
    topics = []
    for requested in request.topics:
        topic = messages.DeleteShareGroupOffsetsResponseTopic(topic_name=requested.topic_name)
        topic.error_code = check(services, context, TOPIC_PERMISSION, requested.topic_name)
        if not topic.error_code:
            found = services.metadata.image.topics_by_name.get(requested.topic_name)
            if found is None:
                topic.error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                topic.error_message = "the topic does not exist"
            else:
                topic.topic_id = found.topic_id
        topics.append(topic)
        yield
    return topics
