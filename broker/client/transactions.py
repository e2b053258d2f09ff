"""Requests that list, describe and abort transactions (KIP-664)."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, check
from millstream.broker.client.mirrors import mirrored_topics
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.acls import ANY, DescribeAclsRequest, DescribeAclsResponse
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
TRANSACTION_STATE = "__transaction_state"
HANGING = "Hanging"
# Only an ACL for all transactional ids matches this one.
ALL_IDS = "*"
# The resource type of transactional ids in ACLs.
_ID_RESOURCE = 5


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

    @property
    def identity(self) -> tuple[str, int, int, int]:
        return self.topic, self.partition, self.producer.producer_id, self.producer.current_txn_start_offset


@dataclass(frozen=True, slots=True)
class BlockingTransaction(OpenTransaction):
    """An open transaction. Consumers with isolation.level=read_committed cannot read past it.

    `known` is its state at its coordinator. Without one it hangs, unless `doubt` says why that is not certain."""

    known: TransactionState | None
    doubt: str

    @property
    def state(self) -> str:
        return self.known.transaction_state if self.known else "Unknown" if self.doubt else HANGING

    @property
    def obstacle(self) -> str:
        """Why it must not be aborted. An abort marker in one partition could split a transaction that is committed."""
        if self.doubt:
            return f"it is not known whether the transaction hangs: {self.doubt}"
        return "" if self.state in (HANGING, "Ongoing") else f"its coordinator is ending the transaction ({self.state})"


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


def may_describe_all_ids(client: Client) -> bool:
    """Whether lists of transactions are complete. Brokers leave out the ids that the user may not describe.

    Every id has the permissions of a name in an ACL, or those of `ALL_IDS`. So it is enough to ask about these."""
    request = DescribeAclsRequest(
        resource_type_filter=_ID_RESOURCE,
        resource_name_filter=None,
        pattern_type_filter=ANY,
        principal_filter=None,
        host_filter=None,
        operation=ANY,
        permission_type=ANY,
    )
    acls = client.send_to_any(request, DescribeAclsResponse)
    if acls.error_code:
        return acls.error_code == ErrorCode.SECURITY_DISABLED
    names = sorted({ALL_IDS, *(each.resource_name for each in acls.resources)})
    response = client.any().send(DescribeTransactionsRequest(transactional_ids=names), DescribeTransactionsResponse)
    return ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED not in [
        each.error_code for each in response.transaction_states
    ]


def blocking_transactions(
    client: Client, partitions: list[TopicPartition], *, sees_all_ids: bool
) -> list[BlockingTransaction]:
    """The open transactions of partitions, each with what its coordinator knows.

    A coordinator lists a partition from before the first record until after the marker. So a transaction hangs if it
    is open both before and after no coordinator has listed it. That needs no waiting."""
    if not (before := open_transactions(client, partitions)):
        return []
    coordinators = _coordinators(client)
    known = _coordinated(client, {one.producer.producer_id for one in before})
    mirrored = mirrored_topics(client)
    doubt = ""
    if not sees_all_ids or coordinators is None or mirrored is None:
        doubt = f"you may not describe the cluster, {TRANSACTION_STATE} and all transactional ids"
    elif any(leader < 0 for leader, _ in coordinators) or coordinators != _coordinators(client):
        doubt = f"a partition of {TRANSACTION_STATE} has no leader, or has just got another one"
    found, identities = [], {one.identity for one in before}
    for one in open_transactions(client, sorted({(one.topic, one.partition) for one in before})):
        if one.identity in identities:
            state = known.get((one.producer.producer_id, one.topic, one.partition))
            reason = "it belongs to the source of a mirror" if one.topic in (mirrored or ()) else doubt
            found.append(BlockingTransaction(one.topic, one.partition, one.producer, state, "" if state else reason))
    return found


def _coordinators(client: Client) -> list[tuple[int, int]] | None:
    """The leader and its epoch for each partition with the state of transactions. None if the user may not see them."""
    [topic] = client.retry(lambda: client.metadata([TRANSACTION_STATE])).topics
    if topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
        return None
    return [
        (each.leader_id, each.leader_epoch) for each in sorted(topic.partitions, key=lambda one: one.partition_index)
    ]


def _coordinated(client: Client, producer_ids: Iterable[int]) -> dict[tuple[int, str, int], TransactionState]:
    """The transactions of these producers that coordinators know, by producer id, topic and partition."""
    known: dict[tuple[int, str, int], TransactionState] = {}
    for listed in list_transactions(client, producer_ids=producer_ids):
        try:
            described = describe_transaction(client, listed.transactional_id)
        except KafkaError as error:
            if error.code is not ErrorCode.TRANSACTIONAL_ID_NOT_FOUND:  # deleted since it was listed
                raise
            continue
        known |= {(described.state.producer_id, *one): described.state for one in described.partitions}
    return known


def find_transaction(
    client: Client, partition: TopicPartition, start_offset: int, *, sees_all_ids: bool
) -> BlockingTransaction:
    """The open transaction that starts at `start_offset`. Raises ClientError if there is none."""
    for found in blocking_transactions(client, [partition], sees_all_ids=sees_all_ids):
        if found.producer.current_txn_start_offset == start_offset:
            return found
    raise ClientError(
        f"partition {partition[0]}-{partition[1]} has no open transaction that starts at offset {start_offset}"
    )


def abort_transaction(client: Client, found: BlockingTransaction) -> None:
    """Abort a transaction in all its partitions, through its coordinator. One that hangs only gets a marker here.

    The caller must heed its `obstacle`."""
    if found.known is not None:
        client.retry(partial(_fence, client, found.known))
        return
    client.retry(partial(_write_abort_marker, client, found))
    if any(one.identity == found.identity for one in open_transactions(client, [(found.topic, found.partition)])):
        raise ClientError("the transaction is still open. In the copy of a mirror, only its source can end it")


def _fence(client: Client, state: TransactionState) -> None:
    """Start a new producer with the transactional id. The coordinator answers after it has aborted the transaction."""
    name = state.transactional_id
    request = InitProducerIdRequest(
        transactional_id=name, transaction_timeout_ms=min(state.transaction_timeout_ms, client.timeout_ms)
    )
    response = client.transaction_coordinator(name).send(request, InitProducerIdResponse)
    check(response.error_code, None, about=f"transactional id {name}")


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
