"""DescribeTopicPartitions (API key 75): topics with their partitions, in pages (KIP-966).

Topics are sorted by name. A page ends after `response_partition_limit` partitions. Its cursor names the first partition
of the next page.

Not implemented:
- last known eligible leader replicas: always empty, because the last in-sync replica is never removed.
"""

from __future__ import annotations

from heapq import heapify, heappop
from itertools import islice

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import authorized_operations, check, is_allowed
from millstream.broker.metadata import PartitionImage, TopicImage, is_internal, topic_name_problem
from millstream.broker.metadata.listener_view import ListenerView
from millstream.broker.network.request import RequestContext
from millstream.broker.security import DESCRIBE_TOPIC, Resource
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.describe_topic_partitions import (
    Cursor,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
)

# Upper limit for `response_partition_limit`. Kafka's max.request.partition.size.limit has the same default.
PARTITIONS_PER_PAGE_MAX = 2000


def handle(
    services: Services, context: RequestContext, request: DescribeTopicPartitionsRequest
) -> Steps[DescribeTopicPartitionsResponse]:
    image = services.metadata.image
    cursor = request.cursor
    first_topic = "" if cursor is None else cursor.topic_name
    requested = {topic.name for topic in request.topics}
    if cursor is not None and (cursor.partition_index < 0 or (requested and cursor.topic_name not in requested)):
        # The cursor is invalid: its partition is negative, or its topic is not one of those requested.
        return DescribeTopicPartitionsResponse(
            topics=[_refused_topic(name, ErrorCode.INVALID_REQUEST) for name in sorted(requested or {first_topic})]
        )
    view = services.view_of(context.session.listener_name)
    response = DescribeTopicPartitionsResponse()
    remaining = max(min(request.response_partition_limit, PARTITIONS_PER_PAGE_MAX), 1)
    # Take the names in order from a heap. Sorting them all at once would block the event loop for too long.
    names = [name for name in requested or image.topics_by_name if name >= first_topic]
    heapify(names)
    while names:
        name = heappop(names)
        if not is_allowed(services, context, DESCRIBE_TOPIC, name):
            if requested:
                response.topics.append(_refused_topic(name, check(services, context, DESCRIBE_TOPIC, name)))
            yield
            continue
        if remaining <= 0:
            response.next_cursor = Cursor(topic_name=name, partition_index=0)
            break
        topic = image.topics_by_name.get(name)
        if topic is None:
            response.topics.append(_refused_topic(name, _missing_topic_error(name)))
            yield
            continue
        start = cursor.partition_index if cursor is not None and name == first_topic else 0
        page = _topic(view, topic, start, remaining)
        page.topic_authorized_operations = authorized_operations(services, context, Resource.TOPIC, name)
        response.topics.append(page)
        remaining -= len(page.partitions)
        yield
        if start + len(page.partitions) < len(topic.partitions):
            response.next_cursor = Cursor(topic_name=name, partition_index=start + len(page.partitions))
            break
    return response


def _missing_topic_error(name: str) -> ErrorCode:
    if topic_name_problem(name) is not None:
        return ErrorCode.INVALID_TOPIC_EXCEPTION
    return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def _refused_topic(name: str, code: ErrorCode) -> DescribeTopicPartitionsResponseTopic:
    return DescribeTopicPartitionsResponseTopic(error_code=code, name=name, is_internal=is_internal(name))


def _topic(view: ListenerView, topic: TopicImage, start: int, limit: int) -> DescribeTopicPartitionsResponseTopic:
    return DescribeTopicPartitionsResponseTopic(
        name=topic.name,
        topic_id=topic.topic_id,
        is_internal=topic.internal,
        partitions=[_partition(view, topic, p) for p in islice(topic.partitions, start, start + limit)],
    )


def _partition(
    view: ListenerView, topic: TopicImage, partition: PartitionImage
) -> DescribeTopicPartitionsResponsePartition:
    seen = view.partition(topic.topic_id, partition)
    return DescribeTopicPartitionsResponsePartition(
        error_code=seen.error,
        partition_index=partition.partition,
        leader_id=seen.leader,
        leader_epoch=partition.leader_epoch,
        replica_nodes=list(partition.replicas),
        isr_nodes=list(partition.isr),
        eligible_leader_replicas=list(partition.eligible_replicas),
        last_known_elr=[],
        offline_replicas=seen.offline_replicas,
    )
