"""DescribeLogDirs (API key 35): the size of each partition on this broker's disk.

v2 is flexible, v3 adds an error for the whole request, v4 the total and usable bytes of the volume (KIP-827), v5
whether a directory is cordoned (KIP-1066). There is always one log directory, so that no replica moves between
directories.
"""

from __future__ import annotations

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.network.request import RequestContext
from millstream.broker.platform.data_directory import disk_space
from millstream.broker.security import Resource
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.replicas import (
    DescribeLogDirsPartition,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    DescribeLogDirsResult,
    DescribeLogDirsTopic,
)

CLUSTER_PERMISSION = permission_of(ApiKey.DESCRIBE_LOG_DIRS, Resource.CLUSTER)


def handle(
    services: Services, context: RequestContext, request: DescribeLogDirsRequest
) -> Steps[DescribeLogDirsResponse]:
    require(services, context, CLUSTER_PERMISSION)
    wanted: dict[str, set[int]] | None = None
    if request.topics is not None:
        wanted = {}
        for requested in request.topics:
            wanted.setdefault(requested.topic, set()).update(requested.partitions)
            yield
    space = disk_space(services.logs.data_directory)
    result = DescribeLogDirsResult(
        log_dir=services.logs.data_directory, total_bytes=space.total_bytes, usable_bytes=space.usable_bytes
    )
    topics: dict[str, DescribeLogDirsTopic] = {}
    for partition in tuple(services.partitions):
        yield
        if wanted is not None and partition.index not in wanted.get(partition.topic, ()):
            continue
        topic = topics.setdefault(partition.topic, DescribeLogDirsTopic(name=partition.topic))
        topic.partitions.append(
            DescribeLogDirsPartition(
                partition_index=partition.index,
                partition_size=partition.log.size_bytes,
                # The number of committed records that this replica does not have yet. Always 0 for a leader.
                offset_lag=max(0, partition.high_watermark - partition.log.log_end_offset),
                is_future_key=False,
            )
        )
    result.topics = list(topics.values())
    return DescribeLogDirsResponse(results=[result])
