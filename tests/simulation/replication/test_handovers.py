"""A live leader hands over with its records, and a busy one stays. All timeouts are the defaults."""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.controller import Reassignment
from millstream.protocol.errors import ErrorCode
from simulation.clients import admin_move_replicas
from simulation.faults.scarce_resources import NarrowLink
from simulation.machines.blocking import SYNCS
from simulation.machines.cluster import CLIENT_PORT, SimulatedCluster
from simulation.machines.world import World
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, controller_of, leader_of
from simulation.replication.test_leases import SESSION_S, lose_controller, others, produce
from simulation.replication.test_transaction_scenarios import create_topic, run

pytestmark = pytest.mark.slow

RECORDS = 6
BYTES_PER_S = 100_000


@pytest.fixture
def cluster():
    cluster = cluster_with_topic()
    yield cluster
    assert not cluster.world.faults
    cluster.world.close()


def build_backlog(cluster, leader, records=RECORDS):
    """The followers need 2 s for each record that the leader has acknowledged."""
    link = NarrowLink(cluster.world, BYTES_PER_S)
    cluster.world.network.narrow_links = {each: link for each in cluster.links if each[0] == leader.machine.name}
    for _ in range(records):
        assert produce(cluster, leader, acks=1, value=bytes(BYTES_PER_S)) is ErrorCode.NONE


def move(cluster, brokers):
    work = admin_move_replicas(cluster.bootstrap[0], (TOPIC, 0), [each.node_id for each in brokers])
    assert run(cluster, work) is ErrorCode.NONE


def on_controller(cluster, work):
    controller = controller_of(cluster)
    controller.process.spawn(work(controller.node._services.brokers))


def elect_preferred(cluster, leader):
    move(cluster, [*others(cluster, leader), leader])
    on_controller(cluster, lambda brokers: brokers.elect_leaders(None, unclean=False))


def remove_replica(cluster, leader):
    change = Reassignment(TOPIC, 0, [each.node_id for each in others(cluster, leader)])
    on_controller(cluster, lambda brokers: brokers.reassign([change], may_change_factor=True))


def hang_disk(cluster, leader):
    leader.machine.disk_delays.hang(SYNCS)
    assert produce(cluster, leader, acks=1) is ErrorCode.NOT_LEADER_OR_FOLLOWER
    leader.machine.disk_delays.release()


def unregister(cluster, leader):
    on_controller(cluster, lambda brokers: brokers.unregister(leader.node_id))


def stop(cluster, leader):
    leader.ask_to_stop()


@pytest.mark.parametrize("replace", mostly_exhaustive([elect_preferred, remove_replica, hang_disk, stop, unregister]))
def test_successor_has_all_records_of_acks_1_when_the_leader_is_alive(cluster, replace):
    leader = leader_of(cluster)
    followers = others(cluster, leader)
    build_backlog(cluster, leader)

    replace(cluster, leader)

    cluster.world.run_until(lambda: any(each.leads(TOPIC, 0) for each in followers), within_s=20)
    assert all(len(each.records(TOPIC, 0)) >= RECORDS for each in followers)
    cluster.world.run_for(5)
    assert not any(each.node._state.status.is_provisional for each in cluster.running)


@pytest.mark.parametrize("is_controller", mostly_exhaustive([True, False]))
def test_stopping_leader_finds_a_successor_that_answers_late(cluster, is_controller):
    world, controller = cluster.world, controller_of(cluster)
    leader = controller if is_controller else others(cluster, controller)[0]
    create_topic(cluster, "far", [leader.node_id, others(cluster, controller)[1].node_id])
    world.network.slowness = 300

    leader.ask_to_stop()

    world.run_until(lambda: leader.image.partition("far", 0).leader != leader.node_id or not leader.node, within_s=4)
    assert leader.is_running


@pytest.mark.exhaustive
def test_stopping_leader_waits_for_a_successor_that_has_missed_its_probe(cluster):
    leader = controller_of(cluster)
    successor = others(cluster, leader)[0]
    create_topic(cluster, "two", [leader.node_id, successor.node_id])
    cluster.world.run_for(1)
    successor.pause()

    leader.ask_to_stop()
    cluster.world.run_for(2)
    successor.resume()

    cluster.world.run_until(lambda: successor.leads("two", 0), within_s=2)
    assert leader.is_running


