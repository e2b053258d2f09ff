"""WriteTxnMarkers (API key 27): ends transactions on the partitions that this broker leads (KIP-98).

Transaction coordinators send it, and `kafka-transactions abort` for a transaction that nobody ends (KIP-664). The
response contains the partitions whose marker is replicated, and an error for each of the others.

v2 says whether the producer's epoch increases with each transaction (transactions V2). If it does, a late duplicate of
a marker is refused, so that it cannot end the producer's next transaction (KIP-1228).
"""

from __future__ import annotations

from collections.abc import Sequence

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.protocol import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.transactions import (
    WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)

END_ANY_TRANSACTION = permission_of(ApiKey.WRITE_TXN_MARKERS, Resource.CLUSTER)


async def handle(
    services: Services, context: RequestContext, request: WriteTxnMarkersRequest
) -> WriteTxnMarkersResponse:
    """Write the markers. The results are in the same order as the markers of the request."""
    markers = [
        (marker, (topic.name, index))
        for marker in request.markers
        for topic in marker.topics
        for index in topic.partition_indexes
    ]
    refusal = check(services, context, END_ANY_TRANSACTION)
    if refusal:
        return await services.slices.run(_answer(request, [refusal] * len(markers)))
    codes = await services.transactions.marker_writer.write_all(markers)
    return await services.slices.run(_answer(request, codes))


def _answer(request: WriteTxnMarkersRequest, codes: Sequence[ErrorCode]) -> Steps[WriteTxnMarkersResponse]:
    response = WriteTxnMarkersResponse()
    remaining = iter(codes)
    for marker in request.markers:
        result = WritableTxnMarkerResult(producer_id=marker.producer_id)
        response.markers.append(result)
        for topic in marker.topics:
            answer = WritableTxnMarkerTopicResult(name=topic.name)
            result.topics.append(answer)
            for index in topic.partition_indexes:
                code = next(remaining)
                answer.partitions.append(WritableTxnMarkerPartitionResult(partition_index=index, error_code=code))
                yield
            yield
        yield
    return response
