"""Rules for creating, extending and deleting topics, with Kafka's error codes."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Sequence

import pytest
from support.processes.metadata_node import CountingUuids, registration

from millstream.broker.config import validate_topic_configs
from millstream.broker.controller import (
    NewPartitions,
    NewTopic,
    TopicDefaults,
    TopicDeletions,
    TopicResult,
    check_added_partitions,
    check_total_partitions,
    decide_create_partitions,
    decide_create_topics,
)
from millstream.broker.controller.delete_topics import COUNTED_PER_STEP, count_items
from millstream.broker.controller.topic_results import unique_topics
from millstream.broker.event_loop.slices import finish
from millstream.broker.metadata import EMPTY_IMAGE, MetadataDelta, MetadataImage, MetadataRecord
from millstream.protocol.errors import ErrorCode, KafkaError

uuids = CountingUuids()


def apply(image: MetadataImage, records: Sequence[MetadataRecord]) -> MetadataImage:
    delta = MetadataDelta(image)
    delta.replay_all(records)
    return delta.complete(image.metadata_offset + 1)


def image_with(*topics: NewTopic, brokers: int = 3) -> MetadataImage:
    image = apply(EMPTY_IMAGE, [registration(node_id) for node_id in range(1, brokers + 1)])
    return create(image, *topics)[0]


def create(image: MetadataImage, *topics: NewTopic) -> tuple[MetadataImage, list[TopicResult]]:
    defaults = TopicDefaults(num_partitions=4, replication_factor=2)
    check_total_partitions(topics, defaults)
    refused: list[TopicResult] = []
    records, results = decide_create_topics(
        image,
        unique_topics(topics, refused),
        defaults=defaults,
        validate_configs=validate_topic_configs,
        make_uuid=uuids,
        keys_of_request={},
    )
    return apply(image, records), refused + results


def delete(
    image: MetadataImage, names: Sequence[str], topic_ids: Sequence[bytes] = ()
) -> tuple[list[MetadataRecord], list[TopicResult]]:
    deletions = TopicDeletions(names=Counter(names), topic_ids=Counter(topic_ids))
    return deletions.decide(image, deletions)


def refusal(image: MetadataImage, topic: NewTopic) -> ErrorCode:
    after, (result,) = create(image, topic)
    assert result.error is not None, f"{topic} was created"
    assert result.error.message, "an error has a message"
    assert after.topics_by_name == image.topics_by_name
    return result.error.code


@pytest.mark.parametrize("name", ["a", "A.b_c-9", "x" * 249, "...", "__own"])
def test_topic_is_created_when_its_name_is_valid(name: str) -> None:
    after, (result,) = create(image_with(), NewTopic(name))
    assert result.error is None
    assert after.topics_by_name[name].topic_id == result.topic_id


@pytest.mark.parametrize("name", ["", ".", "..", "x" * 250, "a b", "a/b", "ä", "a\n", "a:b", "a\x00"])
def test_topic_is_refused_when_its_name_is_invalid(name: str) -> None:
    assert refusal(image_with(), NewTopic(name)) is ErrorCode.INVALID_TOPIC_EXCEPTION


@pytest.mark.parametrize(("first", "second"), list(itertools.permutations(["a.b.c", "a_b.c", "a_b_c"], 2)))
def test_topic_is_refused_when_its_metric_name_exists(first: str, second: str) -> None:
    assert refusal(image_with(NewTopic(first)), NewTopic(second)) is ErrorCode.INVALID_TOPIC_EXCEPTION


def test_topic_is_refused_when_its_metric_name_occurs_earlier_in_the_request() -> None:
    after, results = create(image_with(), NewTopic("a.b"), NewTopic("a_b"))
    assert [r.error and r.error.code for r in results] == [None, ErrorCode.INVALID_TOPIC_EXCEPTION]
    assert list(after.topics_by_name) == ["a.b"]


def test_topic_is_created_when_the_topic_with_its_metric_name_was_deleted() -> None:
    image = image_with(NewTopic("a.b"))
    image = apply(image, delete(image, ["a.b"])[0])
    assert create(image, NewTopic("a_b"))[1][0].error is None


def test_creation_returns_topic_already_exists_when_the_topic_exists() -> None:
    """Some clients create their topics at every start and treat this code as success."""
    assert refusal(image_with(NewTopic("a")), NewTopic("a")) is ErrorCode.TOPIC_ALREADY_EXISTS


def test_clients_cannot_create_the_metadata_log() -> None:
    assert refusal(image_with(), NewTopic("__cluster_metadata")) is ErrorCode.TOPIC_AUTHORIZATION_FAILED


def test_topic_is_refused_once_when_the_request_names_it_twice() -> None:
    after, results = create(image_with(), NewTopic("a"), NewTopic("b"), NewTopic("a", num_partitions=2))
    codes = {r.name: r.error and r.error.code for r in results}
    assert codes == {"a": ErrorCode.INVALID_REQUEST, "b": None}
    assert len(results) == 2
    assert list(after.topics_by_name) == ["b"]


def test_broker_defaults_apply_when_counts_are_minus_one() -> None:
    after, (result,) = create(image_with(), NewTopic("a", num_partitions=-1, replication_factor=-1))
    assert (result.num_partitions, result.replication_factor) == (4, 2)
    assert [len(p.replicas) for p in after.topics_by_name["a"].partitions] == [2, 2, 2, 2]


@pytest.mark.parametrize("count", [0, -2])
def test_topic_is_refused_when_it_has_less_than_one_partition(count: int) -> None:
    assert refusal(image_with(), NewTopic("a", num_partitions=count)) is ErrorCode.INVALID_PARTITIONS


@pytest.mark.parametrize("factor", [0, -2, 4])
def test_topic_is_refused_when_the_replication_factor_is_invalid(factor: int) -> None:
    assert refusal(image_with(), NewTopic("a", 1, factor)) is ErrorCode.INVALID_REPLICATION_FACTOR


def test_topic_is_refused_when_no_broker_is_registered() -> None:
    assert refusal(EMPTY_IMAGE, NewTopic("a", 1, 1)) is ErrorCode.INVALID_REPLICATION_FACTOR


def test_request_is_refused_when_it_creates_too_many_partitions() -> None:
    with pytest.raises(KafkaError) as refused:
        create(image_with(), NewTopic("a", 6000, 1), NewTopic("b", 4001, 1))
    assert refused.value.code is ErrorCode.POLICY_VIOLATION


def test_topic_is_refused_when_a_config_is_unknown() -> None:
    topic = NewTopic("a", configs={"retention.msec": "1"})
    assert refusal(image_with(), topic) is ErrorCode.INVALID_CONFIG


def test_topic_has_the_configs_of_its_request() -> None:
    after, _ = create(image_with(), NewTopic("a", configs={"retention.ms": "1000", "cleanup.policy": "compact"}))
    assert after.topic_configs("a") == {"retention.ms": "1000", "cleanup.policy": "compact"}


def test_first_replica_of_a_manual_assignment_leads() -> None:
    assignments = [(1, [3, 1]), (0, [2, 3])]
    after, (result,) = create(image_with(), NewTopic("a", assignments=assignments))
    first, second = after.topics_by_name["a"].partitions
    assert (first.replicas, first.isr, first.leader) == ((2, 3), (2, 3), 2)
    assert (second.replicas, second.isr, second.leader) == ((3, 1), (3, 1), 3)
    assert (result.num_partitions, result.replication_factor) == (2, 2)


@pytest.mark.parametrize(
    "assignments",
    [
        pytest.param([(0, [])], id="no replicas"),
        pytest.param([(0, [9])], id="a broker that is not registered"),
        pytest.param([(0, [1, 1])], id="a broker twice"),
        pytest.param([(0, [1]), (0, [2])], id="a partition twice"),
        pytest.param([(0, [1]), (2, [2])], id="a gap"),
        pytest.param([(1, [1])], id="not from 0"),
        pytest.param([(0, [1]), (1, [1, 2])], id="different replication factors"),
    ],
)
def test_invalid_manual_assignment_is_refused(
    assignments: list[tuple[int, list[int]]],
) -> None:
    topic = NewTopic("a", assignments=assignments)
    assert refusal(image_with(), topic) is ErrorCode.INVALID_REPLICA_ASSIGNMENT


@pytest.mark.parametrize("counts", [(1, -1), (-1, 1)])
def test_manual_assignment_is_refused_when_counts_are_given_too(counts: tuple[int, int]) -> None:
    topic = NewTopic("a", *counts, assignments=[(0, [1])])
    assert refusal(image_with(), topic) is ErrorCode.INVALID_REQUEST


def test_fenced_replica_of_a_new_topic_is_not_in_sync() -> None:
    image = apply(EMPTY_IMAGE, [registration(1, fenced=True), registration(2)])
    after, _ = create(image, NewTopic("a", assignments=[(0, [1, 2])]))
    partition = after.topics_by_name["a"].partitions[0]
    assert (partition.replicas, partition.isr, partition.leader) == ((1, 2), (2,), 2)


def test_manual_assignment_is_refused_when_all_its_brokers_are_fenced() -> None:
    image = apply(EMPTY_IMAGE, [registration(1, fenced=True), registration(2)])
    topic = NewTopic("a", assignments=[(0, [1])])
    assert refusal(image, topic) is ErrorCode.INVALID_REPLICA_ASSIGNMENT


def test_other_topics_are_created_when_one_is_invalid() -> None:
    after, results = create(image_with(), NewTopic("good"), NewTopic("b/ad"), NewTopic("fine"))
    assert [r.error is None for r in results] == [True, False, True]
    assert set(after.topics_by_name) == {"good", "fine"}


def test_topic_keeps_its_partitions_when_others_are_added() -> None:
    image = image_with(NewTopic("a", 2, 2))
    records, (result,) = decide_create_partitions(image, [NewPartitions("a", 5)])
    after = apply(image, records)
    assert result.error is None
    assert after.topics_by_name["a"].partitions[:2] == image.topics_by_name["a"].partitions
    assert [p.partition for p in after.topics_by_name["a"].partitions] == [0, 1, 2, 3, 4]
    assert all(len(p.replicas) == 2 for p in after.topics_by_name["a"].partitions)


def growth_refusal(image: MetadataImage, growth: NewPartitions) -> ErrorCode:
    records, (result,) = decide_create_partitions(image, [growth])
    assert not records
    assert result.error is not None
    return result.error.code


@pytest.mark.parametrize("count", [2, 1, 0, -1])
def test_partition_count_must_increase(count: int) -> None:
    assert growth_refusal(image_with(NewTopic("a", 2, 1)), NewPartitions("a", count)) is ErrorCode.INVALID_PARTITIONS


def test_partitions_are_refused_when_the_topic_does_not_exist() -> None:
    assert growth_refusal(image_with(), NewPartitions("a", 2)) is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def test_request_is_refused_when_it_adds_too_many_partitions_in_total() -> None:
    image = image_with(NewTopic("a", 1, 1), NewTopic("b", 1, 1))
    check_added_partitions(image, [NewPartitions("a", 5001), NewPartitions("b", 5001)])
    with pytest.raises(KafkaError) as refused:
        check_added_partitions(image, [NewPartitions("a", 5001), NewPartitions("b", 5002)])
    assert refused.value.code is ErrorCode.POLICY_VIOLATION


@pytest.mark.parametrize("assignments", [[], [[1]], [[1], [2], [3]], [[1], [9]], [[1], [1, 2]]])
def test_invalid_assignments_for_added_partitions_are_refused(assignments: list[list[int]]) -> None:
    growth = NewPartitions("a", 4, assignments)
    assert growth_refusal(image_with(NewTopic("a", 2, 1)), growth) is ErrorCode.INVALID_REPLICA_ASSIGNMENT


def test_added_partitions_have_their_assigned_replicas() -> None:
    image = image_with(NewTopic("a", 1, 1))
    records, _ = decide_create_partitions(image, [NewPartitions("a", 3, [[3], [2]])])
    assert [p.replicas for p in apply(image, records).topics_by_name["a"].partitions[1:]] == [(3,), (2,)]


def test_topic_is_deleted_by_name_or_id_with_its_configs() -> None:
    image = image_with(NewTopic("a", configs={"retention.ms": "1"}), NewTopic("b"), NewTopic("c"))
    topic_id = image.topics_by_name["b"].topic_id
    records, results = delete(image, ["a"], [topic_id])
    after = apply(image, records)
    assert [(r.name, r.error) for r in results] == [("a", None), ("b", None)]
    assert set(after.topics_by_name) == {"c"}
    assert len(after.topics_by_id) == 1
    assert not after.topic_configs("a")


def test_deletion_is_refused_when_the_topic_does_not_exist() -> None:
    _, results = delete(image_with(), ["a"], [b"x" * 16])
    codes = [r.error and r.error.code for r in results]
    assert codes == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID]


def test_unknown_topics_share_one_error_when_a_request_deletes_many() -> None:
    """An error for each of them kept the event loop busy for too long, because all are freed together."""
    _, results = delete(image_with(), [f"topic-{i}" for i in range(1000)], [b"%016d" % i for i in range(1000)])
    assert len(results) == 2000
    assert len({id(result.error) for result in results}) == 2


def test_topics_are_counted_in_steps_when_a_request_deletes_many() -> None:
    names = ["a", *(f"topic-{i}" for i in range(10 * COUNTED_PER_STEP)), "a"]
    steps = count_items(names)
    assert sum(1 for _ in steps) > 10
    assert finish(count_items(names)) == Counter(names)


def test_topic_is_not_deleted_when_the_request_names_it_twice() -> None:
    image = image_with(NewTopic("a"), NewTopic("b"))
    id_of_b = image.topics_by_name["b"].topic_id
    records, results = delete(image, ["a", "a", "b"], [id_of_b])
    assert not records
    assert [r.error and r.error.code for r in results] == [ErrorCode.INVALID_REQUEST] * 2


def test_recreated_topic_has_a_new_id_and_no_configs() -> None:
    image = image_with(NewTopic("a", configs={"retention.ms": "1"}))
    first = image.topics_by_name["a"]
    image = apply(image, delete(image, ["a"])[0])
    image, _ = create(image, NewTopic("a"))
    assert image.topics_by_name["a"].topic_id != first.topic_id
    assert not image.topic_configs("a")
