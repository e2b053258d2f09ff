"""flush=interval: the crash of a process loses no acknowledged records, whatever the journal has."""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive

from simulation.faults.stored_files import take
from simulation.machines.broker import SimulatedBroker
from simulation.replication.test_cluster_scenarios import TOPIC, leader_of
from simulation.storage.test_old_copies import send_records
from simulation.storage.test_operator_scenarios import PARTITION, elect_unclean, start_in_order, written_cluster

# Nothing is synced before its acknowledgement, unless it must be.
SETTINGS = {
    "flush": "interval",
    "log.flush.interval.ms": "600000",
    "log.flush.offset.checkpoint.interval.ms": "600000",
}


def restart_after_kill(broker: SimulatedBroker) -> None:
    broker.kill()
    broker.start()
    broker.world.poll_until(lambda: broker.leads(TOPIC, 0), within_s=30, what="the partition has its leader again")


@pytest.mark.parametrize("kills", mostly_exhaustive([1, 2]))
def test_records_survive_a_kill_when_the_journal_empties_their_partition(kills: int) -> None:
    """The partition got a new directory, because its own was missing. So the journal drops all earlier records."""
    cluster, _ = written_cluster(SETTINGS, replicas=1)
    owner = leader_of(cluster)
    owner.kill()
    take(owner.machine.disk, PARTITION)
    start_in_order(cluster, owner)
    assert not elect_unclean(cluster).error_code

    for number in range(kills):
        send_records(cluster, f"later-{number}")
        written = owner.records(TOPIC, 0)
        assert written
        restart_after_kill(owner)
        assert owner.records(TOPIC, 0) == written
    cluster.world.close()
