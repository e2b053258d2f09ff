"""Asks the coordinator about a transaction before its first records are appended (KIP-890).

V1 clients have added the partition to the transaction, and the leader verifies that. Without it, a delayed batch could
arrive after the end of its transaction. It would begin a transaction that nobody ends, and read_committed consumers
would stop there.

V2 clients do not add partitions: the leader does it. The previous transaction may still be waiting for its markers,
often for a few milliseconds only. A coordinator on the same node then waits. One on another node refuses, and the
leader repeats the request for a moment.

If the metadata of this node is old, it names a former coordinator, for which the transaction may still be open. Markers
contain the epoch of their coordinator. If the log has a marker with a newer epoch than the metadata, the partition is
not verified until the metadata is up to date.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from functools import partial
from struct import Struct
from typing import TypeAlias

from millstream.broker.coordination import TransactionalProducer
from millstream.broker.log import PartitionLog
from millstream.broker.metadata import NO_LEADER, TRANSACTION_STATE, MetadataPublisher, PartitionImage
from millstream.broker.network import PeerUnreachable
from millstream.broker.partition import Partition, PartitionTable
from millstream.broker.transactions.broker_channel import BrokerChannel
from millstream.broker.transactions.coordinator import TransactionCoordinator
from millstream.broker.transactions.transaction import V1, V2
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.produce import TOPIC_ID_MIN_VERSION, ProduceRequest
from millstream.protocol.messages.transactions import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
)
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE, TRANSACTIONAL_BIT

# V2 clients use at least these versions of Produce and TxnOffsetCommit.
PRODUCE_V2_MIN_VERSION = 12
OFFSETS_V2_MIN_VERSION = 5

# Fields of a record batch header: the attributes are at byte 21. Producer id, epoch and base sequence begin at byte 43.
_ATTRIBUTES = Struct(">h")
_PRODUCER = Struct(">qhi")

# A partition in a Produce request: the topic's name (its id since Produce v13), and the partition index.
PartitionKey: TypeAlias = tuple[str | bytes, int]

# Pauses before a partition is added again. Kafka waits up to 100 ms, too.
ADD_RETRIES_S = (0.001, 0.002, 0.004, 0.008, 0.016, 0.03, 0.04)


@dataclass(frozen=True, slots=True)
class Unverified:
    """A partition that will get the first records of a transaction, and the sequence of the first batch."""

    partition: TopicPartition
    log: PartitionLog
    first_sequence: int


class TransactionVerifier:
    """Checks with the transaction coordinator that a producer may write to partitions.

    `transactions` is the coordinator on this node. `channel` reaches the coordinators on other nodes."""

    def __init__(
        self,
        *,
        partitions: PartitionTable,
        publisher: MetadataPublisher,
        transactions: TransactionCoordinator,
        channel: BrokerChannel,
    ) -> None:
        self._partitions = partitions
        self._publisher = publisher
        self._transactions = transactions
        self._channel = channel

    # --- Produce and TxnOffsetCommit ---------------------------------------------------------------------------------

    def unverified_partitions(
        self, version: int, request: ProduceRequest
    ) -> dict[TransactionalProducer, dict[PartitionKey, Unverified]]:
        """The partitions for which the request would begin a transaction that is still to be verified.

        Keys are names, or topic ids since v13."""
        assert request.transactional_id is not None, "only transactional producers need a verification"
        found: dict[TransactionalProducer, dict[PartitionKey, Unverified]] = {}
        for topic in request.topic_data:
            for data in topic.partition_data:
                fields = _transactional_fields(data.records)
                if fields is None:
                    continue
                producer, first_sequence = fields
                if version < TOPIC_ID_MIN_VERSION:
                    partition = self._partitions.find(topic.name, data.index)
                else:
                    partition = self._partitions.find_by_id(topic.topic_id, data.index)
                if partition is None:
                    continue  # the append reports the unknown partition
                if _needs_verification(partition, producer):
                    unverified = Unverified((partition.topic, partition.index), partition.log, first_sequence)
                    if version < PRODUCE_V2_MIN_VERSION and self._is_verified(
                        request.transactional_id, producer, unverified
                    ):
                        continue
                    key = (topic.topic_id if version >= TOPIC_ID_MIN_VERSION else topic.name, data.index)
                    found.setdefault(producer, {})[key] = unverified
        return found

    async def verify_produce(
        self,
        version: int,
        transactional_id: str,
        unverified: Mapping[TransactionalProducer, Mapping[PartitionKey, Unverified]],
    ) -> dict[PartitionKey, KafkaError]:
        """Verify the partitions of a produce request. Returns the partitions whose records must be refused."""
        client_version = V2 if version >= PRODUCE_V2_MIN_VERSION else V1
        refused: dict[PartitionKey, KafkaError] = {}
        for producer, partitions in unverified.items():
            codes = await self.verify(transactional_id, producer, partitions.values(), client_version=client_version)
            for key, each in partitions.items():
                if (code := codes.get(each.partition)) is not None:
                    refused[key] = KafkaError(produce_error(code, version), describe_refusal(code))
        return refused

    def unverified_offsets(
        self, version: int, transactional_id: str, producer: TransactionalProducer, partition: Partition
    ) -> Unverified | None:
        """What `verify_offsets` must check for TxnOffsetCommit, if anything. `partition` stores the group."""
        unverified = Unverified((partition.topic, partition.index), partition.log, first_sequence=0)
        if not _needs_verification(partition, producer):
            return None
        is_verified = version < OFFSETS_V2_MIN_VERSION and self._is_verified(transactional_id, producer, unverified)
        return None if is_verified else unverified

    async def verify_offsets(
        self, version: int, transactional_id: str, producer: TransactionalProducer, unverified: Unverified
    ) -> ErrorCode:
        client_version = V2 if version >= OFFSETS_V2_MIN_VERSION else V1
        codes = await self.verify(transactional_id, producer, [unverified], client_version=client_version)
        code = codes.get(unverified.partition, ErrorCode.NONE)
        return ErrorCode.INVALID_PRODUCER_EPOCH if code is ErrorCode.PRODUCER_FENCED else code

    # --- the coordinator ---------------------------------------------------------------------------------------------

    def _is_verified(self, transactional_id: str, producer: TransactionalProducer, unverified: Unverified) -> bool:
        """Fast path for V1 clients: verify a partition without waiting, if the coordinator is on this node.

        False is no refusal: the caller must then ask the coordinator with `verify`."""
        coordinator = self._coordinator(transactional_id)
        if (
            coordinator is None
            or coordinator.leader != self._partitions.node_id
            or _has_newer_marker(unverified, producer, coordinator)
            or unverified.partition not in self._transactions.open_partitions(transactional_id, producer)
        ):
            return False
        states = unverified.log.producer_states
        verification = states.begin_verification(*producer, unverified.first_sequence, has_own_epoch=False)
        verification.is_confirmed = True
        return True

    async def verify(
        self,
        transactional_id: str,
        producer: TransactionalProducer,
        unverified: Collection[Unverified],
        *,
        client_version: int,
    ) -> Mapping[TopicPartition, ErrorCode]:
        """Ask the coordinator whether the partitions belong to the open transaction.

        Returns the partitions that must not be written to, with the coordinator's error. Partitions of V2 clients are
        also added to the transaction. If the coordinator does not answer, the error is retriable."""
        adds = client_version == V2
        pending = {
            each.partition: each.log.producer_states.begin_verification(
                *producer, each.first_sequence, has_own_epoch=adds
            )
            for each in unverified
        }
        coordinator = self._coordinator(transactional_id)
        if coordinator is None or any(_has_newer_marker(each, producer, coordinator) for each in unverified):
            return dict.fromkeys(pending, ErrorCode.COORDINATOR_NOT_AVAILABLE)
        codes = await self._ask(coordinator.leader, transactional_id, producer, list(pending), adds=adds)
        for partition, verification in pending.items():
            if codes[partition] is ErrorCode.NONE:
                verification.is_confirmed = True
        return {partition: code for partition, code in codes.items() if code is not ErrorCode.NONE}

    def _coordinator(self, transactional_id: str) -> PartitionImage | None:
        """The partition whose leader coordinates the transactional id, as far as this node knows."""
        return self._publisher.image.partition(TRANSACTION_STATE, self._transactions.partition_of(transactional_id))

    async def _ask(
        self,
        leader: int,
        transactional_id: str,
        producer: TransactionalProducer,
        partitions: Collection[TopicPartition],
        *,
        adds: bool,
    ) -> Mapping[TopicPartition, ErrorCode]:
        if leader == NO_LEADER:
            return dict.fromkeys(partitions, ErrorCode.COORDINATOR_NOT_AVAILABLE)
        if leader == self._partitions.node_id:
            return await self._ask_here(transactional_id, producer, partitions, adds=adds)
        codes = await self._ask_broker(leader, transactional_id, producer, partitions, adds=adds)
        for pause_s in ADD_RETRIES_S if adds else ():
            if ErrorCode.CONCURRENT_TRANSACTIONS not in codes.values():
                break
            await asyncio.sleep(pause_s)
            codes = await self._ask_broker(leader, transactional_id, producer, partitions, adds=adds)
        return codes

    async def _ask_here(
        self,
        transactional_id: str,
        producer: TransactionalProducer,
        partitions: Collection[TopicPartition],
        *,
        adds: bool,
    ) -> Mapping[TopicPartition, ErrorCode]:
        transactions = self._transactions
        submit = partial(transactions.add_partitions, client_version=V2) if adds else transactions.verify_partitions
        codes: Mapping[TopicPartition, ErrorCode] | None
        try:
            codes = await transactions.reply_of(lambda reply: submit(transactional_id, producer, partitions, reply))
        except KafkaError as error:
            return dict.fromkeys(partitions, error.code)
        return dict.fromkeys(partitions, ErrorCode.NONE) if codes is None else codes

    async def _ask_broker(
        self,
        leader: int,
        transactional_id: str,
        producer: TransactionalProducer,
        partitions: Collection[TopicPartition],
        *,
        adds: bool,
    ) -> Mapping[TopicPartition, ErrorCode]:
        codes = dict.fromkeys(partitions, ErrorCode.COORDINATOR_NOT_AVAILABLE)
        by_topic: dict[str, AddPartitionsToTxnTopic] = {}
        for name, index in partitions:
            by_topic.setdefault(name, AddPartitionsToTxnTopic(name=name)).partitions.append(index)
        transaction = AddPartitionsToTxnTransaction(
            transactional_id=transactional_id,
            producer_id=producer.producer_id,
            producer_epoch=producer.producer_epoch,
            verify_only=not adds,
            topics=list(by_topic.values()),
        )
        try:
            response = await self._channel.add_partitions(
                leader,
                self._transactions.partition_of(transactional_id),
                AddPartitionsToTxnRequest(transactions=[transaction]),
            )
        except PeerUnreachable:
            # As in Kafka: the producer retries this error without looking for the coordinator of its group.
            return dict.fromkeys(partitions, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
        for result in response.results_by_transaction:
            for answered in result.topic_results:
                for partition in answered.results_by_partition:
                    codes[answered.name, partition.partition_index] = ErrorCode(partition.partition_error_code)
        return codes


def _has_newer_marker(unverified: Unverified, producer: TransactionalProducer, coordinator: PartitionImage) -> bool:
    """Whether the log has a marker for this producer from a newer coordinator than the one in this node's metadata."""
    entry = unverified.log.producer_states.find(producer.producer_id)
    return entry is not None and entry.coordinator_epoch > coordinator.leader_epoch


