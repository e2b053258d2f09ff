"""DeleteTopics (API key 20): deletes topics by name, and since v6 also by id (KIP-516).

v3 can report that deletion is disabled (KIP-322), v4 is flexible, v5 adds error messages (KIP-525) and refuses topics
above a quota (KIP-599).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from itertools import chain
from typing import TypeVar

from millstream.broker.controller import TopicResult
from millstream.broker.event_loop.slices import Steps, collect
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed, require
from millstream.broker.handler_support.calls import within
from millstream.broker.handler_support.mutation_quota import Mutations
from millstream.broker.metadata import TopicImage
from millstream.broker.network.request import RequestContext
from millstream.broker.security import DESCRIBE_TOPIC, Operation, Permission, Resource
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.topics import (
    DeletableTopicResult,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
)
from millstream.protocol.primitives import ZERO_UUID

K = TypeVar("K", str, bytes)

DELETE_TOPIC = Permission(Resource.TOPIC, Operation.DELETE, or_on_cluster=Operation.DELETE)
TOPIC_STATES_MIN_VERSION = 6
STRICT_QUOTA_MIN_VERSION = 5


async def handle(services: Services, context: RequestContext, request: DeleteTopicsRequest) -> DeleteTopicsResponse:
    states: Iterable[DeleteTopicState] = request.topics
    if context.api_version < TOPIC_STATES_MIN_VERSION:
        states = (DeleteTopicState(name=name) for name in request.topic_names)
    names, topic_ids, refused = await services.slices.run(_sort(services, context, states))
    mutations = Mutations(services, context, strict_since=STRICT_QUOTA_MIN_VERSION)
    of_name = partial(_partitions, services.metadata.image.topics_by_name)
    of_id = partial(_partitions, services.metadata.image.topics_by_id)
    names, late_names = await services.slices.run(mutations.split(names, of_name))
    topic_ids, late_ids = await services.slices.run(mutations.split(topic_ids, of_id))
    refused += [TopicResult(name, error=error) for name, error in late_names]
    refused += [TopicResult(None, topic_id, error) for topic_id, error in late_ids]
    results: Iterable[TopicResult]
    try:
        _check_enabled(services)
        results = await within(request.timeout_ms, services.controller.delete_topics(names=names, topic_ids=topic_ids))
    except KafkaError as error:
        failure = error.with_traceback(None)
        by_id = (TopicResult(None, topic_id, failure) for topic_id in topic_ids)
        results = chain((TopicResult(name, error=failure) for name in names), by_id)
    answers = await services.slices.run(collect(map(_result, chain(refused, results))))
    return DeleteTopicsResponse(responses=answers, throttle_time_ms=mutations.throttle_time_ms)


def _partitions(topics: Mapping[K, TopicImage], key: K) -> int:
    topic = topics.get(key)
    return 0 if topic is None else len(topic.partitions)


def _sort(
    services: Services, context: RequestContext, states: Iterable[DeleteTopicState]
) -> Steps[tuple[Sequence[str], Sequence[bytes], list[TopicResult]]]:
    """Returns the topics given by name, those given by id, and the refused ones."""
    names, topic_ids, refused = [], [], []
    for state in states:
        refusal = _refuse(state) or _deny(services, context, state)
        if refusal is not None:
            refused.append(refusal)
        elif state.name is not None:
            names.append(state.name)
        else:
            topic_ids.append(state.topic_id)
        yield
    return names, topic_ids, refused


def _refuse(state: DeleteTopicState) -> TopicResult | None:
    has_id = state.topic_id != ZERO_UUID
    if state.name is not None and has_id:
        problem = "a topic must be given by name or by id, not by both"
    elif state.name is None and not has_id:
        problem = "a topic must be given by name or by id"
    else:
        return None
    return TopicResult(state.name, state.topic_id, KafkaError(ErrorCode.INVALID_REQUEST, problem))


def _deny(services: Services, context: RequestContext, state: DeleteTopicState) -> TopicResult | None:
    """The error result if the sender may not delete the topic, otherwise None.

    A topic that is given by id has no name in the response if the sender may not describe it. A sender that may
    describe a topic learns that it is missing, also without the permission to delete it."""
    name = state.name
    if name is None:
        topic = services.metadata.image.topics_by_id.get(state.topic_id)
        if topic is None:
            return None
        name = topic.name
    elif name not in services.metadata.image.topics_by_name and _may_only_describe(services, context, name):
        return TopicResult(name, error=KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "the topic does not exist"))
    try:
        require(services, context, DELETE_TOPIC, name)
    except KafkaError as error:
        if state.name is not None or is_allowed(services, context, DESCRIBE_TOPIC, name):
            return TopicResult(name, state.topic_id, error.with_traceback(None))
        return TopicResult(None, state.topic_id, KafkaError(error.code))
    return None


def _may_only_describe(services: Services, context: RequestContext, name: str) -> bool:
    return not is_allowed(services, context, DELETE_TOPIC, name) and is_allowed(services, context, DESCRIBE_TOPIC, name)


def _check_enabled(services: Services) -> None:
    if not services.config.delete_topic_enable:
        raise KafkaError(ErrorCode.TOPIC_DELETION_DISABLED, "delete.topic.enable is false on this broker")


def _result(result: TopicResult) -> DeletableTopicResult:
    answer = DeletableTopicResult(name=result.name, topic_id=result.topic_id)
    if result.error is not None:
        answer.error_code = result.error.code
        answer.error_message = result.error.message or None
    return answer
