"""All replicas of a partition return, and each lacks some records."""

from __future__ import annotations

import pytest

from millstream.broker.health.findings import Kind
from simulation.faults.stored_files import cut_end, put, take
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, controller_of, leader_of
from simulation.storage.test_failed_replicas_heal import leftovers
from simulation.storage.test_old_copies import produce
from simulation.storage.test_operator_scenarios import PARTITION, SEGMENT, elect_unclean, findings, start_in_order, stop

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster():
    intervals = {
        "log.flush.offset.checkpoint.interval.ms": "60000",
        "replica.high.watermark.checkpoint.interval.ms": "5000",
    }
    cluster = cluster_with_topic({"flush": "os", **intervals})
    produce(cluster, "p")
    cluster.world.run_for(4)
    yield cluster
    assert not cluster.world.faults
    cluster.world.close()


def cut_power(cluster, *shares):
    """Each running broker keeps its share of the segment."""
    for broker, share in zip(cluster.running, shares, strict=True):
        cut_end(broker.machine.disk, SEGMENT, int(broker.machine.disk.size(SEGMENT) * share))
        broker.power_loss()


def wait_until_leads(broker, within_s=10):
    broker.world.poll_until(lambda: broker.leads(TOPIC, 0), within_s=within_s, what=f"{broker} leads")


def test_longest_log_leads_when_its_directory_is_back_after_a_change_of_the_controller(cluster):
    longest = cluster.brokers[2]
    cut_power(cluster, 0.5, 0.8, 0)
    directory = take(longest.machine.disk, PARTITION)
    start_in_order(cluster, *cluster.brokers.values(), pause_s=2)
    cluster.world.run_for(17)
    [offline] = (each for each in findings(cluster) if each.kind == Kind.PARTITIONS_OFFLINE)
    assert "after a power failure" in offline.problem

    restarted = dict.fromkeys((controller_of(cluster), longest))
    for broker in restarted:
        broker.kill()
    put(longest.machine.disk, PARTITION, directory)
    start_in_order(cluster, *restarted, pause_s=0)

    wait_until_leads(longest)


def test_loss_is_logged_and_stays_accepted_when_all_nodes_are_killed_soon_after_the_election(cluster, caplog):
    written = len(leader_of(cluster).records(TOPIC, 0))
    cut_power(cluster, 0.5, 0.8, 0)
    cluster.start()
    wait_until_leads(cluster.brokers[2])
    cluster.world.run_for(0.1)
    kept = len(cluster.brokers[2].records(TOPIC, 0))
    assert f"{TOPIC}-0 at offset {kept}" in caplog.text
    assert f"continues without the committed records {kept} to {written - 1}" in caplog.text

    for broker in cluster.running:
        broker.kill()
    cluster.start()

    cluster.world.poll_until(cluster.is_quiet, within_s=15, what="the replicas agree")


@pytest.mark.exhaustive
def test_partition_that_lost_nothing_returns_without_a_node_that_was_down_before(cluster):
    first, second, dead = cluster.brokers.values()
    stop(dead, cleanly=True)
    cluster.world.run_for(2)
    cut_power(cluster, 1, 1)

    start_in_order(cluster, first, second, pause_s=0)

    cluster.world.poll_until(lambda: first.leads(TOPIC, 0) or second.leads(TOPIC, 0), within_s=25, what="one leads")


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_killed", [False, True], ids=["one start", "killed before its election"])
def test_former_directory_stays_when_the_operator_keeps_a_leader_without_its_first_segment(is_killed):
    cluster = cluster_with_topic({"min.insync.replicas": "1"}, replicas=2)
    kept, other = (cluster.brokers[each] for each in cluster.newest_image.partition(TOPIC, 0).replicas)
    for name in ("first", "second"):
        produce(cluster, name)
        for broker in (kept, other):
            broker.table.find(TOPIC, 0).log.roll()
    for broker, lost in ((other, 1), (kept, 0)):
        stop(broker, cleanly=True)
        segments = sorted(name for name in broker.machine.disk.list(PARTITION) if name.endswith(".log"))
        take(broker.machine.disk, f"{PARTITION}/{segments[lost]}")
        start_in_order(cluster, broker, pause_s=2)
    stop(kept, cleanly=True)
    metadata = kept.machine.disk.content(f"{PARTITION}/partition.metadata")
    metadata[:] = b"".join(line for line in metadata.splitlines(keepends=True) if b"creation_id" not in line)
    epoch = other.image.brokers[kept.node_id].broker_epoch

    kept.start()
    if is_killed:
        cluster.world.run_until(lambda: other.image.brokers[kept.node_id].broker_epoch > epoch, within_s=10)
        kept.kill()
        start_in_order(cluster, kept, pause_s=3)
        elect_unclean(cluster)
    cluster.world.poll_until(cluster.is_quiet, within_s=40, what="the other replica is copied")
    cluster.world.run_for(3)

    [former] = leftovers(other)
    assert former.endswith("-failed-stray") and other.machine.disk.size(f"data/{former}/{0:020}.log")
    cluster.world.close()
