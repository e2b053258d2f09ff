"""The transactional ids of one `__transaction_state` partition, and the handlers ("rules") of their requests."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import partial
from typing import TypeAlias

from msgspec.structs import replace

from millstream.broker.config import BrokerConfig
from millstream.broker.coordination import DataNeeded, Decision, Reply, TimerKey, TransactionalProducer
from millstream.broker.platform.clock import ExpiryClock
from millstream.broker.transactions import transaction as rules
from millstream.broker.transactions.limits import TransactionLimits
from millstream.broker.transactions.records import TransactionRecord, decode_record, encode_record
from millstream.broker.transactions.transaction import Transaction, TransactionState
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import ControlType

TransactionDecision: TypeAlias = Decision[TransactionRecord]
# Internal reply to InitProducerId and EndTxn: the caller must get a new producer id from the controller, and call the
# same method again with it.
PRODUCER_ID_NEEDED = DataNeeded()
# Internal reply to InitProducerId: the caller must forget an idle transactional id, and call again with `has_space`.
SPACE_NEEDED = DataNeeded()
_COMPLETE = (TransactionState.COMPLETE_COMMIT, TransactionState.COMPLETE_ABORT)
_EXPIRATION_TIMER: TimerKey = ("expiration",)
_TIMEOUT = "timeout"
_COMPLETION = "completion"
_NEXT = "next"
# Pause before the coordinator retries a failed append that no client would retry, such as the abort after a timeout.
APPEND_RETRY_MS = 1000
# How long the first request of a new transaction may wait for the markers of the producer's previous transaction. The
# markers usually take a few milliseconds. Waiting is faster than an error, after which librdkafka and Java pause for 20
# ms.
NEXT_TRANSACTION_WAIT_MS = 100


@dataclass(frozen=True, slots=True)
class PreparedTransaction:
    """A transaction whose outcome (commit or abort) is committed to the log. Each of its partitions needs a marker."""

    transactional_id: str
    transaction: Transaction
    coordinator_epoch: int


class TransactionShard:
    """The transactional ids that one partition of `__transaction_state` stores.

    `coordinator_epoch` is the leader epoch of the partition. `transaction_version` returns the present level of the
    feature transaction.version. `limits` are the broker's limits for transactions. `clock` decides when ids expire.

    `send_markers` is called once a transaction's outcome is committed to the log, and again after a failover."""

    def __init__(
        self,
        config: BrokerConfig,
        index: int,
        coordinator_epoch: int,
        *,
        limits: TransactionLimits,
        transaction_version: Callable[[], int],
        send_markers: Callable[[PreparedTransaction], None],
        clock: ExpiryClock,
    ) -> None:
        self.index = index
        self.transactions: dict[str, Transaction] = {}
        self.open_partition_count = 0
        self.complete: dict[str, Transaction] = {}
        self.empty: dict[str, Transaction] = {}
        self._limits = limits
        self._config = config
        self._coordinator_epoch = coordinator_epoch
        self._transaction_version = transaction_version
        self._send_markers = send_markers
        self._clock = clock
        # Requests that begin the next transaction, by transactional id. They wait until the previous one is complete.
        self._waiting: dict[str, list[tuple[Callable[[TransactionDecision], None], Reply[None]]]] = {}

    # --- records -------------------------------------------------------------------------------------------------

    def encode(self, record: TransactionRecord) -> tuple[bytes, bytes | None]:
        return encode_record(record, self._transaction_version())

    def decode(self, key: bytes, value: bytes | None) -> TransactionRecord | None:
        return decode_record(key, value)

    def base_key(self, key: bytes) -> bytes | None:
        return None

    def replay(self, record: TransactionRecord, offset: int, producer: TransactionalProducer) -> None:
        before = self.transactions.get(record.transactional_id)
        self.open_partition_count -= 0 if before is None else len(before.partitions)
        self.complete.pop(record.transactional_id, None)
        self.empty.pop(record.transactional_id, None)
        if record.transaction is None:
            self.transactions.pop(record.transactional_id, None)
        else:
            self.transactions[record.transactional_id] = record.transaction
            self.open_partition_count += len(record.transaction.partitions)
            if record.transaction.state in _COMPLETE:
                self.complete[record.transactional_id] = record.transaction
            elif record.transaction.state is TransactionState.EMPTY:
                self.empty[record.transactional_id] = record.transaction

    def replay_marker(self, producer: TransactionalProducer, control_type: ControlType) -> None:
        """Does nothing: the coordinator's own records do not belong to transactions."""

    # --- time ----------------------------------------------------------------------------------------------------

    def loaded(self, decision: TransactionDecision) -> None:
        """Continue the work of the previous coordinator: timeouts, and markers that it may not have sent."""
        decision.schedule(_EXPIRATION_TIMER, self._expiration_interval_ms)
        prepared = []
        for transactional_id, transaction in self.transactions.items():
            if transaction.state is TransactionState.ONGOING:
                # The deadline is further away than the timeout if this clock is behind the one that set it.
                left_ms = min(transaction.deadline_ms - decision.now_ms, transaction.timeout_ms)
                decision.schedule((_TIMEOUT, transactional_id), max(left_ms, 0))
            elif transaction.state.is_prepared:
                prepared.append(PreparedTransaction(transactional_id, transaction, self._coordinator_epoch))

        # Sending the markers at once is safe: the outcomes of these transactions are final, because the coordinator
        # loads only committed records.
        for each in prepared:
            self._send_markers(each)

    def expire(self, key: TimerKey, decision: TransactionDecision) -> None:
        if key == _EXPIRATION_TIMER:
            decision.schedule(key, self._expiration_interval_ms)
            self._delete_expired_ids(decision)
            return
        kind, transactional_id = key
        if kind == _NEXT:
            for _, reply in self._waiting.pop(transactional_id, ()):
                decision.reply(reply, rules.concurrent_transactions())
            return
        transaction = self.transactions.get(transactional_id)
        if transaction is None:
            return
        if kind == _COMPLETION:
            self._complete(transactional_id, transaction, decision)
        elif transaction.state is TransactionState.ONGOING:
            # The open transaction has timed out. This cannot be an earlier transaction's timer, because a transactional
            # id has only one timeout timer, and each new transaction sets it again.
            self._fence(transactional_id, transaction, decision)
            self._retry_if_refused(key, decision)

    @property
    def _expiration_interval_ms(self) -> int:
        return self._config.transaction_remove_expired_transaction_cleanup_interval_ms

    def _delete_expired_ids(self, decision: TransactionDecision) -> None:
        decision.may_be_split = True
        now_ms, expiration_ms = self._clock.expiry_ms(), self._config.transactional_id_expiration_ms
        for transactional_id, transaction in self.transactions.items():
            if rules.is_expired(transaction, now_ms, expiration_ms, self._clock.dated_by_node):
                self._delete(transactional_id, decision)

    @staticmethod
    def _delete(transactional_id: str, decision: TransactionDecision) -> None:
        decision.records.append(TransactionRecord(transactional_id, None))
        decision.cancel((_TIMEOUT, transactional_id))  # of its last transaction, which is complete

    def forget(self, transactional_id: str, decision: TransactionDecision, reply: Reply[None]) -> None:
        """Delete an idle id before it expires."""
        assert transactional_id in self.complete or transactional_id in self.empty, "its transaction would never end"
        self._delete(transactional_id, decision)
        decision.reply(reply, None)

    # --- requests of producers -----------------------------------------------------------------------------------

    def init_producer(
        self,
        transactional_id: str,
        timeout_ms: int,
        expected: TransactionalProducer | None,
        new_producer_id: int | None,
        has_space: bool,
        decision: TransactionDecision,
        reply: Reply[TransactionalProducer | DataNeeded],
    ) -> None:
        """Handle InitProducerId.

        Responds with producer id and epoch, with PRODUCER_ID_NEEDED if `new_producer_id` is None and needed, or with
        SPACE_NEEDED."""
        transaction = self.transactions.get(transactional_id)
        if transaction is None:
            if not has_space and self._limits.is_full:
                decision.reply(reply, SPACE_NEEDED)
                return
        else:
            rules.check_init(transaction, expected)
            if transaction.state is TransactionState.ONGOING:
                self._fence(transactional_id, transaction, decision)
                decision.reply(reply, rules.concurrent_transactions())
                return
            present = TransactionalProducer(transaction.producer_id, transaction.producer_epoch)
            if expected not in (None, present) and present.producer_epoch <= rules.PRODUCER_EPOCH_MAX:
                # A retry: the producer did not receive the response to its previous request.
                self._change(transactional_id, rules.begin_again(transaction, timeout_ms, decision.now_ms), decision)
                decision.reply(reply, present)
                return
        if transaction is not None and not transaction.needs_new_producer_id:
            following = rules.bump_epoch(transaction, timeout_ms, decision.now_ms, keep_last=expected is not None)
        elif new_producer_id is None:
            decision.reply(reply, PRODUCER_ID_NEEDED)
            return
        else:
            following = rules.new_producer_id(
                transaction, new_producer_id, timeout_ms, decision.now_ms, keep_last=expected is not None
            )
        self._change(transactional_id, following, decision)
        decision.reply(reply, TransactionalProducer(following.producer_id, following.producer_epoch))

    def add_partitions(
        self,
        transactional_id: str,
        producer: TransactionalProducer,
        partitions: Collection[TopicPartition],
        client_version: int,
        may_wait: bool,
        decision: TransactionDecision,
        reply: Reply[None],
    ) -> None:
        before = self.transactions.get(transactional_id)
        if before is not None and before.state.is_prepared and may_wait:
            again = partial(
                self.add_partitions, transactional_id, producer, partitions, client_version, may_wait, reply=reply
            )
            self._wait_for_completion(transactional_id, again, decision, reply)
            return
        after = rules.add_partitions(before, *producer, partitions, decision.now_ms, client_version=client_version)
        refusal: KafkaError | None = None
        if after is not None:
            is_open = before is not None and before.state is TransactionState.ONGOING
            refusal = self._limits.check_partitions(transactional_id, before, after)
            if refusal is not None:
                if is_open or refusal.code is ErrorCode.CONCURRENT_TRANSACTIONS:
                    raise refusal
                # Begin the transaction anyway, without partitions. The client aborts after the refusal, and librdkafka
                # fails if there is nothing to abort.
                after = replace(after, partitions=frozenset())
            self._change(transactional_id, after, decision)
            if not is_open:
                decision.schedule((_TIMEOUT, transactional_id), after.timeout_ms)
        decision.reply(reply, refusal)

    def verify_partitions(
        self,
        transactional_id: str,
        producer: TransactionalProducer,
        partitions: Collection[TopicPartition],
        decision: TransactionDecision,
        reply: Reply[Mapping[TopicPartition, ErrorCode]],
    ) -> None:
        """Check that partitions belong to the open transaction. Responds with an error code for each."""
        decision.reply(reply, rules.verify_partitions(self.transactions.get(transactional_id), *producer, partitions))

    def open_partitions(self, transactional_id: str, producer: TransactionalProducer) -> Collection[TopicPartition]:
        """The partitions that `verify_partitions` would accept."""
        transaction = self.transactions.get(transactional_id)
        if transaction is None or transaction.state is not TransactionState.ONGOING:
            return ()
        return transaction.partitions if producer == (transaction.producer_id, transaction.producer_epoch) else ()

    def end(
        self,
        transactional_id: str,
        producer: TransactionalProducer,
        committed: bool,
        decision: TransactionDecision,
        reply: Reply[None],
    ) -> None:
        """The rule for EndTxn of V1 clients. Responds when the decision is committed. The markers follow."""
        prepared = rules.end(
            self.transactions.get(transactional_id), *producer, committed=committed, now_ms=decision.now_ms
        )
        if prepared is not None:
            self._prepare(transactional_id, prepared, decision)
        decision.reply(reply, None)

    def end_and_bump(
        self,
        transactional_id: str,
        producer: TransactionalProducer,
        committed: bool,
        new_producer_id: int | None,
        decision: TransactionDecision,
        reply: Reply[TransactionalProducer | DataNeeded],
    ) -> None:
        """As `end`, for V2 clients. Responds with producer id and epoch for the next transaction.

        Responds with PRODUCER_ID_NEEDED if `new_producer_id` is None and needed."""
        before = self.transactions.get(transactional_id)
        after = rules.end_and_bump(
            before, *producer, committed=committed, new_producer_id=new_producer_id, now_ms=decision.now_ms
        )
        if after is None:
            assert before is not None, "only an earlier transaction can be ended again"
            decision.reply(reply, TransactionalProducer(*before.next_producer))
            return
        if after.producer_epoch > rules.PRODUCER_EPOCH_MAX and new_producer_id is None:
            decision.reply(reply, PRODUCER_ID_NEEDED)
            return
        if after.state.is_prepared:
            self._prepare(transactional_id, after, decision)
        else:
            self._change(transactional_id, after, decision)
        decision.reply(reply, TransactionalProducer(*after.next_producer))

    # --- administration ------------------------------------------------------------------------------------------

    def describe(self, transactional_id: str, decision: TransactionDecision, reply: Reply[Transaction | None]) -> None:
        decision.reply(reply, self.transactions.get(transactional_id))

    # --- the end of a transaction --------------------------------------------------------------------------------

    def markers_written(self, prepared: PreparedTransaction, decision: TransactionDecision) -> None:
        """Complete a transaction, because every partition of it has its marker."""
        transaction = self.transactions.get(prepared.transactional_id)
        # The transaction may be complete already, if markers sent in an earlier coordinator epoch finished first.
        if transaction == prepared.transaction:
            self._complete(prepared.transactional_id, transaction, decision)

    def _complete(self, transactional_id: str, transaction: Transaction, decision: TransactionDecision) -> None:
        self._change(transactional_id, rules.complete(transaction, decision.now_ms), decision)
        self._retry_if_refused((_COMPLETION, transactional_id), decision)
        if transactional_id in self._waiting:
            # Begin the producer's next transaction right after the completion record is appended, so that one disk sync
            # covers both records.
            decision.then = partial(self._begin_next, transactional_id)

    def _wait_for_completion(
        self,
        transactional_id: str,
        again: Callable[[TransactionDecision], None],
        decision: TransactionDecision,
        reply: Reply[None],
    ) -> None:
        if transactional_id not in self._waiting:
            self._waiting[transactional_id] = []
            decision.schedule((_NEXT, transactional_id), NEXT_TRANSACTION_WAIT_MS)
        self._waiting[transactional_id].append((again, reply))

    def _begin_next(self, transactional_id: str, decision: TransactionDecision) -> None:
        """Run the oldest request that waited for the previous transaction to complete.

        The remaining requests run one by one afterwards, because each must see the records that earlier ones wrote."""
        waiting = self._waiting[transactional_id]
        again, reply = waiting.pop(0)
        if waiting:
            decision.then = partial(self._begin_next, transactional_id)
        else:
            del self._waiting[transactional_id]
            decision.cancel((_NEXT, transactional_id))
        try:
            again(decision)
        except KafkaError as error:
            decision.reply(reply, error.with_traceback(None))

    @staticmethod
    def _retry_if_refused(key: TimerKey, decision: TransactionDecision) -> None:
        decision.refused = lambda retry, _: retry.schedule(key, APPEND_RETRY_MS)

    def _fence(self, transactional_id: str, transaction: Transaction, decision: TransactionDecision) -> None:
        fenced = rules.fence(transaction, decision.now_ms, transaction_version=self._transaction_version())
        self._prepare(transactional_id, fenced, decision)

    def _prepare(self, transactional_id: str, prepared: Transaction, decision: TransactionDecision) -> None:
        assert prepared.state.is_prepared, prepared
        self._change(transactional_id, prepared, decision)
        # Send the markers only after the decision is committed. Until then, a failover could undo it.
        decided = PreparedTransaction(transactional_id, prepared, self._coordinator_epoch)
        decision.committed = lambda _: self._send_markers(decided)

    def _change(self, transactional_id: str, transaction: Transaction, decision: TransactionDecision) -> None:
        decision.records.append(TransactionRecord(transactional_id, transaction))
