"""Leaders, coordinators and brokers that clients find right after a broker crashed."""

from __future__ import annotations

from contextlib import closing
from typing import Any

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.cluster.departures import CONFIRMATION_S
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse
from simulation.clients import admin_create_topic
from simulation.clients.connection import Connection
from simulation.machines.cluster import CLIENT_PORT, CONTROLLER_PORT, SimulatedCluster
from simulation.machines.process import Process
from simulation.machines.proxies import Proxy
from simulation.machines.world import World
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, leader_of

METADATA = MetadataRequest(topics=[MetadataRequestTopic(name=TOPIC)], allow_auto_topic_creation=False)
BROKERS_ONLY = MetadataRequest(topics=[])
SESSION_S = 9


async def ask(cluster: SimulatedCluster, node_id: int, request: Any, version: int) -> Any:
    connection = await Connection.open(cluster.bootstrap[node_id - 1], "client", 0)
    try:
        return await connection.call(request, version=version, within_s=10)
    finally:
        connection.close()


def answer_of(
    cluster: SimulatedCluster, client: Process, node_id: int, request: MetadataRequest = METADATA
) -> MetadataResponse:
    asked = client.spawn(ask(cluster, node_id, request, 9))
    cluster.world.run_until(asked.done, within_s=10)
    response: MetadataResponse = asked.result()
    return response


def test_metadata_names_the_new_leader_when_requested_right_after_a_crash() -> None:
    cluster = cluster_with_topic()
    world, dead = cluster.world, leader_of(cluster)
    client = world.machine("client").start_process()
    dead.kill()
    for node_id in {1, 2, 3} - {dead.node_id}:
        [topic] = answer_of(cluster, client, node_id).topics
        assert topic.partitions[0].leader_id not in (dead.node_id, -1)
    world.close()


def test_crashed_broker_stays_listed_for_one_session_timeout() -> None:
    cluster = cluster_with_topic()
    world, dead = cluster.world, leader_of(cluster)
    client, alive = world.machine("client").start_process(), 1 if dead.node_id != 1 else 2

    def listed(request: MetadataRequest = METADATA) -> set[int]:
        return {broker.node_id for broker in answer_of(cluster, client, alive, request).brokers}

    others = {1, 2, 3} - {dead.node_id}
    dead.kill()
    assert listed() == {1, 2, 3}
    assert listed(BROKERS_ONLY) == others
    world.run_for(SESSION_S + 1)
    assert listed() == others
    dead.start()
    world.poll_until(cluster.is_ready, within_s=10, what="the broker is back")
    assert listed() == {1, 2, 3}
    world.close()


@pytest.mark.parametrize(
    ("has_proxy", "controllers"), mostly_exhaustive([(True, 0), (False, 0), (True, 1), (False, 1)])
)
def test_stopped_broker_is_not_listed_when_its_process_has_ended(has_proxy: bool, controllers: int) -> None:
    with closing(World(seed=1)) as world:
        cluster = SimulatedCluster(world, controllers=controllers)
        if has_proxy:
            Proxy(world, [node.machine.name for node in cluster.nodes.values()], (CLIENT_PORT, CONTROLLER_PORT))
        cluster.start()
        world.run_until(cluster.is_ready, within_s=10)
        client = world.machine("client").start_process()
        for stopping in cluster.brokers.values():
            stopping.ask_to_stop()
            world.run_until(lambda node=stopping: not node.is_running, within_s=10)
            world.run_for(0.2)
            others = cluster.brokers.keys() - {stopping.node_id}
            for node_id in others:
                assert {broker.node_id for broker in answer_of(cluster, client, node_id).brokers} == others
            stopping.start()
            world.run_until(cluster.is_ready, within_s=10)


def test_clean_stop_of_the_only_replica_is_not_logged_as_a_loss(caplog: pytest.LogCaptureFixture) -> None:
    cluster = cluster_with_topic()
    with closing(cluster.world) as world:
        client = world.machine("client").start_process()
        world.run_until(client.spawn(admin_create_topic(cluster.bootstrap[0], "single", 3, 1)).done, within_s=10)

        cluster.brokers[3].ask_to_stop()
        world.run_until(lambda: not cluster.brokers[3].is_running, within_s=10)
        world.run_for(0.2)

        [topic] = answer_of(cluster, client, 1, MetadataRequest(topics=[MetadataRequestTopic(name="single")])).topics
        assert {partition.leader_id for partition in topic.partitions} == {1, 2, -1}
        assert "lost records" not in caplog.text


