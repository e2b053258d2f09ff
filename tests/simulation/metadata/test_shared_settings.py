"""Nodes with different files. Brokers are nodes 1 to 3, and controllers 4 and higher."""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.config import MIN_ISR, BrokerConfig
from millstream.broker.metadata import RESOURCE_BROKER, settings_by_node
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.config_numbers import ConfigSource
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import REQUESTS
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from simulation.invariants.internal_errors import InternalErrors
from simulation.invariants.settings import minimums_in_use
from simulation.machines.cluster import SimulatedCluster
from simulation.machines.world import World
from simulation.metadata.test_separate_controllers import active
from simulation.replication.test_cluster_scenarios import TOPIC, create_topic, leader_of
from simulation.replication.test_start_inside_batch import call
from simulation.replication.test_throttle import alter_configs
from simulation.scenarios.layout import run_layout_seed

UNSET = {MIN_ISR: None, "default.replication.factor": None}
TWO = {MIN_ISR: "2"}
MUTANT_SEEDS = range(40)


@pytest.fixture
def start():
    world = World(seed=1)

    def start(files, controllers=1):
        own = {node_id: UNSET | files.get(node_id, {}) for node_id in range(1, 4 + controllers)}
        cluster = SimulatedCluster(world, controllers=controllers, own_settings=own)
        cluster.start()
        world.run_until(cluster.is_ready, within_s=10)
        create_topic(cluster, TOPIC)
        world.run_for(1)
        return cluster

    with InternalErrors(world):
        yield start
    world.close()
    assert not world.faults


def restart(node, changes):
    node.kill()
    node.config = BrokerConfig.from_properties({**node.config.layers[ConfigSource.STATIC_BROKER], **changes})
    node.start()
    node.world.run_for(3)


def commits_alone(cluster):
    leader = leader_of(cluster)
    for broker in cluster.running:
        if broker is not leader:
            broker.kill()
    cluster.world.poll_until(
        lambda: len(leader.image.partition(TOPIC, 0).isr) == 1, within_s=10, what="the ISR shrinks"
    )
    return not leader.table.find(TOPIC, 0).leading.under_min_isr


@pytest.mark.parametrize("node_id", mostly_exhaustive([4, 1, 2]))
def test_minimum_in_one_file_counts_for_every_leader(start, node_id):
    assert minimums_in_use(start({node_id: TWO})) == {2}


@pytest.mark.exhaustive
@pytest.mark.parametrize("node_id", [4, 5, 6])
def test_minimum_stays_when_the_controller_changes(start, node_id):
    cluster = start({node_id: TWO}, controllers=3)
    assert minimums_in_use(cluster) == {2}

    active(cluster).kill()
    cluster.world.run_for(3)

    assert minimums_in_use(cluster) == {2}


@pytest.mark.exhaustive
def test_minimum_falls_when_the_last_file_has_changed(start):
    cluster = start(dict.fromkeys((1, 2, 3, 4), TWO))

    for node in cluster.nodes.values():
        assert minimums_in_use(cluster) == {2}
        restart(node, {MIN_ISR: "1"})

    assert commits_alone(cluster)


@pytest.mark.exhaustive
def test_last_broker_can_lower_the_minimum_until_another_returns(start):
    cluster = start(dict.fromkeys((1, 2, 3), TWO))
    assert not commits_alone(cluster)

    restart(leader_of(cluster), {MIN_ISR: "1"})
    assert commits_alone(cluster)
    assert not active(cluster).image.partition(TOPIC, 0).eligible_replicas

    next(each for each in cluster.brokers.values() if not each.is_running).start()
    cluster.world.run_for(3)
    assert minimums_in_use(cluster) == {2}


@pytest.mark.exhaustive
def test_file_of_an_unregistered_broker_does_not_count(start):
    cluster = start({3: TWO})
    cluster.brokers[3].kill()
    cluster.world.run_for(1)

    response = call(cluster, cluster.brokers[1], REQUESTS[ApiKey.UNREGISTER_BROKER](broker_id=3), 0)
    cluster.world.run_for(1)

    assert response.error_code == ErrorCode.NONE
    assert minimums_in_use(cluster) == {None}
    assert list(settings_by_node(active(cluster).image)) == [1, 2, 4]


@pytest.mark.exhaustive
@pytest.mark.parametrize(("name", "value", "used"), [("", "1", 1), ("1", "1", 2), ("1", "3", 3)])
def test_dynamic_minimum_has_one_value_on_all_nodes(start, name, value, used):
    cluster = start({4: TWO})

    alter_configs(cluster, RESOURCE_BROKER, name, min_insync_replicas=value)
    cluster.world.run_for(1)

    assert minimums_in_use(cluster) == {used}


@pytest.mark.parametrize("names", mostly_exhaustive([["a"], ["a", "b"]]))
@pytest.mark.parametrize(("by_node", "expected"), mostly_exhaustive([({1: 2, 4: 1}, 2), ({1: 2}, 2), ({4: 2}, 2)]))
def test_automatic_creation_prefers_the_values_of_the_broker(start, by_node, expected, names):
    settings = ("num.partitions", "default.replication.factor")
    cluster = start({node_id: dict.fromkeys(settings, str(value)) for node_id, value in by_node.items()})
    topics = [MetadataRequestTopic(name=name) for name in names]

    call(cluster, cluster.brokers[1], MetadataRequest(topics=topics, allow_auto_topic_creation=True), 9)

    partitions = cluster.brokers[1].image.topic("a").partitions
    assert (len(partitions), len(partitions[0].replicas)) == (expected, expected)


def each_node_uses_the_minimum_of_its_file(monkeypatch):
    """The mutant. Only the controller's rule for eligible replicas still sees the files of other nodes."""
    monkeypatch.setattr("millstream.broker.metadata.node_settings.cluster_min_isr", lambda image: 1)


@pytest.mark.exhaustive
def test_simulation_detects_leaders_with_a_lower_minimum_than_the_controller(monkeypatch):
    each_node_uses_the_minimum_of_its_file(monkeypatch)
    for seed in MUTANT_SEEDS:
        try:
            run_layout_seed(seed, faults_max=6)
        except AssertionError as error:
            if "an eligible replica has all committed records" in str(error):
                return
    pytest.fail("no seed failed as expected")
