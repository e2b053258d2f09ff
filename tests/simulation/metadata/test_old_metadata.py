"""All nodes get their metadata from a backup, and keep their newer partitions."""

from __future__ import annotations

import pytest

from millstream.broker.controller.used_epochs import SKIPPED_EPOCHS
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, leader_of
from simulation.storage.test_old_copies import produce

METADATA = "data/metadata"


@pytest.mark.exhaustive
def test_leader_epochs_of_records_never_decrease_after_metadata_was_restored():
    cluster = cluster_with_topic()
    world, brokers = cluster.world, cluster.brokers.values()
    backups = {broker: metadata_files(broker.machine.disk) for broker in brokers}
    for _ in range(5):
        leader = leader_of(cluster)
        leader.kill()
        leader.start()
        world.poll_until(cluster.is_quiet, within_s=30, what="the broker is back")
    count = produce(cluster, "before")

    for broker in brokers:
        broker.kill()
    for broker in brokers:
        replace_metadata(broker.machine.disk, backups[broker])
        broker.start()
    world.poll_until(lambda: any(each.leads(TOPIC, 0) for each in brokers), within_s=60, what="a replica leads")
    produce(cluster, "after")

    epochs = [record.leader_epoch for record in leader_of(cluster).records(TOPIC, 0)]
    assert epochs == sorted(epochs)
    assert epochs[count - 1] < SKIPPED_EPOCHS < epochs[count]
    world.close()


def metadata_files(disk):
    return {name: bytes(disk.content(f"{METADATA}/{name}")) for name in disk.list(METADATA)}


def replace_metadata(disk, files):
    disk.remove_directory(METADATA)
    disk.make_directory(METADATA)
    for name, content in files.items():
        file = disk.open(f"{METADATA}/{name}", create=True)
        file.append([content])
        file.close()
