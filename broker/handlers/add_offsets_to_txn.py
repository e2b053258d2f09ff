"""AddOffsetsToTxn (API key 25): adds the offsets of a consumer group to a transaction (KIP-98).

The transaction then includes the group's partition of `__consumer_offsets`. v2 may return PRODUCER_FENCED (KIP-588), v3
is flexible, v4 may return TRANSACTION_ABORTABLE (KIP-890).
"""

from __future__ import annotations

from millstream.broker.coordination import TransactionalProducer
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.metadata import CONSUMER_OFFSETS
from millstream.broker.network.request import CoordinatorResponse, Deferred, HandlerResult, RequestContext
from millstream.broker.security import READ_GROUP, WRITE_TRANSACTIONAL_ID
from millstream.broker.transactions import V1
from millstream.protocol.errors import NO_ERROR, ErrorCode, KafkaError
from millstream.protocol.messages.transactions import AddOffsetsToTxnRequest, AddOffsetsToTxnResponse


def handle(
    services: Services, context: RequestContext, request: AddOffsetsToTxnRequest
) -> HandlerResult[AddOffsetsToTxnResponse]:
    require(services, context, WRITE_TRANSACTIONAL_ID, request.transactional_id)
    require(services, context, READ_GROUP, request.group_id)
    if CONSUMER_OFFSETS not in services.metadata.image.topics_by_name:
        return _create_topic_and_add(services, request)
    return _add(services, request)


async def _create_topic_and_add(
    services: Services, request: AddOffsetsToTxnRequest
) -> AddOffsetsToTxnResponse | Deferred[AddOffsetsToTxnResponse]:
    try:
        # Create `__consumer_offsets` first. If the transaction coordinator did not know that topic, it would write no
        # marker for the offsets.
        await services.controller.ensure_internal_topic(CONSUMER_OFFSETS)
    except KafkaError:
        return AddOffsetsToTxnResponse(error_code=ErrorCode.COORDINATOR_NOT_AVAILABLE)
    return _add(services, request)


def _add(services: Services, request: AddOffsetsToTxnRequest) -> Deferred[AddOffsetsToTxnResponse]:
    producer = TransactionalProducer(request.producer_id, request.producer_epoch)
    partition = (CONSUMER_OFFSETS, services.groups.partition_of(request.group_id))
    response = CoordinatorResponse(_response_of)
    services.transactions.add_partitions(
        request.transactional_id, producer, [partition], response.reply, client_version=V1
    )
    return response


def _response_of(error: KafkaError | None) -> AddOffsetsToTxnResponse:
    return AddOffsetsToTxnResponse(error_code=error.code if error else NO_ERROR)