def _needs_verification(partition: Partition, producer: TransactionalProducer) -> bool:
    is_leader = partition.check_leader() is ErrorCode.NONE
    return is_leader and partition.log.producer_states.needs_verification(*producer)


def _transactional_fields(records: bytes | memoryview | None) -> tuple[TransactionalProducer, int] | None:
    """Producer and first sequence of a transactional batch. None for other batches."""
    if records is None or len(records) < RECORD_BATCH_HEADER_SIZE:
        return None
    (attributes,) = _ATTRIBUTES.unpack_from(records, 21)
    if not attributes & TRANSACTIONAL_BIT:
        return None
    producer_id, producer_epoch, first_sequence = _PRODUCER.unpack_from(records, 43)
    return TransactionalProducer(producer_id, producer_epoch), first_sequence


def has_several_producers(request: ProduceRequest) -> bool:
    """Whether transactional records of one request are from several producer ids or epochs.

    Kafka refuses such a request as a whole."""
    if sum([len(topic.partition_data) for topic in request.topic_data]) < 2:
        return False
    fields = [_transactional_fields(data.records) for topic in request.topic_data for data in topic.partition_data]
    return len({each[0] for each in fields if each is not None}) > 1


# --- errors of the coordinator, as clients know them -----------------------------------------------------------------


