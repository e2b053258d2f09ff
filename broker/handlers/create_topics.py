"""CreateTopics (API key 19): creates topics with their partitions, replicas and configs.

v1 can validate without creating. v4 accepts -1 for the broker's default number of partitions or replicas (KIP-464).
v5 is flexible and returns the configs of the new topic (KIP-525), v7 its id (KIP-516). v6 refuses topics above a quota
(KIP-599).

Not implemented:
- create.topic.policy.class.name: policy classes are not supported.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from itertools import chain
from operator import attrgetter

from millstream.broker.config import describe_topic
from millstream.broker.config.describe import with_default_min_isr
from millstream.broker.controller import (
    UNSPECIFIED,
    NewTopic,
    TopicDefaults,
    TopicResult,
    check_topic_count,
    refuse_all,
    requested_partitions,
)
from millstream.broker.event_loop.slices import Steps, collect
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed, split
from millstream.broker.handler_support.calls import forwarded, within
from millstream.broker.handler_support.mutation_quota import Mutations
from millstream.broker.network.request import RequestContext
from millstream.broker.security import CREATE_TOPIC, Operation, Permission, Resource
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.topics import (
    CreatableTopic,
    CreatableTopicConfigs,
    CreatableTopicResult,
    CreateTopicsRequest,
    CreateTopicsResponse,
)

DESCRIBE_CONFIGS = Permission(Resource.TOPIC, Operation.DESCRIBE_CONFIGS)  # to receive the configs of the new topic
CONFIGS_MIN_VERSION = 5
STRICT_QUOTA_MIN_VERSION = 6
# How much of its timeout a request may wait for the brokers of a starting cluster. The rest is for the creation.
WAIT_SHARE = 0.75


async def handle(services: Services, context: RequestContext, request: CreateTopicsRequest) -> CreateTopicsResponse:
    results: Iterable[TopicResult]
    permitted, denied = await services.slices.run(
        split(services, context, CREATE_TOPIC, request.topics, attrgetter("name"))
    )
    throttled: list[tuple[NewTopic, KafkaError]] = []
    mutations = Mutations(services, context, strict_since=STRICT_QUOTA_MIN_VERSION)
    try:
        check_topic_count(len(permitted))
        topics: Sequence[NewTopic] = await services.slices.run(collect(map(_new_topic, permitted)))
        if not request.validate_only:
            topics, throttled = await services.slices.run(mutations.split(topics, partial(_partitions, services)))
        creation = services.controller.create_topics(topics, validate_only=request.validate_only)
        results = await within(request.timeout_ms, creation)
    except KafkaError as error:
        results = refuse_all((topic.name for topic in permitted), error)
        throttled = []
    refused = chain(
        (TopicResult(topic.name, error=error) for topic, error in denied),
        (TopicResult(topic.name, error=error) for topic, error in throttled),
    )
    response = await services.slices.run(_answer(services, context, chain(results, refused)))
    response.throttle_time_ms = mutations.throttle_time_ms
    return response


_FORWARDED = forwarded(handle, CreateTopicsResponse)


async def handle_or_forward(
    services: Services, context: RequestContext, request: CreateTopicsRequest
) -> CreateTopicsResponse:
    """Wait for the brokers of a starting cluster, if a topic leaves its replication factor to the cluster.

    The node that receives the request waits, because a forwarded request would hold up those of other clients."""
    wait = services.controller.broker_wait
    if wait.is_running and await services.slices.run(_lacks_factor(request.topics)):
        await wait.hold(WAIT_SHARE * request.timeout_ms / 1000)
    response: CreateTopicsResponse = await _FORWARDED(services, context, request)
    return response


def _lacks_factor(topics: Iterable[CreatableTopic]) -> Steps[bool]:
    for topic in topics:
        if topic.replication_factor == UNSPECIFIED and not topic.assignments:
            return True
        yield
    return False


def _answer(services: Services, context: RequestContext, results: Iterable[TopicResult]) -> Steps[CreateTopicsResponse]:
    response = CreateTopicsResponse()
    # Topics with the same configs share one description.
    described: dict[tuple[int, frozenset[tuple[str, str]]], list[CreatableTopicConfigs]] = {}
    machines = services.metadata.image.machines_of(services.metadata.image.brokers)
    for result in results:
        answer = _result(result)
        response.topics.append(answer)
        if result.error is None and context.api_version >= CONFIGS_MIN_VERSION:
            if is_allowed(services, context, DESCRIBE_CONFIGS, answer.name):
                machine_count = min(result.replication_factor, len(machines))
                key = machine_count, frozenset(result.configs.items())
                if key not in described:
                    described[key] = _configs(services, result.configs, machine_count)
                answer.configs = described[key]
            else:
                answer.topic_config_error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
                answer.num_partitions = answer.replication_factor = -1
        yield
    return response


def _partitions(services: Services, topic: NewTopic) -> int:
    """How many partitions will be created."""
    if topic.name in services.metadata.image.topics_by_name:
        return 0
    return requested_partitions(topic, TopicDefaults(services.config.num_partitions, replication_factor=1))


def _new_topic(topic: CreatableTopic) -> NewTopic:
    return NewTopic(
        name=topic.name,
        num_partitions=topic.num_partitions,
        replication_factor=topic.replication_factor,
        assignments=[(a.partition_index, a.broker_ids) for a in topic.assignments],
        configs={config.name: config.value for config in topic.configs},
    )


def _result(result: TopicResult) -> CreatableTopicResult:
    assert result.name is not None, "CreateTopics names topics by name"
    if result.error is not None:
        return CreatableTopicResult(
            name=result.name,
            error_code=result.error.code,
            error_message=result.error.message or None,
            configs=[],
        )
    return CreatableTopicResult(
        name=result.name,
        topic_id=result.topic_id,
        error_message=None,
        num_partitions=result.num_partitions,
        replication_factor=result.replication_factor,
    )


def _configs(services: Services, configs: Mapping[str, str], machine_count: int) -> list[CreatableTopicConfigs]:
    return [
        CreatableTopicConfigs(
            name=config.name,
            value=config.value,
            read_only=config.read_only,
            config_source=config.source,
            is_sensitive=config.definition.sensitive,
        )
        for config in describe_topic(with_default_min_isr(services.config, machine_count), configs)
    ]
