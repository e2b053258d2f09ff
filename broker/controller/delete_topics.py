"""Rules for deleting topics. Pure, with Kafka's error codes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import TypeVar

from millstream.broker.controller.topic_results import TopicResult
from millstream.broker.event_loop.slices import Steps
from millstream.broker.metadata import (
    MetadataImage,
    MetadataRecord,
    RemoveTopicRecord,
)
from millstream.protocol.errors import ErrorCode, KafkaError

COUNTED_PER_STEP = 100

K = TypeVar("K", str, bytes)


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
