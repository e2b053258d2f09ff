"""ShareAcknowledge (API key 79): a member of a share group accepts, releases or rejects records (KIP-932).

The response is sent when the results are stored. v2 adds the renewal of locks (KIP-1222).
"""

from __future__ import annotations

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.share_groups import ShareSender, share_partitions
from millstream.broker.metadata.listener_view import MOVED, LeaderHints
from millstream.broker.network.request import RequestContext
from millstream.broker.security import READ_GROUP
from millstream.protocol.messages.fetch import NodeEndpoint
from millstream.protocol.messages.share_fetch import (
    AcknowledgedPartition,
    LeaderIdAndEpoch,
    ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
    ShareAcknowledgeTopicResponse,
)


async def handle(
    services: Services, context: RequestContext, request: ShareAcknowledgeRequest
) -> ShareAcknowledgeResponse:
    partitions = share_partitions(services)
    if request.group_id is not None:
        require(services, context, READ_GROUP, request.group_id)
    outcomes, lock_ms = await partitions.acknowledge(ShareSender(services, context), request)

    def answer() -> Steps[ShareAcknowledgeResponse]:
        response = ShareAcknowledgeResponse(acquisition_lock_timeout_ms=lock_ms)
        hints = LeaderHints(
            services.metadata.image, context.session.listener_name, LeaderIdAndEpoch, NodeEndpoint, services.node_id
        )
        topics: dict[bytes, ShareAcknowledgeTopicResponse] = {}
        for (topic_id, index), error in outcomes.items():
            if topic_id not in topics:
                topics[topic_id] = ShareAcknowledgeTopicResponse(topic_id=topic_id)
                response.responses.append(topics[topic_id])
            data = AcknowledgedPartition(partition_index=index)
            if error is not None:
                data.error_code, data.error_message = error.code, error.message
                if error.code in MOVED:
                    hints.add(data, topic_id, index)
            topics[topic_id].partitions.append(data)
            yield
        response.node_endpoints = hints.endpoints
        return response

    return await services.slices.run(answer())
