"""Reassignment of partitions and its cancellation (KIP-455), and the elections that an operator requests."""

from __future__ import annotations

import pytest
from support.processes.images import TOPIC, PartitionSpec, change_of, cluster_of

from millstream.broker.controller.elect_leaders import decide_elections
from millstream.broker.controller.reassignment import Reassignment, completed, decide_reassignments
from millstream.broker.metadata import NO_LEADER, PartitionImage
from millstream.protocol.errors import ErrorCode


def reassign(given: PartitionSpec, target: list[int] | None, *, brokers: int = 5) -> PartitionImage | ErrorCode:
    image = cluster_of(brokers, partitions=[given])
    records, (outcome,) = decide_reassignments(image, [Reassignment(TOPIC, 0, target)])
    if outcome is not None:
        assert not records
        return outcome.code
    return change_of(image, records)


def parts(partition: PartitionImage | ErrorCode) -> tuple[object, ...]:
    assert isinstance(partition, PartitionImage)
    return partition.replicas, partition.adding_replicas, partition.removing_replicas, partition.isr, partition.leader


def test_partition_has_old_and_new_replicas_during_a_reassignment() -> None:
    now = reassign(((1, 2, 3), (1, 2, 3), 1), [4, 5, 1])
    assert parts(now) == ((4, 5, 1, 2, 3), (4, 5), (2, 3), (1, 2, 3), 1)


def test_reassignment_completes_at_once_when_only_the_order_changes() -> None:
    assert parts(reassign(((1, 2, 3), (1, 2, 3), 1), [3, 2, 1])) == ((3, 2, 1), (), (), (1, 2, 3), 1)


def test_reassignment_completes_at_once_when_it_only_removes_replicas() -> None:
    assert parts(reassign(((1, 2, 3), (1, 2, 3), 1), [2, 3])) == ((2, 3), (), (), (2, 3), 2)


@pytest.mark.parametrize(("target", "leader_epoch"), [([1, 2], 1), ([3, 2, 1], 0)])
def test_leader_epoch_increases_when_a_replica_is_removed(target: list[int], leader_epoch: int) -> None:
    """The replica may be added again with an empty log. Its former fetches must not count then."""
    now = reassign(((1, 2, 3), (1, 2, 3), 1), target)
    assert isinstance(now, PartitionImage)
    assert (now.leader, now.leader_epoch) == (1, leader_epoch)


def test_new_target_replaces_the_running_reassignment() -> None:
    now = reassign(((4, 1, 2, 3), (1, 2, 3), 1, (4,), (2, 3)), [5, 1])
    assert parts(now) == ((5, 1, 2, 3), (5,), (2, 3), (1, 2, 3), 1)


def test_fewer_replicas_wait_for_the_whole_target() -> None:
    assert parts(reassign(((1, 2, 3), (1, 3), 1), [1, 2])) == ((1, 2, 3), (), (3,), (1, 3), 1)


def test_replica_that_is_not_in_sync_is_removed_at_once() -> None:
    assert parts(reassign(((1, 2, 3), (1, 3), 1), [1, 3])) == ((1, 3), (), (), (1, 3), 1)


@pytest.mark.parametrize(
    ("adding", "removing", "isr", "is_complete"),
    [
        ((), (4, 5), (1, 2, 4, 5), False),
        ((), (4, 5), (1, 2, 3), True),
        ((3,), (4, 5), (1, 3, 4, 5), False),
        ((3,), (5,), (1, 3, 5), True),
        ((3,), (), (1, 3), True),
    ],
)
def test_lagging_replica_delays_only_a_reassignment_to_fewer_replicas(adding, removing, isr, is_complete) -> None:
    image = cluster_of(5, partitions=[((1, 2, 3, 4, 5), (1,), 1, adding, removing)])
    topic = image.topics_by_name[TOPIC]
    assert (completed(image, topic.topic_id, topic.partitions[0], isr) is not None) is is_complete


@pytest.mark.parametrize("target", [[1, 2], [1, 3], [3]])
def test_new_target_keeps_an_added_replica_that_is_the_only_one_in_sync(target) -> None:
    now = reassign(((4, 5, 1, 2), (4,), 4, (4, 5), (1, 2)), target)
    assert (now.leader, now.isr) == (4, (4,))
    assert 4 in now.removing_replicas and 5 not in now.replicas