def test_metadata_waits_only_once_when_a_leader_hangs() -> None:
    cluster = cluster_with_topic()
    world, hanging = cluster.world, leader_of(cluster)
    client, alive = world.machine("client").start_process(), 1 if hanging.node_id != 1 else 2
    assert hanging.process is not None
    hanging.process.pause()
    began_s = world.now_s
    assert answer_of(cluster, client, alive).topics[0].partitions[0].leader_id == hanging.node_id
    assert CONFIRMATION_S <= world.now_s - began_s < 2 * CONFIRMATION_S
    began_s = world.now_s
    assert answer_of(cluster, client, alive).topics[0].partitions[0].leader_id == hanging.node_id
    assert world.now_s - began_s < CONFIRMATION_S / 2
    world.close()


def test_metadata_waits_once_per_pause_when_only_the_link_to_a_leader_is_cut() -> None:
    cluster = cluster_with_topic()
    world, leader = cluster.world, leader_of(cluster)
    assert leader.quorum is not None
    controller = leader.quorum.leader_id
    # The controller still reaches the leader, so it does not fence it.
    [asked] = {1, 2, 3} - {leader.node_id, controller}
    client = world.machine("client").start_process()
    world.network.cut(f"node-{asked}", f"node-{leader.node_id}")
    began_s = world.now_s
    for _ in range(5):
        assert answer_of(cluster, client, asked).topics[0].partitions[0].leader_id == leader.node_id
    assert world.now_s - began_s < 2 * CONFIRMATION_S
    world.close()


def test_waits_of_a_connection_do_not_add_up_when_probes_are_slow() -> None:
    async def ask_often() -> None:
        with closing(await Connection.open(cluster.bootstrap[asked - 1], "client", 0)) as connection:
            for _ in range(30):
                await connection.call(METADATA, version=9, within_s=10)

    cluster = cluster_with_topic()
    with closing(cluster.world) as world:
        leader = leader_of(cluster).node_id
        asked = leader % 3 + 1
        for port in (CLIENT_PORT, CONTROLLER_PORT):
            world.network.delays_s[f"node-{asked}", f"node-{leader}", port] = 0.1
        began_s, asking = world.now_s, world.machine("client").start_process().spawn(ask_often())
        world.run_until(asking.done, within_s=10)
        asking.result()
        assert 0.1 < world.now_s - began_s < 1


def test_find_coordinator_names_the_new_coordinator_when_requested_right_after_a_crash() -> None:
    cluster = cluster_with_topic()
    world = cluster.world
    client = world.machine("client").start_process()
    request = FindCoordinatorRequest(coordinator_keys=["group"])
    first = client.spawn(ask(cluster, 1, request, 4))
    world.run_until(first.done, within_s=10)
    [old] = first.result().coordinators
    world.run_for(1)
    cluster.brokers[old.node_id].kill()
    asked = client.spawn(ask(cluster, 1 if old.node_id != 1 else 2, request, 4))
    world.run_until(asked.done, within_s=10)
    [new] = asked.result().coordinators
    assert new.error_code == ErrorCode.NONE
    assert new.node_id != old.node_id
    world.close()


def test_waiting_fetch_returns_all_new_leaders_when_a_broker_stops() -> None:
    cluster = cluster_with_topic()
    world, stopping = cluster.world, cluster.brokers[1]
    client = world.machine("client").start_process()
    created = client.spawn(admin_create_topic(cluster.bootstrap[0], "wide", 6, 3))
    world.run_until(created.done, within_s=10)
    world.run_for(1)
    led = [index for index in range(6) if stopping.leads("wide", index)]
    assert len(led) > 1
    partitions = [FetchPartition(partition=index, partition_max_bytes=1000) for index in led]
    wanted = FetchTopic(topic_id=stopping.image.topics_by_name["wide"].topic_id, partitions=partitions)
    request = FetchRequest(max_wait_ms=9000, min_bytes=1000, max_bytes=1000, topics=[wanted])
    asked = client.spawn(ask(cluster, stopping.node_id, request, 16))
    world.run_for(1)
    stopping.ask_to_stop()
    world.run_until(asked.done, within_s=5)
    [topic] = asked.result().responses
    assert {partition.error_code for partition in topic.partitions} == {ErrorCode.NOT_LEADER_OR_FOLLOWER}
    assert all(partition.current_leader.leader_id in (2, 3) for partition in topic.partitions)
    world.close()
