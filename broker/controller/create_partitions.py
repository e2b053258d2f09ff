"""Rules for adding partitions to a topic, whose number can only grow. Pure, with Kafka's error codes."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from millstream.broker.controller.placement import check_assignment, partition_records, place_replicas
from millstream.broker.controller.topic_results import PARTITIONS_PER_REQUEST_MAX, TopicResult
from millstream.broker.metadata import (
    MetadataImage,
    MetadataRecord,
    PartitionRecord,
    TopicImage,
)
from millstream.protocol.errors import ErrorCode, KafkaError


@dataclass(frozen=True, slots=True)
class NewPartitions:
    """A topic to extend to `count` partitions. `assignments` is for the added ones, None for automatic placement."""

    name: str
    count: int
    assignments: Sequence[Sequence[int]] | None = None


def decide_create_partitions(
    image: MetadataImage, topics: Sequence[NewPartitions], *, leader_epoch: int = 0
) -> tuple[list[MetadataRecord], list[TopicResult]]:
    """Returns the records of the added partitions, and one result per topic, in order.

    `topics` may be a part of a request, and has each name once."""
    records: list[MetadataRecord] = []
    results: list[TopicResult] = []
    for topic in topics:
        try:
            added = _added_partitions(image, topic, leader_epoch)
        except KafkaError as error:
            results.append(TopicResult(topic.name, error=error.with_traceback(None)))
            continue
        records += added
        results.append(TopicResult(topic.name))
    return records, results


def partitions_added(image: MetadataImage, topic: NewPartitions) -> int:
    existing = image.topics_by_name.get(topic.name)
    return 0 if existing is None else max(topic.count - len(existing.partitions), 0)


def check_added_partitions(image: MetadataImage, topics: Iterable[NewPartitions]) -> None:
    """Raises KafkaError POLICY_VIOLATION if the whole request adds too many partitions."""
    total = sum(partitions_added(image, topic) for topic in topics)
    if total > PARTITIONS_PER_REQUEST_MAX:
        raise KafkaError(
            ErrorCode.POLICY_VIOLATION,
            f"the request adds {total} partitions, more than {PARTITIONS_PER_REQUEST_MAX}: use several requests",
        )


def _added_partitions(image: MetadataImage, request: NewPartitions, leader_epoch: int) -> list[PartitionRecord]:
    topic = image.topics_by_name.get(request.name)
    if topic is None:
        raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic '{request.name}' does not exist")
    existing = len(topic.partitions)
    added = request.count - existing
    if added <= 0:
        raise KafkaError(
            ErrorCode.INVALID_PARTITIONS,
            f"topic '{topic.name}' already has {existing} partitions: the new count {request.count} must be higher",
        )
    replication_factor = len(topic.partitions[0].replicas)
    if request.assignments is None:
        assignments = place_replicas(
            list(image.brokers.values()),
            first_partition=existing,
            partition_count=added,
            replication_factor=replication_factor,
            shift=int.from_bytes(topic.topic_id[:4], "big"),
        )
    else:
        assignments = _added_assignments(image, topic, request.assignments, added, replication_factor)
    return partition_records(image, topic.topic_id, existing, assignments, leader_epoch)


def _added_assignments(
    image: MetadataImage,
    topic: TopicImage,
    assignments: Sequence[Sequence[int]],
    added: int,
    replication_factor: int,
) -> list[list[int]]:
    if len(assignments) != added:
        raise KafkaError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            f"the request adds {added} partitions, but has {len(assignments)} assignments",
        )
    for partition, replicas in enumerate(assignments, len(topic.partitions)):
        check_assignment(image, partition, replicas, replication_factor)
    return [list(replicas) for replicas in assignments]
