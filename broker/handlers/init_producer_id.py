"""InitProducerId (API key 22): a producer id for an idempotent or transactional producer (KIP-98).

v2 is flexible. In v3, a producer can send its id and epoch to have the epoch increased (KIP-360). v4 may return
PRODUCER_FENCED, v5 belongs to transactions V2 (KIP-890).

An idempotent producer always gets a new id with epoch 0, even if it sends its old one. Kafka does the same: it only
stores epochs for transactional ids.

Unlike Kafka:
- a producer that was replaced cannot abort the open transaction of its successor.
- a producer that repeats its request after a failover of the coordinator is not fenced.
- a node that is cut off from the cluster, and has no producer id left, disconnects a client that asks again.
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require, require_for_any
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.handler_support.outdated_leaders import turn_away_if_cut_off
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Operation, Permission, Resource
from millstream.broker.transactions import NO_PRODUCER_EPOCH, NO_PRODUCER_ID
from millstream.protocol import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.transactions import InitProducerIdRequest, InitProducerIdResponse

ID_PERMISSION = permission_of(ApiKey.INIT_PRODUCER_ID, Resource.TRANSACTIONAL_ID)
# The permission that an idempotent producer needs, for at least one topic.
WRITE_IDEMPOTENTLY = Permission(Resource.TOPIC, Operation.WRITE, or_on_cluster=Operation.IDEMPOTENT_WRITE)


async def handle(services: Services, context: RequestContext, request: InitProducerIdRequest) -> InitProducerIdResponse:
    try:
        if request.transactional_id is not None:
            require(services, context, ID_PERMISSION, request.transactional_id)
            producer_id, epoch = await services.transactions.init_producer(request)
            return InitProducerIdResponse(producer_id=producer_id, producer_epoch=epoch)
        require_for_any(services, context, WRITE_IDEMPOTENTLY)
        if (request.producer_id == NO_PRODUCER_ID) != (request.producer_epoch == NO_PRODUCER_EPOCH):
            raise KafkaError(ErrorCode.INVALID_REQUEST, "a producer id needs an epoch, and an epoch needs an id")
        return InitProducerIdResponse(producer_id=await services.controller.next_producer_id(), producer_epoch=0)
    except KafkaError as error:
        code = error.code
        if code in (ErrorCode.NOT_CONTROLLER, ErrorCode.REQUEST_TIMED_OUT):
            turn_away_if_cut_off(services, context.session, wanted="a producer id")
            # The controller is not available. Report that as COORDINATOR_LOAD_IN_PROGRESS, which producers retry.
            code = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        return InitProducerIdResponse(error_code=code, producer_epoch=NO_PRODUCER_EPOCH)
