"""A client that copies numbers exactly once: consume, transform, produce, and commit the offset in one transaction."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.committed_offsets import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from millstream.protocol.messages.produce import PartitionProduceResponse
from millstream.protocol.messages.transactions import (
    AddOffsetsToTxnRequest,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTopic,
    EndTxnRequest,
    InitProducerIdRequest,
)
from millstream.protocol.records import Record, build_batch
from simulation.clients.client import REQUEST_TIMEOUT_S, ClientContext, CoordinatorType
from simulation.clients.connection import Disconnected, NeverSent
from simulation.clients.producer import TIMESTAMP_MS, Producer
from simulation.invariants.history import (
    Moment,
    Outcome,
    ProducerFailure,
    ProducerPair,
    ProducerStart,
    Send,
    Transaction,
)

INIT_PRODUCER_ID_VERSION = 4
ADD_PARTITIONS_VERSION = 3
ADD_OFFSETS_VERSION = 3
OFFSET_FETCH_VERSION = 8


@dataclass(frozen=True, slots=True)
class Generation:
    """The request versions of one generation of transactional clients.

    In the second one, each transaction has an epoch of its own, and its first records add their partition to it."""

    number: int
    produce_versions: tuple[int, ...]
    txn_offset_commit_version: int
    end_txn_version: int


V1 = Generation(1, produce_versions=(9, 11), txn_offset_commit_version=3, end_txn_version=3)
V2 = Generation(2, produce_versions=(12, 13), txn_offset_commit_version=5, end_txn_version=5)

INPUTS_MAX = 6
TIMEOUTS_MS = (6_000, 60_000)
# Some transactions are aborted, and some are left open by a producer that is started again.
COMMITTED_SHARE = 0.65
ABORTED_SHARE = 0.2
# Of the others, the producer does not wait for this share of its records.
INTERRUPTED_SHARE = 0.5
INTERRUPTED_AFTER_S = (0.0, 0.02)

# A coordinator is moving, or completes the previous transaction. The client repeats the request.
RETRIABLE = frozenset(
    {
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.CONCURRENT_TRANSACTIONS,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNSTABLE_OFFSET_COMMIT,
    }
)
# These answers to a produce request end the producer. All others are repeated.
FATAL_FOR_PRODUCE = frozenset(
    {
        ErrorCode.INVALID_PRODUCER_EPOCH,
        ErrorCode.INVALID_PRODUCER_ID_MAPPING,
        ErrorCode.INVALID_TXN_STATE,
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        ErrorCode.PRODUCER_FENCED,
        ErrorCode.TRANSACTION_ABORTABLE,
        ErrorCode.UNKNOWN_SERVER_ERROR,
    }
)


class ProducerFailed(Exception):
    """The producer got an error after which it cannot continue."""


class Copier(Producer):
    """Each transaction writes the next numbers to some partitions, and commits the new position of the group.

    The input is imaginary, because the committed offset of `partitions[0]` says which numbers are next. `application`
    is both transactional id and group. Copiers with the same one fence each other. After an error, a copier starts
    again as a new producer.
    """

    def __init__(
        self,
        name: str,
        context: ClientContext,
        partitions: Sequence[TopicPartition],
        *,
        application: str,
        pause_s: float,
        restart_s: float,
    ) -> None:
        super().__init__(name, context, partitions, pause_s=pause_s)
        self.transactional_id = self.application = application
        self.generation = self.rng.choice((V1, V2))
        self.version = self.rng.choice(self.generation.produce_versions)
        self.timeout_ms = self.rng.choice(TIMEOUTS_MS)
        self.restart_s = restart_s
        self._pair = ProducerPair(-1, -1)
        self._next_sequences: dict[TopicPartition, int] = {}
        self._position = 0
        # When the present transaction began, or the producer if it had none.
        self._began = Moment(0, 0)
        # Whether a transaction may be open. Or with V1, whether a late request may begin or end one: a broker cannot
        # tell it from a request of the next transaction. Only a new epoch excludes that.
        self._needs_new_epoch = False

    async def run(self) -> None:
        while not self.is_stopping:
            try:
                await self._start()
                while not self.is_stopping and not self._needs_new_epoch:
                    await self._copy()
                    await self.pause(self.rng.expovariate(1 / self.pause_s))
            except ProducerFailed:
                await self.pause(self.rng.expovariate(1 / self.restart_s))
        if self._needs_new_epoch:
            await self._start()
        await self.retry(f"to read the offset of {self.application}", self._read_position)
        self.history.copied_up_to[self.application] = self._position
        self.close()

    # --- starting ---

    async def _start(self) -> None:
        await self.retry(f"to start a producer for {self.application}", self._init_producer)
        self._needs_new_epoch = False
        self._next_sequences = {}
        await self.retry(f"to read the offset of {self.application}", self._read_position)

    async def _init_producer(self) -> str | None:
        request = InitProducerIdRequest(transactional_id=self.application, transaction_timeout_ms=self.timeout_ms)
        start = self.history.begin_producer(self.name, self.application)
        self._began = start.began
        response = await self._ask(CoordinatorType.TRANSACTION, request, INIT_PRODUCER_ID_VERSION)
        if response.error_code == ErrorCode.KAFKA_STORAGE_ERROR:
            # A new producer id needs the controller, whose disk failed. Kafka's clients repeat the request.
            return ErrorCode.KAFKA_STORAGE_ERROR.name
        why = self._check(request, response.error_code, CoordinatorType.TRANSACTION)
        if why is None:
            start.pair = self._pair = ProducerPair(response.producer_id, response.producer_epoch)
            start.ended = self.history.moment()
        return why

    async def _read_position(self) -> str | None:
        topic, index = self.partitions[0]
        topics = [OffsetFetchRequestTopics(name=topic, partition_indexes=[index])]
        request = OffsetFetchRequest(
            groups=[OffsetFetchRequestGroup(group_id=self.application, topics=topics)], require_stable=True
        )
        response = await self._ask(CoordinatorType.GROUP, request, OFFSET_FETCH_VERSION)
        [group] = response.groups
        why = self._check(request, group.error_code, CoordinatorType.GROUP)
        if why is None:
            [answer] = group.topics[0].partitions
            why = self._check(request, answer.error_code, CoordinatorType.GROUP)
            self._position = max(answer.committed_offset, 0)
        return why

    # --- one transaction ---

    async def _copy(self) -> None:
        inputs = range(self._position, self._position + self.rng.randint(1, INPUTS_MAX))
        transaction = self.history.begin_transaction(self.name, self.application, self._pair, inputs)
        self._began = transaction.began
        fate = self.rng.random()
        is_interrupted = fate > COMMITTED_SHARE and self.rng.random() < INTERRUPTED_SHARE
        try:
            await self._write(transaction, is_interrupted=is_interrupted)
            if fate > COMMITTED_SHARE + ABORTED_SHARE:
                self._needs_new_epoch = True
                self.history.end_transaction(transaction, Outcome.UNKNOWN)
                return
            if fate <= COMMITTED_SHARE:
                await self._commit_offset(transaction)
                self._position = inputs.stop
            transaction.is_committed = fate <= COMMITTED_SHARE
            await self.retry(f"to end a transaction of {self.application}", lambda: self._end(transaction))
        except ProducerFailed:
            self.history.end_transaction(transaction, Outcome.UNKNOWN)
            raise
        self.history.end_transaction(transaction, Outcome.ACKNOWLEDGED)

    async def _write(self, transaction: Transaction, *, is_interrupted: bool) -> None:
        """Write each number of the input to one of the partitions. If it is interrupted, batches may arrive late."""
        by_partition: dict[TopicPartition, list[int]] = {}
        for number in transaction.inputs:
            by_partition.setdefault(self.rng.choice(self.partitions), []).append(number)
        if self.generation is V1:
            await self.retry(
                f"to add partitions to a transaction of {self.application}", lambda: self._add(list(by_partition))
            )
        await self._write_batches(transaction, by_partition, is_interrupted=is_interrupted)

    async def _write_batches(
        self, transaction: Transaction, by_partition: dict[TopicPartition, list[int]], *, is_interrupted: bool
    ) -> None:
        async with asyncio.TaskGroup() as tasks:
            writes = [
                tasks.create_task(self._write_to(transaction, partition, numbers), name=f"{self.name}-{partition}")
                for partition, numbers in by_partition.items()
            ]
            if is_interrupted:
                await asyncio.sleep(self.rng.uniform(*INTERRUPTED_AFTER_S))
                # The next sequences are unknown.
                self._needs_new_epoch = self.generation is V1
                for write in writes:
                    write.cancel()
        for write in writes:
            if not write.cancelled() and (code := write.result()) is not None:
                self._fail("Produce", code)

    async def _add(self, partitions: list[TopicPartition]) -> str | None:
        by_topic: dict[str, list[int]] = {}
        for topic, index in partitions:
            by_topic.setdefault(topic, []).append(index)
        request = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self.application,
            v3_and_below_producer_id=self._pair.producer_id,
            v3_and_below_producer_epoch=self._pair.producer_epoch,
            v3_and_below_topics=[
                AddPartitionsToTxnTopic(name=topic, partitions=indexes) for topic, indexes in by_topic.items()
            ],
        )
        response = await self._ask(CoordinatorType.TRANSACTION, request, ADD_PARTITIONS_VERSION)
        codes = {
            each.partition_error_code
            for topic in response.results_by_topic_v3_and_below
            for each in topic.results_by_partition
        } - {ErrorCode.NONE, ErrorCode.OPERATION_NOT_ATTEMPTED}
        return self._check(request, min(codes, default=ErrorCode.NONE), CoordinatorType.TRANSACTION)

    async def _write_to(
        self, transaction: Transaction, partition: TopicPartition, numbers: list[int]
    ) -> ErrorCode | None:
        """Write one batch. Returns the error if the producer cannot continue."""
        records, send = self._new_batch(transaction, partition, numbers)
        fatal: list[ErrorCode] = []
        await self.retry(
            f"to write {send.values[0]!r} to {partition}", lambda: self._try_to_write(partition, records, send, fatal)
        )
        return fatal[0] if fatal else None

    def _new_batch(self, transaction: Transaction, partition: TopicPartition, numbers: list[int]) -> tuple[bytes, Send]:
        values = tuple(f"{transaction.label} input {number} ".encode() for number in numbers)
        sequence = self._next_sequences.get(partition, 0)
        self._next_sequences[partition] = sequence + len(values)
        records = build_batch(
            [self.new_record(offset, value) for offset, value in enumerate(values)],
            producer_id=self._pair.producer_id,
            producer_epoch=self._pair.producer_epoch,
            base_sequence=sequence,
            transactional=True,
        )
        send = self.history.begin_send(self.name, partition, values)
        transaction.sends.append(send)
        return records, send

    def new_record(self, offset: int, value: bytes) -> Record:
        """Each record has a key of its own, because the topic may be compacted."""
        return Record(offset, TIMESTAMP_MS, value, value, [])

    async def _try_to_write(
        self, partition: TopicPartition, records: bytes, send: Send, fatal: list[ErrorCode]
    ) -> str | None:
        await self.wait_for_leader(partition)
        try:
            answer = await self.response_to(await self.send(partition, records))
        except Disconnected:
            self.forget_leader(partition)
            raise
        return self._learn(answer, send, fatal)

    def _learn(self, answer: PartitionProduceResponse, send: Send, fatal: list[ErrorCode]) -> str | None:
        """Returns the reason for a retry, if the batch needs one."""
        code = ErrorCode(answer.error_code)
        if code in (ErrorCode.NONE, ErrorCode.DUPLICATE_SEQUENCE_NUMBER):
            self.history.end_send(send, Outcome.ACKNOWLEDGED, answer.base_offset if code is ErrorCode.NONE else -1)
            return None
        if code in FATAL_FOR_PRODUCE:
            self.history.end_send(send, Outcome.UNKNOWN)
            fatal.append(code)
            return None
        self.history.add_error(self.name, send.partition, code)
        self.forget_leader(send.partition)
        return code.name

    # --- offsets, and the end of a transaction ---

    async def _commit_offset(self, transaction: Transaction) -> None:
        if self.generation is V1:
            await self.retry(f"to add offsets to a transaction of {self.application}", self._add_offsets)
        await self.retry(f"to write offsets of {self.application}", lambda: self._write_offset(transaction))

    async def _add_offsets(self) -> str | None:
        request = AddOffsetsToTxnRequest(
            transactional_id=self.application,
            producer_id=self._pair.producer_id,
            producer_epoch=self._pair.producer_epoch,
            group_id=self.application,
        )
        response = await self._ask(CoordinatorType.TRANSACTION, request, ADD_OFFSETS_VERSION)
        return self._check(request, response.error_code, CoordinatorType.TRANSACTION)

    async def _write_offset(self, transaction: Transaction) -> str | None:
        topic, index = self.partitions[0]
        offset = TxnOffsetCommitRequestPartition(
            partition_index=index, committed_offset=transaction.inputs.stop, committed_metadata=transaction.label
        )
        request = TxnOffsetCommitRequest(
            transactional_id=self.application,
            group_id=self.application,
            producer_id=self._pair.producer_id,
            producer_epoch=self._pair.producer_epoch,
            topics=[TxnOffsetCommitRequestTopic(name=topic, partitions=[offset])],
        )
        response = await self._ask(CoordinatorType.GROUP, request, self.generation.txn_offset_commit_version)
        [answer] = response.topics[0].partitions
        return self._check(request, answer.error_code, CoordinatorType.GROUP)

    async def _end(self, transaction: Transaction) -> str | None:
        assert transaction.is_committed is not None
        request = EndTxnRequest(
            transactional_id=self.application,
            producer_id=self._pair.producer_id,
            producer_epoch=self._pair.producer_epoch,
            committed=transaction.is_committed,
        )
        began = self.history.moment()
        response = await self._ask(CoordinatorType.TRANSACTION, request, self.generation.end_txn_version)
        why = self._check(request, response.error_code, CoordinatorType.TRANSACTION)
        if why is None and self.generation is V2:
            self._pair = ProducerPair(response.producer_id, response.producer_epoch)
            self._next_sequences = {}
            self.history.producer_starts.append(
                ProducerStart(self.name, self.application, began, self._pair, self.history.moment())
            )
        return why

    # --- requests ---

    async def _ask(self, coordinator: CoordinatorType, request: Any, version: int) -> Any:
        """Raises Disconnected. With V1, the next transaction then needs a new epoch if the request may still arrive."""
        connection = await self.coordinator_of(coordinator, self.application)
        try:
            return await connection.call(request, version=version, within_s=REQUEST_TIMEOUT_S)
        except Disconnected as error:
            self.forget_coordinator(coordinator, self.application)
            if self.generation is V1 and not isinstance(error, NeverSent):
                self._needs_new_epoch = True
            raise

    def _check(self, request: Any, error_code: int, coordinator: CoordinatorType) -> str | None:
        """Returns None for success and the reason for a retry otherwise. Raises ProducerFailed."""
        code = ErrorCode(error_code)
        if code is ErrorCode.NONE:
            return None
        if code not in RETRIABLE:
            self._fail(type(request).__name__.removesuffix("Request"), code)
        if code is not ErrorCode.CONCURRENT_TRANSACTIONS:
            self.forget_coordinator(coordinator, self.application)
        return code.name

    def _fail(self, request: str, code: ErrorCode) -> None:
        self.history.producer_failures.append(
            ProducerFailure(
                client=self.name,
                transactional_id=self.application,
                pair=self._pair,
                request=request,
                code=code,
                began=self._began,
                timeout_s=self.timeout_ms / 1000,
                at=self.history.moment(),
            )
        )
        self._needs_new_epoch = True
        raise ProducerFailed
