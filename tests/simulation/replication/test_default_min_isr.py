"""min.insync.replicas where it is not set. Nodes 1 to 3 are brokers, and node 4 is the controller."""

from __future__ import annotations

import json

import pytest

from millstream.broker.config import MIN_ISR
from millstream.broker.health.findings import Kind
from millstream.protocol.errors import ErrorCode
from simulation.clients import admin_move_replicas
from simulation.invariants.internal_errors import InternalErrors
from simulation.machines.world import World
from simulation.remedies.site import TOPIC, Site


@pytest.fixture
def site():
    world = World(seed=1)
    with InternalErrors(world):
        yield Site(world)
    world.close()


def start(site, **arguments):
    site.start({MIN_ISR: None}, controllers=1, **arguments)


def minimum_according_to_all(site):
    """Leaves broker 1 alone. Returns the minimum, if writes, the controller, health and the commands agree."""
    site.lose(3, 2)
    site.until(lambda: site.partition.isr == (1,))
    (described,) = json.loads(site.run(f"millstream configs describe topic {TOPIC} --key {MIN_ISR} --json"))
    needs_two = {
        "write": site.write().error_code == ErrorCode.NOT_ENOUGH_REPLICAS,
        "controller": site.partition.eligible_replicas == (2,),
        "health": any(each.kind == Kind.PARTITIONS_UNDER_MIN_ISR for each in site.findings()),
        "settings": described["value"] == "2",
        "filter": TOPIC in site.run("millstream topics describe --under-min-isr-partitions"),
    }
    assert len(set(needs_two.values())) == 1, needs_two
    return 1 + needs_two["write"]


def test_three_replicas_need_two_in_sync(site):
    start(site)
    assert minimum_according_to_all(site) == 2
    assert "which is 2, from the default for three or more replicas" in site.write().error_message


def test_two_replicas_need_one_in_sync(site):
    start(site, replicas="1:2")
    assert minimum_according_to_all(site) == 1


@pytest.mark.exhaustive
def test_three_replicas_on_two_machines_need_one_in_sync(site):
    start(site, own_settings={each: {"broker.machine": "second"} for each in (2, 3)})
    assert minimum_according_to_all(site) == 1


def test_minimum_of_one_in_a_file_stays(site):
    start(site, own_settings={4: {MIN_ISR: "1"}})
    assert minimum_according_to_all(site) == 1


@pytest.mark.exhaustive
@pytest.mark.parametrize("resource", [f"topic {TOPIC}", "broker", "broker 2"])
def test_dynamic_minimum_of_one_stays(site, resource):
    start(site)
    site.run(f"millstream configs alter {resource} --set {MIN_ISR}=1")
    assert minimum_according_to_all(site) == 1


@pytest.mark.exhaustive
@pytest.mark.parametrize(("before", "after", "expected"), [("1:2", "1,2,3", 2), ("1:2:3", "1,2", 1)])
def test_minimum_follows_a_reassignment(site, before, after, expected):
    start(site, replicas=before)
    site.run(f"millstream partitions move {TOPIC} --to {after} --replicas {after.count(',') + 1} --execute")
    assert minimum_according_to_all(site) == expected


@pytest.mark.exhaustive
def test_minimum_stays_one_until_the_third_replica_is_in_sync(site):
    start(site, replicas="1:2")
    site.lose(3)
    client = site.world.machine("admin").start_process()
    client.spawn(admin_move_replicas(site.cluster.bootstrap[0], (TOPIC, 0), [1, 2, 3]))
    site.until(lambda: site.partition.adding_replicas == (3,))
    assert minimum_according_to_all(site) == 1
