"""Rules for creating topics: validation, and the metadata records of new topics.

Error codes are those of Kafka's ReplicationControlManager. Of several errors, a topic gets the one that Kafka reports.
Pure: gets the image and a request; returns records, and one result per topic.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from millstream.broker.controller.broker_wait import WAIT_S
from millstream.broker.controller.placement import check_assignment, partition_records, place_replicas
from millstream.broker.controller.topic_results import PARTITIONS_PER_REQUEST_MAX, TopicResult
from millstream.broker.metadata import (
    RESOURCE_TOPIC,
    ConfigRecord,
    MetadataImage,
    MetadataRecord,
    TopicRecord,
    collision_key,
    topic_name_problem,
)
from millstream.broker.text.state_topics import OWN_DEFAULTS
from millstream.broker.text.topic_names import CLUSTER_IS_STARTING, CLUSTER_METADATA
from millstream.protocol.errors import ErrorCode, KafkaError

# The client leaves this value to the broker's default.
UNSPECIFIED = -1

ConfigValidator = Callable[[Mapping[str, str | None]], dict[str, str]]


@dataclass(frozen=True, slots=True)
class NewTopic:
    """A topic to create. `assignments`: (partition, broker ids) from the client. Empty for automatic placement."""

    name: str
    num_partitions: int = UNSPECIFIED
    replication_factor: int = UNSPECIFIED
    assignments: Sequence[tuple[int, Sequence[int]]] = ()
    configs: Mapping[str, str | None] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class TopicDefaults:
    num_partitions: int
    replication_factor: int
    leader_epoch: int = 0
    # Whether the factor counts brokers that have not registered yet.
    awaits_brokers: bool = False


def decide_create_topics(
    image: MetadataImage,
    topics: Sequence[NewTopic],
    *,
    defaults: TopicDefaults,
    validate_configs: ConfigValidator,
    make_uuid: Callable[[], bytes],
    keys_of_request: dict[str, str],
) -> tuple[list[MetadataRecord], list[TopicResult]]:
    """Returns the records of the new topics, and one result per topic, in order.

    `topics` may be a part of a request, and has each name once.

    `keys_of_request` finds names within one request that collide, such as `a.b` and `a_b`. It maps the `collision_key`
    of each topic in the earlier parts to its name. This function adds the topics of this part.
    """
    records: list[MetadataRecord] = []
    results: list[TopicResult] = []
    for topic in topics:
        try:
            _check_name(image, topic.name, keys_of_request)
            configs = validate_configs({**OWN_DEFAULTS.get(topic.name, {}), **topic.configs})
            topic_id = make_uuid()
            assignments = _assignments_of(image, topic, defaults, shift=int.from_bytes(topic_id[:4], "big"))
        except KafkaError as error:
            results.append(TopicResult(topic.name, error=error.with_traceback(None)))
            continue
        key = collision_key(topic.name)
        if key is not None:
            keys_of_request[key] = topic.name
        records.append(TopicRecord(topic.name, topic_id))
        records += [ConfigRecord(RESOURCE_TOPIC, topic.name, k, v) for k, v in configs.items()]
        records += partition_records(image, topic_id, 0, assignments, defaults.leader_epoch)
        results.append(TopicResult(topic.name, topic_id, None, len(assignments), len(assignments[0]), configs))
    return records, results


def requested_partitions(topic: NewTopic, defaults: TopicDefaults) -> int:
    if topic.assignments:
        return len(topic.assignments)
    return defaults.num_partitions if topic.num_partitions == UNSPECIFIED else max(topic.num_partitions, 0)


def check_total_partitions(topics: Iterable[NewTopic], defaults: TopicDefaults) -> None:
    """Raises KafkaError POLICY_VIOLATION if the whole request creates too many partitions."""
    total = sum(requested_partitions(topic, defaults) for topic in topics)
    if total > PARTITIONS_PER_REQUEST_MAX:
        raise KafkaError(
            ErrorCode.POLICY_VIOLATION,
            f"the request asks for {total} partitions, more than {PARTITIONS_PER_REQUEST_MAX}: use several requests",
        )


def _check_name(image: MetadataImage, name: str, keys_of_request: Mapping[str, str]) -> None:
    if name == CLUSTER_METADATA:
        # As in Kafka: the metadata log is not a topic, and no client is authorised to create one with its name.
        raise KafkaError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, f"clients may not create '{name}'")
    problem = topic_name_problem(name)
    if problem is not None:
        raise KafkaError(ErrorCode.INVALID_TOPIC_EXCEPTION, problem)
    if name in image.topics_by_name:
        raise KafkaError(ErrorCode.TOPIC_ALREADY_EXISTS, f"topic '{name}' already exists")
    key = collision_key(name)
    if key is None:
        return
    other = image.names_by_collision_key.get(key) or keys_of_request.get(key)
    if other is not None:
        raise KafkaError(
            ErrorCode.INVALID_TOPIC_EXCEPTION,
            f"topic '{name}' collides with topic '{other}' in metric names, where '.' and '_' are the same",
        )


def _assignments_of(image: MetadataImage, topic: NewTopic, defaults: TopicDefaults, *, shift: int) -> list[list[int]]:
    """The replicas of each partition, automatic or as the client assigned them."""
    if topic.assignments:
        return _manual_assignments(image, topic)
    if topic.replication_factor < UNSPECIFIED or topic.replication_factor == 0:
        raise KafkaError(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            f"replication factor {topic.replication_factor} must be at least 1, or -1 for the broker's default",
        )
    if topic.num_partitions < UNSPECIFIED or topic.num_partitions == 0:
        raise KafkaError(
            ErrorCode.INVALID_PARTITIONS,
            f"{topic.num_partitions} partitions: there must be at least 1, or -1 for the broker's default",
        )
    unspecified = topic.replication_factor == UNSPECIFIED
    if unspecified and defaults.awaits_brokers and defaults.replication_factor > len(image.brokers):
        raise KafkaError(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            f"{CLUSTER_IS_STARTING}, and waits up to {WAIT_S:g} s for further brokers: {len(image.brokers)} of "
            f"{defaults.replication_factor} have registered. Try again, or give the topic a replication factor",
        )
    return place_replicas(
        list(image.brokers.values()),
        first_partition=0,
        partition_count=(defaults.num_partitions if topic.num_partitions == UNSPECIFIED else topic.num_partitions),
        replication_factor=defaults.replication_factor if unspecified else topic.replication_factor,
        shift=shift,
    )


def _manual_assignments(image: MetadataImage, topic: NewTopic) -> list[list[int]]:
    if topic.replication_factor != UNSPECIFIED:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST, "a request with manual assignments must leave the replication factor at -1"
        )
    if topic.num_partitions != UNSPECIFIED:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST, "a request with manual assignments must leave the number of partitions at -1"
        )
    by_partition: dict[int, list[int]] = {}
    replication_factor = len(topic.assignments[0][1])
    for partition, replicas in topic.assignments:
        if partition in by_partition:
            raise KafkaError(ErrorCode.INVALID_REPLICA_ASSIGNMENT, f"partition {partition} is assigned more than once")
        check_assignment(image, partition, replicas, replication_factor)
        by_partition[partition] = list(replicas)
    if set(by_partition) != set(range(len(by_partition))):
        raise KafkaError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT, "the assigned partitions must be 0, 1, 2, … without gaps"
        )
    return [by_partition[partition] for partition in range(len(by_partition))]
