"""ShareGroupHeartbeat (API key 76): joins a share group and gets partitions (KIP-932).

Unlike Kafka:
- the first heartbeat of a new group already gets partitions.
- with share.member.max.record.locks, which Kafka lacks, each member gets all partitions of its topics.
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require, require_all
from millstream.broker.handler_support.share_groups import share_groups
from millstream.broker.network.request import RequestContext
from millstream.broker.security import DESCRIBE_TOPIC, READ_GROUP
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.share_groups import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse


async def handle(
    services: Services, context: RequestContext, request: ShareGroupHeartbeatRequest
) -> ShareGroupHeartbeatResponse:
    try:
        groups = share_groups(services)
        require(services, context, READ_GROUP, request.group_id)
        await services.slices.run(require_all(services, context, DESCRIBE_TOPIC, request.subscribed_topic_names or ()))
    except KafkaError as error:
        return ShareGroupHeartbeatResponse(error_code=error.code, error_message=error.message)
    return await groups.heartbeat(context, request)
