"""Every simulated broker checks that its event loop syncs nothing. These tests reach what few seeds do."""

from __future__ import annotations

import pytest

from simulation.machines.blocking import SYNCS
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, leader_of
from simulation.replication.test_transaction_scenarios import run
from simulation.storage.test_compaction import SETTINGS, content, produce


def test_sync_on_the_event_loop_is_an_internal_error() -> None:
    cluster = cluster_with_topic({})
    broker = leader_of(cluster)
    assert broker.process is not None

    broker.process.loop.call_soon(broker.machine.disk.sync_directory, "data")
    cluster.world.run_for(0.1)

    assert ["the event loop syncs data" in fault for fault in cluster.world.faults] == [True]
    cluster.world.close()


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_swap_on_a_slow_disk_is_completed_beside_the_event_loop(is_cancelled: bool) -> None:
    """A stop cancels the compaction, and then records the size of each log for the next start."""
    cluster = cluster_with_topic(SETTINGS)
    world, leader = cluster.world, leader_of(cluster)
    for value in (b"old", b"new"):
        run(cluster, produce(cluster, b"key", value))
    assert leader.process is not None and leader.node is not None and leader.table is not None
    log = leader.table.of_topic(TOPIC)[0].log
    leader.machine.disk_delays.slow_down(SYNCS, 0.1, path_part=log.directory)
    compacting = leader.process.spawn(leader.node._housekeeping.compact_everything())
    world.run_until(lambda: log.segments.is_swapping, within_s=10)

    if is_cancelled:
        leader.process.loop.call_soon(compacting.cancel)
    world.run_until(compacting.done, within_s=10)

    assert not log.segments.is_swapping and compacting.cancelled() is is_cancelled
    assert len(leader.records(TOPIC, 0)) == 1 and content(leader) == {b"key": b"new"}
    assert not world.faults
    world.close()
