"""Scenarios of transactions in a simulated cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

import pytest

from millstream.broker.metadata import TRANSACTION_STATE
from millstream.broker.transactions import TransactionState
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.messages.transactions import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTopic,
    EndTxnRequest,
    InitProducerIdRequest,
)
from millstream.protocol.records import Record, build_batch
from simulation.clients import Address, Connection, admin_create_topic, admin_move_replicas
from simulation.clients.client import CoordinatorType
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import CONTROLLER_PORT, SimulatedCluster
from simulation.machines.world import World
from simulation.mutants.cluster import partitions_of_transactions_are_not_verified

WITHIN_S = 5.0
# One coordinator on one node.
SETTINGS = {
    "transaction.state.log.num.partitions": "1",
    "transaction.state.log.replication.factor": "1",
    "min.insync.replicas": "1",
}
# For tests in which a broker that is paused or cut off must keep its session and stay in the in-sync sets.
NO_TIMEOUTS = {"replica.lag.time.max.ms": "600000", "broker.session.timeout.ms": "600000"}


def run(cluster: SimulatedCluster, coroutine: Any, within_s: float = WITHIN_S) -> Any:
    """Run a client until it is done."""
    machine = cluster.world.machine("client")
    process = machine.process or machine.start_process()
    task = process.spawn(coroutine)
    cluster.world.run_until(task.done, within_s=within_s)
    return task.result()


class Transaction:
    """An open transaction with partition 0 of one topic. `address` is that of the coordinator."""

    def __init__(self, address: Address, transactional_id: str, topic: str) -> None:
        self.address = address
        self.transactional_id = transactional_id
        self.topic = topic
        self.producer_id = self.producer_epoch = -1

    async def ask(self, address: Address, request: Any, version: int) -> Any:
        connection = await Connection.open(address, "client", 0)
        response = await connection.call(request, version=version, within_s=WITHIN_S)
        connection.close()
        return response

    async def begin(self) -> None:
        request = InitProducerIdRequest(transactional_id=self.transactional_id, transaction_timeout_ms=60_000)
        started = await self.ask(self.address, request, 4)
        assert started.error_code == ErrorCode.NONE
        self.producer_id, self.producer_epoch = started.producer_id, started.producer_epoch
        added = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self.transactional_id,
            v3_and_below_producer_id=self.producer_id,
            v3_and_below_producer_epoch=self.producer_epoch,
            v3_and_below_topics=[AddPartitionsToTxnTopic(name=self.topic, partitions=[0])],
        )
        await self.ask(self.address, added, 3)

    async def produce(self, leader: Address) -> ErrorCode:
        [code] = await self.produce_to(leader, [self.topic], version=9)
        return code

    async def produce_to(self, leader: Address, names: list[str], *, version: int) -> list[ErrorCode]:
        records = build_batch(
            [Record(0, 0, b"key", b"x", [])],
            producer_id=self.producer_id,
            producer_epoch=self.producer_epoch,
            base_sequence=0,
            transactional=True,
        )
        topics = [TopicProduceData(name=name, partition_data=[PartitionProduceData(records=records)]) for name in names]
        request = ProduceRequest(transactional_id=self.transactional_id, acks=-1, timeout_ms=1000, topic_data=topics)
        response = await self.ask(leader, request, version)
        return [ErrorCode(topic.partition_responses[0].error_code) for topic in response.responses]

    async def commit(self) -> None:
        """Returns when the decision is committed."""
        await self._end(committed=True)

    async def abort(self) -> None:
        await self._end(committed=False)

    async def _end(self, *, committed: bool) -> None:
        request = EndTxnRequest(
            transactional_id=self.transactional_id,
            producer_id=self.producer_id,
            producer_epoch=self.producer_epoch,
            committed=committed,
        )
        assert (await self.ask(self.address, request, 3)).error_code == ErrorCode.NONE


async def commit(address: Address, transactional_id: str, topic: str) -> None:
    transaction = Transaction(address, transactional_id, topic)
    await transaction.begin()
    await transaction.commit()


async def find_coordinator(address: Address) -> ErrorCode:
    connection = await Connection.open(address, "client", 0)
    request = FindCoordinatorRequest(key_type=CoordinatorType.TRANSACTION, coordinator_keys=["any"])
    response = await connection.call(request, version=4, within_s=WITHIN_S)
    connection.close()
    return ErrorCode(response.coordinators[0].error_code)


def start_cluster(settings: Mapping[str, str] | None = None) -> tuple[SimulatedCluster, SimulatedBroker]:
    """Returns the cluster and the coordinator of all transactions."""
    world = World(seed=1)
    cluster = SimulatedCluster(world, settings={**SETTINGS, **(settings or {})})
    cluster.start()
    world.run_until(cluster.is_ready, within_s=10)
    while run(cluster, find_coordinator(cluster.bootstrap[0])) is not ErrorCode.NONE:
        world.run_for(0.1)
    [coordinator] = [broker for broker in cluster.brokers.values() if broker.leads(TRANSACTION_STATE, 0)]
    return cluster, coordinator


def create_topic(cluster: SimulatedCluster, topic: str, replicas: list[int]) -> None:
    """The first replica is the leader."""
    assert run(cluster, admin_create_topic(cluster.bootstrap[0], topic, 1, 1)) is ErrorCode.NONE
    move_replicas(cluster, topic, replicas)


def move_replicas(cluster: SimulatedCluster, topic: str, replicas: list[int]) -> None:
    """The first replica becomes the leader."""
    for assigned in (replicas[:1], replicas):
        assert run(cluster, admin_move_replicas(cluster.bootstrap[0], (topic, 0), assigned)) is ErrorCode.NONE
        cluster.world.poll_until(cluster.is_quiet, within_s=20, what="the replicas are in sync")


def address_of(cluster: SimulatedCluster, broker: SimulatedBroker) -> Address:
    return cluster.bootstrap[broker.node_id - 1]


def test_partition_with_a_slow_replica_does_not_delay_the_markers_of_others() -> None:
    cluster, coordinator = start_cluster(NO_TIMEOUTS)
    world = cluster.world
    leader, slow = (broker for broker in cluster.brokers.values() if broker is not coordinator)
    create_topic(cluster, "slow", [leader.node_id, slow.node_id])
    create_topic(cluster, "prompt", [leader.node_id, coordinator.node_id])
    address = cluster.bootstrap[coordinator.node_id - 1]
    slow.pause()

    run(cluster, commit(address, "waiting", "slow"))
    world.run_for(2)
    for number in range(10):
        run(cluster, commit(address, f"other-{number}", "prompt"))
        world.run_for(0.1)
        assert coordinator.transactions[f"other-{number}"].state is TransactionState.COMPLETE_COMMIT

    assert coordinator.transactions["waiting"].state is TransactionState.PREPARE_COMMIT
    slow.resume()
    world.run_until(lambda: not cluster.has_open_transactions(), within_s=10)
    world.close()


def test_transaction_is_verified_while_its_partition_leader_shuts_down() -> None:
    """The broker still leads a partition without other replicas. It must not refuse its records with an error that ends
    the producer."""
    cluster, coordinator = start_cluster()
    leader = next(broker for broker in cluster.brokers.values() if broker is not coordinator)
    create_topic(cluster, "orders", [leader.node_id])
    transaction = Transaction(cluster.bootstrap[coordinator.node_id - 1], "any", "orders")
    run(cluster, transaction.begin())
    leader.ask_to_stop()
    node = leader.node
    assert node is not None
    cluster.world.run_until(lambda: node._state.status.is_stopping, within_s=5)

    code = run(cluster, transaction.produce(cluster.bootstrap[leader.node_id - 1]))

    assert code is ErrorCode.NONE
    cluster.world.close()


@pytest.mark.parametrize("is_fenced_one_first", [True, False])
def test_refused_verification_does_not_affect_that_of_the_next_producer(is_fenced_one_first: bool) -> None:
    """Both producers of one transactional id send their first records while the leader waits for the coordinator."""
    cluster, coordinator = start_cluster()
    leader = next(broker for broker in cluster.brokers.values() if broker is not coordinator)
    create_topic(cluster, "orders", [leader.node_id])
    address, leader_address = (cluster.bootstrap[broker.node_id - 1] for broker in (coordinator, leader))
    fenced, successor = (Transaction(address, "any", "orders") for _ in range(2))
    run(cluster, fenced.begin())
    run(cluster, fenced.commit())
    cluster.world.run_until(lambda: not cluster.has_open_transactions(), within_s=5)
    run(cluster, successor.begin())

    async def produce_both() -> list[ErrorCode]:
        both = (fenced, successor) if is_fenced_one_first else (successor, fenced)
        codes = await asyncio.gather(*(transaction.produce(leader_address) for transaction in both))
        return codes if is_fenced_one_first else codes[::-1]

    assert run(cluster, produce_both()) == [ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.NONE]
    cluster.world.close()


@pytest.mark.parametrize("is_verified", [True, False])
def test_late_batch_begins_no_transaction_because_its_partition_is_verified(
    is_verified: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Consumers of committed records would wait for its end for ever."""
    if not is_verified:
        partitions_of_transactions_are_not_verified(monkeypatch)
    cluster, coordinator = start_cluster()
    leader = next(broker for broker in cluster.brokers.values() if broker is not coordinator)
    create_topic(cluster, "orders", [leader.node_id])
    transaction = Transaction(cluster.bootstrap[coordinator.node_id - 1], "any", "orders")
    run(cluster, transaction.begin())
    run(cluster, transaction.commit())
    cluster.world.run_until(lambda: not cluster.has_open_transactions(), within_s=5)

    code = run(cluster, transaction.produce(cluster.bootstrap[leader.node_id - 1]))

    assert leader.table is not None
    partition = leader.table.find("orders", 0)
    assert partition is not None
    is_open = partition.log.producer_states.first_ongoing_offset is not None
    assert (code, is_open) == ((ErrorCode.INVALID_TXN_STATE, False) if is_verified else (ErrorCode.NONE, True))
    cluster.world.close()


