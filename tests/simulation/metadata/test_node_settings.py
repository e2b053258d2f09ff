"""Settings that only a running node shows."""

from __future__ import annotations

import errno
from base64 import urlsafe_b64encode

import pytest
from support.log import batch
from support.share_groups.wire import SHARE_KEY

from millstream.broker.metadata import RESOURCE_TOPIC
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.delegation_tokens import CreateDelegationTokenRequest
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.metadata import MetadataRequest
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.messages.sasl import SaslAuthenticateRequest, SaslHandshakeRequest
from millstream.protocol.messages.share_group_state import (
    InitializeShareGroupStateRequest,
    InitializeShareGroupStateRequestPartitionData,
    InitializeStateData,
)
from simulation.clients import Connection, admin_create_topic
from simulation.machines.cluster import LOGIN_PORT
from simulation.metadata import test_node_logins
from simulation.replication.test_cluster_scenarios import TOPIC, leader_of
from simulation.replication.test_start_inside_batch import call, log_of
from simulation.replication.test_throttle import alter_configs
from simulation.replication.test_transaction_scenarios import address_of, commit, create_topic, run, start_cluster
from simulation.storage import test_repair, test_tiered_storage
from simulation.storage.test_tiered_storage import copies, write
from simulation.workloads.tiered_topics import CONFIGS

pytestmark = pytest.mark.exhaustive

LATE = {"log.remote.copy.lag.ms": str(10**15), "log.remote.copy.lag.bytes": "1000000"}


@pytest.mark.parametrize(
    ("settings", "configs", "is_copied"),
    [
        ({}, {}, True),
        (LATE, {}, False),
        (LATE | {"log.remote.copy.lag.bytes": "1"}, {}, True),
        ({"remote.log.manager.copy.max.bytes.per.second": "1"}, {}, False),
        ({}, {"remote.log.copy.disable": "true", "local.retention.bytes": "-2"}, False),
    ],
)
def test_settings_hold_back_copies_to_the_object_store(settings, configs, is_copied):
    cluster = test_tiered_storage.start(replicas=1, settings=settings, **configs)
    write(cluster, 0, 4)

    cluster.world.run_for(10)

    assert (copies(leader_of(cluster)).end_offset >= 2) is is_copied
    cluster.world.close()


def test_copies_are_deleted_when_the_topic_allows_it():
    cluster = test_tiered_storage.start(replicas=1)
    write(cluster, 0, 3)
    cluster.world.poll_until(lambda: copies(leader_of(cluster)).segments, within_s=30, what="a segment is copied")

    alter_configs(cluster, RESOURCE_TOPIC, TOPIC, remote_storage_enable="false", remote_log_delete_on_disable="true")

    cluster.world.poll_until(lambda: not copies(leader_of(cluster)).segments, within_s=30, what="they are deleted")
    cluster.world.close()


@pytest.mark.parametrize(("expiration", "interval", "is_kept"), [(1, 1, False), (60, 1, True), (1, 60, True)])
def test_transactional_id_expires_at_the_first_check_after_its_time(expiration, interval, is_kept):
    cluster, coordinator = start_cluster(
        {
            "transactional.id.expiration.ms": str(expiration * 1000),
            "transaction.remove.expired.transaction.cleanup.interval.ms": str(interval * 1000),
        }
    )
    create_topic(cluster, TOPIC, [coordinator.node_id])
    run(cluster, commit(address_of(cluster, coordinator), "writer", TOPIC))

    cluster.world.run_for(10)

    assert ("writer" in coordinator.transactions) is is_kept
    cluster.world.close()


@pytest.mark.parametrize("slots", [0, 1])
def test_fetch_gets_a_session_only_if_there_is_a_slot(slots):
    settings = {"max.incremental.fetch.session.cache.slots": str(slots)}
    cluster, leader, *_ = test_repair.start(settings, replicas=1, batches=1)
    topic = FetchTopic(topic=TOPIC, partitions=[FetchPartition(partition=0, partition_max_bytes=1000)])

    response = call(cluster, leader, FetchRequest(session_epoch=0, topics=[topic]), 12)

    assert bool(response.session_id) == bool(slots)
    cluster.world.close()


@pytest.mark.parametrize("delay_s", [0, 2])
def test_wrong_password_is_refused_after_the_delay(delay_s):
    settings = {"connection.failed.authentication.delay.ms": str(delay_s * 1000)}
    cluster, broker = start_cluster(test_node_logins.SETTINGS | settings)

    async def log_in():
        connection = await Connection.open((broker.machine.name, LOGIN_PORT), "client", 0)
        await connection.call(SaslHandshakeRequest(mechanism="PLAIN"), version=1, within_s=5)
        return await connection.call(SaslAuthenticateRequest(auth_bytes=b"\0node\0wrong"), version=1, within_s=5)

    began_s = cluster.world.now_s
    assert run(cluster, log_in()).error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
    assert round(cluster.world.now_s - began_s) == delay_s
    cluster.world.close()


@pytest.mark.parametrize(("rate", "must_wait"), [("2", True), ("1000", False)])
def test_connections_above_the_rate_wait(rate, must_wait):
    cluster, broker = start_cluster({"max.connection.creation.rate": rate})
    began_s = cluster.world.now_s

    for _ in range(40):
        call(cluster, broker, MetadataRequest(topics=[]), 9)

    assert (cluster.world.now_s - began_s > 3) is must_wait
    cluster.world.close()


