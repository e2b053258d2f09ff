"""Tiered storage in a cluster: every record stays readable, and the object store has exactly the copies that the
metadata names."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping

import pytest

from millstream.broker.health.findings import Kind
from millstream.broker.metadata import EMPTY_REMOTE_LOG, RemoteLog
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.topics import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
    DeleteTopicsRequest,
    DeleteTopicState,
)
from simulation.clients import Connection, admin_create_topic
from simulation.machines.broker import DATA_DIRECTORY, SimulatedBroker
from simulation.machines.cluster import CLIENT_PORT, SimulatedCluster
from simulation.machines.object_store import store_has_only_copies
from simulation.machines.world import World
from simulation.replication.test_cluster_scenarios import TOPIC, leader_of
from simulation.replication.test_transaction_scenarios import address_of, run
from simulation.scenarios.scenario import run_cluster_seed
from simulation.storage.test_compaction import produce
from simulation.storage.test_operator_scenarios import elect_unclean
from simulation.workloads.tiered_topics import CONFIGS, TIERED_SETTINGS, start_tiered_clients

FAULTS_MAX = 5


@pytest.mark.exhaustive
def test_tiered_topics_keep_all_invariants_under_faults() -> None:
    for seed in range(4, 10):
        run_cluster_seed(seed, start_clients=start_tiered_clients, settings=TIERED_SETTINGS, faults_max=FAULTS_MAX)


def start(
    *, nodes=3, seed=1, replicas: int = 3, settings: Mapping[str, str] | None = None, **configs: str
) -> SimulatedCluster:
    """`configs` are those of the topic, with underscores."""
    world = World(seed=seed)
    cluster = SimulatedCluster(
        world,
        nodes=nodes,
        settings={**TIERED_SETTINGS, "broker.session.timeout.ms": "1000", "min.insync.replicas": "1"}
        | dict(settings or {}),
    )
    cluster.start()
    world.run_until(cluster.is_ready, within_s=10)
    topic_configs = {**CONFIGS, **SMALL_SEGMENTS} | {name.replace("_", "."): value for name, value in configs.items()}
    created = run(cluster, admin_create_topic(cluster.bootstrap[0], TOPIC, 1, replicas, topic_configs))
    assert created is ErrorCode.NONE
    world.poll_until(cluster.is_quiet, within_s=10, what="the topic is ready")
    return cluster


# Each batch fills a segment.
SMALL_SEGMENTS = {"internal.segment.bytes": "200", "local.retention.bytes": "400"}


def copies(broker: SimulatedBroker) -> RemoteLog:
    topic = broker.image.topics_by_name[TOPIC]
    return broker.image.remote_logs.get((topic.topic_id, 0), EMPTY_REMOTE_LOG)


def write(cluster: SimulatedCluster, first: int, end: int) -> None:
    for number in range(first, end):
        run(cluster, produce(cluster, b"%d" % number, bytes(100)))


def keys(broker: SimulatedBroker) -> list[bytes | None]:
    return [record.key for record in broker.records(TOPIC, 0)]


@pytest.mark.exhaustive
def test_leader_that_was_replaced_during_a_copy_does_no_harm() -> None:
    cluster = start()
    world, former = cluster.world, leader_of(cluster)
    write(cluster, 0, 3)
    world.run_until(lambda: copies(former).copying, within_s=30, what="a copy has begun")
    former.pause()
    others = [broker for broker in cluster.brokers.values() if broker is not former]
    world.run_until(lambda: any(broker.leads(TOPIC, 0) for broker in others), within_s=30, what="another leader")
    [leader] = [broker for broker in others if broker.leads(TOPIC, 0)]
    world.poll_until(lambda: copies(leader).end_offset >= 2, within_s=60, what="the new leader has copied segments")

    former.resume()
    world.run_until(lambda: not former.leads(TOPIC, 0), within_s=5, what="it learns of the new leader")
    write(cluster, 3, 10)
    world.poll_until(cluster.is_quiet, within_s=60, what="the replicas agree")
    world.poll_until(lambda: copies(former).end_offset >= 9, within_s=60, what="the other segments are copied")
    world.poll_until(lambda: store_has_only_copies(cluster), within_s=60, what="the leftovers are deleted")
    for broker in cluster.brokers.values():
        assert keys(broker) == [b"%d" % number for number in range(10)]
    world.close()


@pytest.mark.exhaustive
def test_unclean_leader_continues_after_the_uploaded_records() -> None:
    cluster = start(replicas=2, settings={"unclean.leader.election.enable": "true", "replica.lag.time.max.ms": "1000"})
    world, former = cluster.world, leader_of(cluster)
    write(cluster, 0, 4)
    world.poll_until(cluster.is_quiet, within_s=30, what="the replicas agree")
    [lagging] = [broker for broker in cluster.running if broker is not former and keys(broker)]
    world.network.close_port(lagging.machine.name, former.machine.name, CLIENT_PORT)
    write(cluster, 4, 12)
    assert isr(former) == (former.node_id,)
    world.run_until(lambda: copies(former).end_offset >= 10, within_s=60, what="the segments are copied")
    assert lagging.table.find(TOPIC, 0).log.log_end_offset < 10
    former.kill()
    world.run_until(lambda: lagging.leads(TOPIC, 0), within_s=60, what="the follower leads")
    kept = [b"%d" % number for number in range(copies(lagging).end_offset)]
    assert len(kept) >= 10

    write(cluster, 12, 20)
    world.network.open_port(lagging.machine.name, former.machine.name, CLIENT_PORT)
    former.start()
    world.poll_until(cluster.is_quiet, within_s=60, what="the replicas agree")
    world.poll_until(lambda: copies(lagging).end_offset >= 15, within_s=60, what="the new segments are copied")
    world.poll_until(lambda: store_has_only_copies(cluster), within_s=60, what="the other copies are deleted")
    for broker in (former, lagging):
        assert keys(broker) == kept + [b"%d" % number for number in range(12, 20)]
    world.close()


def isr(broker: SimulatedBroker) -> tuple[int, ...]:
    partition = broker.image.partition(TOPIC, 0)
    assert partition is not None
    return partition.isr


@pytest.mark.exhaustive
def test_deleted_records_and_topics_leave_no_objects() -> None:
    cluster = start()
    world, leader = cluster.world, leader_of(cluster)
    write(cluster, 0, 10)
    world.poll_until(lambda: copies(leader).end_offset >= 9, within_s=60, what="the segments are copied")
    assert world.object_store is not None
    world.poll_until(
        lambda: all(b.records(TOPIC, 0)[0].offset == 0 and local_start(b) > 5 for b in cluster.brokers.values()),
        within_s=60,
        what="the oldest records are only in the object store",
    )

    run(cluster, delete_records(cluster, 4))
    world.poll_until(lambda: store_has_only_copies(cluster), within_s=60, what="the objects are deleted")
    for broker in cluster.brokers.values():
        assert keys(broker) == [b"%d" % number for number in range(4, 10)]

    run(cluster, delete_topic(cluster))
    world.poll_until(lambda: not leader.image.remote_logs, within_s=60, what="the topic is forgotten")
    assert world.object_store.objects == {}
    world.close()


@pytest.mark.exhaustive
def test_records_deleted_during_the_first_copy_stay_deleted() -> None:
    cluster = start(internal_segment_bytes="1000", local_retention_bytes="-2")
    world, leader = cluster.world, leader_of(cluster)
    write(cluster, 0, 10)
    world.run_until(lambda: copies(leader).copying, within_s=30, what="the first copy has begun")
    assert copies(leader).copying[0].end_offset > 3

    run(cluster, delete_records(cluster, 3))
    world.poll_until(lambda: copies(leader).segments, within_s=60, what="the first segment is copied")
    world.poll_until(cluster.is_quiet, within_s=60, what="the replicas agree")
    for broker in cluster.brokers.values():
        assert keys(broker) == [b"%d" % number for number in range(3, 10)]
    world.close()


@pytest.mark.exhaustive
def test_node_without_the_object_store_refuses_to_start_while_topics_have_copies() -> None:
    cluster = start()
    world, leader = cluster.world, leader_of(cluster)
    write(cluster, 0, 3)
    world.poll_until(lambda: copies(leader).segments, within_s=60, what="a segment is copied")
    leader.kill()
    with_store = leader.config
    leader.config = dataclasses.replace(with_store, remote_log_storage_system_enable=False)
    leader.start()
    world.poll_until(lambda: not leader.is_running, within_s=60, what="the node stops")
    assert f"topic {TOPIC} has records in an object store" in leader.failure

    leader.config = with_store
    leader.start()
    world.poll_until(cluster.is_quiet, within_s=60, what="the node has joined again")
    assert keys(leader) == [b"0", b"1", b"2"]
    world.close()


@pytest.mark.exhaustive
def test_copies_continue_when_the_store_refuses_deletions() -> None:
    cluster = start()
    world, leader = cluster.world, leader_of(cluster)
    assert world.object_store is not None
    write(cluster, 0, 5)
    world.poll_until(lambda: copies(leader).end_offset >= 4, within_s=60, what="the segments are copied")
    world.object_store.refused = {"delete", "list"}
    run(cluster, delete_records(cluster, 2))
    write(cluster, 5, 10)
    world.poll_until(lambda: copies(leader).end_offset >= 9, within_s=60, what="the other segments are copied")

    world.object_store.refused = set()
    world.poll_until(lambda: store_has_only_copies(cluster), within_s=60, what="the objects are deleted")
    world.close()


@pytest.mark.exhaustive
def test_store_that_refuses_to_delete_a_topic_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    cluster = start()
    world, leader = cluster.world, leader_of(cluster)
    assert world.object_store is not None
    write(cluster, 0, 2)
    world.poll_until(lambda: copies(leader).segments, within_s=60, what="the first segment is copied")
    world.object_store.refused = {"delete"}
    run(cluster, delete_topic(cluster))
    world.run_for(10)
    messages = [record for record in caplog.records if "delete the objects of a deleted topic" in record.getMessage()]
    assert len(messages) == 1
    assert findings(cluster) == {Kind.REMOTE_DELETIONS_FAIL}

    world.object_store.refused = set()
    world.poll_until(lambda: not leader.image.remote_logs, within_s=60, what="the topic is forgotten")
    assert world.object_store.objects == {}
    world.close()


@pytest.mark.exhaustive
def test_copies_stay_when_the_only_replica_loses_its_directory() -> None:
    cluster = start(replicas=1)
    world, leader = cluster.world, leader_of(cluster)
    write(cluster, 0, 5)
    world.poll_until(lambda: copies(leader).end_offset == 4, within_s=60, what="the segments are copied")
    leader.kill()
    leader.machine.disk.remove_directory(f"{DATA_DIRECTORY}/{TOPIC}-0")
    leader.start()
    world.run_until(cluster.is_ready, within_s=10)
    assert not elect_unclean(cluster).error_code
    world.run_until(lambda: leader.leads(TOPIC, 0), within_s=60, what="the replica leads again")

    write(cluster, 5, 10)
    world.poll_until(lambda: copies(leader).end_offset >= 8, within_s=60, what="the new segments are copied")
    assert keys(leader) == [b"%d" % number for number in (0, 1, 2, 3, 5, 6, 7, 8, 9)]
    world.close()


def findings(cluster):
    return {each.kind for broker in cluster.running for each in broker.node._partition_services.findings()}


def wait_for_finding(cluster, kind):
    cluster.world.poll_until(lambda: kind in findings(cluster), within_s=60, what=f"health reports {kind}")


def local_start(broker: SimulatedBroker) -> int:
    partition = None if broker.table is None else broker.table.find(TOPIC, 0)
    return -1 if partition is None else partition.log.log_start_offset


async def delete_records(cluster: SimulatedCluster, offset: int) -> None:
    connection = await Connection.open(address_of(cluster, leader_of(cluster)), "operator", 0)
    topic = DeleteRecordsTopic(name=TOPIC, partitions=[DeleteRecordsPartition(partition_index=0, offset=offset)])
    response = await connection.call(DeleteRecordsRequest(topics=[topic], timeout_ms=10_000), version=2, within_s=30)
    connection.close()
    [result] = response.topics[0].partitions
    assert (result.error_code, result.low_watermark) == (ErrorCode.NONE, offset)


async def delete_topic(cluster: SimulatedCluster) -> None:
    connection = await Connection.open(address_of(cluster, leader_of(cluster)), "operator", 0)
    request = DeleteTopicsRequest(topics=[DeleteTopicState(name=TOPIC)], timeout_ms=10_000)
    response = await connection.call(request, version=6, within_s=30)
    connection.close()
    assert response.responses[0].error_code == ErrorCode.NONE


@pytest.mark.exhaustive
def test_disk_keeps_its_segments_while_the_store_lacks_the_copies(caplog):
    """The folder is not mounted, for example."""
    cluster = start(replicas=1)
    world, leader = cluster.world, leader_of(cluster)
    write(cluster, 0, 5)
    world.poll_until(lambda: copies(leader).end_offset == 4, within_s=60, what="the segments are copied")
    leader.kill()
    mounted, world.object_store.objects = world.object_store.objects, {}
    leader.start()
    world.run_until(lambda: leader.leads(TOPIC, 0), within_s=60, what="the replica leads again")
    start_offset = local_start(leader)
    write(cluster, 5, 10)
    world.run_for(10)
    assert (copies(leader).end_offset, local_start(leader), world.object_store.objects) == (4, start_offset, {})
    assert len([each for each in caplog.records if "has none of the copies" in each.getMessage()]) == 1

    world.object_store.objects = mounted
    world.poll_until(lambda: copies(leader).end_offset == 9, within_s=60, what="the new segments are copied")
    assert keys(leader) == [b"%d" % number for number in range(10)]
    world.close()


@pytest.mark.exhaustive
def test_unknown_objects_are_reported_and_stay_and_hold_up_no_deletion():
    cluster = start()
    world, leader = cluster.world, leader_of(cluster)
    folder = f"{leader.image.topics_by_name[TOPIC].topic_id.hex()}/0"
    unknown = f"{folder}/{0:010d}-{0:020d}-{'ab' * 16}.log"
    foreign = dict.fromkeys([folder, f"{folder}/", unknown, f"{unknown}.bak"], b"")
    world.object_store.objects |= foreign

    write(cluster, 0, 3)
    wait_for_finding(cluster, Kind.REMOTE_OBJECTS_UNKNOWN)
    assert list(leader.node._partition_services.tiering.unknown_objects().values()) == [1]
    run(cluster, delete_topic(cluster))
    world.poll_until(lambda: not leader.image.remote_logs, within_s=60, what="the topic is forgotten")

    assert world.object_store.objects == foreign
    world.close()


@pytest.mark.exhaustive
def test_deleted_topic_whose_folder_cannot_be_listed_holds_up_no_other():
    cluster = start()
    world, broker = cluster.world, leader_of(cluster)
    world.object_store.refused = {"list"}
    for _ in range(2):
        world.poll_until(lambda: any(each.leads(TOPIC, 0) for each in cluster.running), within_s=30, what="a leader")
        write(cluster, 0, 3)
        world.poll_until(lambda: copies(broker).segments, within_s=60, what="a segment is copied")
        run(cluster, delete_topic(cluster))
        run(cluster, admin_create_topic(cluster.bootstrap[0], TOPIC, 1, 3, {**CONFIGS, **SMALL_SEGMENTS}))
        world.poll_until(cluster.is_quiet, within_s=10, what="the topic is ready")
    first, _ = sorted(broker.image.remote_logs)

    world.object_store.objects[f"{first[0].hex()}//notes"] = b""
    world.object_store.refused = set()

    world.poll_until(lambda: list(broker.image.remote_logs) == [first], within_s=120, what="the other is forgotten")
    world.close()
