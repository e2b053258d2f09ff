"""Brokers without the controller role: they fetch the metadata log, and notice when it does not arrive."""

from __future__ import annotations

import logging

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.controller.broker_wait import WAIT_S
from millstream.broker.metadata import CONSUMER_OFFSETS
from millstream.broker.metadata_log.fetching_broker import QUEUED_MAX
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.internal import FetchRaftMessagesRequest, RaftMessagesRequest
from millstream.raft import encode_message
from millstream.raft.messages import Heartbeat
from simulation.clients import Connection, admin_create_topic
from simulation.clients.admin import create_request
from simulation.clients.connection import Disconnected
from simulation.invariants.internal_errors import InternalErrors
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import CLIENT_PORT, CONTROLLER_PORT, SimulatedCluster
from simulation.machines.world import World
from simulation.replication.test_cluster_scenarios import TOPIC, create_topic, leader_of
from simulation.replication.test_leases import produce
from simulation.replication.test_transaction_scenarios import run


@pytest.fixture
def start():
    world = World(seed=1)

    def start(controllers=1):
        cluster = SimulatedCluster(world, controllers=controllers)
        cluster.start()
        world.run_until(cluster.is_ready, within_s=10)
        create_topic(cluster, TOPIC)
        world.run_for(1)
        return cluster

    with InternalErrors(world):
        yield start
    world.close()
    assert not world.faults


def active(cluster):
    return next((each for each in cluster.nodes.values() if each.quorum and each.quorum.is_leader), None)


def is_fenced(cluster, broker):
    return active(cluster).image.brokers[broker.node_id].fenced


def session_s(broker):
    return broker.config.broker_session_timeout_ms / 1000


def refuse_controllers(cluster):
    for controller in cluster.controllers.values():
        for broker in cluster.brokers.values():
            cluster.world.network.refusing.add((controller.machine.name, broker.machine.name, CLIENT_PORT))


def another_broker(cluster, node_id, controllers):
    settings = {
        "process.roles": "broker",
        "listeners": f"PLAINTEXT://another:{CLIENT_PORT}",
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.bootstrap.servers": ",".join(f"{each.machine}:{CONTROLLER_PORT}" for each in controllers),
    }
    broker = SimulatedBroker(cluster.world, node_id, cluster.world.machine("another"), settings)
    broker.start()
    return broker


def test_nodes_listen_only_on_their_listeners(start):
    cluster = start()
    assert set(cluster.world.network._servers) == {*cluster.bootstrap, ("node-4", CONTROLLER_PORT)}


def test_killed_broker_is_replaced_within_half_a_second(start):
    cluster = start()
    leader = leader_of(cluster)

    leader.kill()
    cluster.world.run_for(0.3)

    assert produce(cluster, leader_of(cluster)) is ErrorCode.NONE
    assert all(each.quorum.watch.lost == {leader.node_id} for each in cluster.running_nodes)


@pytest.mark.parametrize(
    "event", mostly_exhaustive(["reset", "pause", "restart of the controller", "forgotten connections"])
)
def test_nothing_moves_when_a_firewall_refuses_the_controller(start, event):
    cluster = start()
    world, leader, controller = cluster.world, leader_of(cluster), active(cluster)
    before = controller.image
    refuse_controllers(cluster)

    if event == "reset":
        world.network.break_connections(leader.machine.name, controller.machine.name)
    elif event == "forgotten connections":
        world.network.forget_connections(leader.machine.name, controller.machine.name)
    elif event == "pause":
        leader.pause()
        world.after(1, leader.resume)
    else:
        controller.kill()
        world.after(1, controller.start)
    world.run_for(8)

    assert controller.image.brokers == before.brokers
    assert controller.image.partition(TOPIC, 0) == before.partition(TOPIC, 0)
    assert produce(cluster, leader) is ErrorCode.NONE