@pytest.mark.parametrize(("interval_ms", "kept"), [("1000", 0), ("60000", 1)])
def test_expired_token_is_removed_at_the_next_check(interval_ms, kept):
    settings = {"delegation.token.secret.key": "secret", "delegation.token.expiry.check.interval.ms": interval_ms}
    cluster, broker = start_cluster(test_node_logins.SETTINGS | settings)

    async def create():
        connection = await Connection.open((broker.machine.name, LOGIN_PORT), "client", 0)
        await connection.call(SaslHandshakeRequest(mechanism="PLAIN"), version=1, within_s=5)
        await connection.call(SaslAuthenticateRequest(auth_bytes=b"\0node\0s"), version=1, within_s=5)
        return await connection.call(CreateDelegationTokenRequest(max_lifetime_ms=1000), version=2, within_s=5)

    assert run(cluster, create()).error_code == ErrorCode.NONE
    cluster.world.run_for(4)

    assert len(broker.image.delegation_tokens) == kept
    cluster.world.close()


@pytest.mark.parametrize(("backoff_ms", "end_offset"), [("100", 1), ("60000", 0)])
def test_follower_tries_again_within_its_backoff(backoff_ms, end_offset):
    # The minimum keeps the follower in the ISR. A change of the partition would begin its pauses again.
    settings = {"replica.fetch.backoff.ms": backoff_ms, "min.insync.replicas": "3"}
    cluster, leader, follower, _ = test_repair.start(settings, batches=0)
    follower.machine.disk.fail("write", errno.ENOSPC, path_part=f"{TOPIC}-0", times=-1)
    topic = TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(records=batch(b"value"))])
    call(cluster, leader, ProduceRequest(acks=1, timeout_ms=5000, topic_data=[topic]), 9)
    cluster.world.run_for(1.5)

    follower.machine.disk.forget_faults()
    cluster.world.run_for(0.3)

    assert log_of(follower).log_end_offset == end_offset
    cluster.world.close()


@pytest.mark.parametrize(("timeout_ms", "gives_up"), [("1100", True), ("30000", False)])
def test_follower_gives_up_a_fetch_after_its_socket_timeout(timeout_ms, gives_up, caplog):
    caplog.set_level("INFO")
    settings = {"replica.socket.timeout.ms": timeout_ms, "broker.session.timeout.ms": "9000"}
    cluster, leader, *_ = test_repair.start(settings, batches=1)

    leader.pause()
    cluster.world.run_for(3)

    assert any("cannot fetch" in line and "no response within" in line for line in caplog.messages) is gives_up
    cluster.world.close()


@pytest.mark.parametrize("timeout_ms", [200, 700])
def test_share_state_that_is_not_replicated_fails_after_the_write_timeout(timeout_ms):
    settings = {
        "share.coordinator.write.timeout.ms": str(timeout_ms),
        "share.coordinator.state.topic.num.partitions": "1",
    }
    cluster, leader, *_ = test_repair.start(settings, batches=0)
    topic_id = log_of(leader).topic_id
    key = f"workers:{urlsafe_b64encode(topic_id).decode().rstrip('=')}:0"
    find = FindCoordinatorRequest(key_type=SHARE_KEY, coordinator_keys=[key])
    call(cluster, leader, find, 6)
    cluster.world.run_for(2)
    coordinator = cluster.brokers[call(cluster, leader, find, 6).coordinators[0].node_id]
    next(each for each in cluster.running if each is not coordinator).pause()
    topic = InitializeStateData(
        topic_id=topic_id, partitions=[InitializeShareGroupStateRequestPartitionData(state_epoch=1)]
    )
    began_s = cluster.world.now_s

    response = call(cluster, coordinator, InitializeShareGroupStateRequest(group_id="workers", topics=[topic]), 0)

    assert response.results[0].partitions[0].error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert cluster.world.now_s - began_s == pytest.approx(timeout_ms / 1000, abs=0.2)
    cluster.world.close()


@pytest.mark.parametrize("threads", [1, 2])
def test_broker_copies_as_many_segments_at_once_as_it_has_copier_threads(threads):
    cluster = test_tiered_storage.start(settings={"remote.log.manager.copier.thread.pool.size": str(threads)})
    run(cluster, admin_create_topic(cluster.bootstrap[0], "wide", 9, 1, CONFIGS))
    test_repair.settle(cluster)
    broker = leader_of(cluster)
    led = [
        PartitionProduceData(index=index, records=batch(bytes(3000)))
        for index in range(9)
        if broker.leads("wide", index)
    ]
    assert len(led) > threads
    cluster.world.object_store.unanswered.add("put")

    for _ in range(2):
        call(
            cluster,
            broker,
            ProduceRequest(acks=1, timeout_ms=5000, topic_data=[TopicProduceData(name="wide", partition_data=led)]),
            9,
        )
    cluster.world.run_for(5)

    assert sum(bool(each.copying) for each in broker.image.remote_logs.values()) == threads
    cluster.world.close()
