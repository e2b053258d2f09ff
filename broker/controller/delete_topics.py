"""Rules for changing existing topics: adding partitions and deleting topics. Pure, with Kafka's error codes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import TypeVar

from millstream.broker.controller.placement import check_assignment, partition_records, place_replicas
from millstream.broker.controller.topic_results import PARTITIONS_PER_REQUEST_MAX, TopicResult
from millstream.broker.event_loop.slices import Steps
from millstream.broker.metadata import (
    MetadataImage,
    MetadataRecord,
    PartitionRecord,
    RemoveTopicRecord,
    TopicImage,
)
from millstream.protocol.errors import ErrorCode, KafkaError

COUNTED_PER_STEP = 100

K = TypeVar("K", str, bytes)


@dataclass(frozen=True, slots=True)
class NewPartitions:
    """A topic to extend to `count` partitions. `assignments` is for the added ones, None for automatic placement."""

    name: str
    count: int
    assignments: Sequence[Sequence[int]] | None = None


def decide_create_partitions(
    image: MetadataImage, topics: Sequence[NewPartitions]
) -> tuple[list[MetadataRecord], list[TopicResult]]:
    """Returns the records of the added partitions, and one result per topic, in order.

    `topics` may be a part of a request, and has each name once."""
    records: list[MetadataRecord] = []
    results: list[TopicResult] = []
    for topic in topics:
        try:
            added = _added_partitions(image, topic)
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


def _added_partitions(image: MetadataImage, request: NewPartitions) -> list[PartitionRecord]:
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
    return partition_records(image, topic.topic_id, existing, assignments)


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


def count_items(items: Sequence[K]) -> Steps[Counter[K]]:
    """How often each item occurs. Counts COUNTED_PER_STEP items in each step."""
    counts: Counter[K] = Counter()
    for first in range(0, len(items), COUNTED_PER_STEP):
        counts.update(items[first : first + COUNTED_PER_STEP])
        yield
    return counts


class TopicDeletions:
    """The topics of a DeleteTopics request, each given by name or by id. Both are counted to refuse duplicates."""

    def __init__(self, *, names: Counter[str], topic_ids: Counter[bytes]) -> None:
        self._names = names
        self._ids = topic_ids
        # One error for each reason, shared by all its topics: a request may name thousands.
        self._errors: dict[str, KafkaError] = {}

    def __iter__(self) -> Iterator[str | bytes]:
        """Each distinct name, then each distinct id."""
        return chain(self._names, self._ids)

    def decide(
        self, image: MetadataImage, asked: Iterable[str | bytes]
    ) -> tuple[list[MetadataRecord], list[TopicResult]]:
        """Results for `asked`, a part of this request. A topic that is given by name and by id has one result."""
        records: list[MetadataRecord] = []
        results: list[TopicResult] = []
        for name_or_id in asked:
            result = self._by_name(image, name_or_id) if isinstance(name_or_id, str) else self._by_id(image, name_or_id)
            if result is None:
                continue
            results.append(result)
            if result.error is None:
                records.append(RemoveTopicRecord(result.topic_id))
        return records, results

    def _by_name(self, image: MetadataImage, name: str) -> TopicResult:
        topic = image.topics_by_name.get(name)
        if self._names[name] > 1:
            return self._refuse(name, ErrorCode.INVALID_REQUEST, "the request names this topic twice")
        if topic is None:
            return self._refuse(name, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "the topic does not exist")
        if topic.topic_id in self._ids:
            problem = "the request names this topic by name and by id"
            return self._refuse(name, ErrorCode.INVALID_REQUEST, problem)
        return TopicResult(name, topic.topic_id)

    def _by_id(self, image: MetadataImage, topic_id: bytes) -> TopicResult | None:
        topic = image.topics_by_id.get(topic_id)
        if self._ids[topic_id] > 1:
            return self._refuse(None, ErrorCode.INVALID_REQUEST, "the request names this topic id twice", topic_id)
        if topic is None:
            return self._refuse(None, ErrorCode.UNKNOWN_TOPIC_ID, "no topic has this id", topic_id)
        return None if topic.name in self._names else TopicResult(topic.name, topic_id)

    def _refuse(self, name: str | None, code: ErrorCode, message: str, topic_id: bytes = bytes(16)) -> TopicResult:
        error = self._errors.get(message)
        if error is None:
            error = self._errors[message] = KafkaError(code, message)
        return TopicResult(name, topic_id, error)
