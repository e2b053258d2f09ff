"""In the middle of a rolling change, brokers differ in `inter.broker.listener.name`."""

from __future__ import annotations

import pytest

from millstream.broker.config import BrokerConfig
from millstream.broker.network.peer_versions import api_versions_request
from millstream.protocol.config_numbers import ConfigSource
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchRequest, ReplicaState
from millstream.protocol.messages.internal import ReadReplicaRequest
from simulation.clients import Connection
from simulation.machines.cluster import LOGIN_PORT
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic
from simulation.replication.test_leases import produce
from simulation.replication.test_transaction_scenarios import move_replicas, run

LOGIN = "org.apache.kafka.common.security.plain.PlainLoginModule required username=node password=a user_node=a;"
BOTH_LISTENERS = {"sasl.enabled.mechanisms": "PLAIN", "listener.name.sasl_plaintext.plain.sasl.jaas.config": LOGIN}
CHANGE = {"inter.broker.listener.name": "SASL_PLAINTEXT", "sasl.mechanism.inter.broker.protocol": "PLAIN"}


@pytest.fixture
def cluster():
    """Only broker 1 has changed."""
    cluster = cluster_with_topic(BOTH_LISTENERS)
    changed = cluster.brokers[1]
    changed.kill()
    changed.config = BrokerConfig.from_properties({**changed.config.layers[ConfigSource.STATIC_BROKER], **CHANGE})
    changed.start()
    cluster.world.poll_until(cluster.is_quiet, within_s=10, what="the broker is in sync")
    assert any(each.peer.port == LOGIN_PORT for each in changed.process.endpoints)
    yield cluster
    cluster.world.close()


@pytest.mark.parametrize("replicas", [[1, 2, 3], [2, 1, 3]])
def test_replication_works_in_both_directions(cluster, replicas):
    move_replicas(cluster, TOPIC, replicas)

    assert produce(cluster, cluster.brokers[replicas[0]]) is ErrorCode.NONE
    assert [len(each.records(TOPIC, 0)) for each in cluster.running] == [1, 1, 1]


def test_only_a_registered_process_acts_as_a_broker_on_another_listener(cluster):
    follower = cluster.brokers[1].image.brokers[2]
    fetch = FetchRequest(replica_state=ReplicaState(replica_id=2, replica_epoch=follower.broker_epoch), max_wait_ms=0)

    async def are_refused(incarnation_id):
        connection = await Connection.open(cluster.bootstrap[0], "client", 0)
        await connection.call(api_versions_request(incarnation_id), version=4, within_s=1)
        fetched = await connection.call(fetch, version=18, within_s=1)
        read = await connection.call(ReadReplicaRequest(), version=0, within_s=1)
        return [each.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED for each in (fetched, read)]

    for guess in (b"", bytes(16), follower.incarnation_id[:8], follower.directory_id):
        assert run(cluster, are_refused(guess)) == [True, True]
    assert run(cluster, are_refused(follower.incarnation_id)) == [False, False]