def test_late_batch_begins_no_transaction_if_its_leader_missed_a_change_of_the_coordinator() -> None:
    """The leader still has the state of the coordinator that it was before, with the open transaction."""
    cluster, _ = start_cluster()
    world, brokers = cluster.world, cluster.brokers
    [controller] = [broker for broker in brokers.values() if broker.quorum and broker.quorum.is_leader]
    leader, other = (broker for broker in brokers.values() if broker is not controller)
    create_topic(cluster, "orders", [leader.node_id])
    move_replicas(cluster, TRANSACTION_STATE, [leader.node_id, controller.node_id])
    transaction = Transaction(address_of(cluster, leader), "any", "orders")
    run(cluster, transaction.begin())

    for source in (controller, other):
        world.network.close_port(source.machine.name, leader.machine.name, CONTROLLER_PORT)
    move = admin_move_replicas(address_of(cluster, controller), (TRANSACTION_STATE, 0), [controller.node_id])
    assert run(cluster, move) is ErrorCode.NONE
    world.run_until(lambda: "any" in controller.transactions, within_s=5)
    transaction.address = address_of(cluster, controller)
    run(cluster, transaction.commit())
    world.run_until(lambda: controller.transactions["any"].state is TransactionState.COMPLETE_COMMIT, within_s=5)
    assert "any" in leader.transactions

    codes = [run(cluster, transaction.produce(address_of(cluster, leader)))]
    for source in (controller, other):
        world.network.open_port(source.machine.name, leader.machine.name, CONTROLLER_PORT)
    world.poll_until(cluster.is_quiet, within_s=20, what="the replicas are in sync")
    codes.append(run(cluster, transaction.produce(address_of(cluster, leader))))

    assert codes == [ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.INVALID_TXN_STATE]
    world.close()


