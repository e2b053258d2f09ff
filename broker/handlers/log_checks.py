"""Checks and repairs of damaged segments. Each function has the name of its API.

| API | key | |
|---|---|---|
| CheckLog | 10007 | `millstream partitions check`, or the report of a node that has received a damaged batch |
| ReadReplica | 10008 | a node asks for batches that are damaged on its own disk |
"""

from __future__ import annotations

from functools import partial

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import may_be_replica, require
from millstream.broker.handler_support.locating import find_by_id
from millstream.broker.network.request import RequestContext
from millstream.broker.replication import read_replica as read_batches
from millstream.broker.security import ALTER_CLUSTER, CLUSTER_ACTION
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.internal import (
    CheckLogRequest,
    CheckLogResponse,
    DamagedOffsets,
    ReadReplicaRequest,
    ReadReplicaResponse,
)
from millstream.wal import StorageError


async def check_log(services: Services, context: RequestContext, request: CheckLogRequest) -> CheckLogResponse:
    """CheckLog: check one segment for damage, or note another node's report of damage.

    A report (`is_report`) only marks the offset as suspect, and is answered at once. Any other request waits until the
    segment is checked and, if it is damaged, for the repair."""
    require(services, context, CLUSTER_ACTION if request.is_report else ALTER_CLUSTER)
    partition = find_by_id(services, request.topic_id, request.partition)
    if request.is_report:
        partition.log.suspect(request.offset)
        return CheckLogResponse()
    try:
        checked = await services.log_checks.check_now(partition, request.offset, gives_up=request.gives_up)
    except StorageError as error:
        raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR, str(error)) from error
    return CheckLogResponse(
        path=checked.path,
        size_bytes=checked.size_bytes,
        next_offset=checked.next_offset,
        damage=[DamagedOffsets(start_offset=each.start_offset, end_offset=each.end_offset) for each in checked.damage],
        problem=checked.problem,
    )


def read_replica(
    services: Services, context: RequestContext, request: ReadReplicaRequest
) -> Steps[ReadReplicaResponse]:
    """ReadReplica: return batches of this replica, with which another broker repairs its own.

    Any replica answers, whatever its role. As for the fetch of a follower, only brokers may ask."""
    require(services, context, CLUSTER_ACTION)
    if not may_be_replica(services, context):
        raise KafkaError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "only brokers may send this request")
    partition = find_by_id(services, request.topic_id, request.partition)
    try:
        return (
            yield from partition.log.without_blocking(
                partial(read_batches, partition, request.offset, request.end_offset)
            )
        )
    except StorageError as error:
        raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR, str(error)) from error
