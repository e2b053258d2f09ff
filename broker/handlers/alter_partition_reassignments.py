"""AlterPartitionReassignments (API key 45): moves partitions to other brokers, or cancels a move (KIP-455).

v1 can forbid a change of the replication factor (KIP-860). `THROTTLE_TAG` sets a throttle that ends with the moves. It
also needs ALTER_CONFIGS on the cluster and on the named topics.
"""

from __future__ import annotations

from collections.abc import Iterable

from millstream.broker.controller import Reassignment
from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.calls import within
from millstream.broker.handler_support.config_resources import settings_permission
from millstream.broker.network.request import RequestContext
from millstream.broker.security import ALTER_CLUSTER, Operation
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.replicas import (
    THROTTLE_TAG,
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse,
    ReassignableTopicResponse,
)


async def handle(
    services: Services, context: RequestContext, request: AlterPartitionReassignmentsRequest
) -> AlterPartitionReassignmentsResponse:
    require(services, context, ALTER_CLUSTER)
    may_change = request.allow_replication_factor_change
    wishes = (
        Reassignment(topic.name, partition.partition_index, partition.replicas)
        for topic in request.topics
        for partition in topic.partitions
    )
    response = AlterPartitionReassignmentsResponse(allow_replication_factor_change=may_change, error_message=None)
    try:
        throttle = await services.slices.run(_throttle(services, context, request))
        if throttle is not None and not request.topics:
            await within(request.timeout_ms, services.brokers.change_speed(throttle))
            return response
        change = services.brokers.reassign(wishes, may_change_factor=may_change, throttle=throttle or 0)
        outcomes = await within(request.timeout_ms, change)
    except KafkaError as error:
        response.error_code, response.error_message = error.code, error.message
        return response
    await services.slices.run(_answer(response, request, outcomes))
    return response


def _throttle(
    services: Services, context: RequestContext, request: AlterPartitionReassignmentsRequest
) -> Steps[int | None]:
    """The bytes per second that the request asks for. Raises KafkaError."""
    field = dict(request.unknown_tagged_fields or ()).get(THROTTLE_TAG)
    if field is None:
        return None
    if len(field) != 8 or (throttle := int.from_bytes(field, signed=True)) < 0:
        raise KafkaError(ErrorCode.INVALID_REQUEST, "the throttle must be an int64 that is not negative")
    require(services, context, settings_permission(ResourceType.BROKER, Operation.ALTER_CONFIGS))
    for topic in request.topics:
        require(services, context, settings_permission(ResourceType.TOPIC, Operation.ALTER_CONFIGS), topic.name)
        yield
    return throttle


def _answer(
    response: AlterPartitionReassignmentsResponse,
    request: AlterPartitionReassignmentsRequest,
    outcomes: Iterable[KafkaError | None],
) -> Steps[None]:
    """Add the result of each partition to `response`. `outcomes` are in the order of the request."""
    outcomes = iter(outcomes)
    for topic in request.topics:
        answer = ReassignableTopicResponse(name=topic.name)
        response.responses.append(answer)
        for partition in topic.partitions:
            outcome = next(outcomes)
            answer.partitions.append(
                ReassignablePartitionResponse(
                    partition_index=partition.partition_index,
                    error_code=0 if outcome is None else outcome.code,
                    error_message=None if outcome is None else outcome.message,
                )
            )
            yield
