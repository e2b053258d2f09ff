"""What a leader serves while no controller answers it."""

from __future__ import annotations

import contextlib
from functools import partial
from itertools import permutations

import pytest

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.messages.transactions import InitProducerIdRequest
from millstream.protocol.records import Record, build_batch
from simulation.clients import Connection
from simulation.clients.connection import Disconnected
from simulation.faults.scarce_resources import NarrowLink
from simulation.machines.cluster import CLIENT_PORT, CONTROLLER_PORT
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, controller_of, leader_of
from simulation.replication.test_transaction_scenarios import (
    address_of,
    commit,
    create_topic,
    find_coordinator,
    run,
    start_cluster,
)

SESSION_S = 4
# A node notices that it is cut off within two ticks after its session.
CUT_OFF_S = SESSION_S + 0.51


async def call(cluster, broker, request, version=9):
    connection = await Connection.open(address_of(cluster, broker), "client", 0)
    response = await connection.call(request, version=version, within_s=20)
    connection.close()
    return response


def produce(cluster, broker, *, acks=-1, topic=TOPIC, value=b"value", timeout_ms=15_000):
    records = build_batch([Record(0, 0, b"key", value, [])])
    data = TopicProduceData(name=topic, partition_data=[PartitionProduceData(index=0, records=records)])
    request = ProduceRequest(acks=acks, timeout_ms=timeout_ms, topic_data=[data])
    response = run(cluster, call(cluster, broker, request), within_s=20)
    return ErrorCode(response.responses[0].partition_responses[0].error_code)


def lose_controller(cluster):
    for source, target in permutations(cluster.brokers.values(), 2):
        cluster.world.network.close_port(source.machine.name, target.machine.name, CONTROLLER_PORT)
    cluster.world.run_for(3 * SESSION_S)
    assert not any(broker.quorum.is_leader for broker in cluster.running)


def cut_off(cluster, broker):
    for other in others(cluster, broker):
        cluster.world.network.cut(broker.machine.name, other.machine.name)
    cluster.world.run_for(CUT_OFF_S)


def others(cluster, broker):
    return [each for each in cluster.brokers.values() if each is not broker]


@pytest.fixture
def cluster():
    cluster = cluster_with_topic()
    yield cluster
    cluster.world.close()


def test_leader_serves_without_a_controller_while_its_followers_fetch(cluster):
    leader = leader_of(cluster)
    role = leader.table.find(TOPIC, 0).leading

    lose_controller(cluster)

    assert produce(cluster, leader) is produce(cluster, leader, acks=1) is ErrorCode.NONE
    assert [len(broker.records(TOPIC, 0)) for broker in cluster.running] == [2, 2, 2]
    assert not leader.node._state.why_not_serving()
    assert leader.table.find(TOPIC, 0).leading is role, "it resigned in between"


def test_transaction_commits_without_a_controller():
    cluster, coordinator = start_cluster()
    create_topic(cluster, TOPIC, [each.node_id for each in others(cluster, coordinator)])
    run(cluster, commit(address_of(cluster, coordinator), "before", TOPIC))

    lose_controller(cluster)
    run(cluster, commit(address_of(cluster, coordinator), "during", TOPIC))

    cluster.world.poll_until(lambda: not cluster.has_open_transactions(), within_s=1, what="the markers are written")
    cluster.world.close()


@pytest.mark.parametrize("is_controller", [False, True])
@pytest.mark.parametrize("phase_s", [0, 0.1, 0.2, 0.3, 0.4])
def test_cut_off_leader_refuses_a_producer_only_when_its_successor_is_about_to_lead(cluster, is_controller, phase_s):
    leader = controller_of(cluster) if is_controller else others(cluster, controller_of(cluster))[0]
    successor, third = others(cluster, leader)
    create_topic(cluster, "three", [leader.node_id, successor.node_id, third.node_id])
    cluster.world.run_for(phase_s)
    for other in (successor, third):
        cluster.world.network.cut(leader.machine.name, other.machine.name)

    assert produce(cluster, leader, topic="three") is ErrorCode.NOT_LEADER_OR_FOLLOWER

    # sarama gives up after 0.3 s.
    cluster.world.poll_until(lambda: successor.leads("three", 0), within_s=0.2, what="the successor leads")


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_controller", [False, True])
def test_leader_that_is_cut_off_keeps_only_partitions_with_one_replica(cluster, is_controller):
    leader = controller_of(cluster) if is_controller else others(cluster, controller_of(cluster))[0]
    successor, third = others(cluster, leader)
    create_topic(cluster, "three", [leader.node_id, successor.node_id, third.node_id])
    create_topic(cluster, "one", [leader.node_id])

    cut_off(cluster, leader)

    assert produce(cluster, leader, acks=1, topic="three") is ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert produce(cluster, leader, topic="one") is ErrorCode.NONE
    assert leader.node._state.why_not_serving()
    topics = [MetadataRequestTopic(name=name) for name in ("three", "one")]
    metadata = run(cluster, call(cluster, leader, MetadataRequest(topics=topics)))
    assert leader.node_id in [broker.node_id for broker in metadata.brokers]
    assert [topic.partitions[0].leader_id for topic in metadata.topics] == [-1, leader.node_id]
    cluster.world.run_for(1)
    cluster.world.network.restore_all()
    cluster.world.poll_until(cluster.is_quiet, within_s=15, what="the broker is back")
    assert len(leader.records("one", 0)) == 1


