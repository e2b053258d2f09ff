"""CreatePartitions (API key 37): adds partitions to existing topics (KIP-195).

v2 is flexible. v3 refuses topics above a quota (KIP-599).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from itertools import chain
from operator import attrgetter

from millstream.broker.controller import NewPartitions, TopicResult, check_topic_count, partitions_added, refuse_all
from millstream.broker.event_loop.slices import collect
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import split
from millstream.broker.handler_support.calls import within
from millstream.broker.handler_support.mutation_quota import Mutations
from millstream.broker.request import RequestContext
from millstream.broker.security import Operation, Permission, Resource
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.topics import (
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopic,
    CreatePartitionsTopicResult,
)

ALTER_TOPIC = Permission(Resource.TOPIC, Operation.ALTER)
STRICT_QUOTA_MIN_VERSION = 3


async def handle(
    services: Services, context: RequestContext, request: CreatePartitionsRequest
) -> CreatePartitionsResponse:
    results: Iterable[TopicResult]
    permitted, denied = await services.slices.run(
        split(services, context, ALTER_TOPIC, request.topics, attrgetter("name"))
    )
    throttled: list[tuple[NewPartitions, KafkaError]] = []
    mutations = Mutations(services, context, strict_since=STRICT_QUOTA_MIN_VERSION)
    try:
        check_topic_count(len(permitted))
        topics: Sequence[NewPartitions] = await services.slices.run(collect(map(_new_partitions, permitted)))
        if not request.validate_only:
            added = partial(partitions_added, services.metadata.image)
            topics, throttled = await services.slices.run(mutations.split(topics, added))
        creation = services.controller.create_partitions(topics, validate_only=request.validate_only)
        results = await within(request.timeout_ms, creation)
    except KafkaError as error:
        results = refuse_all((topic.name for topic in permitted), error)
        throttled = []
    refused = chain(
        (TopicResult(topic.name, error=error) for topic, error in denied),
        (TopicResult(topic.name, error=error) for topic, error in throttled),
    )
    answers = await services.slices.run(collect(map(_result, chain(results, refused))))
    return CreatePartitionsResponse(results=answers, throttle_time_ms=mutations.throttle_time_ms)


def _new_partitions(topic: CreatePartitionsTopic) -> NewPartitions:
    assignments = topic.assignments
    return NewPartitions(
        name=topic.name,
        count=topic.count,
        assignments=None if assignments is None else [a.broker_ids for a in assignments],
    )


def _result(result: TopicResult) -> CreatePartitionsTopicResult:
    assert result.name is not None, "CreatePartitions names topics by name"
    answer = CreatePartitionsTopicResult(name=result.name)
    if result.error is not None:
        answer.error_code = result.error.code
        answer.error_message = result.error.message or None
    return answer