@pytest.mark.exhaustive
def test_follower_that_is_too_slow_for_a_stop_is_not_elected(cluster):
    leader = leader_of(cluster)
    slow, fast = (cluster.brokers[each] for each in leader.image.partition(TOPIC, 0).replicas if each != leader.node_id)
    cluster.world.network.narrow_links = {(leader.machine.name, slow.machine.name): NarrowLink(cluster.world, 30_000)}
    assert produce(cluster, leader, acks=1, value=bytes(800_000)) is ErrorCode.NONE

    leader.ask_to_stop()

    cluster.world.run_until(lambda: slow.leads(TOPIC, 0) or fast.leads(TOPIC, 0), within_s=22)
    assert fast.leads(TOPIC, 0) and len(fast.records(TOPIC, 0)) == 1


@pytest.mark.exhaustive
def test_reassignment_ends_only_when_the_slow_successor_has_all_records(cluster):
    """The new replica is in sync long before, and the controller waits only a few seconds for each request."""
    leader = leader_of(cluster)
    slow, new = others(cluster, leader)
    move(cluster, [leader, slow])
    cluster.world.network.narrow_links = {(leader.machine.name, slow.machine.name): NarrowLink(cluster.world, 50_000)}
    assert produce(cluster, leader, acks=1, value=bytes(600_000)) is ErrorCode.NONE

    move(cluster, [slow, new])

    cluster.world.run_until(lambda: slow.leads(TOPIC, 0), within_s=20)
    assert len(slow.records(TOPIC, 0)) == 1


@pytest.mark.exhaustive
def test_follower_that_falls_behind_for_good_does_not_hold_up_a_reassignment(cluster):
    """It must leave the in-sync set although the leader cannot hand over, because until then the leader never can."""
    leader = leader_of(cluster)
    new, slow = sorted(others(cluster, leader), key=lambda each: each is not controller_of(cluster))
    move(cluster, [leader, slow])
    cluster.world.network.narrow_links = {(leader.machine.name, slow.machine.name): NarrowLink(cluster.world, 5_000)}
    assert produce(cluster, leader, acks=1, value=bytes(900_000)) is ErrorCode.NONE

    move(cluster, [slow, new])

    cluster.world.run_until(lambda: new.leads(TOPIC, 0), within_s=60)
    assert len(new.records(TOPIC, 0)) == 1


@pytest.fixture
def separate():
    """Three brokers, and a controller without the broker role."""
    world = World(seed=1)
    cluster = SimulatedCluster(world, controllers=1)
    cluster.start()
    world.run_until(cluster.is_ready, within_s=10)
    yield cluster
    assert not world.faults
    world.close()


def test_separate_controller_stops_soon_while_the_brokers_stay(separate):
    [controller] = separate.controllers.values()

    controller.ask_to_stop()

    separate.world.run_until(lambda: not controller.is_running, within_s=3)


def lead_topic(cluster):
    create_topic(cluster, TOPIC, list(cluster.brokers))
    cluster.world.run_for(1)
    return leader_of(cluster)


def stop_all(world, nodes, *, within_s):
    for node in nodes:
        node.ask_to_stop()
    world.run_until(lambda: not any(node.is_running for node in nodes), within_s=within_s)


def restart_with_leader_last(cluster, leader):
    cluster.world.network.narrow_links = {}
    for node in cluster.nodes.values():
        if node is not leader:
            node.start()
    cluster.world.run_for(2 * SESSION_S)
    leader.start()
    cluster.world.run_until(cluster.is_quiet, within_s=20)


@pytest.mark.parametrize("leader_stays", mostly_exhaustive([False, True]))
def test_followers_that_stop_without_a_controller_copy_their_backlog(separate, leader_stays):
    world, leader = separate.world, lead_topic(separate)
    build_backlog(separate, leader)
    stop_all(world, separate.controllers.values(), within_s=3)

    if leader_stays:
        stop_all(world, others(separate, leader), within_s=15)
    stop_all(world, separate.running, within_s=15)

    restart_with_leader_last(separate, leader)
    assert len(leader.records(TOPIC, 0)) == RECORDS


@pytest.mark.exhaustive
@pytest.mark.parametrize("leader_is", ["idle", "busy", "paused", "stopped"])
def test_follower_without_a_backlog_waits_only_for_the_controller(separate, leader_is):
    world, leader = separate.world, lead_topic(separate)
    follower = others(separate, leader)[0]
    stop_all(world, separate.controllers.values(), within_s=3)
    if leader_is == "paused":
        leader.pause()
        world.run_for(1)
    elif leader_is == "stopped":
        stop_all(world, [leader], within_s=6)

    follower.ask_to_stop()

    for _ in range(60):
        if leader_is == "busy":
            produce(separate, leader, acks=1, timeout_ms=10)
        world.run_for(0.1)
    assert not follower.is_running


