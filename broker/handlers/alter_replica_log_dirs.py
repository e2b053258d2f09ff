"""AlterReplicaLogDirs (API key 34): moves replicas between the data directories of a broker (KIP-113). v2 is flexible.

A node has one data directory, so a replica can only stay where it is. kafka-reassign-partitions sends such a request
when it executes the rollback file that it printed for an earlier reassignment.

Not implemented:
- other directories: LOG_DIR_NOT_FOUND. A node has one, because all its partitions share one WAL.

Unlike Kafka:
- a topic with the longest possible name is not refused, because no directory with a longer name is needed.
"""

from __future__ import annotations

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check
from millstream.broker.network.request import RequestContext
from millstream.broker.security import ALTER_CLUSTER
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.replicas import (
    AlterReplicaLogDirPartitionResult,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
    AlterReplicaLogDirTopicResult,
)


def handle(
    services: Services, context: RequestContext, request: AlterReplicaLogDirsRequest
) -> Steps[AlterReplicaLogDirsResponse]:
    """Check for each replica that it already is in the requested directory.

    A partition that is named several times is answered once, for the last directory."""
    denied = check(services, context, ALTER_CLUSTER)
    errors: dict[str, dict[int, ErrorCode]] = {}
    for directory in request.dirs:
        for topic in directory.topics:
            of_topic = errors.setdefault(topic.name, {})
            for index in topic.partitions:
                of_topic[index] = denied or _place(services, directory.path, topic.name, index)
                yield
    response = AlterReplicaLogDirsResponse()
    for name, of_topic in errors.items():
        partitions = [
            AlterReplicaLogDirPartitionResult(partition_index=index, error_code=error)
            for index, error in of_topic.items()
        ]
        response.results.append(AlterReplicaLogDirTopicResult(topic_name=name, partitions=partitions))
        yield
    return response


def _place(services: Services, directory: str, topic: str, index: int) -> ErrorCode:
    """The error code for a request to move a replica to `directory`. NONE if the replica is already there."""
    if directory != services.logs.data_directory:
        return ErrorCode.LOG_DIR_NOT_FOUND
    if services.partitions.find(topic, index) is not None:
        return ErrorCode.NONE
    absence = services.partitions.absence(topic, index)
    is_elsewhere = absence is not ErrorCode.KAFKA_STORAGE_ERROR and services.metadata.image.partition(topic, index)
    return ErrorCode.REPLICA_NOT_AVAILABLE if is_elsewhere else absence
