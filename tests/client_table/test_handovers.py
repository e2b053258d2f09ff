"""The answers that differ from Kafka's while a leader or a coordinator moves, with the clients that get them."""

from __future__ import annotations

import asyncio
import re
import urllib.request
from contextlib import ExitStack, closing

import pytest
from aiokafka import AIOKafkaConsumer
from aiokafka import TopicPartition as AioPartition
from confluent_kafka import Consumer, Producer, TopicPartition
from support.faults.wire import Wire
from support.mirrors import connected
from support.waiting import wait_until

import millstream
from client_table.clients import CLIENTS
from client_table.cluster import GROUP_STATE, TableCluster
from client_table.events import ONE_RECORD
from client_table.process import ProgramProcess
from millstream.broker.client.offsets import commit_offsets
from millstream.broker.client.reassignments import elect_leaders, reassign
from millstream.broker.client.topics import create_topic
from millstream.broker.handler_support.outdated_leaders import MISDIRECTED_MAX
from millstream.broker.partition.sequence_gaps import ATTEMPTS_MAX
from millstream.protocol import ErrorCode
from millstream.protocol.messages.api_versions import ApiVersionsRequest
from millstream.protocol.messages.list_offsets import LATEST, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic

pytestmark = pytest.mark.exhaustive

OFFSETS = GROUP_STATE[0]
GAP_ERRORS = ("NOT_LEADER_OR_FOLLOWER", "OUT_OF_ORDER_SEQUENCE_NUMBER")
IN_GROUPS = [name for name, client in CLIENTS.items() if client.has_groups and name != "aiokafka"]
# The others have no idempotence, or start a producer for each record. So they never meet a gap.
IDEMPOTENT = [name for name in CLIENTS if name not in ("kafka-python-2.0", "kcat", "rskafka")]


@pytest.fixture(scope="module")
def cluster():
    with millstream.Cluster(3, settings={"offsets.topic.num.partitions": "1"}) as running:
        yield running


def elect(operator, partition, node_id):
    operator.retry(lambda: reassign(operator, {partition: sorted((1, 2, 3), key=lambda each: each != node_id)}))
    wait_until(lambda: operator.retry(lambda: elect_leaders(operator, [partition], unclean=False))[0], "the election")


def move_leader(cluster, topic):
    """Of the first partition. Returns when all nodes know it."""
    cluster.wait_until_in_sync(topic)
    former = cluster.leader(topic, 0)
    with connected(cluster.bootstrap) as operator:
        elect(operator, (topic, 0), former % 3 + 1)
    for address in cluster.bootstrap.split(","):
        with connected(address) as node:
            wait_until(lambda node=node: node.metadata([topic]).topics[0].partitions[0].leader_id != former)


def move_coordinator(cluster):
    move_leader(cluster, OFFSETS[0])


def half_read(cluster, topic):
    """Two partitions with three records each. The group with the topic's name has read the first of each."""
    cluster.create_topic(topic, partitions=2)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    for index in (0, 1) * 3:
        producer.produce(topic, b"x", partition=index)
    assert not producer.flush(60)
    with connected(cluster.bootstrap) as operator:
        commit_offsets(operator, topic, {(topic, 0): 1, (topic, 1): 1})


def consumer_of(bootstrap, group, settings=()):
    return closing(Consumer({"bootstrap.servers": bootstrap, "group.id": group, **dict(settings)}))


def first_offsets(consumer, partitions, errors):
    offsets = {}

    def has_read_all():
        if (record := consumer.poll(0.1)) is not None:
            errors.append(record.error()) if record.error() else offsets.setdefault(record.partition(), record.offset())
        return len(offsets) == partitions

    wait_until(has_read_all, "a record of each partition")
    return offsets


def counted_errors(node, api, error):
    address = re.findall(r"health and metrics are at (\S+)", node.log_text())[-1]
    with urllib.request.urlopen(f"{address}/metrics", timeout=60) as response:
        lines = response.read().decode().splitlines()
    found = [line for line in lines if "errors_total{" in line and f'"{api}"' in line and f'"{error}"' in line]
    return sum(float(line.split()[-1]) for line in found)