@pytest.mark.exhaustive
def test_backlog_does_not_prolong_the_lease_of_a_leader_whose_followers_are_silent(separate):
    leader = lead_topic(separate)
    build_backlog(separate, leader)
    stop_all(separate.world, separate.controllers.values(), within_s=3)
    separate.world.run_for(SESSION_S + 1)
    assert leader.leads(TOPIC, 0)

    for follower in others(separate, leader):
        follower.pause()

    separate.world.run_until(lambda: not leader.leads(TOPIC, 0), within_s=SESSION_S + 0.5)


@pytest.mark.exhaustive
def test_stop_with_an_endless_backlog_leaves_time_to_close_the_logs(separate, caplog):
    """Kubernetes kills a process after 30 s by default."""
    world, leader = separate.world, lead_topic(separate)
    build_backlog(separate, leader, records=3 * RECORDS)
    stop_all(world, separate.controllers.values(), within_s=3)

    stop_all(world, others(separate, leader), within_s=21)

    assert "the handover has not ended" in caplog.text
    stop_all(world, [leader], within_s=21)


@pytest.mark.exhaustive
def test_separate_controller_serves_the_brokers_that_stop_with_it(separate):
    """Otherwise the followers would stay in the in-sync set without the records."""
    leader = lead_topic(separate)
    build_backlog(separate, leader)

    stop_all(separate.world, separate.nodes.values(), within_s=10)

    restart_with_leader_last(separate, leader)
    assert len(leader.records(TOPIC, 0)) == RECORDS


@pytest.mark.exhaustive
def test_election_spares_a_leader_that_was_not_asked_to_hand_over(cluster):
    """Its partition gets another preferred leader while the election waits for the leader of the first."""
    leader = leader_of(cluster)
    unasked, third = others(cluster, leader)
    create_topic(cluster, "second", [unasked.node_id, third.node_id])
    build_backlog(cluster, leader)
    elect_preferred(cluster, leader)
    cluster.world.run_for(1)

    run(cluster, admin_move_replicas(cluster.bootstrap[0], ("second", 0), [third.node_id, unasked.node_id]))

    cluster.world.run_until(lambda: unasked.leads(TOPIC, 0), within_s=20)
    assert unasked.image.partition("second", 0).leader == unasked.node_id


@pytest.mark.exhaustive
def test_leader_hands_over_although_a_third_broker_cannot_reach_it(cluster):
    world, leader = cluster.world, leader_of(cluster)
    successor, third = others(cluster, leader)
    world.network.close_port(third.machine.name, leader.machine.name, CLIENT_PORT)
    world.run_until(lambda: third.node_id not in leader.image.partition(TOPIC, 0).isr, within_s=10)
    build_backlog(cluster, leader)

    elect_preferred(cluster, leader)

    world.run_until(lambda: successor.leads(TOPIC, 0), within_s=20)
    assert len(successor.records(TOPIC, 0)) == RECORDS


@pytest.mark.exhaustive
def test_followers_stay_in_sync_however_long_a_response_takes(cluster):
    leader = leader_of(cluster)
    before = leader.image

    build_backlog(cluster, leader)

    assert produce(cluster, leader, timeout_ms=19_000) is ErrorCode.NONE
    assert leader.image is before
    cluster.world.run_for(1)
    assert not leader.table.unsettled, "an idle partition needs no periodic checks"


@pytest.mark.parametrize("has_controller", mostly_exhaustive([True, False]))
def test_no_leader_resigns_when_all_nodes_pause(cluster, has_controller, caplog):
    leader = leader_of(cluster)
    role = leader.table.find(TOPIC, 0).leading
    if not has_controller:
        lose_controller(cluster)
    caplog.clear()

    for broker in cluster.running:
        broker.pause()
    cluster.world.run_for(3 * SESSION_S)
    for broker in cluster.running:
        broker.resume()
    cluster.world.run_for(SESSION_S)

    assert leader.table.find(TOPIC, 0).leading is role
    assert "stopped leading" not in caplog.text and "no controller has answered" not in caplog.text