def produce_error(code: ErrorCode, version: int) -> ErrorCode:
    """Translate the coordinator's error into one that producers expect in a Produce response."""
    if code is ErrorCode.PRODUCER_FENCED:
        return ErrorCode.INVALID_PRODUCER_EPOCH
    if code in (ErrorCode.TRANSACTION_ABORTABLE, ErrorCode.INVALID_PRODUCER_ID_MAPPING):
        return code
    if code is ErrorCode.CONCURRENT_TRANSACTIONS and version >= PRODUCE_V2_MIN_VERSION:
        return code
    # The coordinator is busy or moving. Producers retry this error.
    return ErrorCode.NOT_ENOUGH_REPLICAS


def describe_refusal(code: ErrorCode) -> str:
    """The message for the coordinator's error. It names that error if the producer may get an unrelated one."""
    match code:
        case ErrorCode.TRANSACTION_ABORTABLE | ErrorCode.INVALID_TXN_STATE:
            return "the transaction is not open, or does not include this partition"
        case ErrorCode.PRODUCER_FENCED | ErrorCode.INVALID_PRODUCER_EPOCH:
            return "the producer's epoch is outdated: its transaction has ended, or another producer has its id"
        case ErrorCode.INVALID_PRODUCER_ID_MAPPING:
            return "the transactional id has expired, or belongs to another producer id"
        case ErrorCode.CONCURRENT_TRANSACTIONS:
            return "the coordinator is still completing an earlier step of this producer (CONCURRENT_TRANSACTIONS)"
    return f"the coordinator could not verify the transaction ({code.name})"
