"""Groups with `group.protocol=consumer` (KIP-848): the coordinator assigns the partitions."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from confluent_kafka import ConsumerGroupState, ConsumerGroupType
from confluent_kafka.admin import AdminClient, NewPartitions
from support.exhaustive import mostly_exhaustive
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.confluent import DEADLINE_S, create_topic, deliver, producer
from support.processes.group_members import Members

from millstream.broker.tools.cli.app import run

PROTOCOL = {"group_protocol": "consumer"}
CLASSIC = {"group_protocol": "classic"}
COOPERATIVE = {**CLASSIC, "partition_assignment_strategy": "cooperative-sticky"}


@pytest.fixture
def members(broker: BrokerProcess, topic: str) -> Iterator[Members]:
    """An empty group with a topic of six partitions."""
    create_topic(broker.bootstrap, topic, 6)
    with Members(broker.bootstrap, topic, topic, **PROTOCOL) as group:
        yield group


@pytest.mark.parametrize("assignor", mostly_exhaustive(["uniform", "range"]))
def test_partitions_are_distributed_evenly_when_members_join_and_leave(members: Members, assignor: str) -> None:
    members.join("a", group_remote_assignor=assignor)
    members.until(lambda: members.cover(6))
    members.join("b", group_remote_assignor=assignor)
    members.until(lambda: members.cover(6) and members.shares() == [3, 3])
    members.join("c", group_remote_assignor=assignor)
    members.until(lambda: members.cover(6) and members.shares() == [2, 2, 2])

    members.leave("a")

    members.until(lambda: members.cover(6) and members.shares() == [3, 3])


@pytest.mark.exhaustive
def test_static_member_gets_its_partitions_back_when_it_returns(members: Members) -> None:
    members.join("a", group_instance_id="instance-a")
    members.join("b", group_instance_id="instance-b")
    members.until(lambda: members.cover(6) and members.shares() == [3, 3])
    had, epoch = members.partitions("b"), members.generation()

    members.leave("b")
    members.join("b", group_instance_id="instance-b")

    members.until(lambda: members.partitions("b") == had)
    assert members.generation() == epoch


def test_group_follows_a_regular_expression_and_new_partitions(members: Members, broker: BrokerProcess) -> None:
    topic, members.topic = members.topic, f"^{members.topic}.*"
    members.join("a")
    members.until(lambda: members.cover(6))

    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_partitions([NewPartitions(topic, 8)])[topic].result(DEADLINE_S)

    members.until(lambda: members.cover(8))


@pytest.mark.exhaustive
def test_describe_groups_returns_the_members(members: Members, broker: BrokerProcess) -> None:
    members.join("a")
    members.join("b")
    members.until(lambda: members.cover(6) and members.shares() == [3, 3])
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})

    [future] = admin.describe_consumer_groups([members.settings["group_id"]]).values()
    group = future.result(DEADLINE_S)

    assert (group.state, group.type) == (ConsumerGroupState.STABLE, ConsumerGroupType.CONSUMER)
    described = {
        member.client_id: {one.partition for one in member.assignment.topic_partitions} for member in group.members
    }
    assert described == {name: members.partitions(name) for name in ("a", "b")}


@pytest.mark.exhaustive
def test_command_line_shows_the_protocol_of_each_member_of_a_mixed_group(
    members: Members, broker: BrokerProcess, capsys: pytest.CaptureFixture[str]
) -> None:
    members.join("new")
    members.join("old", group_protocol="classic")
    members.until(lambda: members.cover(6) and members.shares() == [3, 3])

    assert run(["groups", "describe", members.settings["group_id"], "-b", broker.bootstrap]) == 0

    rows = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert {(row[-3], row[-1]) for row in rows[2:]} == {("new", "consumer"), ("old", "classic")}


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("first", "second"), mostly_exhaustive([(CLASSIC, PROTOCOL), (PROTOCOL, CLASSIC), (COOPERATIVE, PROTOCOL)])
)
def test_application_changes_its_protocol_one_consumer_at_a_time(
    broker: BrokerProcess, topic: str, first: dict[str, str], second: dict[str, str]
) -> None:
    """Records arrive all the time, and every one is read."""
    create_topic(broker.bootstrap, topic, 6)
    sender = producer(broker.bootstrap)
    sent = 0

    def send() -> None:
        nonlocal sent
        deliver(sender, topic, ({"value": b"%d" % n, "partition": n % 6} for n in range(sent, sent + 60)))
        sent += 60

    with Members(broker.bootstrap, topic, topic) as members:
        joined = [members.join(name, commits=True, **first) for name in ("a", "b")]
        members.until(lambda: members.cover(6))
        for old, new in (("a", "c"), ("b", "d")):
            send()
            joined.append(members.join(new, commits=True, **second))
            send()
            members.until(lambda: members.cover(6))
            members.leave(old)
            send()
            members.until(lambda: members.cover(6))
        members.until(lambda: {int(record.value()) for one in joined for record in one.records} == set(range(sent)))
        members.wait_until_committed([sent // 6] * 6)


@pytest.mark.exhaustive
def test_group_continues_without_a_rebalance_when_its_coordinator_is_killed(
    start_broker: StartBroker, topic: str
) -> None:
    running = start_broker()
    create_topic(running.bootstrap, topic, 6)
    sender = producer(running.bootstrap, enable_idempotence=True, reconnect_backoff_max_ms=500)
    records = [{"value": b"%d" % n, "partition": n % 6} for n in range(240)]
    with Members(running.bootstrap, topic, topic, **PROTOCOL) as members:
        for name in ("a", "b", "c"):
            members.join(name, commits=True)
        members.until(lambda: members.cover(6) and members.shares() == [2, 2, 2])
        epoch = members.generation()
        deliver(sender, topic, records[:120])
        members.until(lambda: len({int(record.value()) for record in members.records()}) > 40)

        running.kill()
        running.start()

        deliver(sender, topic, records[120:])
        members.until(lambda: {int(record.value()) for record in members.records()} == set(range(240)))
        assert members.generation() == epoch