# --- a leader moves while a consumer starts ------------------------------------------------------------------------


def test_aiokafka_reads_when_the_leader_moves_before_it_has_looked_up_its_offset(cluster, topic):
    half_read(cluster, topic)

    async def first_offset():
        consumer = AIOKafkaConsumer(topic, bootstrap_servers=cluster.bootstrap, auto_offset_reset="earliest")
        with cluster.delay("ListOffsets", seconds=600, topic=topic) as fault:
            await consumer.start()
            await asyncio.to_thread(wait_until, lambda: fault.applied, "the request for the offsets")
            await asyncio.to_thread(move_leader, cluster, topic)
        try:
            return (await asyncio.wait_for(consumer.getone(AioPartition(topic, 0)), 30)).offset
        finally:
            await consumer.stop()

    assert asyncio.run(first_offset()) == 0


def test_only_a_client_without_a_name_is_disconnected_when_it_keeps_asking_a_follower_for_offsets(cluster, topic):
    cluster.create_topic(topic, partitions=1)
    cluster.wait_until_in_sync(topic)
    follower = cluster.bootstrap.split(",")[cluster.leader(topic, 0) % 3]
    asked = ListOffsetsTopic(name=topic, partitions=[ListOffsetsPartition(partition_index=0, timestamp=LATEST)])
    request = ListOffsetsRequest(replica_id=-1, topics=[asked])

    with Wire(follower) as unnamed, Wire(follower) as named:
        named.call(ApiVersionsRequest(client_software_name="app", client_software_version="1"), 3)
        for wire in [unnamed, named, named] * MISDIRECTED_MAX:
            assert wire.call(request, 3).topics[0].partitions[0].error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER

        unnamed.send(request, 3)
        assert unnamed.is_closed()


# --- a coordinator moves -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("protocol", ["consumer", "classic", "assign"])
def test_librdkafka_reads_when_its_coordinator_moves_during_the_assignment(cluster, topic, protocol):
    half_read(cluster, topic)
    errors = []
    with consumer_of(
        cluster.bootstrap, topic, {} if protocol == "assign" else {"group.protocol": protocol}
    ) as consumer:
        with cluster.delay("OffsetFetch", seconds=600, group=topic) as fault:
            if protocol == "assign":
                consumer.assign([TopicPartition(topic, 0), TopicPartition(topic, 1)])
            else:
                consumer.subscribe([topic])
            wait_until(lambda: consumer.poll(0.1) or fault.applied, "the request for the offsets")
            move_coordinator(cluster)

        assert (first_offsets(consumer, 2, errors), errors) == ({0: 1, 1: 1}, [])


def test_librdkafka_keeps_its_offsets_when_its_assignment_grows_while_the_coordinator_moves(cluster, topic):
    """It then reports the error, and must not apply auto.offset.reset."""
    half_read(cluster, topic)
    with consumer_of(cluster.bootstrap, topic, {"auto.offset.reset": "earliest"}) as consumer:
        with cluster.delay("OffsetFetch", seconds=600, group=topic) as fault:
            consumer.incremental_assign([TopicPartition(topic, 0)])
            wait_until(lambda: fault.applied, "the request for the offsets")
            consumer.incremental_assign([TopicPartition(topic, 1)])
            move_coordinator(cluster)

        assert first_offsets(consumer, 2, []) == {0: 1, 1: 1}


