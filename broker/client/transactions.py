"""Requests that list, describe and abort transactions (KIP-664)."""

from __future__ import annotations

import time
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, check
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
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)

NO_TRANSACTION = -1


@dataclass(frozen=True, slots=True)
class ListedTransaction:
    """One result of ListTransactions.

    `coordinator` is the node id of the broker that coordinates the transactional id."""

    transactional_id: str
    coordinator: int
    producer_id: int
    state: str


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
        ListedTransaction(state.transactional_id, node_id, state.producer_id, state.transaction_state)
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


def hanging_transactions(
    client: Client, still_open: Iterable[OpenTransaction], *, max_timeout_ms: int
) -> list[OpenTransaction]:
    """Those of the open transactions that no coordinator will end.

    A transaction hangs if its producer has written nothing for `max_timeout_ms`, and its coordinator does not list this
    partition in a transaction of the producer. With 0, timestamps do not count: they may lie in the future.
    """
    oldest_ms = time.time() * 1000 - max_timeout_ms
    late = [one for one in still_open if not max_timeout_ms or one.producer.last_timestamp <= oldest_ms]
    if not late:
        return []
    coordinated: set[tuple[int, str, int]] = set()
    for listed in list_transactions(client, producer_ids={one.producer.producer_id for one in late}):
        try:
            described = describe_transaction(client, listed.transactional_id)
        except KafkaError as error:
            if error.code is not ErrorCode.TRANSACTIONAL_ID_NOT_FOUND:  # deleted since it was listed
                raise
            continue
        coordinated |= {(described.state.producer_id, topic, index) for topic, index in described.partitions}
    return [one for one in late if (one.producer.producer_id, one.topic, one.partition) not in coordinated]


def abort_transaction(client: Client, topic: str, partition: int, start_offset: int) -> OpenTransaction:
    """Write an abort marker for the transaction that starts at `start_offset`. Its coordinator is not informed."""
    for found in open_transactions(client, [(topic, partition)]):
        if found.producer.current_txn_start_offset == start_offset:
            client.retry(partial(_write_abort_marker, client, found))
            return found
    raise ClientError(f"partition {topic}-{partition} has no open transaction that starts at offset {start_offset}")


def _write_abort_marker(client: Client, transaction: OpenTransaction) -> None:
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
