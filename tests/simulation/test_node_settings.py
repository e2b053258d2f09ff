"""Settings that only a running node shows."""

from __future__ import annotations

import pytest

from millstream.broker.metadata import RESOURCE_TOPIC
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.metadata import MetadataRequest
from millstream.protocol.messages.sasl import SaslAuthenticateRequest, SaslHandshakeRequest
from simulation import test_node_logins, test_repair, test_tiered_storage
from simulation.clients import Connection
from simulation.cluster import LOGIN_PORT
from simulation.test_cluster_scenarios import TOPIC, leader_of
from simulation.test_start_inside_batch import call
from simulation.test_throttle import alter_configs
from simulation.test_tiered_storage import copies, write
from simulation.test_transaction_scenarios import address_of, commit, create_topic, run, start_cluster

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
