"""Requests that list, describe and end transactions (KIP-664)."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.client.errors import check, ignoring
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.transaction_states import (
    DescribeProducersRequest,
    DescribeProducersResponse,
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    ListTransactionsRequest,
    ListTransactionsResponse,
    ProducerState,
    TopicRequest,
    TransactionState,
)
from millstream.protocol.messages.transactions import (
    InitProducerIdRequest,
    InitProducerIdResponse,
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)

NO_TRANSACTION = -1
# States with an open transaction. In other states, the start time is that of the last transaction.
OPEN_STATES = ("Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence")


@dataclass(frozen=True, slots=True)
class ListedTransaction:
    """One result of ListTransactions.

    `coordinator` is the node id of the broker that coordinates the transactional id."""

    transactional_id: str
    state: str
    producer_id: int
    coordinator: int


@dataclass(frozen=True, slots=True)
class DescribedTransaction:
    """The state of one transactional id. `coordinator` is the address of its coordinator."""

    coordinator: str
    state: TransactionState

    @property
    def partitions(self) -> list[TopicPartition]:
        return [(topic.topic, index) for topic in self.state.topics for index in topic.partitions]


@dataclass(frozen=True, slots=True)
class OpenTransaction:
    """A transaction without a marker in one partition."""

    topic: str
    partition: int
    producer: ProducerState

    @property
    def identity(self) -> tuple[str, int, int, int]:
        return self.topic, self.partition, self.producer.producer_id, self.producer.current_txn_start_offset


def list_transactions(
    client: Client, *, longer_than_ms: int = -1, pattern: str | None = None, producer_ids: Iterable[int] = ()
) -> list[ListedTransaction]:
    """The transactional ids of all brokers, sorted. The filters are those of ListTransactions."""
    request = ListTransactionsRequest(
        producer_id_filters=list(producer_ids), duration_filter=longer_than_ms, transactional_id_pattern=pattern
    )
    found: dict[str, ListedTransaction] = {}
    for node_id in client.retry(client.brokers):
        for state in client.retry(partial(_list_transactions_of, client, node_id, request)):
            found[state.transactional_id] = state
    return [found[name] for name in sorted(found)]


def _list_transactions_of(client: Client, node_id: int, request: ListTransactionsRequest) -> list[ListedTransaction]:
    response = client.broker(node_id).send(request, ListTransactionsResponse)
    check(response.error_code, None, about=f"cannot list the transactions of broker {node_id}")
    return [
        ListedTransaction(state.transactional_id, state.transaction_state, state.producer_id, node_id)
        for state in response.transaction_states
    ]


def describe_transaction(client: Client, transactional_id: str) -> DescribedTransaction:
    """The state of a transactional id. Raises KafkaError(TRANSACTIONAL_ID_NOT_FOUND) if the id is unknown."""
    return client.retry(lambda: _describe_transaction(client, transactional_id))


def _describe_transaction(client: Client, transactional_id: str) -> DescribedTransaction:
    connection = client.transaction_coordinator(transactional_id)
    request = DescribeTransactionsRequest(transactional_ids=[transactional_id])
    state = connection.send(request, DescribeTransactionsResponse).transaction_states[0]
    if state.error_code == ErrorCode.TRANSACTIONAL_ID_NOT_FOUND:
        raise KafkaError(ErrorCode.TRANSACTIONAL_ID_NOT_FOUND, f"transactional id {transactional_id} does not exist")
    check(state.error_code, None, about=f"transactional id {transactional_id}")
    return DescribedTransaction(connection.address, state)


def coordinated_transactions(
    client: Client, producer_ids: Iterable[int]
) -> dict[tuple[int, str, int], TransactionState]:
    """The transactions of these producers that coordinators know, by producer id, topic and partition."""
    known: dict[tuple[int, str, int], TransactionState] = {}
    for listed in list_transactions(client, producer_ids=producer_ids):
        with ignoring(ErrorCode.TRANSACTIONAL_ID_NOT_FOUND):  # deleted since it was listed
            described = describe_transaction(client, listed.transactional_id)
            known |= {(described.state.producer_id, *one): described.state for one in described.partitions}
    return known


def open_transactions(client: Client, partitions: list[TopicPartition]) -> list[OpenTransaction]:
    """The open transactions of partitions, in the order of their first offsets. Their leaders are asked."""
    found = [
        OpenTransaction(*partition, producer)
        for partition, producers in describe_producers(client, partitions).items()
        for producer in producers
        if producer.current_txn_start_offset != NO_TRANSACTION
    ]
    return sorted(found, key=lambda one: (one.topic, one.partition, one.producer.current_txn_start_offset))


def describe_producers(client: Client, partitions: list[TopicPartition]) -> dict[TopicPartition, list[ProducerState]]:
    """The producers that the leader of each partition remembers."""
    return client.retry(lambda: _describe_producers(client, partitions))


def _describe_producers(client: Client, partitions: list[TopicPartition]) -> dict[TopicPartition, list[ProducerState]]:
    found = {}
    for connection, led in client.by_leader(partitions):
        topics: dict[str, TopicRequest] = {}
        for topic, index in led:
            topics.setdefault(topic, TopicRequest(name=topic)).partition_indexes.append(index)
        request = DescribeProducersRequest(topics=list(topics.values()))
        for described in connection.send(request, DescribeProducersResponse).topics:
            for result in described.partitions:
                check(result.error_code, result.error_message, about=f"{described.name}-{result.partition_index}")
                found[described.name, result.partition_index] = result.active_producers
    return found


def fence_producer(client: Client, state: TransactionState) -> None:
    """Start a new producer with the transactional id. The coordinator answers after it has aborted the transaction."""
    name = state.transactional_id
    request = InitProducerIdRequest(
        transactional_id=name, transaction_timeout_ms=min(state.transaction_timeout_ms, client.timeout_ms)
    )
    response = client.transaction_coordinator(name).send(request, InitProducerIdResponse)
    check(response.error_code, None, about=f"transactional id {name}")


def write_abort_marker(client: Client, transaction: OpenTransaction) -> None:
    producer, index = transaction.producer, transaction.partition
    marker = WritableTxnMarker(
        producer_id=producer.producer_id,
        producer_epoch=producer.producer_epoch,
        transaction_result=False,
        topics=[WritableTxnMarkerTopic(name=transaction.topic, partition_indexes=[index])],
        # The producer's coordinator epoch is -1 if the partition has no marker of it yet. Send 0 then.
        coordinator_epoch=max(0, producer.coordinator_epoch),
    )
    leader = client.leader(transaction.topic, index)
    response = leader.send(WriteTxnMarkersRequest(markers=[marker]), WriteTxnMarkersResponse)
    result = response.markers[0].topics[0].partitions[0]
    check(result.error_code, None, about=f"cannot abort the transaction in {transaction.topic}-{index}")
