"""Public interface of the transaction coordinator: one method for each API, and callbacks for metadata changes.

A method with a `reply` calls it with its result or a KafkaError. The others raise the error. `shard.py` has the rules,
also those that no request begins: it aborts transactions that take too long, and deletes unused ids.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple, TypeVar

from millstream.broker.config import BrokerConfig
from millstream.broker.coordination import (
    CoordinatorPartition,
    CoordinatorRuntime,
    DataNeeded,
    Reply,
    TransactionalProducer,
    partition_for,
)
from millstream.broker.event_loop.slices import Slices
from millstream.broker.metadata import TRANSACTION_STATE, TRANSACTION_VERSION, MetadataPublisher, finalized
from millstream.broker.platform.clock import ExpiryClock
from millstream.broker.text.patterns import name_matcher
from millstream.broker.transactions.limits import TransactionLimits
from millstream.broker.transactions.marker_writer import MarkerWriter
from millstream.broker.transactions.markers import MarkerSender, SendToBroker
from millstream.broker.transactions.records import TransactionRecord
from millstream.broker.transactions.shard import (
    SPACE_NEEDED,
    PreparedTransaction,
    TransactionDecision,
    TransactionShard,
)
from millstream.broker.transactions.transaction import NO_PRODUCER_EPOCH, NO_PRODUCER_ID, Transaction
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.transactions import InitProducerIdRequest

# How long clients wait for the commit of the coordinator's records, as in Kafka.
COMMIT_TIMEOUT_MS = 5_000

T = TypeVar("T")
Rule = Callable[["_Obtained", TransactionShard, TransactionDecision, Reply[T | DataNeeded]], None]


@dataclass(frozen=True, slots=True)
class DescribedTransaction:
    """A transaction as DescribeTransactions shows it.

    `partitions` are those of the open transaction, or those that have no marker yet."""

    transaction: Transaction
    partitions: frozenset[TopicPartition]


class _Obtained(NamedTuple):
    """What a rule has asked for with `DataNeeded`."""

    producer_id: int | None = None
    has_space: bool = False


class TransactionCoordinator:
    """Coordinates the transactions of this node. Implements `coordination.Coordinator` for `__transaction_state`.

    `partition_count_of` returns the number of partitions of a topic, or None if it does not exist. `send_markers` sends
    transaction markers to another broker."""

    topic = TRANSACTION_STATE

    def __init__(
        self,
        config: BrokerConfig,
        *,
        clock: ExpiryClock,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
        partition_count_of: Callable[[str], int | None],
        next_producer_id: Callable[[], Awaitable[int]],
        publisher: MetadataPublisher,
        send_markers: SendToBroker,
        marker_writer: MarkerWriter,
    ) -> None:
        self._config = config
        self._clock = clock
        self._partition_count_of = partition_count_of
        self._next_producer_id = next_producer_id
        self._publisher = publisher
        self.marker_writer = marker_writer
        self._markers = MarkerSender(
            node_id=config.node_id,
            publisher=publisher,
            send=send_markers,
            writer=marker_writer,
            on_written=self._markers_written,
            loop=loop,
        )
        self._runtime: CoordinatorRuntime[TransactionShard, TransactionRecord] = CoordinatorRuntime(
            self._new_shard, clock=clock, loop=loop, slices=slices, commit_timeout_ms=COMMIT_TIMEOUT_MS
        )
        self._limits = TransactionLimits(config, clock, self._runtime.shards)
        self.reply_of = self._runtime.reply_of

    def _new_shard(self, index: int, leader_epoch: int) -> TransactionShard:
        return TransactionShard(
            self._config,
            index,
            leader_epoch,
            limits=self._limits,
            transaction_version=lambda: finalized(self._publisher.image)[TRANSACTION_VERSION],
            send_markers=partial(self._markers.begin, index),
            clock=self._clock,
        )

    # --- metadata changes --------------------------------------------------------------------------------------

    def on_elected(self, partition: CoordinatorPartition, leader_epoch: int) -> None:
        self._runtime.elect(partition, leader_epoch)

    def on_resigned(self, index: int) -> None:
        self._runtime.resign(index)
        self._markers.cancel(index)

    def on_topics_deleted(self, topics: Mapping[str, bytes]) -> None:
        """Does nothing: `MarkerSender` skips deleted partitions when it sends the markers."""

    def close(self) -> None:
        self._runtime.close()
        self._markers.close()

    def partition_of(self, transactional_id: str) -> int:
        """The partition of `__transaction_state` whose leader coordinates the transactional id."""
        count = self._partition_count_of(self.topic) or self._config.transaction_state_log_num_partitions
        return partition_for(transactional_id, count)

    # --- requests of producers -----------------------------------------------------------------------------------

    async def init_producer(self, request: InitProducerIdRequest) -> TransactionalProducer:
        """InitProducerId: fence earlier producers with this transactional id. Returns producer id and epoch."""
        transactional_id, timeout_ms = request.transactional_id, request.transaction_timeout_ms
        assert transactional_id is not None, "producers without a transactional id do not need a coordinator"
        if not transactional_id:
            raise KafkaError(ErrorCode.INVALID_REQUEST, "the transactional id is empty")
        self._limits.check_timeout(timeout_ms)
        expected = None
        if request.producer_id != NO_PRODUCER_ID or request.producer_epoch != NO_PRODUCER_EPOCH:
            if NO_PRODUCER_ID in (request.producer_id, request.producer_epoch):
                raise KafkaError(ErrorCode.INVALID_REQUEST, "a producer id needs an epoch, and an epoch needs an id")
            expected = TransactionalProducer(request.producer_id, request.producer_epoch)

        def rule(
            obtained: _Obtained,
            shard: TransactionShard,
            decision: TransactionDecision,
            to: Reply[TransactionalProducer | DataNeeded],
        ) -> None:
            shard.init_producer(
                transactional_id, timeout_ms, expected, obtained.producer_id, obtained.has_space, decision, to
            )

        producer: TransactionalProducer = await self.reply_of(partial(self._submit, transactional_id, rule))
        return producer

    def add_partitions(
        self,
        transactional_id: str,
        producer: TransactionalProducer,
        partitions: Collection[TopicPartition],
        reply: Reply[None],
        *,
        client_version: int,
        may_wait: bool = True,
    ) -> None:
        """AddPartitionsToTxn and AddOffsetsToTxn. Begins a transaction if none is open.

        If the previous transaction still lacks markers, this waits for them, up to NEXT_TRANSACTION_WAIT_MS. Without
        `may_wait`, it replies with CONCURRENT_TRANSACTIONS immediately."""

        def rule(_: _Obtained, shard: TransactionShard, decision: TransactionDecision, to: Reply[None]) -> None:
            shard.add_partitions(transactional_id, producer, partitions, client_version, may_wait, decision, to)

        self._submit(transactional_id, rule, reply)

    def verify_partitions(
        self,
        transactional_id: str,
        producer: TransactionalProducer,
        partitions: Collection[TopicPartition],
        reply: Reply[Mapping[TopicPartition, ErrorCode]],
    ) -> None:
        """Whether partitions belong to the open transaction: NONE or TRANSACTION_ABORTABLE for each (KIP-890)."""

        def rule(
            _: _Obtained,
            shard: TransactionShard,
            decision: TransactionDecision,
            to: Reply[Mapping[TopicPartition, ErrorCode]],
        ) -> None:
            shard.verify_partitions(transactional_id, producer, partitions, decision, to)

        self._submit(transactional_id, rule, reply)

    def open_partitions(self, transactional_id: str, producer: TransactionalProducer) -> Collection[TopicPartition]:
        """The partitions of the producer's open transaction. Empty unless this node has committed state for it."""
        shard = self._runtime.committed_shard(self.partition_of(transactional_id))
        return () if shard is None else shard.open_partitions(transactional_id, producer)

    def end(self, transactional_id: str, producer: TransactionalProducer, committed: bool, reply: Reply[None]) -> None:
        """EndTxn: commit or abort. Replies when the decision is committed, while markers are still being written."""

        def rule(_: _Obtained, shard: TransactionShard, decision: TransactionDecision, to: Reply[None]) -> None:
            shard.end(transactional_id, producer, committed, decision, to)

        self._submit(transactional_id, rule, reply)

    def end_and_bump(
        self,
        transactional_id: str,
        producer: TransactionalProducer,
        committed: bool,
        reply: Reply[TransactionalProducer],
    ) -> None:
        """EndTxn of V2 clients. Replies with the producer id and epoch for the next transaction."""

        def rule(
            obtained: _Obtained,
            shard: TransactionShard,
            decision: TransactionDecision,
            to: Reply[TransactionalProducer | DataNeeded],
        ) -> None:
            shard.end_and_bump(transactional_id, producer, committed, obtained.producer_id, decision, to)

        self._submit(transactional_id, rule, reply)

    def _submit(self, transactional_id: str, rule: Rule[T], reply: Reply[T]) -> None:
        """Run a rule. If it replies that it needs a producer id or space for its id, get that and run it again."""

        async def obtain(obtained: _Obtained, needed: DataNeeded) -> _Obtained:
            if needed is SPACE_NEEDED:
                await self._make_space(transactional_id)
                return obtained._replace(has_space=True)
            return obtained._replace(producer_id=await self._next_producer_id())

        if transactional_id:
            self._runtime.submit_with(self.partition_of(transactional_id), _Obtained(), rule, obtain, reply)
        else:
            reply(KafkaError(ErrorCode.INVALID_REQUEST, "the transactional id is empty"))

    async def _make_space(self, transactional_id: str) -> None:
        """Forget the oldest idle id for a new one. Raises KafkaError if there is none."""
        if self._limits.is_full and not await self._forget_oldest_idle_id():
            raise self._limits.refusal_of(transactional_id)
        # A failover or concurrent requests can take a broker above the limit. It returns there by forgetting two ids.
        if self._limits.is_full:
            await self._forget_oldest_idle_id()

    async def _forget_oldest_idle_id(self) -> bool:
        if (found := self._limits.oldest_idle_id()) is None:
            return False
        index, oldest = found
        # Without a pause before the rule, because the producer of this id could begin a transaction.
        forgotten: asyncio.Future[KafkaError | None] = self._runtime.ask_nowait(
            index, lambda shard, decision, reply: shard.forget(oldest, decision, reply)
        )
        if (error := await forgotten) is not None:
            raise KafkaError(ErrorCode.COORDINATOR_NOT_AVAILABLE, f"cannot forget an idle transactional id: {error}")
        self._limits.report_forgotten(oldest)
        return True

    def _markers_written(self, index: int, prepared: PreparedTransaction) -> None:
        self._runtime.run_on(index, lambda shard, decision: shard.markers_written(prepared, decision))

    # --- administration ------------------------------------------------------------------------------------------

    async def describe(self, transactional_id: str) -> DescribedTransaction:
        """The state of a transactional id. Raises TRANSACTIONAL_ID_NOT_FOUND for an unknown id."""

        def rule(
            _: _Obtained, shard: TransactionShard, decision: TransactionDecision, to: Reply[Transaction | None]
        ) -> None:
            shard.describe(transactional_id, decision, to)

        transaction: Transaction | None = await self.reply_of(partial(self._submit, transactional_id, rule))
        if transaction is None:
            raise KafkaError(ErrorCode.TRANSACTIONAL_ID_NOT_FOUND, f"no transactional id {transactional_id!r}")
        missing = self._markers.missing(self.partition_of(transactional_id), transactional_id)
        return DescribedTransaction(transaction, transaction.partitions if missing is None else missing)

    def list(
        self, *, states: Collection[str], producer_ids: Collection[int], longer_than_ms: int, pattern: str
    ) -> Iterator[tuple[str, Transaction] | None]:
        """Yields one item for each transactional id of this node: (id, state) if it matches all filters, else None.

        An empty filter and a negative duration match everything. Raises COORDINATOR_LOAD_IN_PROGRESS while a partition
        is loading, and INVALID_REGULAR_EXPRESSION."""
        if self._runtime.is_loading:
            raise KafkaError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, "the coordinator is loading its transactions")
        matches_pattern = name_matcher(pattern) if pattern else None
        now_ms = self._clock.now_ms()
        for shard in self._runtime.shards():
            for transactional_id, transaction in tuple(shard.transactions.items()):
                matches = (
                    (not states or transaction.state.kafka_name in states)
                    and (not producer_ids or transaction.producer_id in producer_ids)
                    and (longer_than_ms < 0 or now_ms - transaction.start_ms > longer_than_ms)
                    and (matches_pattern is None or matches_pattern(transactional_id))
                )
                yield (transactional_id, transaction) if matches else None
