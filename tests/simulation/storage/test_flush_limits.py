"""`flush.messages` and `flush.ms` with the values of `flush` that acknowledge from the page cache."""

from __future__ import annotations

import errno

import pytest

from millstream.broker.health.findings import Kind
from millstream.broker.metadata import RESOURCE_BROKER, RESOURCE_TOPIC, SCHEMAS
from millstream.broker.wire.requests import produce_request
from millstream.protocol.records import Record, build_batch
from simulation.clients import admin_create_topic
from simulation.machines.blocking import SYNCS
from simulation.machines.cluster import SimulatedCluster
from simulation.machines.world import World
from simulation.replication.test_cluster_scenarios import TOPIC
from simulation.replication.test_stalled_followers import findings_of
from simulation.replication.test_start_inside_batch import BATCH_RECORDS, produce
from simulation.replication.test_throttle import alter_configs
from simulation.replication.test_transaction_scenarios import run
from simulation.storage.test_repair import call

SYNC_S = 0.2
PLACES = pytest.mark.parametrize(
    ("resource", "prefix"), [((RESOURCE_TOPIC, TOPIC), "flush"), ((RESOURCE_BROKER, ""), "log.flush.interval")]
)


@pytest.fixture(params=["interval", "os"])
def cluster(request):
    settings = {
        "flush": request.param,
        "log.flush.scheduler.interval.ms": "600000",
        "log.flush.offset.checkpoint.interval.ms": "600000",
        "min.insync.replicas": "1",
    }
    cluster = SimulatedCluster(World(seed=1), nodes=1, settings=settings)
    cluster.start()
    cluster.world.run_until(cluster.is_ready, within_s=10)
    run(cluster, admin_create_topic(cluster.bootstrap[0], TOPIC, 1, 1))
    cluster.world.run_for(0.5)
    cluster.brokers[1].machine.disk_delays.slow_down(SYNCS, SYNC_S)
    yield cluster
    cluster.world.close()


def synced_records(broker, topic=TOPIC):
    """Counts the values in the journal and the segment, if these files are synced."""
    disk = broker.machine.disk
    paths = [f"data/{folder}/{name}" for folder in ("journal", f"{topic}-0") for name in disk.list(f"data/{folder}")]
    return sum(each.visible.count(b"value") for each in map(disk.names.content, paths) if each.is_durable)


@PLACES
def test_write_that_reaches_the_number_of_records_is_synced_before_its_acknowledgement(cluster, resource, prefix):
    broker = cluster.brokers[1]
    alter_configs(cluster, *resource, **{f"{prefix}.messages": str(2 * BATCH_RECORDS)})

    for written in (2 * BATCH_RECORDS, 4 * BATCH_RECORDS):
        produce(cluster, broker, 1)
        assert synced_records(broker) < written - BATCH_RECORDS
        produce(cluster, broker, 1)
        assert synced_records(broker) == written


@PLACES
def test_record_is_synced_in_time_although_an_earlier_one_could_wait_longer(cluster, resource, prefix):
    broker = cluster.brokers[1]
    produce(cluster, broker, 1)
    alter_configs(cluster, *resource, **{f"{prefix}.ms": "1000"})

    produce(cluster, broker, 1)

    assert synced_records(broker) < 2 * BATCH_RECORDS
    cluster.world.run_for(1 + 3 * SYNC_S)
    assert synced_records(broker) == 2 * BATCH_RECORDS


def test_schemas_are_synced_before_their_acknowledgement_whatever_the_topic_says(cluster):
    broker = cluster.brokers[1]
    run(cluster, admin_create_topic(cluster.bootstrap[0], SCHEMAS, 1, 1, {"flush.messages": "100"}))
    batch = build_batch([Record(0, broker.machine.clock.now_ms(), b"key", b"value")])

    call(cluster, broker, produce_request({(SCHEMAS, 0): batch}, acks=-1, timeout_ms=5000), 9)

    assert synced_records(broker, SCHEMAS) == 1


def test_record_is_refused_when_its_sync_fails(cluster):
    broker = cluster.brokers[1]
    alter_configs(cluster, RESOURCE_TOPIC, TOPIC, **{"flush.messages": "1"})
    for path_part in ("data/journal", f"data/{TOPIC}-0"):
        broker.machine.disk.fail("datasync", errno.EIO, path_part=path_part)

    for _ in range(2):
        with pytest.raises(AssertionError, match=r"56|KAFKA_STORAGE_ERROR"):
            produce(cluster, broker, 1)
    assert findings_of(cluster, broker, Kind.STORAGE_FAILED)
