"""CreatePartitions (API key 37): adds partitions to existing topics (KIP-195).

v2 is flexible. v3 refuses topics above a quota (KIP-599).

Unlike Kafka:
- an internal topic gets more partitions only until its first record. The number of partitions decides where the state
  of a group or a transaction is, so coordinators would no longer find it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import chain
from operator import attrgetter

from millstream.broker.controller import NewPartitions, TopicResult, check_topic_count, partitions_added, refuse_all
from millstream.broker.event_loop.slices import Steps, collect
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed, split
from millstream.broker.handler_support.calls import forwarded, within
from millstream.broker.handler_support.end_offsets import end_offsets
from millstream.broker.handler_support.mutation_quota import Mutations
from millstream.broker.metadata import SCHEMAS, TopicImage, settings_by_node
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Operation, Permission, Resource
from millstream.broker.text.state_topics import STATE_OF
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.topics import (
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopic,
    CreatePartitionsTopicResult,
)

ALTER_TOPIC = Permission(Resource.TOPIC, Operation.ALTER)
STRICT_QUOTA_MIN_VERSION = 3
# How long to wait for the leaders of an internal topic, which may have just been created, and how often to ask them.
LEADERS_WAIT_MS = 5_000
LEADERS_RETRY_S = 0.1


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


# --- internal topics -------------------------------------------------------------------------------------------------


async def handle_or_forward(
    services: Services, context: RequestContext, request: CreatePartitionsRequest
) -> CreatePartitionsResponse:
    """Refuse the topics that would lose their state, and pass on the others.

    The node that receives the request decides this, because a separate controller cannot ask the leaders."""
    refusals: dict[str, KafkaError] = {}
    for topic in await services.slices.run(_growing_state_topics(services, request)):
        is_permitted = is_allowed(services, context, ALTER_TOPIC, topic.name)
        if is_permitted and (objection := await _objection(services, topic, request.timeout_ms)):
            refusals[topic.name] = KafkaError(ErrorCode.POLICY_VIOLATION, objection)
    if refusals:
        others = [topic for topic in request.topics if topic.name not in refusals]
        request = CreatePartitionsRequest(
            topics=others, timeout_ms=request.timeout_ms, validate_only=request.validate_only
        )
    response: CreatePartitionsResponse = await forwarded(handle, CreatePartitionsResponse)(services, context, request)
    response.results += [_result(TopicResult(name, error=error)) for name, error in refusals.items()]
    return response


def _growing_state_topics(services: Services, request: CreatePartitionsRequest) -> Steps[list[TopicImage]]:
    growing = {}
    for requested in request.topics:
        topic = services.metadata.image.topic(requested.name) if requested.name in STATE_OF else None
        if topic is not None and requested.count > len(topic.partitions):
            growing[topic.name] = topic
        yield
    return list(growing.values())


async def _objection(services: Services, topic: TopicImage, timeout_ms: int) -> str:
    """Why the topic must keep its number of partitions. Empty if it may get more."""
    if topic.name == SCHEMAS and (len(topic.partitions) > 1 or not _has_registry(services)):
        return ""  # the registry does not use this topic
    has_records = await _has_records(services, topic, min(timeout_ms // 2, LEADERS_WAIT_MS))
    loss = f"more partitions would lose {STATE_OF[topic.name]}"
    if has_records is None:
        return f"{loss}, unless the topic is unused. Send the request to a broker while all partitions have a leader"
    if has_records and topic.name == SCHEMAS:
        return f"{loss}, because the schema registry needs exactly one partition"
    return f"{loss}. To accept that, delete the topic, and create it with more partitions" if has_records else ""


def _has_registry(services: Services) -> bool:
    nodes = settings_by_node(services.metadata.image).values()
    return services.config.schema_registry_enable or any(
        each.values.get("schema.registry.enable") == "true" for each in nodes
    )


async def _has_records(services: Services, topic: TopicImage, wait_ms: int) -> bool | None:
    """Whether the topic has ever had a record. None if some leaders have not answered."""
    partitions = [(topic.name, index) for index in range(len(topic.partitions))]
    deadline_ms = services.clock.monotonic_ms() + wait_ms
    while True:
        ends = await end_offsets(partitions, services, services.connect, services.slices)
        # If this node has just become a leader, its high watermark may be too low. Other leaders return an error then.
        local = services.partitions.of_topic(topic.name).values()
        if any(ends.values()) or any(each.log.log_end_offset for each in local):
            return True
        if len(ends) == len(partitions):
            return False
        if services.clock.monotonic_ms() >= deadline_ms:
            return None
        await asyncio.sleep(LEADERS_RETRY_S)
