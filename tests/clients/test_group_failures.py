"""Failures of consumer groups: killed and slow members, limits, and restarts of the coordinator."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from confluent_kafka import OFFSET_INVALID, KafkaError
from support.exhaustive import mostly_exhaustive
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import create_topic, deliver, producer, read_partition
from support.processes.group_members import Members

StartBroker = Callable[..., BrokerProcess]
GROUP_MEMBER_PROCESS = Path(__file__).parent.parent / "support" / "processes" / "group_member_process.py"
# Short sessions, so that the coordinator notices a dead member soon.
SHORT = {"session_timeout_ms": 1500, "heartbeat_interval_ms": 200}


@pytest.fixture(scope="module")
def limited_broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """A broker that allows short sessions, and two members in each group."""
    settings = {
        "group.min.session.timeout.ms": "500",
        "group.max.session.timeout.ms": "60000",
        "group.max.size": "2",
    }
    with BrokerProcess(tmp_path_factory.mktemp("limited"), settings) as running:
        yield running


@contextmanager
def member_process(bootstrap: str, group: str, **settings: object) -> Iterator[list[int]]:
    """A member in a process of its own, which is killed afterwards. Yields the first partitions that it gets."""
    named = {name.replace("_", "."): value for name, value in settings.items()}
    command = [sys.executable, str(GROUP_MEMBER_PROCESS), bootstrap, group, group, json.dumps(named)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        try:
            yield json.loads(process.stdout.readline())
        finally:
            process.kill()


@pytest.mark.exhaustive
def test_partitions_are_reassigned_when_their_member_is_killed(limited_broker: BrokerProcess, topic: str) -> None:
    create_topic(limited_broker.bootstrap, topic, 6)
    with Members(limited_broker.bootstrap, topic, topic, **SHORT) as members:
        with member_process(limited_broker.bootstrap, topic, **SHORT) as partitions:
            assert partitions == [0, 1, 2, 3, 4, 5]
            members.join("survivor")
            members.until(lambda: members.shares() == [3])

        members.until(lambda: members.cover(6))


@pytest.mark.exhaustive
def test_static_member_keeps_its_partitions_until_its_session_times_out(
    limited_broker: BrokerProcess, topic: str
) -> None:
    create_topic(limited_broker.bootstrap, topic, 6)
    with Members(limited_broker.bootstrap, topic, topic) as members:
        members.join("survivor")
        members.until(lambda: members.cover(6))
        with member_process(limited_broker.bootstrap, topic, group_instance_id="victim") as given:
            members.until(lambda: members.shares() == [3])
        generation = members.generation()
        # It restarts before its session times out: it gets the same partitions, without a rebalance.
        with member_process(limited_broker.bootstrap, topic, group_instance_id="victim") as partitions:
            assert partitions == given
            assert members.generation() == generation

        # The next one has a short session.
        with member_process(limited_broker.bootstrap, topic, group_instance_id="victim", **SHORT):
            pass

        members.until(lambda: members.cover(6))


@pytest.mark.exhaustive
def test_member_loses_its_partitions_until_it_polls_again(limited_broker: BrokerProcess, topic: str) -> None:
    create_topic(limited_broker.bootstrap, topic, 6)
    with Members(limited_broker.bootstrap, topic, topic, max_poll_interval_ms=2000, **SHORT) as members:
        slow = members.join("slow")
        members.join("quick")
        members.until(lambda: members.cover(6))

        slow.may_poll.clear()

        members.until(lambda: members.partitions("quick") == set(range(6)))
        slow.may_poll.set()
        members.until(lambda: members.cover(6))
        assert KafkaError._MAX_POLL_EXCEEDED in {error.code() for error in slow.errors}


@pytest.mark.exhaustive
def test_rebalance_completes_without_a_member_that_exceeds_the_rebalance_timeout(
    limited_broker: BrokerProcess, topic: str
) -> None:
    """JoinGroup contains max.poll.interval.ms as the rebalance timeout."""
    create_topic(limited_broker.bootstrap, topic, 6)
    with Members(limited_broker.bootstrap, topic, topic, max_poll_interval_ms=2500, **SHORT) as members:
        slow = members.join("slow")
        members.until(lambda: members.cover(6))
        slow.may_poll.clear()  # it still sends heartbeats, but does not rejoin

        members.join("new")

        members.until(lambda: members.partitions("new") == set(range(6)))


@pytest.mark.exhaustive
def test_members_are_assigned_together_when_they_join_within_the_initial_delay(
    start_broker: StartBroker, topic: str
) -> None:
    """Without group.initial.rebalance.delay.ms, the first member would get all partitions and then lose some."""
    running = start_broker({"group.initial.rebalance.delay.ms": "2000"})
    create_topic(running.bootstrap, topic, 6)
    with Members(running.bootstrap, topic, topic) as members:
        # Now the coordinator is ready, so that all members can join at once.
        members.wait_until_committed([OFFSET_INVALID] * 6)
        joined = [members.join(name) for name in ("a", "b", "c")]

        members.until(lambda: members.cover(6))

        assert [member.assigned for member in joined] == [[member.partitions] for member in joined]
        assert members.shares() == [2, 2, 2]


def test_join_fails_when_the_group_is_full(limited_broker: BrokerProcess, topic: str) -> None:
    create_topic(limited_broker.bootstrap, topic, 6)
    with Members(limited_broker.bootstrap, topic, topic) as members:
        members.join("a")
        members.join("b")
        members.until(lambda: members.cover(6))

        third = members.join("c")

        members.until(lambda: bool(third.errors))
        assert third.errors[0].code() == KafkaError.GROUP_MAX_SIZE_REACHED
        assert third.partitions == set()


@pytest.mark.parametrize("session_timeout_ms", [400, 70_000])
def test_join_fails_when_the_session_timeout_is_out_of_bounds(
    limited_broker: BrokerProcess, topic: str, session_timeout_ms: int
) -> None:
    create_topic(limited_broker.bootstrap, topic)
    with Members(limited_broker.bootstrap, topic, topic, session_timeout_ms=session_timeout_ms) as members:
        member = members.join("a")

        members.until(lambda: bool(member.errors))

        assert member.errors[0].code() == KafkaError.INVALID_SESSION_TIMEOUT


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("how", "assignor"), mostly_exhaustive([("kill -9", "cooperative-sticky"), ("clean", "roundrobin")])
)
def test_group_continues_without_a_rebalance_when_its_coordinator_restarts(
    start_broker: StartBroker, topic: str, how: str, assignor: str
) -> None:
    running = start_broker()
    create_topic(running.bootstrap, topic, 6)
    sender = producer(running.bootstrap, enable_idempotence=True, reconnect_backoff_max_ms=500)
    records = [{"value": b"%d" % n, "partition": n % 6} for n in range(240)]
    with Members(running.bootstrap, topic, topic, partition_assignment_strategy=assignor) as members:
        for name in ("a", "b", "c"):
            members.join(name, commits=True)
        members.until(lambda: members.cover(6) and members.shares() == [2, 2, 2])
        generation = members.generation()
        deliver(sender, topic, records[:120])
        members.until(lambda: len({int(record.value()) for record in members.records()}) > 40)

        running.kill() if how == "kill -9" else running.stop()
        running.start()

        deliver(sender, topic, records[120:])
        members.until(lambda: {int(record.value()) for record in members.records()} == set(range(240)))
        members.wait_until_committed([40] * 6)
        # The coordinator restored the group from __consumer_offsets, so its members and generation are still valid.
        assert members.generation() == generation
        assert members.cover(6)
    for partition in range(6):
        values = [int(record.value()) for record in read_partition(running.bootstrap, topic, partition)]
        assert values == list(range(partition, 240, 6))
