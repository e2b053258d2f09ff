"""ListPartitionReassignments (API key 46): the partitions that are being moved to other brokers (KIP-455)."""

from __future__ import annotations

from collections.abc import Iterable

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.metadata import PartitionImage, TopicImage
from millstream.broker.network.request import RequestContext
from millstream.broker.security import DESCRIBE_CLUSTER
from millstream.protocol.messages.replicas import (
    THROTTLE_TAG,
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment,
    OngoingTopicReassignment,
)


def handle(
    services: Services, context: RequestContext, request: ListPartitionReassignmentsRequest
) -> Steps[ListPartitionReassignmentsResponse]:
    require(services, context, DESCRIBE_CLUSTER)
    topics = services.metadata.image.topics_by_name
    response = ListPartitionReassignmentsResponse(error_message=None)
    if THROTTLE_TAG in dict(request.unknown_tagged_fields or ()):
        response.unknown_tagged_fields = [(THROTTLE_TAG, b"")]
    if request.topics is None:
        for topic in topics.values():
            _list(response, topic, topic.partitions)
            yield
        return response
    for requested in request.topics:
        found = topics.get(requested.name)
        if found is not None:
            wanted = (
                index for index in dict.fromkeys(requested.partition_indexes) if 0 <= index < len(found.partitions)
            )
            _list(response, found, (found.partitions[index] for index in wanted))
        yield
    return response


def _list(
    response: ListPartitionReassignmentsResponse, topic: TopicImage, partitions: Iterable[PartitionImage]
) -> None:
    moving = [
        OngoingPartitionReassignment(
            partition_index=partition.partition,
            replicas=list(partition.replicas),
            adding_replicas=list(partition.adding_replicas),
            removing_replicas=list(partition.removing_replicas),
        )
        for partition in partitions
        if partition.adding_replicas or partition.removing_replicas
    ]
    if moving:
        response.topics.append(OngoingTopicReassignment(name=topic.name, partitions=moving))
