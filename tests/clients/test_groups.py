"""Consumer groups: the assignment of partitions when members join and leave."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from confluent_kafka import ConsumerGroupState, KafkaError
from confluent_kafka.admin import AdminClient, ConsumerGroupDescription, NewPartitions
from support.exhaustive import mostly_exhaustive
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import DEADLINE_S, create_topic, deliver, producer
from support.processes.group_members import Members


@pytest.fixture
def members(broker: BrokerProcess, topic: str) -> Iterator[Members]:
    """An empty group with a topic of six partitions."""
    create_topic(broker.bootstrap, topic, 6)
    with Members(broker.bootstrap, topic, topic) as group:
        yield group


@pytest.mark.parametrize("assignor", mostly_exhaustive(["range", "roundrobin", "cooperative-sticky"]))
def test_partitions_are_distributed_evenly_when_members_join_and_leave(members: Members, assignor: str) -> None:
    strategy: dict[str, Any] = {"partition_assignment_strategy": assignor}
    members.join("a", **strategy)
    members.until(lambda: members.cover(6))
    members.join("b", **strategy)
    members.until(lambda: members.cover(6) and members.shares() == [3, 3])
    members.join("c", **strategy)
    members.until(lambda: members.cover(6) and members.shares() == [2, 2, 2])

    members.leave("a")

    members.until(lambda: members.cover(6) and members.shares() == [3, 3])


def test_cooperative_rebalance_revokes_only_the_partitions_that_move(members: Members, broker: BrokerProcess) -> None:
    """KIP-429: three of the six partitions move to the new member."""
    strategy: dict[str, Any] = {"partition_assignment_strategy": "cooperative-sticky"}
    first = members.join("a", **strategy)
    members.until(lambda: members.cover(6))

    members.join("b", **strategy)

    members.until(lambda: members.cover(6))
    assert sum(len(revoked) for revoked in first.revoked) == 3
    deliver(producer(broker.bootstrap), members.topic, ({"value": b"x", "partition": n} for n in range(6)))
    members.until(lambda: len(members.records()) == 6)


@pytest.mark.exhaustive
def test_group_uses_an_assignor_that_all_members_support(members: Members, broker: BrokerProcess) -> None:
    members.join("a", partition_assignment_strategy="range,roundrobin")
    members.join("b", partition_assignment_strategy="roundrobin")
    members.until(lambda: members.cover(6))

    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    described = admin.describe_consumer_groups([members.settings["group_id"]])
    [group] = [future.result(DEADLINE_S) for future in described.values()]

    assert group.partition_assignor == "roundrobin"


def test_join_fails_when_there_is_no_common_assignor(members: Members) -> None:
    members.join("a", partition_assignment_strategy="range")
    members.until(lambda: members.cover(6))

    stranger = members.join("b", partition_assignment_strategy="roundrobin")

    members.until(lambda: bool(stranger.errors))
    assert stranger.errors[0].code() == KafkaError.INCONSISTENT_GROUP_PROTOCOL
    assert members.partitions("a") == set(range(6))


@pytest.mark.exhaustive
def test_some_members_have_no_partitions_when_there_are_more_members_than_partitions(members: Members) -> None:
    for n in range(8):
        members.join(f"m{n}", partition_assignment_strategy="roundrobin")

    members.until(lambda: members.cover(6) and members.shares() == [0, 0, 1, 1, 1, 1, 1, 1])


def test_static_member_gets_its_partitions_back_without_a_rebalance_when_it_returns(members: Members) -> None:
    """KIP-345: it has the same group.instance.id and a new member id."""
    members.join("a", group_instance_id="instance-a")
    members.join("b", group_instance_id="instance-b")
    members.until(lambda: members.cover(6))
    had, generation = members.partitions("b"), members.generation()

    members.leave("b")
    members.join("b", group_instance_id="instance-b")

    members.until(lambda: members.partitions("b") == had)
    assert members.generation() == generation


@pytest.mark.exhaustive
def test_static_member_is_fenced_when_another_joins_with_its_instance_id(members: Members) -> None:
    first = members.join("a", group_instance_id="the-same")
    members.until(lambda: members.cover(6))

    members.join("b", group_instance_id="the-same")

    members.until(lambda: members.partitions("b") == set(range(6)))
    members.until(lambda: bool(first.errors))
    fenced = {KafkaError.FENCED_INSTANCE_ID, KafkaError._FATAL}
    assert first.errors[0].code() in fenced


@pytest.mark.exhaustive
def test_new_partitions_are_assigned_when_a_topic_grows(members: Members, broker: BrokerProcess) -> None:
    members.join("a", topic_metadata_refresh_interval_ms=200)
    members.join("b", topic_metadata_refresh_interval_ms=200)
    members.until(lambda: members.cover(6))

    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_partitions([NewPartitions(members.topic, 10)])[members.topic].result(DEADLINE_S)

    members.until(lambda: members.cover(10) and members.shares() == [5, 5])


def test_describe_groups_returns_the_members(members: Members, broker: BrokerProcess) -> None:
    members.join("a")
    members.join("b", group_instance_id="instance-b")
    members.until(lambda: members.cover(6))
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})

    def describe() -> ConsumerGroupDescription:
        [future] = admin.describe_consumer_groups([members.settings["group_id"]]).values()
        return future.result(DEADLINE_S)

    group = describe()
    assert {(member.client_id, member.group_instance_id) for member in group.members} == {
        ("a", None),
        ("b", "instance-b"),
    }
    members.leave("a")
    members.until(lambda: members.cover(6))
    assert [member.client_id for member in describe().members] == ["b"]
    members.leave("b")  # a static member remains until its session times out
    assert [member.client_id for member in describe().members] == ["b"]
    assert describe().state == ConsumerGroupState.STABLE
