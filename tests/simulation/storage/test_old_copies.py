"""A broker whose data directory was replaced by an old copy while all brokers were down."""

from __future__ import annotations

import sys
from random import Random

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.metadata import BrokerRegistrationRecord, decode_records
from millstream.broker.metadata_log.log_storage import open_log
from millstream.broker.metadata_log.quorum import QuorumSettings
from millstream.raft import Configuration, EntryKind
from simulation.clients import ClientContext, IdempotentProducer
from simulation.invariants.history import History
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import SimulatedCluster
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, create_topic, leader_of


def produce(cluster: SimulatedCluster, name: str) -> int:
    """Produce for a second. Returns the number of records in the partition when all replicas have them."""
    send_records(cluster, name)
    cluster.world.poll_until(cluster.is_quiet, within_s=30, what="the replicas agree")
    return len(leader_of(cluster).records(TOPIC, 0))


def send_records(cluster: SimulatedCluster, name: str) -> None:
    world = cluster.world
    context = ClientContext(cluster.bootstrap, History(lambda: world.now_s), Random(1))
    producer = IdempotentProducer(name, context, [(TOPIC, 0)], pause_s=0.01)
    work = world.machine(name).start_process().spawn(producer.run())
    world.run_for(1)
    producer.stop()
    world.run_until(work.done, within_s=30)


@pytest.mark.exhaustive
@pytest.mark.parametrize("late_s", [0.0, 1.0], ids=["with the others", "last"])
@pytest.mark.parametrize("node_id", mostly_exhaustive([1, 2, 3]))
def test_broker_with_old_data_does_not_lead_when_another_replica_has_all_records(node_id: int, late_s: float) -> None:
    """If it led, the other replicas would truncate their logs."""
    cluster = cluster_with_topic()
    world, victim = cluster.world, cluster.brokers[node_id]
    copied = produce(cluster, "before")
    victim.kill()
    copy = victim.machine.disk
    victim.machine.disk = copy.kill()
    victim.start()
    world.poll_until(cluster.is_quiet, within_s=30, what="the broker is back")
    written = produce(cluster, "after")
    assert written > copied

    for broker in cluster.brokers.values():
        broker.kill()
    victim.machine.disk = copy.kill()
    for broker in cluster.brokers.values():
        if broker is not victim:
            broker.start()
    world.run_for(late_s)
    victim.start()
    world.poll_until(cluster.is_quiet, within_s=60, what="the replicas agree")
    assert len(leader_of(cluster).records(TOPIC, 0)) == written
    world.close()


def test_broker_epoch_is_the_offset_of_its_registration_although_an_election_precedes_it() -> None:
    """With a lower epoch, the controller would not notice a data directory restored from before the registration."""
    cluster = cluster_with_topic()
    broker = cluster.brokers[1]
    broker.kill()
    storage = open_log(broker.machine.disk, "data/metadata", QuorumSettings(Configuration()))
    epochs = [
        (record.broker_epoch, entry.index)
        for entry in storage.entries(1, storage.last_index() + 1, sys.maxsize)
        if entry.kind is EntryKind.NORMAL
        for record in decode_records(entry.data)
        if isinstance(record, BrokerRegistrationRecord)
    ]
    assert [epoch - index for epoch, index in epochs] == [0, 0, 0]
    cluster.world.close()


def restore_old_copies(cluster: SimulatedCluster) -> SimulatedBroker:
    """Stop the cluster, and restore all disks but one from copies. Returns the broker that has the newest metadata."""
    world, (complete, *others) = cluster.world, cluster.brokers.values()
    copies = {}
    for broker in others:
        broker.kill()
        copies[broker] = broker.machine.disk
        broker.machine.disk = copies[broker].kill()
        broker.start()
        world.poll_until(cluster.is_quiet, within_s=30, what="the broker is back")
    for broker in others * 4:
        broker.kill()
        broker.start()
        world.poll_until(cluster.is_quiet, within_s=30, what="the broker is back")
    create_topic(cluster, "newer")
    for broker in cluster.brokers.values():
        broker.kill()
    for broker, copy in copies.items():
        broker.machine.disk = copy.kill()
    return complete


def has_newer_topic(broker: SimulatedBroker) -> bool:
    return broker.image.topic("newer") is not None


@pytest.mark.exhaustive
def test_newest_metadata_wins_when_most_controllers_run_on_old_copies() -> None:
    cluster = cluster_with_topic()
    restore_old_copies(cluster)
    for broker in cluster.brokers.values():
        broker.start()
    cluster.world.poll_until(cluster.is_quiet, within_s=30, what="the brokers are back")
    assert all(has_newer_topic(broker) for broker in cluster.brokers.values())
    cluster.world.close()


@pytest.mark.exhaustive
def test_node_stops_when_the_other_controllers_have_lost_metadata() -> None:
    """They began without it. Otherwise it would follow them with other metadata than theirs."""
    cluster = cluster_with_topic()
    world, complete = cluster.world, restore_old_copies(cluster)
    world.run_for(10)  # terms follow the clock, and no operator restores two disks within a second
    for broker in cluster.brokers.values():
        if broker is not complete:
            broker.start()
    world.run_for(3)
    for _ in range(2):
        complete.start()
        world.poll_until(lambda: "the other controllers have lost" in complete.failure, within_s=30, what="it stops")
        assert not complete.has_joined

    # What the message says.
    complete.machine.disk.remove_directory("data/metadata")
    complete.machine.disk.remove("data/meta.properties")
    complete.start()
    world.poll_until(cluster.is_quiet, within_s=30, what="it takes over the metadata of the others")
    assert not has_newer_topic(complete)
    world.close()


def test_controllers_on_old_copies_do_not_use_a_term_again() -> None:
    """Both histories continue after the same entry. If terms only counted elections, the lost one could have the same
    term as the one that runs now, or a higher one. The node that returns would follow it, or depose its leader."""
    cluster = cluster_with_topic()
    world, (complete, *others) = cluster.world, cluster.brokers.values()
    for broker in cluster.brokers.values():
        broker.kill()
    copies = {broker: broker.machine.disk for broker in others}
    for broker in cluster.brokers.values():
        broker.machine.disk = broker.machine.disk.kill()
        broker.start()
    world.poll_until(cluster.is_quiet, within_s=30, what="the brokers are back")
    create_topic(cluster, "newer")
    for broker in cluster.brokers.values():
        broker.kill()

    world.run_for(10)
    for broker, copy in copies.items():
        broker.machine.disk = copy.kill()
        broker.start()
    world.poll_until(lambda: all(broker.has_joined for broker in others), within_s=60, what="the old copies run")
    for number in range(10):
        create_topic(cluster, f"other-{number}", at=others[0].node_id, replicas=1)
    complete.start()
    world.poll_until(lambda: "the other controllers have lost" in complete.failure, within_s=30, what="it stops")
    world.close()
