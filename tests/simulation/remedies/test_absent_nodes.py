"""An absent node cannot veto a change on the running ones, and its absence alone lowers nothing."""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.config import MIN_ISR
from millstream.broker.health.findings import Kind
from simulation.invariants.settings import minimums_in_use

# Longer than a session.
ABSENT_S = 6
SEPARATE = {"nodes": 2, "controllers": 3, "replicas": "1:2"}


def change_running_nodes(site, changes):
    for node in site.cluster.running_nodes:
        site.restart(node.node_id, changes)


@pytest.mark.parametrize(
    ("ending", "own", "lowered"),
    mostly_exhaustive([("kill", "2", "1"), ("power_loss", "3", "1"), ("pause", "2", None)]),
)
def test_lost_broker_and_controller_follow_the_files_of_the_others(site, ending, own, lowered):
    site.start(**SEPARATE, own_settings={2: {MIN_ISR: own}, 5: {MIN_ISR: own}})
    for node_id in (2, 5):
        getattr(site.nodes[node_id], ending)()

    for node_id in (3, 4, 1):
        site.restart(node_id, {MIN_ISR: lowered})

    site.until(site.accepts_writes)
    assert not site.partition.eligible_replicas
    assert Kind.SETTINGS_DIFFER not in {each.kind for each in site.findings()}


@pytest.mark.exhaustive
@pytest.mark.parametrize("last", [2, 5])
def test_node_that_missed_a_change_counts_only_while_it_runs(site, last):
    site.start(**SEPARATE)
    for node_id in site.nodes.keys() - {last}:
        site.restart(node_id, {MIN_ISR: "1"})

    for _ in range(2):
        site.world.run_for(ABSENT_S)
        assert minimums_in_use(site.cluster) == {2}
        site.lose(last)
        site.until(lambda: minimums_in_use(site.cluster) == {1})
        site.restart(last)


@pytest.mark.exhaustive
@pytest.mark.parametrize("node_id", [2, 5])
def test_absence_and_other_changes_lower_nothing(site, node_id):
    site.start({MIN_ISR: "1"}, **SEPARATE)
    site.restart(node_id, {MIN_ISR: "2"})
    site.until(lambda: minimums_in_use(site.cluster) == {2})

    site.lose(node_id)
    change_running_nodes(site, {"num.partitions": "2"})
    site.world.run_for(ABSENT_S)

    assert minimums_in_use(site.cluster) == {2}


@pytest.mark.exhaustive
@pytest.mark.parametrize(("running_s", "minimum"), [(12, 2), (0, 1)])
def test_change_expires_only_for_a_node_that_runs_for_long_without_it(site, monkeypatch, running_s, minimum):
    monkeypatch.setattr("millstream.broker.node.shared_settings.ROLLING_CHANGE_MS", 10_000)
    site.start()
    for node_id in (1, 2):
        site.restart(node_id, {MIN_ISR: "1"})
    site.world.run_for(running_s)

    site.lose(3)
    site.world.run_for(3 * ABSENT_S)

    assert minimums_in_use(site.cluster) == {minimum}


@pytest.mark.exhaustive
def test_change_on_a_node_that_was_removed_does_not_return_with_an_absence(site):
    site.start({MIN_ISR: "1"}, controllers=1, replicas="1:2")
    site.restart(3, {MIN_ISR: "2"})
    site.lose(3)
    site.run("millstream partitions drain 3 --execute")
    site.run("millstream cluster unregister 3")

    site.lose(2)
    site.world.run_for(ABSENT_S)

    assert site.accepts_writes()


@pytest.mark.exhaustive
def test_dynamic_values_of_all_running_brokers_count(site):
    site.start(replicas="1:3")
    site.lose(3)

    for node_id in (1, 2):
        site.world.run_for(ABSENT_S)
        assert not site.accepts_writes()
        site.run(f"millstream configs alter broker {node_id} --set {MIN_ISR}=1")

    site.until(site.accepts_writes)


@pytest.mark.exhaustive
def test_nodes_do_not_inherit_what_only_an_absent_one_still_sets(site):
    site.start({"num.partitions": "4"})
    site.lose(3)

    change_running_nodes(site, {"num.partitions": None})
    site.run("millstream topics create later --replication-factor 1")

    assert len(site.broker.image.topic("later").partitions) == 1


@pytest.mark.parametrize(
    ("resource", "source"),
    mostly_exhaustive(
        [
            (None, "the configuration of node 3"),
            ("broker 3", "the dynamic setting of node 3"),
            ("broker", "the dynamic default of all brokers"),
            ("topic orders", "the topic's own setting"),
        ]
    ),
)
def test_health_and_refusal_name_the_minimum_and_the_command_lowers_it(site, resource, source):
    site.start({MIN_ISR: None}, replicas="1:3", own_settings={} if resource else {3: {MIN_ISR: "2"}})
    if resource:
        site.run(f"millstream configs alter {resource} --set {MIN_ISR}=2")
    site.lose(3)
    site.world.run_for(ABSENT_S)

    [finding] = [each for each in site.findings() if each.kind == Kind.PARTITIONS_UNDER_MIN_ISR]
    assert f"is 2, from {source}" in finding.text
    assert f"is 2, from {source}" in site.write().error_message

    site.run(finding.command)
    site.until(site.accepts_writes)


def test_health_names_the_inherited_value_as_advice(site):
    site.start(own_settings={2: {"num.partitions": "4"}})

    [finding] = site.findings()

    assert (
        "not set on nodes 1, 3; 4 on node 2. All nodes use 4. It comes from the configuration of node 2" in finding.text
    )
    assert finding.is_advisory
