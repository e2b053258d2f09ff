"""How long a user keeps a revoked permission on a broker that cannot learn of it."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from millstream.broker.metadata import CONSUMER_OFFSETS
from millstream.broker.security import AclEffect, Operation, PatternType, Resource
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import committed_offsets
from millstream.protocol.messages.acls import AclCreation, CreateAclsRequest, DeleteAclsFilter, DeleteAclsRequest
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.messages.sasl import SaslAuthenticateRequest, SaslHandshakeRequest
from millstream.protocol.records import Record, build_batch
from simulation.clients.connection import Address, Connection, Disconnected
from simulation.machines.cluster import LOGIN_PORT, SimulatedCluster
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, leader_of
from simulation.replication.test_transaction_scenarios import (
    Transaction,
    address_of,
    create_topic,
    move_replicas,
    start_cluster,
)
from simulation.replication.test_transaction_scenarios import run as run_client

SESSION_TIMEOUT_MS = 1000
SECURITY = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "inter.broker.listener.name": "PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config": (
        'org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret";'
    ),
}
SETTINGS = {
    **SECURITY,
    "broker.session.timeout.ms": str(SESSION_TIMEOUT_MS),
    "broker.heartbeat.interval.ms": "250",
}
EVERY_ACL = DeleteAclsFilter(
    resource_type_filter=1,
    resource_name_filter=None,
    pattern_type_filter=1,
    principal_filter=None,
    host_filter=None,
    operation=1,
    permission_type=1,
)
WITHIN_S = 2.0


async def change_acls(address: Address, request: CreateAclsRequest | DeleteAclsRequest) -> None:
    connection = await Connection.open(address, "admin", 0)
    response = await connection.call(request, version=3, within_s=WITHIN_S)
    connection.close()
    results = response.results if isinstance(request, CreateAclsRequest) else response.filter_results
    assert [result.error_code for result in results] == [ErrorCode.NONE], results


async def log_in_as_alice(address: Address) -> Connection:
    connection = await Connection.open(address, "alice", 0)
    await connection.call(SaslHandshakeRequest(mechanism="PLAIN"), version=1, within_s=WITHIN_S)
    login = SaslAuthenticateRequest(auth_bytes=b"\0alice\0secret")
    assert (await connection.call(login, version=2, within_s=WITHIN_S)).error_code == ErrorCode.NONE
    return connection


async def write_as_alice(address: Address) -> ErrorCode:
    connection = await log_in_as_alice(address)
    data = PartitionProduceData(index=0, records=build_batch([Record(0, 0, None, b"x", [])]))
    request = ProduceRequest(acks=-1, timeout_ms=1000, topic_data=[TopicProduceData(name=TOPIC, partition_data=[data])])
    response = await connection.call(request, version=9, within_s=10)
    return ErrorCode(response.responses[0].partition_responses[0].error_code)


async def read_as_alice(address: Address, reads: list[bool]) -> None:
    """Fetch again and again. Appends whether each attempt was allowed."""
    connection = await log_in_as_alice(address)
    topics = [FetchTopic(topic=TOPIC, partitions=[FetchPartition(partition=0, partition_max_bytes=1000)])]
    while True:
        try:
            response = await connection.call(FetchRequest(topics=topics), version=11, within_s=WITHIN_S)
        except Disconnected:
            return
        reads.append(response.responses[0].partitions[0].error_code == ErrorCode.NONE)
        await asyncio.sleep(0.02)


def run(cluster: SimulatedCluster, request: CreateAclsRequest | DeleteAclsRequest, node_id: int) -> None:
    work = cluster.world.machine("admin").start_process().spawn(change_acls(cluster.bootstrap[node_id - 1], request))
    cluster.world.run_until(work.done, within_s=10)
    work.result()
    cluster.world.machine("admin").kill()


def acl_of_alice(resource: Resource, name: str, operation: Operation) -> AclCreation:
    return AclCreation(
        resource_type=resource,
        resource_name=name,
        resource_pattern_type=PatternType.LITERAL,
        principal="User:alice",
        host="*",
        operation=operation,
        permission_type=AclEffect.ALLOW,
    )


@pytest.mark.parametrize("is_cut_off", [False, True], ids=["connected", "cut off"])
def test_revoked_permission_ends_on_every_broker(is_cut_off: bool) -> None:
    """A leader that is cut off from the controller cannot learn of the change. It stops to serve clients in time."""
    cluster = cluster_with_topic(SETTINGS)
    world, leader = cluster.world, leader_of(cluster)
    other = next(node_id for node_id in cluster.brokers if node_id != leader.node_id)
    run(cluster, CreateAclsRequest(creations=[acl_of_alice(Resource.TOPIC, TOPIC, Operation.READ)]), other)
    reads: list[bool] = []
    reading = world.machine("alice").start_process().spawn(read_as_alice((leader.machine.name, LOGIN_PORT), reads))
    world.run_for(0.5)
    assert reads
    assert all(reads)

    if is_cut_off:
        for broker in cluster.brokers.values():
            if broker is not leader:
                world.network.cut(leader.machine.name, broker.machine.name)
        world.run_until(
            lambda: any(b.leads(TOPIC, 0) for b in cluster.brokers.values() if b is not leader), within_s=10
        )
    run(cluster, DeleteAclsRequest(filters=[EVERY_ACL]), other)
    world.run_for(SESSION_TIMEOUT_MS / 1000 if is_cut_off else 0.1)
    reads.clear()
    world.run_for(1)
    assert reads or reading.done()
    assert not any(reads)
    world.close()


class TransactionOfAlice(Transaction):
    async def ask(self, address: Address, request: Any, version: int) -> Any:
        connection = await log_in_as_alice((address[0], LOGIN_PORT))
        response = await connection.call(request, version=version, within_s=10)
        connection.close()
        return response


def test_permission_that_is_revoked_while_a_request_waits_ends_before_its_records_are_written() -> None:
    """The leader waits for the transaction coordinator, which does not answer at first."""
    cluster, coordinator = start_cluster(SECURITY)
    world = cluster.world
    leader = next(broker for broker in cluster.brokers.values() if broker is not coordinator)
    create_topic(cluster, TOPIC, [leader.node_id])
    resources = ((Resource.TOPIC, TOPIC), (Resource.TRANSACTIONAL_ID, "any"))
    creations = [acl_of_alice(resource, name, Operation.WRITE) for resource, name in resources]
    for creation in creations:
        run(cluster, CreateAclsRequest(creations=[creation]), leader.node_id)
    transaction = TransactionOfAlice(cluster.bootstrap[coordinator.node_id - 1], "any", TOPIC)
    run_client(cluster, transaction.begin())

    coordinator.pause()
    leader_address = cluster.bootstrap[leader.node_id - 1]
    producing = world.machine("alice").start_process().spawn(transaction.produce(leader_address))
    world.run_for(0.5)
    run(cluster, DeleteAclsRequest(filters=[EVERY_ACL]), leader.node_id)
    coordinator.resume()
    world.run_until(producing.done, within_s=10)

    assert producing.result() is ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    assert leader.records(TOPIC, 0) == []
    world.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize("code", [ErrorCode.NONE, ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED])
def test_offsets_that_wait_for_their_verification_are_refused_only_if_the_permission_is_revoked(code) -> None:
    cluster, coordinator = start_cluster(SECURITY | {"offsets.topic.num.partitions": "1"})
    world = cluster.world
    leader = next(broker for broker in cluster.brokers.values() if broker is not coordinator)
    create_topic(cluster, TOPIC, [leader.node_id])
    resources = ((Resource.TOPIC, TOPIC), (Resource.TRANSACTIONAL_ID, "any"), (Resource.GROUP, "group"))
    for each in resources:
        run(cluster, CreateAclsRequest(creations=[acl_of_alice(*each, Operation.ALL)]), leader.node_id)
    transaction, address = (
        TransactionOfAlice(address_of(cluster, coordinator), "any", TOPIC),
        address_of(cluster, leader),
    )
    run_client(cluster, transaction.ask(address, FindCoordinatorRequest(coordinator_keys=["group"]), 4))
    move_replicas(cluster, CONSUMER_OFFSETS, [leader.node_id])
    run_client(cluster, transaction.begin())
    partitions = [committed_offsets.TxnOffsetCommitRequestPartition()]
    request = committed_offsets.TxnOffsetCommitRequest(
        transactional_id="any",
        group_id="group",
        producer_id=transaction.producer_id,
        producer_epoch=transaction.producer_epoch,
        topics=[committed_offsets.TxnOffsetCommitRequestTopic(name=TOPIC, partitions=partitions)],
    )

    coordinator.pause()
    committing = world.machine("alice").start_process().spawn(transaction.ask(address, request, 5))
    world.run_for(0.5)
    if code:
        run(cluster, DeleteAclsRequest(filters=[EVERY_ACL]), leader.node_id)
    coordinator.resume()
    world.run_until(committing.done, within_s=10)

    assert committing.result().topics[0].partitions[0].error_code == code
    world.close()
