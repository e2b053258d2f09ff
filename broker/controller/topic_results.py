"""Results for the topics of a request, and refusal of duplicate names."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol, TypeVar

from millstream.broker.metadata import MetadataImage
from millstream.protocol.errors import ErrorCode, KafkaError

# Kafka's limit for one request. One entry of the metadata log must stay small enough to replicate.
PARTITIONS_PER_REQUEST_MAX = 10_000


@dataclass(frozen=True, slots=True)
class TopicResult:
    """The result for one topic of a request. `name` is None for an unknown topic id."""

    name: str | None
    topic_id: bytes = bytes(16)
    error: KafkaError | None = None
    num_partitions: int = -1
    replication_factor: int = -1
    # Values that were set on the topic, without defaults.
    configs: Mapping[str, str] = field(default_factory=dict)


class _Named(Protocol):
    @property
    def name(self) -> str: ...


T = TypeVar("T", bound=_Named)


def refusal(name: str | None, code: ErrorCode, message: str, topic_id: bytes = bytes(16)) -> TopicResult:
    return TopicResult(name, topic_id, KafkaError(code, message))


def refuse_all(names: Iterable[str], error: KafkaError) -> Iterator[TopicResult]:
    """One result for each name, all with the same error."""
    error = error.with_traceback(None)
    return (TopicResult(name, error=error) for name in dict.fromkeys(names))


def check_topic_count(topics: int) -> None:
    """Raises KafkaError POLICY_VIOLATION if a request names too many topics.

    Each topic has at least one partition, so the limit for partitions is also the limit for topics."""
    if topics > PARTITIONS_PER_REQUEST_MAX:
        raise KafkaError(
            ErrorCode.POLICY_VIOLATION,
            f"the request names {topics} topics, more than {PARTITIONS_PER_REQUEST_MAX}: use several requests",
        )


class AbsentPartitions:
    """Errors for partitions that do not exist. One error for each topic, because a request may name millions."""

    def __init__(self, image: MetadataImage) -> None:
        self._image = image
        self._errors: dict[str, KafkaError] = {}

    def error(self, topic: str) -> KafkaError:
        error = self._errors.get(topic)
        if error is None:
            found = self._image.topics_by_name.get(topic)
            message = (
                f"topic '{topic}' does not exist"
                if found is None
                else f"topic '{topic}' has partitions 0 to {len(found.partitions) - 1}"
            )
            error = self._errors[topic] = KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, message)
        return error


def unique_topics(topics: Sequence[T], results: list[TopicResult]) -> list[T]:
    """Returns the topics whose name occurs once. Adds an error to `results` for each name that occurs more often."""
    counts = Counter(topic.name for topic in topics)
    for name, count in counts.items():
        if count > 1:
            results.append(refusal(name, ErrorCode.INVALID_REQUEST, "the request names this topic twice"))
    return [topic for topic in topics if counts[topic.name] == 1]
