"""The replication throttle in a cluster: replicas that catch up respect the rate, and in-sync ones are not delayed."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.replication import FOLLOWER, LEADER, ThrottleSettings
from millstream.protocol.messages.configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from simulation.clients import Connection
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import SimulatedCluster
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, leader_of
from simulation.replication.test_transaction_scenarios import address_of, run
from simulation.storage.test_compaction import produce

TOPIC_RESOURCE, BROKER_RESOURCE = 2, 4
RATES = {LEADER: "leader.replication.throttled.rate", FOLLOWER: "follower.replication.throttled.rate"}
RATE = 10_000
# One fetch may exceed the rate by this much: replica.fetch.max.bytes, or one larger batch.
ONE_FETCH_BYTES = 1_000
MISSED_RECORDS = 120
VALUE = bytes(800)


def alter_configs(cluster: SimulatedCluster, resource_type: int, resource_name: str, **configs: str) -> None:
    """`configs` have underscores for dots."""
    altered = [AlterableConfig(name=name.replace("_", "."), value=value) for name, value in configs.items()]
    resource = AlterConfigsResource(resource_type=resource_type, resource_name=resource_name, configs=altered)

    async def alter() -> int:
        connection = await Connection.open(address_of(cluster, leader_of(cluster)), "admin", 0)
        request = IncrementalAlterConfigsRequest(resources=[resource])
        response = await connection.call(request, version=1, within_s=10)
        connection.close()
        return int(response.responses[0].error_code)

    assert run(cluster, alter()) == 0
    cluster.world.run_for(0.1)


def throttle(cluster: SimulatedCluster, settings: ThrottleSettings, rate: int, replicas: str = "*") -> None:
    alter_configs(cluster, BROKER_RESOURCE, "", **{RATES[settings]: str(rate)})
    alter_configs(
        cluster,
        TOPIC_RESOURCE,
        TOPIC,
        **{f"{'leader' if settings is LEADER else 'follower'}.replication.throttled.replicas": replicas},
    )


@pytest.fixture
def cluster() -> Iterator[SimulatedCluster]:
    cluster = cluster_with_topic({"replica.fetch.max.bytes": "1000", "replica.lag.time.max.ms": "1500"})
    yield cluster
    cluster.world.close()


@pytest.fixture
def behind(cluster: SimulatedCluster) -> SimulatedBroker:
    """A follower that was stopped while the others received some records."""
    behind = next(broker for broker in cluster.brokers.values() if broker is not leader_of(cluster))
    behind.kill()
    cluster.world.run_until(lambda: not is_in_sync(cluster, behind), within_s=10)
    for number in range(MISSED_RECORDS):
        run(cluster, produce(cluster, b"%d" % number, VALUE))
    return behind


def is_in_sync(cluster: SimulatedCluster, broker: SimulatedBroker) -> bool:
    return broker.node_id in leader_of(cluster).image.topics_by_name[TOPIC].partitions[0].isr


def wait_until_in_sync(cluster: SimulatedCluster, broker: SimulatedBroker) -> None:
    cluster.world.run_until(lambda: is_in_sync(cluster, broker), within_s=5, what="the replica is in sync")


def copied_bytes(broker: SimulatedBroker) -> int:
    return len(VALUE) * len(broker.records(TOPIC, 0))


@pytest.mark.parametrize("settings", mostly_exhaustive([LEADER, FOLLOWER]))
def test_lagging_replica_is_copied_at_the_configured_rate_until_it_is_raised(
    cluster: SimulatedCluster, behind: SimulatedBroker, settings: ThrottleSettings
) -> None:
    throttle(cluster, settings, RATE)
    behind.start()
    cluster.world.run_until(lambda: behind.has_joined and copied_bytes(behind) > 0, within_s=10)
    for elapsed_s in range(1, 7):
        cluster.world.run_for(1)
        assert copied_bytes(behind) <= RATE * (elapsed_s + 1) + ONE_FETCH_BYTES
        assert not is_in_sync(cluster, behind)
    assert copied_bytes(behind) >= RATE * elapsed_s * 0.6

    throttle(cluster, settings, 1 << 40)
    wait_until_in_sync(cluster, behind)


@pytest.mark.exhaustive
def test_replica_is_not_throttled_when_the_topic_config_does_not_list_it(
    cluster: SimulatedCluster, behind: SimulatedBroker
) -> None:
    others = ",".join(f"0:{node_id}" for node_id in cluster.brokers if node_id != behind.node_id)
    throttle(cluster, FOLLOWER, 0, replicas=others)
    behind.start()
    wait_until_in_sync(cluster, behind)


@pytest.mark.parametrize("settings", [LEADER, FOLLOWER])
def test_in_sync_replicas_are_never_throttled(cluster: SimulatedCluster, settings: ThrottleSettings) -> None:
    throttle(cluster, settings, 0)
    began_s = cluster.world.now_s
    for number in range(20):
        run(cluster, produce(cluster, b"%d" % number, VALUE))  # acknowledged by all in-sync replicas
    assert cluster.world.now_s - began_s < 2


@pytest.mark.exhaustive
def test_replica_with_all_records_joins_the_isr_even_with_a_rate_of_zero(
    cluster: SimulatedCluster, behind: SimulatedBroker
) -> None:
    """Its next fetch is the acknowledgement and returns no records."""
    behind.start()
    wait_until_in_sync(cluster, behind)
    behind.kill()
    cluster.world.run_until(lambda: not is_in_sync(cluster, behind), within_s=10)

    throttle(cluster, FOLLOWER, 0)
    behind.start()

    wait_until_in_sync(cluster, behind)


@pytest.mark.exhaustive
def test_in_sync_replicas_are_not_throttled_by_a_new_leader(cluster: SimulatedCluster) -> None:
    throttle(cluster, FOLLOWER, 0)
    former = leader_of(cluster)
    former.ask_to_stop()
    cluster.world.run_until(lambda: not former.is_running, within_s=10)

    began_s = cluster.world.now_s
    for number in range(5):
        run(cluster, produce(cluster, b"%d" % number, VALUE))
    assert cluster.world.now_s - began_s < 2


@pytest.mark.exhaustive
def test_throttled_replica_gets_no_response_for_each_append(cluster: SimulatedCluster, behind: SimulatedBroker) -> None:
    """A response without records would cause the next request at once."""
    throttle(cluster, LEADER, 0)
    behind.start()
    cluster.world.run_until(lambda: behind.has_joined, within_s=10)
    cluster.world.run_for(1)

    before = fetches(cluster, behind)
    for number in range(100):
        run(cluster, produce(cluster, b"%d" % number, VALUE))
        cluster.world.run_for(0.005)

    # The high watermark moves with each append and is sent every 20 ms. Other responses would come twice per append.
    assert fetches(cluster, behind) - before < 80


def fetches(cluster: SimulatedCluster, follower: SimulatedBroker) -> int:
    """How many requests the follower has sent to the leader in its current session."""
    node = leader_of(cluster).node
    assert node is not None and node._services is not None
    sessions = node._services.replica_sessions._by_fetcher
    return sum(session.epoch for (node_id, _), session in sessions.items() if node_id == follower.node_id)