@pytest.mark.exhaustive
def test_replaced_leader_stops_when_only_its_heartbeats_get_through(start):
    cluster = start()
    world, leader, controller = cluster.world, leader_of(cluster), active(cluster)
    fetching = controller.node._metadata_services.transport._peers[leader.node_id]

    def lose_fetches():
        for endpoint in leader.process.endpoints:
            if fetching._session is not None and endpoint.port == fetching._session.client_port:
                endpoint.is_forgotten = endpoint.peer.is_forgotten = True

    status = leader.node._core.status
    world.run_until(lambda: lose_fetches() or status.is_provisional, within_s=session_s(leader) + 0.1)
    assert not is_fenced(cluster, leader)
    world.run_until(lambda: lose_fetches() or is_fenced(cluster, leader), within_s=20)
    fenced_s = world.now_s
    world.run_until(lambda: lose_fetches() or world.now_s > fenced_s + session_s(leader), within_s=20)

    assert leader.image.partition(TOPIC, 0).leader == leader.node_id
    assert not leader.leads(TOPIC, 0)
    world.poll_until(cluster.is_quiet, within_s=60, what="the broker is back")


@pytest.mark.exhaustive
def test_idle_broker_never_doubts_its_metadata(start):
    cluster = start()
    before = [each.node._core.status.doubts for each in cluster.running]

    cluster.world.run_for(3 * session_s(cluster.brokers[1]))

    assert [each.node._core.status.doubts for each in cluster.running] == before


def test_broker_that_knows_one_controller_follows_the_next(start):
    cluster = start(controllers=3)
    world, first = cluster.world, active(cluster)
    broker = another_broker(cluster, 9, [first])
    world.run_until(lambda: broker.has_joined, within_s=1)

    first.power_loss()
    world.run_until(lambda: active(cluster), within_s=10)
    create_topic(cluster, "later")

    world.run_until(lambda: "later" in broker.image.topics_by_name, within_s=1)


@pytest.mark.exhaustive
@pytest.mark.parametrize("node_id", [1, 4])
def test_second_process_does_not_take_the_messages_of_a_running_node(start, node_id):
    cluster = start()
    before = active(cluster).image

    second = another_broker(cluster, node_id, cluster.controllers.values())
    cluster.world.run_for(6)

    assert not second.image.cluster_id
    assert active(cluster).image is before


def test_broker_at_a_new_address_joins_a_restarted_controller_at_once(start):
    cluster = start()
    controller = active(cluster)
    controller.kill()
    cluster.brokers[1].kill()
    controller.start()
    cluster.world.run_until(lambda: active(cluster), within_s=1)

    moved = another_broker(cluster, 1, [controller])

    cluster.world.run_until(lambda: moved.has_joined, within_s=1.5)


@pytest.mark.exhaustive
def test_messages_for_a_paused_broker_are_limited(start):
    cluster = start()
    controller, broker = active(cluster), cluster.brokers[1]
    transport = controller.node._metadata_services.transport
    broker.pause()

    heartbeats = [Heartbeat(controller.quorum.term, controller.node_id, 1, 0, 0)] * QUEUED_MAX
    for _ in range(3):
        controller.process.loop.call_soon(transport.send, heartbeats)
    create_topic(cluster, "later", at=2)

    assert len(transport._peers[1]._queue) == QUEUED_MAX
    broker.resume()
    cluster.world.poll_until(cluster.is_quiet, within_s=5, what="the broker catches up")


def test_every_node_reads_all_other_clocks(start):
    cluster = start()
    for node_id, node in cluster.nodes.items():
        assert node.node._metadata_services.clocks._readings.keys() == cluster.nodes.keys() - {node_id}


def test_listener_for_clients_takes_no_raft_message_and_hides_the_incarnation(start):
    cluster = start()
    term = cluster.brokers[1].quorum.term

    async def send(messages):
        connection = await Connection.open(cluster.bootstrap[0], "client", 0)
        return await connection.call(RaftMessagesRequest(sender_id=4, messages=messages), version=4, within_s=1)

    assert run(cluster, send([encode_message(Heartbeat(term + 1, 4, 1, 0, 0))])).error_code == ErrorCode.INVALID_REQUEST
    assert cluster.brokers[1].quorum.term == term
    assert run(cluster, send([])).incarnation_id == bytes(16)


def test_listener_for_clients_does_not_serve_the_metadata_log(start):
    cluster = start(controllers=0)

    async def fetch():
        connection = await Connection.open(cluster.bootstrap[0], "client", 0)
        with pytest.raises(Disconnected):
            await connection.call(FetchRaftMessagesRequest(node_id=9), version=0, within_s=2)

    run(cluster, fetch())


