"""Leader elections when brokers stop, return and shut down."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import pytest
from support.processes.images import TOPIC, TOPIC_ID, after, change_of, cluster_of

from millstream.broker.config import BrokerConfig
from millstream.broker.controller.broker_registry import decide_fence
from millstream.broker.controller.leadership import (
    Successors,
    decide_broker_alive,
    decide_broker_back,
    decide_broker_gone,
    decide_preferred_leaders,
    decide_unreachable_leader,
    unclean_elections,
    unclean_elections_allowed,
)
from millstream.broker.metadata import NO_LEADER, RESOURCE_TOPIC, PartitionChangeRecord


def never(topic: str) -> bool:
    return False


def test_next_active_in_sync_replica_leads_when_the_leader_stops() -> None:
    image = cluster_of(4, fenced={2}, partitions=[((1, 2, 3, 4), (1, 2, 3, 4), 1)])
    (record,) = decide_broker_gone(image, 1)
    assert (record.leader, record.isr) == (3, [3, 4])


def test_follower_leaves_the_in_sync_set_without_a_new_leader_epoch_when_it_stops() -> None:
    image = cluster_of(3, partitions=[((1, 2, 3), (1, 2, 3), 1)])
    (record,) = decide_broker_gone(image, 3)
    assert (record.leader, record.isr) == (None, [1, 2])


def test_last_in_sync_replica_stays_in_the_set_when_it_stops() -> None:
    image = cluster_of(3, partitions=[((1, 2, 3), (1,), 1)])
    (record,) = decide_broker_gone(image, 1)
    assert (record.leader, record.isr) == (NO_LEADER, None)


def test_broker_keeps_partitions_without_other_replicas_when_it_restarts() -> None:
    image = cluster_of(2, partitions=[((1,), (1,), 1), ((1, 2), (1, 2), 1)])
    (record,) = decide_broker_gone(image, 1, comes_back=True)
    assert (record.partition, record.leader, record.isr) == (1, 2, [2])


def test_returning_broker_leads_partitions_without_a_leader_and_its_own_in_a_new_epoch() -> None:
    image = cluster_of(
        2, partitions=[((1,), (1,), NO_LEADER), ((1,), (1,), 1), ((2, 1), (2,), NO_LEADER), ((2, 1), (2, 1), 2)]
    )
    records = decide_broker_back(image, 1, may_be_unclean=never)
    assert [(record.partition, record.leader) for record in records] == [(0, 1), (1, 1)]


def test_in_sync_set_stays_complete_when_all_its_members_stop() -> None:
    """If it shrank to the broker that registered last, records that this one had lost would be gone."""
    image = cluster_of(3, partitions=[((1, 2, 3), (1, 2, 3), 1)])
    for node_id in (1, 2, 3):
        image = after(image, decide_fence(image, node_id, successors=Successors({1, 2, 3})))
    now = image.topics_by_name[TOPIC].partitions[0]
    assert (now.leader, now.isr) == (NO_LEADER, (1, 2, 3))
    back = change_of(image, decide_broker_back(image, 2, may_be_unclean=never))
    assert (back.leader, back.isr) == (2, (2,))


def test_restarting_broker_is_not_replaced_by_brokers_that_may_have_failed_with_it() -> None:
    image = cluster_of(3, partitions=[((1, 2, 3), (1, 2, 3), 1)])
    gone = partial(decide_broker_gone, image, comes_back=True)
    assert gone(1, successors=Successors({2, 3})) == []
    assert gone(2, successors=Successors({1, 3})) == []
    now = change_of(image, gone(1, successors=Successors({2})))
    assert (now.leader, now.isr) == (3, (2, 3))


def test_broker_that_was_alive_all_the_time_replaces_those_that_failed_or_restarted() -> None:
    """Broker 1 is alive, broker 2 has restarted, and broker 3 is down."""
    members = (1, 2, 3)
    partitions = [(members, members, leader) for leader in (1, 2, 3, NO_LEADER)] + [(members, (2, 3), NO_LEADER)]
    image = cluster_of(3, fenced={3}, partitions=partitions)
    records = decide_broker_alive(image, 1, restarted={2})
    # The fence of broker 3 decides on the partition that it leads.
    assert [(r.partition, r.leader, r.isr) for r in records] == [(0, None, [1]), (1, 1, [1]), (3, 1, [1])]
    shutting_down = cluster_of(3, shutting_down={1}, partitions=partitions)
    assert decide_broker_alive(shutting_down, 1, restarted={2}) == []


def test_leader_is_replaced_when_it_sends_nothing_after_its_registration() -> None:
    image = cluster_of(3, fenced={1}, partitions=[((1, 2, 3), (1, 2, 3), 1)])
    now = change_of(image, decide_fence(image, 1))
    assert (now.leader, now.isr) == (2, (2, 3))


def test_preferred_leader_gets_its_partition_back_when_it_is_active_and_in_sync() -> None:
    image = cluster_of(
        3,
        fenced={3},
        partitions=[((1, 2), (1, 2), 2), ((1, 2), (2,), 2), ((3, 2), (3, 2), 2), ((2, 1), (1, 2), 2)],
    )
    assert [(r.partition, r.leader) for r in decide_preferred_leaders(image)] == [(0, 1)]


def test_leader_epoch_increases_only_when_the_record_has_a_leader() -> None:
    image = cluster_of(3, partitions=[((1, 2, 3), (1, 2, 3), 1)])
    gone = change_of(image, decide_broker_gone(image, 1))
    assert (gone.leader, gone.leader_epoch, gone.partition_epoch) == (2, 1, 1)
    shrunk = change_of(image, decide_broker_gone(image, 3))
    assert (shrunk.leader, shrunk.leader_epoch, shrunk.partition_epoch) == (1, 0, 1)


@pytest.mark.parametrize(
    ("isr", "unreachable", "expected"),
    [
        ((1, 2, 3), {2: {1}, 3: {1}}, (2, [2, 3])),
        ((1, 3), {2: {1}, 3: {1}}, (3, [3])),  # only a replica that is in sync
        ((1, 2, 3), {1: {2, 3}, 2: {1}, 3: {1}}, (2, [2, 3])),  # the leader reaches no broker, either
        ((1,), {2: {1}, 3: {1}}, None),
        ((1, 2, 3), {2: {1}}, None),  # broker 3 still fetches
        ((1, 2, 3), {2: {1, 3}, 3: {1, 2}}, None),  # no broker reaches another: a new leader would not help
        ((1, 2, 3), {2: {1, 4}, 3: {1}}, (3, [2, 3])),  # broker 2 may be isolated itself
    ],
)
def test_leader_is_replaced_when_no_follower_can_fetch_from_it(
    isr: tuple[int, ...], unreachable: dict[int, set[int]], expected: tuple[int, list[int]] | None
) -> None:
    image = cluster_of(4, partitions=[((1, 2, 3), isr, 1)])
    records = decide_unreachable_leader(image, 1, unreachable)
    assert [(record.leader, record.isr) for record in records] == ([] if expected is None else [expected])


def test_leaders_stay_when_two_brokers_cannot_reach_each_other() -> None:
    """Either of them may be the isolated one, which must not lead."""
    image = cluster_of(3, fenced={3}, partitions=[((1, 2, 3), (1, 2), 1), ((2, 1, 3), (1, 2), 2)])
    assert not decide_unreachable_leader(image, 1, {2: {1}, 3: {1}})


def test_preferred_leader_gets_no_partition_when_a_follower_cannot_fetch_from_it() -> None:
    image = cluster_of(3, partitions=[((1, 2), (1, 2), 2)])
    assert not decide_preferred_leaders(image, Successors({1}))


@pytest.mark.parametrize("text", ["true", "TRUE", "True"])
def test_unclean_elections_are_allowed_when_the_value_is_true_in_any_case(text: str) -> None:
    configs = {(RESOURCE_TOPIC, TOPIC): {"unclean.leader.election.enable": text}}
    image = replace(cluster_of(1), configs=configs)
    is_allowed = unclean_elections_allowed(BrokerConfig.from_properties({}), image)
    assert is_allowed(TOPIC)
    assert not is_allowed("a topic without settings")


def test_only_unclean_elections_are_listed() -> None:
    image = cluster_of(3, partitions=[((1, 2, 3), (1,), NO_LEADER), ((1, 2, 3), (1, 3), NO_LEADER)])
    records = [
        PartitionChangeRecord(TOPIC_ID, 0, isr=[2], leader=2, is_unclean=True),
        PartitionChangeRecord(TOPIC_ID, 1, isr=[3], leader=3),
    ]
    assert unclean_elections(image, records) == ["orders-0 (broker 2)"]
    assert unclean_elections(after(image, records), decide_broker_gone(image, 3)) == []