def test_cancellation_removes_the_added_replicas() -> None:
    now = reassign(((4, 5, 1, 2), (1, 2, 4), 1, (4, 5), (2,)), None)
    assert parts(now) == ((1, 2), (), (), (1, 2), 1)


def test_cancellation_moves_the_leadership_from_an_added_replica() -> None:
    now = reassign(((4, 1, 2), (1, 4), 4, (4,), (2,)), None)
    assert parts(now) == ((1, 2), (), (), (1,), 1)


@pytest.mark.parametrize(
    ("given", "target", "code"),
    [
        (((1, 2), (1, 2), 1), None, ErrorCode.NO_REASSIGNMENT_IN_PROGRESS),
        (((4, 1), (4,), 4, (4,), ()), None, ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        (((1, 2), (1, 2), 1), [], ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        (((1, 2), (1, 2), 1), [1, 1], ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        (((1, 2), (1, 2), 1), [1, 9], ErrorCode.INVALID_REPLICA_ASSIGNMENT),
    ],
)
def test_invalid_reassignment_is_refused(given: PartitionSpec, target: list[int] | None, code: ErrorCode) -> None:
    assert reassign(given, target) is code


def test_other_reassignments_are_applied_when_a_partition_does_not_exist() -> None:
    image = cluster_of(3, partitions=[((1, 2), (1, 2), 1)])
    changes = [Reassignment(TOPIC, 0, [2, 3]), Reassignment(TOPIC, 7, [2]), Reassignment("none", 0, [2])]
    records, outcomes = decide_reassignments(image, changes)
    assert len(records) == 1
    assert [outcome and outcome.code for outcome in outcomes] == [
        None,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ]


def test_change_of_the_replication_factor_is_refused_when_the_request_forbids_it() -> None:
    """KIP-860."""
    image = cluster_of(3, partitions=[((1, 2), (1, 2), 1)])
    change = Reassignment(TOPIC, 0, [1, 2, 3])
    _, (outcome,) = decide_reassignments(image, [change], may_change_factor=False)
    assert outcome is not None and outcome.code is ErrorCode.INVALID_REPLICATION_FACTOR


def test_election_returns_the_reason_for_each_partition_without_a_new_leader() -> None:
    given = [((1, 2), (1, 2), 2), ((1, 2), (1, 2), 1), ((1, 2), (2,), 2), ((3, 2), (3, 2), 2)]
    image = cluster_of(3, fenced={3}, partitions=given)
    places = [(TOPIC, index) for index in range(4)] + [("none", 0)]
    records, outcomes = decide_elections(image, places, unclean=False)
    assert change_of(image, records).leader == 1
    assert [outcome and outcome.code for outcome in outcomes] == [
        None,
        ErrorCode.ELECTION_NOT_NEEDED,
        ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE,
        ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ]


def test_unclean_election_chooses_an_active_replica_when_there_is_no_leader() -> None:
    given = [((1, 2), (1,), NO_LEADER), ((1, 2), (1, 2), 2), ((1,), (1,), NO_LEADER)]
    image = cluster_of(2, fenced={1}, partitions=given)
    records, outcomes = decide_elections(image, [(TOPIC, index) for index in range(3)], unclean=True)
    now = change_of(image, records)
    assert (now.leader, now.isr) == (2, (2,))
    assert [outcome and outcome.code for outcome in outcomes] == [
        None,
        ErrorCode.ELECTION_NOT_NEEDED,
        ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE,
    ]


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        (((2, 1), (1,), NO_LEADER, (2,), (1,)), ((2,), (), (), (2,), 2)),
        (((2, 3, 1), (1,), NO_LEADER, (2, 3), (1,)), ((2, 3, 1), (2, 3), (1,), (2,), 2)),
        (((3, 2, 1), (1,), NO_LEADER, (), (1,)), ((3, 2, 1), (), (1,), (3,), 3)),
    ],
)
def test_unclean_election_completes_a_reassignment_that_waits_only_for_the_new_leader(given, expected) -> None:
    image = cluster_of(3, fenced={1}, partitions=[given])
    records, _ = decide_elections(image, [(TOPIC, 0)], unclean=True)
    now = change_of(image, records)
    assert parts(now) == expected
    assert now.unclean_leader_epoch == now.leader_epoch == 1
