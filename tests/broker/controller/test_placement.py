"""Replica placement: equal leadership, different racks, and an even load after a failure."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from itertools import chain

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.broker.controller.placement import default_replication_factor, place_replicas
from millstream.broker.metadata import EMPTY_IMAGE, BrokerRegistration, MetadataImage
from millstream.protocol.errors import ErrorCode, KafkaError


def brokers(count: int, racks: int = 0) -> list[BrokerRegistration]:
    return [
        BrokerRegistration(node_id, {}, rack=f"r{node_id % racks}" if racks else None)
        for node_id in range(1, count + 1)
    ]


def place(
    on: list[BrokerRegistration], partitions: int, factor: int, *, first: int = 0, shift: int = 0
) -> list[list[int]]:
    return place_replicas(on, first_partition=first, partition_count=partitions, replication_factor=factor, shift=shift)


@given(st.integers(1, 9), st.data(), st.integers(0, 2**32 - 1))
def test_partitions_have_distinct_replicas_and_brokers_lead_equally_many(
    count: int, data: st.DataObject, shift: int
) -> None:
    factor = data.draw(st.integers(1, count))
    rounds = data.draw(st.integers(1, 4))
    placed = place(brokers(count), count * rounds, factor, shift=shift)
    assert all(len(set(replicas)) == factor for replicas in placed)
    assert Counter(replicas[0] for replicas in placed) == {b.node_id: rounds for b in brokers(count)}


def test_replicas_are_in_different_racks() -> None:
    for replicas in place(brokers(6, racks=3), 60, 3):
        assert len({node_id % 3 for node_id in replicas}) == 3


@given(st.integers(1, 4), st.integers(1, 4), st.data(), st.integers(0, 2**32 - 1))
def test_brokers_have_equally_many_replicas_when_racks_are_equal(
    racks: int, each: int, data: st.DataObject, shift: int
) -> None:
    some = brokers(racks * each, racks=racks)
    factor = data.draw(st.integers(1, len(some)))
    rounds = data.draw(st.integers(1, 4))
    placed = place(some, len(some) * rounds, factor, shift=shift)
    assert Counter(chain(*placed)) == {broker.node_id: rounds * factor for broker in some}


@pytest.mark.parametrize("shift", range(20))
def test_brokers_of_a_rack_share_its_replicas_when_racks_differ_in_size(shift: int) -> None:
    some = [BrokerRegistration(node_id, {}, rack=rack) for node_id, rack in enumerate("aaabb", 1)]
    assert Counter(chain(*place(some, 60, 2, shift=shift))) == {1: 20, 2: 20, 3: 20, 4: 30, 5: 30}


def test_topic_stays_even_when_partitions_are_added_in_small_steps() -> None:
    some = brokers(6, racks=3)
    placed = [replicas for first in range(0, 270, 9) for replicas in place(some, 9, 3, first=first, shift=5)]
    assert set(Counter(chain(*placed)).values()) == {135}


def on_machines(machines: int, each: int) -> list[BrokerRegistration]:
    """Brokers 1, 2, ... on the first process of each machine, then 1001, 1002, ... on the second."""
    return [
        BrokerRegistration(1000 * process + number, {}, machine=f"m{number}")
        for process in range(each)
        for number in range(1, machines + 1)
    ]


@given(st.integers(1, 5), st.integers(1, 4), st.data())
def test_machine_has_a_second_replica_only_when_every_machine_has_one(
    machines: int, each: int, data: st.DataObject
) -> None:
    some = on_machines(machines, each)
    factor = data.draw(st.integers(1, len(some)))
    for replicas in place(some, len(some), factor):
        on_machine = Counter(node_id % 1000 for node_id in replicas)
        assert max(on_machine.values()) == -(-factor // machines)
    assert {replicas[0] for replicas in place(some, len(some), factor)} == {broker.node_id for broker in some}


def test_replica_is_on_a_stopped_machine_when_all_others_have_one() -> None:
    some = [replace(each, fenced=each.machine == "m3") for each in on_machines(3, 2)]
    assert all({node_id % 1000 for node_id in replicas} == {1, 2, 3} for replicas in place(some, 12, 3))


def test_replicas_are_on_different_machines_of_different_racks() -> None:
    some = [replace(each, rack="east" if each.machine in ("m1", "m2") else "west") for each in on_machines(4, 2)]
    for replicas in place(some, 64, 2):
        assert len({node_id % 1000 in (1, 2) for node_id in replicas}) == 2


def test_new_topics_have_one_replica_for_each_machine() -> None:
    assert default_replication_factor(image_of(on_machines(1, 4))) == 1
    assert default_replication_factor(image_of(on_machines(2, 2))) == 2
    assert default_replication_factor(image_of(brokers(4))) == 3


def image_of(some: list[BrokerRegistration]) -> MetadataImage:
    return replace(EMPTY_IMAGE, brokers={broker.node_id: broker for broker in some})


def test_followers_of_a_leader_vary() -> None:
    placed = place(brokers(4), 48, 2)
    followers = Counter(replicas[1] for replicas in placed if replicas[0] == 1)
    assert followers == {2: 4, 3: 4, 4: 4}


def test_added_partitions_continue_the_placement_of_the_topic() -> None:
    assert place(brokers(3), 6, 2)[4:] == place(brokers(3), 2, 2, first=4)


def test_topics_with_one_partition_start_on_different_brokers() -> None:
    assert {place(brokers(3), 1, 1, shift=shift)[0][0] for shift in range(3)} == {1, 2, 3}


def test_fenced_broker_gets_replicas_only_when_too_few_others_exist() -> None:
    some = [BrokerRegistration(1, {}, fenced=True), BrokerRegistration(2, {}), BrokerRegistration(3, {})]
    assert all(1 not in replicas for replicas in place(some, 9, 2))
    assert all(replicas[2] == 1 for replicas in place(some, 9, 3))


@pytest.mark.parametrize("some", [brokers(2), [BrokerRegistration(n, {}, fenced=True) for n in (1, 2, 3)]])
def test_replication_factor_is_invalid_when_there_are_too_few_brokers(some: list[BrokerRegistration]) -> None:
    with pytest.raises(KafkaError) as refused:
        place(some, 1, 3)
    assert refused.value.code is ErrorCode.INVALID_REPLICATION_FACTOR
