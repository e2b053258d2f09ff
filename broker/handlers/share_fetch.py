"""ShareFetch (API key 78): gives records to a member of a share group, and takes its acknowledgements (KIP-932).

The member reads from all partitions of its share session. If they have no records, the response waits for up to
`max_wait_ms`. v2 adds the renewal of locks and a strict limit of records (KIP-1206, KIP-1222).

Not implemented:
- min_bytes: the response is sent as soon as there are records.

Unlike Kafka:
- members get no markers of transactions. The broker skips them, while Kafka leaves that to the client.
- if a member repeats a fetch with errors and without records at once, the response waits for up to 0.1 s.
- a batch with more records than share.partition.max.record.locks is delivered in parts.
- a member that uses librdkafka cannot renew record locks. So it gets few records at first, and more once it finishes
  them before their locks expire.
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.share_groups import ShareSender, share_partitions
from millstream.broker.metadata.listener_view import MOVED, LeaderHints
from millstream.broker.network.request import Deferred, RequestContext
from millstream.broker.security import READ_GROUP
from millstream.protocol.messages.fetch import NodeEndpoint
from millstream.protocol.messages.share_fetch import (
    LeaderIdAndEpoch,
    ShareFetchRequest,
    ShareFetchResponse,
)


async def handle(
    services: Services, context: RequestContext, request: ShareFetchRequest
) -> ShareFetchResponse | Deferred[ShareFetchResponse]:
    partitions = share_partitions(services)
    if request.group_id is not None:
        require(services, context, READ_GROUP, request.group_id)
    bytes_max = services.config.fetch_max_bytes
    if services.quotas.are_set:
        bytes_max = services.quotas.fetch_bytes_max(context.session, bytes_max)
    return await partitions.fetch(_FetchSender(services, context), request, bytes_max=bytes_max)


class _FetchSender(ShareSender):
    def complete(self, response: ShareFetchResponse, record_bytes: int) -> None:
        """Add the current leaders of partitions that have moved, and the throttle time."""
        services, session = self._services, self._context.session
        if services.quotas.are_set:
            response.throttle_time_ms = services.quotas.shared_records_throttle_ms(session, record_bytes)
        hints: LeaderHints[NodeEndpoint] | None = None
        for topic in response.responses:
            for data in topic.partitions:
                if data.error_code in MOVED or data.acknowledge_error_code in MOVED:
                    hints = hints or LeaderHints(
                        services.metadata.image, session.listener_name, LeaderIdAndEpoch, NodeEndpoint, services.node_id
                    )
                    hints.add(data, topic.topic_id, data.partition_index)
        if hints is not None:
            response.node_endpoints = hints.endpoints