def test_replaced_leader_stops_when_only_its_followers_can_tell_it(cluster):
    leader = others(cluster, controller_of(cluster))[0]
    successor, third = others(cluster, leader)
    create_topic(cluster, "three", [leader.node_id, successor.node_id, third.node_id])

    for other in (successor, third):
        for source, target in permutations((leader, other)):
            cluster.world.network.close_port(source.machine.name, target.machine.name, CONTROLLER_PORT)
    cluster.world.run_until(lambda: successor.leads("three", 0), within_s=5)

    assert produce(cluster, leader, acks=1, topic="three", timeout_ms=400) is ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_acks_1_needs_every_in_sync_follower_without_a_controller(cluster):
    leader = leader_of(cluster)
    lose_controller(cluster)

    others(cluster, leader)[0].pause()

    assert produce(cluster, leader, acks=1, timeout_ms=3000) is ErrorCode.REQUEST_TIMED_OUT
    assert leader.leads(TOPIC, 0), "no leader can be elected without it or its other follower"


def test_leader_serves_again_when_its_followers_return_before_a_controller(cluster):
    leader, network = leader_of(cluster), cluster.world.network
    lose_controller(cluster)
    for follower in others(cluster, leader):
        network.close_port(follower.machine.name, leader.machine.name, CLIENT_PORT)
    cluster.world.run_until(lambda: not leader.leads(TOPIC, 0), within_s=SESSION_S + 0.01)

    for follower in others(cluster, leader):
        network.open_port(follower.machine.name, leader.machine.name, CLIENT_PORT)

    cluster.world.run_until(lambda: leader.leads(TOPIC, 0), within_s=5)
    assert produce(cluster, leader) is ErrorCode.NONE


@pytest.mark.parametrize(("pause_s", "resigns"), [(SESSION_S - 1.2, False), (SESSION_S, True)])
def test_leader_that_wakes_up_before_the_others_resigns_only_after_a_session_and_leads_again(cluster, pause_s, resigns):
    """Until another node answers, it cannot tell this from having been replaced and cut off."""
    leader = others(cluster, controller_of(cluster))[0]
    create_topic(cluster, "three", [leader.node_id, *(each.node_id for each in others(cluster, leader))])
    cluster.world.run_for(1)
    before = leader.image.partition("three", 0)
    leader.pause()
    cluster.world.run_for(pause_s - 1)
    for other in others(cluster, leader):
        other.pause()
    cluster.world.run_for(1)

    leader.resume()
    cluster.world.run_for(0.8)

    assert leader.leads("three", 0) is not resigns
    for other in others(cluster, leader):
        other.resume()
    cluster.world.run_until(lambda: leader.leads("three", 0), within_s=0.3)
    assert produce(cluster, leader, topic="three") is ErrorCode.NONE
    assert leader.image.partition("three", 0) == before


def pause_during_a_long_response(cluster):
    """Pause a leader and the controller for a session. Returns the leader and the follower that runs.

    That follower needs two more seconds for its response. Topic "idle" has no records."""
    controller = controller_of(cluster)
    leader, follower = others(cluster, controller)
    for topic in ("busy", "idle"):
        create_topic(cluster, topic, [leader.node_id, follower.node_id, controller.node_id])
    cluster.world.run_for(1)
    link = NarrowLink(cluster.world, 50_000)
    cluster.world.network.narrow_links = {(leader.machine.name, follower.machine.name): link}
    assert produce(cluster, leader, acks=1, topic="busy", value=bytes(300_000)) is ErrorCode.NONE
    cluster.world.run_for(0.1)
    leader.pause()
    controller.pause()
    cluster.world.run_for(SESSION_S)
    return leader, follower


