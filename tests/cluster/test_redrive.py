"""A redrive that ends while a replica is slow."""

from __future__ import annotations

from collections import Counter
from contextlib import closing, nullcontext
from typing import Any

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from support.log import keyed_batch, records_of
from support.log.batches import NOW_MS
from support.processes.raw_client import RawClient
from support.waiting import wait_until

import millstream
from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.connection import Connection
from millstream.broker.client.errors import TimedOut
from millstream.broker.client.share_groups import set_start_offsets
from millstream.broker.operations.redrives import DeadLetterQueue, redriving
from millstream.broker.tools.cli.app import run
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.list_offsets import LATEST, ListOffsetsRequest
from millstream.protocol.messages.produce import ProduceRequest
from millstream.protocol.records import Header, Record, build_batch

pytestmark = pytest.mark.exhaustive

GROUP, TOPIC, QUEUE = "workers", "jobs", "dlq.jobs"
JOBS = 20
# Later than the jobs.
DEAD_MS = NOW_MS + 1000
# Each internal topic has one partition on one node, so one of three nodes has none of them.
SETTINGS = {
    "offsets.topic.num.partitions": 1,
    "offsets.topic.replication.factor": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "share.coordinator.state.topic.replication.factor": 1,
    # The slow replica stays in sync.
    "broker.session.timeout.ms": 60_000,
}


def headers(offset: int) -> list[Header]:
    values = {"topic": TOPIC, "partition": 0, "offset": offset, "group": GROUP, "delivery.count": 1, "message": "?"}
    return [(f"__dlq.errors.{name}", str(value).encode()) for name, value in values.items()]


def leader_of(client: Client, topic: str) -> int:
    """Waits until the node that answers `client` knows the topic."""
    [partition] = wait_until(lambda: client.metadata([topic]).topics[0].partitions, f"{topic} is known")
    return partition.leader_id


def create(bootstrap: str, topic: str, *replicas: int) -> None:
    """Returns when every node knows the topic."""
    new = NewTopic(topic, num_partitions=1, replica_assignment=[list(replicas)])
    client = AdminClient({"bootstrap.servers": bootstrap})
    client.create_topics([new])[topic].result()
    for address in parse_addresses(bootstrap):
        with closing(Client(Bootstrap([address], 30.0))) as node:
            leader_of(node, topic)


def test_letter_that_waits_for_a_replica_is_not_written_again(monkeypatch: pytest.MonkeyPatch) -> None:
    with millstream.Cluster(nodes=3, settings=SETTINGS) as cluster:
        servers = cluster.bootstrap.split(",")
        create(cluster.bootstrap, "first", 1)
        client = Client(Bootstrap(parse_addresses(cluster.bootstrap), 30.0))
        set_start_offsets(client, GROUP, {("first", 0): 0})
        busy = {leader_of(client, "__consumer_offsets"), leader_of(client, "__share_group_state")}
        slow = next(node for node in cluster.nodes if node not in busy)
        leader = busy.pop()
        assert run(["topics", "delete", "first", "-b", cluster.bootstrap]) == 0
        create(cluster.bootstrap, TOPIC, leader, slow)
        create(cluster.bootstrap, QUEUE, leader)
        set_start_offsets(client, GROUP, {(TOPIC, 0): 0})
        client.close()
        with RawClient(servers[leader - 1]) as raw:
            jobs = keyed_batch([(None, b"job %d" % number) for number in range(JOBS)])
            assert raw.produce(TOPIC, jobs).error_code == ErrorCode.NONE
            dead = build_batch([Record(number, DEAD_MS, None, None, headers(number)) for number in range(JOBS)])
            assert raw.produce(QUEUE, dead).error_code == ErrorCode.NONE

        start = Connection.start

        def with_slow_replica(self: Connection, request: Any, *arguments: Any, **options: Any) -> Any:
            if isinstance(request, ProduceRequest) and not was_paused:
                was_paused.append(slow)
                cluster.pause(slow)
            response = start(self, request, *arguments, **options)()
            is_end = isinstance(request, ListOffsetsRequest) and request.topics[0].partitions[0].timestamp == LATEST
            if was_paused and is_end and request.topics[0].name == TOPIC:
                cluster.resume(slow)
            return lambda: response

        was_paused: list[int] = []
        monkeypatch.setattr(Connection, "start", with_slow_replica)
        for timeout_s in (2.0, 30.0):
            client = Client(Bootstrap(parse_addresses(servers[leader - 1]), timeout_s))
            with nullcontext() if was_paused else pytest.raises(TimedOut), redriving(client, GROUP, QUEUE) as letters:
                assert letters.give_back(letters.letters(), lambda count: None).refused == []
            client.close()

        with RawClient(servers[leader - 1]) as raw:
            returned = records_of(raw.fetch(TOPIC, JOBS).records or b"")
        assert Counter(each.value for each in returned) == {b"job %d" % number: 1 for number in range(JOBS)}


def test_job_with_two_letters_is_given_back_once() -> None:
    """A broker that takes over a share partition repeats a dead letter if it does not know that it was written."""
    with millstream.Cluster() as cluster:
        create(cluster.bootstrap, TOPIC, 1)
        create(cluster.bootstrap, QUEUE, 1)
        client = Client(Bootstrap(parse_addresses(cluster.bootstrap), 30.0))
        set_start_offsets(client, GROUP, {(TOPIC, 0): 0})
        with RawClient(cluster.bootstrap) as raw:
            jobs = keyed_batch([(None, b"the same"), (None, b"the same"), (None, b"other")])
            assert raw.produce(TOPIC, jobs).error_code == ErrorCode.NONE
            offsets = [0, 1, 1, 2]
            dead = build_batch([Record(at, DEAD_MS, None, None, headers(offset)) for at, offset in enumerate(offsets)])
            assert raw.produce(QUEUE, dead).error_code == ErrorCode.NONE

            with redriving(client, GROUP, QUEUE) as letters:
                assert letters.give_back(letters.letters(), lambda count: None).returned == len(offsets)
            returned = records_of(raw.fetch(TOPIC, 3).records or b"")
        assert [each.value for each in returned] == [b"the same", b"the same", b"other"]
        assert list(DeadLetterQueue(client, GROUP, QUEUE).letters()) == []
        client.close()
