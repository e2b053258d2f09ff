"""DescribeProducers (API key 61): the idempotent producers that have written to a partition (KIP-664).

A follower answers with its own state, so that operators can compare the replicas when a transaction hangs.
"""

from __future__ import annotations

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.broker.text.topic_names import topic_name_problem
from millstream.protocol import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.transaction_states import (
    DescribeProducersRequest,
    DescribeProducersResponse,
    PartitionResponse,
    ProducerState,
    TopicResponse,
)

TOPIC_PERMISSION = permission_of(ApiKey.DESCRIBE_PRODUCERS, Resource.TOPIC)
PRODUCERS_PER_STEP = 500


def handle(
    services: Services, context: RequestContext, request: DescribeProducersRequest
) -> Steps[DescribeProducersResponse]:
    """Describe the producers of each partition. If a partition is named several times, it is described once."""
    response = DescribeProducersResponse()
    answered: set[tuple[str, int]] = set()
    for topic in request.topics:
        result = TopicResponse(name=topic.name)
        response.topics.append(result)
        for index in topic.partition_indexes:
            if (topic.name, index) not in answered:
                answered.add((topic.name, index))
                result.partitions.append((yield from _partition(services, context, topic.name, index)))
            yield
    return response


def _partition(services: Services, context: RequestContext, topic: str, index: int) -> Steps[PartitionResponse]:
    response = PartitionResponse(partition_index=index)
    response.error_code = check(services, context, TOPIC_PERMISSION, topic)
    if response.error_code:
        return response
    partition = services.partitions.find(topic, index)
    if partition is None:
        response.error_code, response.error_message = _absence(services, topic, index)
        return response
    for count, producer in enumerate(partition.log.producers(), start=1):
        response.active_producers.append(
            ProducerState(
                producer_id=producer.producer_id,
                producer_epoch=producer.producer_epoch,
                last_sequence=producer.last_sequence,
                last_timestamp=producer.last_timestamp_ms,
                coordinator_epoch=producer.coordinator_epoch,
                current_txn_start_offset=producer.current_transaction_first_offset,
            )
        )
        if count % PRODUCERS_PER_STEP == 0:
            yield
    return response


def _absence(services: Services, topic: str, index: int) -> tuple[ErrorCode, str]:
    """The error code and message for a partition that this broker cannot describe.

    Only a partition that does not exist gets UNKNOWN_TOPIC_OR_PARTITION, which clients retry until they time out."""
    if problem := topic_name_problem(topic):
        return ErrorCode.INVALID_TOPIC_EXCEPTION, problem
    if services.metadata.image.partition(topic, index) is None:
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"{topic}-{index} does not exist"
    if services.partitions.absence(topic, index) is ErrorCode.KAFKA_STORAGE_ERROR:
        return ErrorCode.KAFKA_STORAGE_ERROR, f"the replica of {topic}-{index} on this broker is offline"
    return ErrorCode.NOT_LEADER_OR_FOLLOWER, f"this broker has no replica of {topic}-{index}"