def test_librdkafka_reads_when_the_new_coordinator_learns_late_that_it_is_one(tmp_path):
    def refusals(node):
        return counted_errors(node, "OffsetFetch", "NOT_COORDINATOR")

    with TableCluster(tmp_path) as cluster, cluster.operator() as operator:
        create_topic(operator, "orders", assignment=[[1, 2, 3]])
        cluster.wait_until_known([("orders", 0)])
        with Wire(cluster.nodes[1].bootstrap) as wire:
            wait_until(lambda: not wire.produce("orders", ONE_RECORD).error_code, "the record")
        commit_offsets(operator, "billing", {("orders", 0): 0})
        cluster.restore_leaders()
        informed = operator.metadata([]).controller_id
        late = min({1, 2, 3} - {informed, cluster.partitions()[OFFSETS].leader_id})
        address, errors = f"127.0.0.1:{cluster.client_ports[informed]}", []
        ports = cluster.controller_ports.values()
        with consumer_of(address, "billing") as consumer, connected(address) as client:
            with cluster.links.holding(lambda flow: flow.receiver == late and flow.port in ports):
                elect(client, OFFSETS, late)
                consumer.assign([TopicPartition("orders", 0)])
                # The consumer asks the late node, or the former coordinator if it has believed the late node.
                wait_until(lambda: sum(map(refusals, cluster.nodes.values())) > 1, "a repeated request")

            assert (first_offsets(consumer, 1, errors), errors) == ({0: 0}, [])


@pytest.mark.parametrize("name", ["aiokafka", *(pytest.param(name, marks=pytest.mark.toolchain) for name in IN_GROUPS)])
def test_consumer_reads_when_its_coordinator_moves_while_it_asks_for_its_offsets(cluster, topic, name, tmp_path):
    half_read(cluster, topic)
    with closing(ProgramProcess(CLIENTS[name], tmp_path, {"BOOTSTRAP": cluster.bootstrap})) as process:
        with cluster.delay("OffsetFetch", seconds=600, group=topic) as fault:
            process.send("consume", topic, topic, "")
            wait_until(lambda: fault.applied, "the request for the offsets")
            move_coordinator(cluster)

        assert next_report(process) in [("read", "0 1"), ("read", "1 1")]


def next_report(process):
    return wait_until(lambda: list(process.new_reports()), "a report")[0][1:]


# --- a leader moves ------------------------------------------------------------------------------------------------


@pytest.mark.toolchain
def test_producers_learn_of_a_lasting_gap_at_a_new_leader(tmp_path):
    """An unclean election loses a record of each. Some go on with a new epoch, and the others report the gap."""
    with TableCluster(tmp_path) as cluster, ExitStack() as stack:
        environment = {"BOOTSTRAP": cluster.bootstrap, "IDEMPOTENCE": "true"}
        processes = {
            name: stack.enter_context(closing(ProgramProcess(CLIENTS[name], tmp_path, environment)))
            for name in IDEMPOTENT
        }

        def produce(name, value):
            processes[name].send("produce", name, "orders", 0, f"{name}:{value}")
            return next_report(processes[name])

        with cluster.operator() as operator:
            create_topic(operator, "orders", assignment=[[1, 3]], configs={"min.insync.replicas": "1"})
        cluster.wait_until_known([("orders", 0)])
        assert {produce(name, "kept") for name in processes} == {("done", "")}
        cluster.nodes[3].stop()
        assert {produce(name, "lost") for name in processes} == {("done", "")}
        with cluster.links.holding(lambda flow: flow.sender == 3 and flow.port in cluster.internal_ports.values()):
            cluster.start_stopped_nodes()
            cluster.nodes[1].stop()
        with cluster.operator() as operator:
            wait_until(lambda: elect_leaders(operator, [("orders", 0)], unclean=True)[0], "the unclean election")
        cluster.start_stopped_nodes()

        leader = cluster.nodes[3]
        for name in processes:
            retries, reports = (counted_errors(leader, "Produce", error) for error in GAP_ERRORS)
            kind, details = produce(name, "next")
            retried = counted_errors(leader, "Produce", GAP_ERRORS[0]) - retries
            assert retried, name
            if name == "sarama" and (tmp_path / "sarama.log").read_text().count("orders-0 because of EOF") == 2:
                # It had its producer id from node 3, and has spent two of its four attempts on closed connections.
                assert (kind, retried) == ("ended", ATTEMPTS_MAX), details
                continue
            assert kind == "done" or re.search("(?i)out.?of.?order", details), (name, details)
            assert counted_errors(leader, "Produce", GAP_ERRORS[1]) > reports, name
        assert not counted_errors(leader, "Produce", "NOT_ENOUGH_REPLICAS")