def test_batch_gets_a_retriable_error_when_its_node_becomes_the_leader_during_the_verification() -> None:
    cluster, _ = start_cluster(NO_TIMEOUTS)
    world = cluster.world
    [successor] = [broker for broker in cluster.running if broker.quorum.is_leader]
    coordinator, former = (broker for broker in cluster.running if broker is not successor)
    move_replicas(cluster, TRANSACTION_STATE, [coordinator.node_id])
    create_topic(cluster, "orders", [successor.node_id])
    create_topic(cluster, "payments", [former.node_id, successor.node_id])
    transaction, address = (
        Transaction(address_of(cluster, coordinator), "any", "orders"),
        address_of(cluster, successor),
    )
    run(cluster, transaction.begin())

    coordinator.pause()
    producer = world.machine("producer").start_process()
    first = producer.spawn(transaction.produce_to(address, ["orders", "payments"], version=12))
    world.run_for(0.1)
    assert run(cluster, admin_move_replicas(address, ("payments", 0), [successor.node_id])) is ErrorCode.NONE
    world.run_until(lambda: successor.leads("payments", 0), within_s=2)
    coordinator.resume()
    world.run_until(first.done, within_s=WITHIN_S)

    assert first.result() == [ErrorCode.NONE, ErrorCode.NOT_ENOUGH_REPLICAS]
    assert run(cluster, transaction.produce_to(address, ["payments"], version=12)) == [ErrorCode.NONE]
    world.close()
