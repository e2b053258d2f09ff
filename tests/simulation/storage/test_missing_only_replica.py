"""A node starts without the directory of a partition's only replica."""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.health.findings import Kind
from millstream.broker.metadata import NO_LEADER
from simulation.faults.stored_files import put, take
from simulation.invariants.internal_errors import InternalErrors
from simulation.machines.world import World
from simulation.remedies.site import DIRECTORY, TOPIC, Site

# Without checkpoints, only the journal shows after a kill that the partition had records.
SETTINGS = {
    "log.flush.offset.checkpoint.interval.ms": "60000",
    "replica.high.watermark.checkpoint.interval.ms": "60000",
}
ENDS = mostly_exhaustive(["kill", "ask_to_stop"])


@pytest.fixture
def site(request):
    world = World(seed=1)
    with InternalErrors(world):
        site = Site(world)
        site.start(SETTINGS, nodes=1, replicas="1", controllers=getattr(request, "param", 0))
        yield site
    world.close()


def start_without(site, directory, end):
    """Returns the directory."""
    node = site.nodes[1]
    getattr(node, end)()
    site.until(lambda: not node.is_running)
    taken = take(node.machine.disk, directory)
    site.restart(1)
    return taken


@pytest.mark.parametrize("site", mostly_exhaustive([0, 1]), indirect=True, ids=["alone", "separate controller"])
@pytest.mark.parametrize("end", ENDS)
def test_partition_stays_offline_until_its_directory_is_back(site, end):
    written = site.broker.records(TOPIC, 0)
    taken = start_without(site, DIRECTORY, end)

    for _ in ("at the first start", "after the journal was trimmed"):
        site.world.run_for(70)
        assert site.partition.leader == NO_LEADER and not site.accepts_writes()
        assert {each.kind for each in site.findings()} - {Kind.LEFTOVER_FILES} == {Kind.PARTITIONS_OFFLINE}
        site.restart(1)

    site.stop(1)
    put(site.nodes[1].machine.disk, DIRECTORY, taken)
    site.restart(1)
    site.until(lambda: site.broker.leads(TOPIC, 0))
    assert site.broker.records(TOPIC, 0) == written
    assert site.write().base_offset == len(written)


@pytest.mark.parametrize("end", ENDS)
def test_partition_begins_again_when_the_loss_is_accepted(site, end):
    start_without(site, DIRECTORY, end)
    (finding,) = site.findings()

    site.run(f"{finding.command} --yes")

    assert site.write().base_offset == 0
    site.lose(1)
    site.restart(1)
    assert site.write().base_offset == 1
    assert not site.findings()


@pytest.mark.parametrize("end", ENDS)
def test_partition_that_never_had_a_record_gets_a_new_directory(site, end):
    site.run("millstream topics create unused --replication-factor 1")
    start_without(site, "data/unused-0", end)
    assert site.broker.leads("unused", 0)
    assert not site.findings()