@pytest.mark.parametrize(
    ("controllers", "factor", "expected"), [(3, None, [None, None, 3]), (3, "1", [1, 1, 1]), (1, None, [1, 2, 3])]
)
def test_first_topic_waits_for_as_many_brokers_as_there_are_controllers(controllers, factor, expected):
    world = World(seed=1)
    cluster = SimulatedCluster(world, controllers=controllers, settings={"default.replication.factor": factor})
    for controller in cluster.controllers.values():
        controller.start()
    factors = []
    for node_id, broker in cluster.brokers.items():
        broker.start()
        world.run_until(lambda broker=broker: broker.has_joined, within_s=10)
        factors.append(default_factor(cluster, f"topic-{node_id}"))
    assert factors == expected
    world.close()


def test_cluster_that_has_a_topic_needs_no_further_brokers():
    world = World(seed=1)
    cluster = SimulatedCluster(world, nodes=2, controllers=3, settings={"default.replication.factor": None})
    cluster.start()
    world.run_until(cluster.is_ready, within_s=10)
    create_topic(cluster, TOPIC, replicas=2)
    assert default_factor(cluster, "second") == 2
    world.close()


def start_brokers(present, **shape):
    """Starts the separate controllers, and the brokers with the ids `present`."""
    unset = dict.fromkeys(("default.replication.factor", "offsets.topic.replication.factor"))
    cluster = SimulatedCluster(World(seed=1), settings=unset, **shape)
    for node in (*cluster.controllers.values(), *map(cluster.brokers.get, present)):
        node.start()
    cluster.world.run_until(lambda: all(broker.has_joined for broker in cluster.running), within_s=10)
    return cluster


def test_wait_for_further_brokers_ends_and_is_logged(caplog):
    caplog.set_level(logging.INFO)
    cluster = start_brokers([1, 2], controllers=3)
    assert default_factor(cluster, "first") is None
    assert "for brokers: 2 of 3 run" in caplog.text

    cluster.world.run_for(WAIT_S)

    assert default_factor(cluster, "first") == 2
    assert "no further broker has registered" in caplog.text
    cluster.world.close()


@pytest.mark.parametrize(("late_broker", "replicas"), [(None, 2), (3, 3)])
def test_request_with_time_to_spare_waits_for_the_brokers(late_broker, replicas):
    cluster = start_brokers([1, 2], controllers=3)
    request = create_request("first", 1, -1)
    request.timeout_ms = 30_000

    async def create():
        connection = await Connection.open(cluster.bootstrap[0], "admin", 0)
        return await connection.call(request, version=7, within_s=30)

    creating = cluster.world.machine("client").start_process().spawn(create())
    cluster.world.run_for(WAIT_S / 2)
    if late_broker:
        cluster.brokers[late_broker].start()

    cluster.world.run_until(creating.done, within_s=WAIT_S)
    assert creating.result().topics[0].replication_factor == replicas
    cluster.world.close()


def test_two_combined_nodes_do_not_wait_for_a_voter_that_is_only_a_controller():
    cluster = start_brokers([1, 2], nodes=2, controllers=1, voting_brokers=[1, 2])

    assert default_factor(cluster, "first") == 2

    for node in cluster.nodes.values():
        controller = node.node._metadata_services.controller
        assert controller.broker_wait.of_topics(node.image) == controller.broker_wait.of_voters(node.image) == 0
    broker = cluster.brokers[1]
    creating = broker.process.spawn(broker.node._metadata_services.controller.ensure_internal_topic(CONSUMER_OFFSETS))
    cluster.world.run_until(creating.done, within_s=5)
    assert len(creating.result().partitions[0].replicas) == 2
    cluster.world.close()


def test_topics_wait_for_a_voter_that_dies_before_it_registers_but_not_for_ever():
    cluster = SimulatedCluster(World(seed=1), settings={"default.replication.factor": None})
    cluster.start()
    cluster.world.run_until(lambda: active(cluster), within_s=10)
    next(each for each in reversed(cluster.running) if each is not active(cluster) and each.node_id != 1).kill()
    cluster.world.run_until(lambda: all(broker.has_joined for broker in cluster.running), within_s=10)
    assert default_factor(cluster, "first") is None

    cluster.world.run_for(WAIT_S)

    assert default_factor(cluster, "first") == 2
    cluster.world.close()


def default_factor(cluster, name):
    """Creates a topic without a replication factor. Returns the one that it got, or None if it was refused."""
    if run(cluster, admin_create_topic(cluster.bootstrap[0], name, 1, -1)) is ErrorCode.INVALID_REPLICATION_FACTOR:
        return None
    return len(active(cluster).image.partition(name, 0).replicas)
