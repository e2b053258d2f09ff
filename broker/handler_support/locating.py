"""Finds the local replica of the partition that a request names."""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.metadata import NO_LEADER, TopicImage
from millstream.broker.partition import Partition
from millstream.protocol.errors import ErrorCode, KafkaError

_UNKNOWN_TOPIC = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def find_by_name(services: Services, topic: str, index: int) -> Partition:
    """The local replica of a partition. Raises KafkaError:

    - NOT_LEADER_OR_FOLLOWER if only other brokers have replicas, or another one leads an offline replica,
    - KAFKA_STORAGE_ERROR if the local replica could not be opened, and no other one leads,
    - UNKNOWN_TOPIC_OR_PARTITION if the partition does not exist."""
    partition = services.partitions.find(topic, index)
    if partition is None:
        raise _absent(services, topic, services.metadata.image.topics_by_name.get(topic), index, _UNKNOWN_TOPIC)
    return partition


def find_by_id(services: Services, topic_id: bytes, index: int) -> Partition:
    """Like `find_by_name`. The error is UNKNOWN_TOPIC_ID if no topic has this id."""
    partition = services.partitions.find_by_id(topic_id, index)
    if partition is None:
        found = services.metadata.image.topics_by_id.get(topic_id)
        raise _absent(services, topic_id, found, index, ErrorCode.UNKNOWN_TOPIC_ID)
    return partition


def _absent(
    services: Services, requested: str | bytes, topic: TopicImage | None, index: int, unknown: ErrorCode
) -> KafkaError:
    if services.partitions.absence(requested, index) is ErrorCode.KAFKA_STORAGE_ERROR:
        leader = topic.partitions[index].leader if topic and index < len(topic.partitions) else NO_LEADER
        has_moved = leader not in (NO_LEADER, services.node_id)
        code = ErrorCode.NOT_LEADER_OR_FOLLOWER if has_moved else ErrorCode.KAFKA_STORAGE_ERROR
        return KafkaError(code, "this broker could not open its replica; its log says why")
    if topic is None:
        return KafkaError(unknown, "the topic does not exist")
    if not 0 <= index < len(topic.partitions):
        return KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"{topic.name} has no partition {index}")
    return KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"this broker has no replica of {topic.name}-{index}")