def test_leader_that_wakes_up_does_not_resign_while_a_follower_receives_a_long_response(cluster):
    """From seed 5 of scarcity. The follower's requests are no lease yet, because its last whole response is old."""
    leader, follower = pause_during_a_long_response(cluster)
    for source, target in permutations((leader, follower)):
        cluster.world.network.close_port(source.machine.name, target.machine.name, CONTROLLER_PORT)
    role = leader.table.find("idle", 0).leading

    leader.resume()
    cluster.world.run_for(2 * SESSION_S)

    assert leader.table.find("idle", 0).leading is role


def test_leader_that_wakes_up_cut_off_resigns_although_requests_of_a_follower_have_waited_for_it(cluster):
    leader, follower = pause_during_a_long_response(cluster)
    cluster.world.network.cut(leader.machine.name, follower.machine.name)

    leader.resume()

    cluster.world.run_until(lambda: not leader.leads("idle", 0), within_s=1.3)


@pytest.mark.parametrize(("others_run", "pause_s", "expected"), [(True, 1, 1), (True, 0.25, 3), (False, 1, 6)])
def test_client_that_keeps_asking_a_cut_off_node_is_disconnected_if_others_may_serve_it(
    cluster, others_run, pause_s, expected
):
    """sarama asks four times, 0.25 s apart. It turns to another node only if one of these requests fails."""
    leader = leader_of(cluster)
    for other in others(cluster, leader):
        if others_run:
            cluster.world.network.cut(leader.machine.name, other.machine.name)
        else:
            other.kill()
    cluster.world.run_for(2 * SESSION_S)
    connection = run(cluster, Connection.open(address_of(cluster, leader), "client", 0))
    request, answers = MetadataRequest(topics=[MetadataRequestTopic(name=TOPIC)]), 0

    with contextlib.suppress(Disconnected):
        while answers < 6:
            run(cluster, connection.call(request, version=9, within_s=2))
            answers += 1
            cluster.world.run_for(pause_s)

    assert answers == expected


def test_cut_off_node_does_not_keep_new_clients_waiting(cluster):
    lonely = others(cluster, controller_of(cluster))[0]
    new_topic = MetadataRequest(topics=[MetadataRequestTopic(name="new")])
    for other in others(cluster, lonely):
        cluster.world.network.cut(lonely.machine.name, other.machine.name)

    for within_s in (SESSION_S + 1, 0.5):  # before and after the node notices the cut
        connection = run(cluster, Connection.open(address_of(cluster, lonely), "client", 0))
        ask = partial(connection.call, InitProducerIdRequest(transactional_id=None), version=4, within_s=20)
        assert run(cluster, ask(), within_s=within_s).error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        with pytest.raises(Disconnected):
            run(cluster, ask(), within_s=0.5)
    assert run(cluster, call(cluster, lonely, new_topic), within_s=0.5).topics[0].error_code
    found = run(cluster, call(cluster, lonely, FindCoordinatorRequest(key="group"), 3), within_s=0.5)
    assert found.error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE

    cluster.world.network.restore_all()
    cluster.world.run_for(SESSION_S)
    assert not run(cluster, call(cluster, lonely, new_topic)).topics[0].error_code


def test_new_producer_keeps_its_connection_when_no_other_node_runs(cluster):
    last = others(cluster, controller_of(cluster))[0]
    for other in others(cluster, last):
        other.kill()
    connection = run(cluster, Connection.open(address_of(cluster, last), "client", 0))

    for _ in range(2):
        response = run(cluster, connection.call(InitProducerIdRequest(transactional_id=None), version=4, within_s=20))
        assert response.error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS


@pytest.mark.parametrize(("replicas", "error"), [(3, ErrorCode.COORDINATOR_NOT_AVAILABLE), (1, ErrorCode.NONE)])
def test_cut_off_coordinator_names_itself_only_if_it_keeps_its_lease(replicas, error):
    cluster, coordinator = start_cluster({"transaction.state.log.replication.factor": str(replicas)})

    cut_off(cluster, coordinator)

    assert coordinator.node._state.is_cut_off
    assert run(cluster, find_coordinator(address_of(cluster, coordinator))) is error
    cluster.world.close()
