"""DeleteRecords (API key 21): deletes the records before an offset by moving the start of the log (KIP-107).

The response is sent when the new start is durable on all live replicas. Deleted records therefore do not return after a
crash or a change of the leader. With `flush=os` there is no journal, so each replica makes a checkpoint of the
log. v2 is flexible.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.handler_support.locating import find_by_name
from millstream.broker.metadata import is_internal
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.broker.text.state_topics import StateChange, warn_of_change
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.topics import (
    DeleteRecordsPartition,
    DeleteRecordsPartitionResult,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopic,
    DeleteRecordsTopicResult,
)

logger = logging.getLogger(__name__)

TOPIC_PERMISSION = permission_of(ApiKey.DELETE_RECORDS, Resource.TOPIC)

# How many partitions of a request are handled concurrently. They share group commits, but starting more at once would
# block the event loop for too long.
PARTITIONS_AT_ONCE = 100


async def handle(services: Services, context: RequestContext, request: DeleteRecordsRequest) -> DeleteRecordsResponse:
    """Delete records in each requested partition.

    If a partition is named several times, only its last offset counts, as in Kafka."""
    response, requested = await services.slices.run(_merge(request.topics))
    deadline_ms = services.clock.monotonic_ms() + request.timeout_ms
    for start in range(0, len(requested), PARTITIONS_AT_ONCE):
        left_ms = max(0, deadline_ms - services.clock.monotonic_ms())
        some = requested[start : start + PARTITIONS_AT_ONCE]
        results = await asyncio.gather(
            *(_partition(services, context, topic.name, partition, left_ms) for topic, partition in some)
        )
        for (topic, _), result in zip(some, results, strict=True):
            topic.partitions.append(result)
    return response


def _merge(
    topics: Sequence[DeleteRecordsTopic],
) -> Steps[tuple[DeleteRecordsResponse, list[tuple[DeleteRecordsTopicResult, DeleteRecordsPartition]]]]:
    """Merge repeated topics and partitions of a request.

    Returns a response whose topics have no partitions yet, and each requested partition with its topic's result."""
    results: dict[str, DeleteRecordsTopicResult] = {}
    requested: dict[tuple[str, int], tuple[DeleteRecordsTopicResult, DeleteRecordsPartition]] = {}
    for topic in topics:
        result = results.setdefault(topic.name, DeleteRecordsTopicResult(name=topic.name))
        yield
        for partition in topic.partitions:
            requested[topic.name, partition.partition_index] = (result, partition)
            yield
    return DeleteRecordsResponse(topics=list(results.values())), list(requested.values())


async def _partition(
    services: Services, context: RequestContext, topic: str, requested: DeleteRecordsPartition, timeout_ms: int
) -> DeleteRecordsPartitionResult:
    result = DeleteRecordsPartitionResult(partition_index=requested.partition_index, low_watermark=-1)
    try:
        require(services, context, TOPIC_PERMISSION, topic)
        if is_internal(topic):
            raise KafkaError(ErrorCode.INVALID_TOPIC_EXCEPTION, f"{topic} is an internal topic")
        partition = find_by_name(services, topic, requested.partition_index)
        if partition.log.config.compact and not partition.log.config.delete:
            # As in Kafka: records of a log that is only compacted cannot be deleted by offset.
            raise KafkaError(ErrorCode.POLICY_VIOLATION, f"cleanup.policy of {topic} does not include delete")
        tiering, offset = services.tiering, partition.deletion_target(requested.offset)
        if services.config.schema_registry_enable and offset > partition.log_start_offset:
            warn_of_change(topic, StateChange.DELETE_RECORDS, _warn)
        if tiering is not None and await tiering.delete_records_before(partition, offset):
            result.low_watermark = partition.log_start_offset
        else:
            result.low_watermark = await partition.delete_records_before(offset, timeout_ms=timeout_ms)
    except KafkaError as error:
        result.error_code = error.code
    return result


def _warn(warning: str) -> None:
    logger.warning("an internal topic was changed: %s", warning)
