"""Creates, describes, extends and deletes topics."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from millstream.broker.client.client import Client
from millstream.broker.client.errors import check
from millstream.protocol import ApiKey, TopicPartition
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
    CreateTopicsRequest,
    CreateTopicsResponse,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
)

DELETE_BY_STATE_MIN_VERSION = 6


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
    creatable = CreatableTopic(
        name=topic,
        num_partitions=partitions,
        replication_factor=replication_factor,
        assignments=[
            CreatableReplicaAssignment(partition_index=index, broker_ids=nodes)
            for index, nodes in enumerate(assignment)
        ],
        configs=[CreatableTopicConfig(name=name, value=value) for name, value in (configs or {}).items()],
    )
    [result] = create_topics(client, [creatable], validate_only=validate_only)
    check(result.error_code, result.error_message, about=f"topic {topic}")
    return result


def create_topics(client: Client, topics: list[CreatableTopic], *, validate_only: bool) -> list[CreatableTopicResult]:
    """Create topics with one request. The caller checks the error code of each result."""
    request = CreateTopicsRequest(topics=topics, timeout_ms=client.timeout_ms, validate_only=validate_only)
    return client.retry(lambda: client.controller().send(request, CreateTopicsResponse)).topics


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
    response = client.retry(lambda: client.controller().send(request, CreatePartitionsResponse))
    check(response.results[0].error_code, response.results[0].error_message, about=f"topic {topic}")


def delete_topic(client: Client, topic: str) -> None:
    [result] = delete_topics(client, [topic]).responses
    check(result.error_code, result.error_message, about=f"topic {topic}")


def delete_topics(client: Client, topics: Sequence[str]) -> DeleteTopicsResponse:
    """Delete topics. The response has the result of each topic."""

    def delete() -> DeleteTopicsResponse:
        connection = client.controller()
        request = DeleteTopicsRequest(timeout_ms=client.timeout_ms)
        if connection.version(ApiKey.DELETE_TOPICS) >= DELETE_BY_STATE_MIN_VERSION:
            request.topics = [DeleteTopicState(name=topic) for topic in topics]
        else:
            request.topic_names = list(topics)
        return connection.send(request, DeleteTopicsResponse)

    return client.retry(delete)
