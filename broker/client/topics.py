"""Creates, describes, extends and deletes topics."""

from __future__ import annotations

import time
from collections.abc import Callable, Container, Mapping, Sequence
from functools import partial
from typing import TypeVar

from millstream.broker.client.client import RETRY_BACKOFF_S, Client
from millstream.broker.client.connection import THROTTLE_S_MAX
from millstream.broker.client.errors import check
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.text.topic_names import CLUSTER_IS_STARTING
from millstream.protocol import ApiKey, ErrorCode, TopicPartition
from millstream.protocol.messages.describe_topic_partitions import (
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition,
    TopicRequest,
)
from millstream.protocol.messages.topics import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreatableTopicResult,
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopic,
    CreatePartitionsTopicResult,
    CreateTopicsRequest,
    CreateTopicsResponse,
    DeletableTopicResult,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
)

DELETE_BY_STATE_MIN_VERSION = 6
# The longest pause before a throttled change is sent again. The quota may be raised, or the client stopped meanwhile.
THROTTLED_PAUSE_S_MAX = 1.0

Result = TypeVar("Result", CreatableTopicResult, CreatePartitionsTopicResult, DeletableTopicResult)


def create_topic(
    client: Client,
    topic: str,
    *,
    partitions: int = -1,
    replication_factor: int = -1,
    assignment: Sequence[list[int]] = (),
    configs: Mapping[str, str] | None = None,
    validate_only: bool = False,
) -> CreatableTopicResult:
    """Create a topic.

    With -1 partitions or replicas, the broker's default applies, or `assignment` has the replicas of each partition.
    Raises KafkaError if it is refused."""
    creatable = creatable_topic(topic, partitions, replication_factor, assignment, configs or {})
    [result] = create_topics(client, [creatable], validate_only=validate_only)
    check(result.error_code, result.error_message, about=f"topic {topic}")
    return result


def creatable_topic(
    topic: str, partitions: int, replication_factor: int, assignment: Sequence[list[int]], configs: Mapping[str, str]
) -> CreatableTopic:
    return CreatableTopic(
        name=topic,
        num_partitions=partitions,
        replication_factor=replication_factor,
        assignments=[
            CreatableReplicaAssignment(partition_index=index, broker_ids=nodes)
            for index, nodes in enumerate(assignment)
        ],
        configs=[CreatableTopicConfig(name=name, value=value) for name, value in configs.items()],
    )


def create_topics(client: Client, topics: list[CreatableTopic], *, validate_only: bool) -> list[CreatableTopicResult]:
    """Create topics with one request. The caller checks the error code of each result."""

    def create(names: Container[str]) -> tuple[list[CreatableTopicResult], int]:
        wanted = [each for each in topics if each.name in names]
        request = CreateTopicsRequest(topics=wanted, timeout_ms=client.timeout_ms, validate_only=validate_only)
        response = client.controller().send(request, CreateTopicsResponse)
        return response.topics, response.throttle_time_ms

    return _repeat_postponed(client, [each.name for each in topics], create)


def describe_partitions(
    client: Client, topics: Sequence[str]
) -> dict[TopicPartition, DescribeTopicPartitionsResponsePartition]:
    """The partitions with their eligible leader replicas (KIP-966).

    Topics that the broker cannot describe are left out. Before Kafka 3.8, these are all."""
    found: dict[TopicPartition, DescribeTopicPartitionsResponsePartition] = {}
    request = DescribeTopicPartitionsRequest(topics=[TopicRequest(name=name) for name in topics])
    has_more = bool(topics) and ApiKey.DESCRIBE_TOPIC_PARTITIONS in client.retry(client.any).api_versions
    while has_more:
        response = client.send_to_any(request, DescribeTopicPartitionsResponse)
        found |= {(one.name or "", each.partition_index): each for one in response.topics for each in one.partitions}
        request.cursor, has_more = response.next_cursor, response.next_cursor is not None
    return found


def add_partitions(client: Client, topic: str, count: int, *, validate_only: bool = False) -> None:
    """Add partitions to a topic. `count` is the new total. Raises KafkaError if the broker refuses it."""
    request = CreatePartitionsRequest(
        topics=[CreatePartitionsTopic(name=topic, count=count, assignments=None)],
        timeout_ms=client.timeout_ms,
        validate_only=validate_only,
    )

    def add(names: Container[str]) -> tuple[list[CreatePartitionsTopicResult], int]:
        response = client.controller().send(request, CreatePartitionsResponse)
        return response.results, response.throttle_time_ms

    [result] = _repeat_postponed(client, [topic], add)
    check(result.error_code, result.error_message, about=f"topic {topic}")


def delete_topic(client: Client, topic: str) -> None:
    [result] = delete_topics(client, [topic])
    check(result.error_code, result.error_message, about=f"topic {topic}")


def delete_topics(client: Client, topics: Sequence[str]) -> list[DeletableTopicResult]:
    """Delete topics. The caller checks the error code of each result."""

    def delete(names: Container[str]) -> tuple[list[DeletableTopicResult], int]:
        connection, wanted = client.controller(), [topic for topic in topics if topic in names]
        request = DeleteTopicsRequest(timeout_ms=client.timeout_ms)
        if connection.version(ApiKey.DELETE_TOPICS) >= DELETE_BY_STATE_MIN_VERSION:
            request.topics = [DeleteTopicState(name=topic) for topic in wanted]
        else:
            request.topic_names = wanted
        response = connection.send(request, DeleteTopicsResponse)
        return response.responses, response.throttle_time_ms

    return _repeat_postponed(client, topics, delete)


def _repeat_postponed(
    client: Client, topics: Sequence[str], change: Callable[[Container[str]], tuple[list[Result], int]]
) -> list[Result]:
    """Repeat `change` for the topics that only have to wait. Returns the last results.

    `change` returns the results and the throttle time. A refusal stays if nothing is accepted for `THROTTLE_S_MAX`."""
    done: list[Result] = []
    waiting, deadline_s = set(topics), monotonic_s() + THROTTLE_S_MAX
    while True:
        results, throttle_ms = client.retry(partial(change, waiting))
        postponed = [each for each in results if _is_postponed(each)]
        done += [each for each in results if not _is_postponed(each)]
        if len(postponed) < len(results):
            deadline_s = monotonic_s() + THROTTLE_S_MAX
        if not postponed or monotonic_s() + throttle_ms / 1000 >= deadline_s:
            return done + postponed
        waiting = {each.name or "" for each in postponed}
        time.sleep(min(max(throttle_ms / 1000, RETRY_BACKOFF_S), THROTTLED_PAUSE_S_MAX))


def _is_postponed(result: Result) -> bool:
    """Whether the topic waits for controller_mutation_rate (KIP-599), or for the brokers of a starting cluster."""
    if result.error_code == ErrorCode.INVALID_REPLICATION_FACTOR:
        return (result.error_message or "").startswith(CLUSTER_IS_STARTING)
    return result.error_code == ErrorCode.THROTTLING_QUOTA_EXCEEDED
