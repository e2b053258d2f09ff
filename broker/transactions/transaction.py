"""The state of one transactional id, and its rules (KIP-98, KIP-360, KIP-588, KIP-890).

              ┌──────────────────────────── InitProducerId ◄───────────────────────────┐
              ▼                                                                        │
    (none) ─► EMPTY ─► ONGOING ─┬─► PREPARE_COMMIT ─► COMPLETE_COMMIT ─┬─► ONGOING …   │
                                └─► PREPARE_ABORT  ─► COMPLETE_ABORT ──┴───────────────┘

A Prepare state is the decision. It is committed to the log before the first marker is sent, and it never changes again.
The Complete state follows when every partition of the transaction has its marker.

The coordinator aborts a transaction that is open for longer than the producer's `transaction.timeout.ms` (`fence`).

There are two generations of clients, and the version of each request says which rules apply:

| | V1 | V2 (KIP-890, part 2) |
|---|---|---|
| a partition is added by | AddPartitionsToTxn, AddOffsetsToTxn | the first Produce v12 or TxnOffsetCommit v5 |
| EndTxn | up to v4, keeps the producer epoch | v5, returns the epoch for the next transaction |
| a delayed request of an earlier transaction | may reach the next one | is refused, because its epoch is old |

Rules are pure: they get the present state and return the next one, or raise KafkaError.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import IntEnum

from msgspec import Struct
from msgspec.structs import replace

from millstream.broker.platform.clock import Dated, as_written
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError

NO_PRODUCER_ID = -1
NO_PRODUCER_EPOCH = -1
# The last epoch that a producer gets. The next one only occurs in markers, and fences the producer.
PRODUCER_EPOCH_MAX = 0x7FFE

# The two generations of transactional clients. Their numbers are those in Kafka's records, and also the levels of the
# feature transaction.version. Level 1 has no name here, because it only changes the format of records.
V1, V2 = 0, 2


class TransactionState(IntEnum):
    """The state of a transaction. The numbers are those of Kafka's records."""

    EMPTY = 0
    ONGOING = 1
    PREPARE_COMMIT = 2
    PREPARE_ABORT = 3
    COMPLETE_COMMIT = 4
    COMPLETE_ABORT = 5

    @property
    def is_prepared(self) -> bool:
        """Whether the result is decided, and markers are still missing."""
        return self in (TransactionState.PREPARE_COMMIT, TransactionState.PREPARE_ABORT)

    @property
    def kafka_name(self) -> str:
        """The name in DescribeTransactions and ListTransactions."""
        return "".join(word.title() for word in self.name.split("_"))


class Transaction(Struct, frozen=True):
    """The state of one transactional id. `start_ms` is -1 before the first transaction.

    `last_producer_epoch`: the epoch that the producer had before the present one. A request with it may be a retry.
    `previous_producer_id`: the id before the last change of the state.
    `next_producer_id`: replaces the id when the markers are written, because the epochs of the present id are used up.
    `client_version`: V1 or V2, the generation of the client that made the last change."""

    producer_id: int
    producer_epoch: int
    timeout_ms: int
    state: TransactionState = TransactionState.EMPTY
    partitions: frozenset[TopicPartition] = frozenset()
    start_ms: int = -1
    updated_ms: int = -1
    last_producer_epoch: int = NO_PRODUCER_EPOCH
    previous_producer_id: int = NO_PRODUCER_ID
    next_producer_id: int = NO_PRODUCER_ID
    client_version: int = V1

    @property
    def needs_new_producer_id(self) -> bool:
        """Whether the epochs of the current producer id are used up, so that the next epoch needs a new producer id."""
        return self.producer_epoch >= PRODUCER_EPOCH_MAX

    @property
    def next_producer(self) -> tuple[int, int]:
        """Producer id and epoch for the next transaction."""
        if self.next_producer_id != NO_PRODUCER_ID:
            return self.next_producer_id, 0
        return self.producer_id, self.producer_epoch

    @property
    def deadline_ms(self) -> int:
        """The time at which the transaction times out, and is aborted if it is still open."""
        return self.start_ms + self.timeout_ms


# --- InitProducerId ----------------------------------------------------------------------------------------------


def is_retry(transaction: Transaction, expected: tuple[int, int]) -> bool:
    """Whether a request is a retry of the one that last bumped the epoch, because the response was lost.

    `expected` is the producer id and epoch in the request."""
    producer_id, epoch = expected
    same_id = producer_id in (transaction.producer_id, transaction.previous_producer_id)
    return same_id and epoch == transaction.last_producer_epoch != NO_PRODUCER_EPOCH


def check_init(transaction: Transaction, expected: tuple[int, int] | None) -> None:
    """Raise the error of an InitProducerId request. `expected`: the producer's id and epoch, if it has any (KIP-360).

    Unlike Kafka, a fenced producer cannot abort the open transaction of its successor: its epoch is checked first.
    """
    if transaction.state.is_prepared:
        raise concurrent_transactions()
    if expected is None or expected == (transaction.producer_id, transaction.producer_epoch):
        return
    if transaction.state is TransactionState.ONGOING or not is_retry(transaction, expected):
        raise fenced(transaction, *expected)


def new_producer_id(
    transaction: Transaction | None, producer_id: int, timeout_ms: int, now_ms: int, *, keep_last: bool
) -> Transaction:
    """The state with another producer id: for a new transactional id, or after the last epoch of the present one.

    With `keep_last`, the old epoch is remembered, so that a retry of the request is recognised."""
    return Transaction(
        producer_id,
        0,
        timeout_ms,
        updated_ms=now_ms,
        last_producer_epoch=PRODUCER_EPOCH_MAX if keep_last and transaction is not None else NO_PRODUCER_EPOCH,
        previous_producer_id=NO_PRODUCER_ID if transaction is None else transaction.producer_id,
    )


def bump_epoch(transaction: Transaction, timeout_ms: int, now_ms: int, *, keep_last: bool) -> Transaction:
    """The state with the next epoch of the same producer id.

    With `keep_last`, the old epoch is remembered, so that a retry of the request is recognised and gets the same new
    epoch."""
    assert not transaction.needs_new_producer_id, transaction
    return Transaction(
        transaction.producer_id,
        transaction.producer_epoch + 1,
        timeout_ms,
        updated_ms=now_ms,
        last_producer_epoch=transaction.producer_epoch if keep_last else NO_PRODUCER_EPOCH,
        previous_producer_id=transaction.producer_id,
    )


def begin_again(transaction: Transaction, timeout_ms: int, now_ms: int) -> Transaction:
    """The state after a repeated InitProducerId. The producer keeps its epoch, because it has not used it yet."""
    return replace(transaction, timeout_ms=timeout_ms, state=TransactionState.EMPTY, start_ms=-1, updated_ms=now_ms)


# --- open transactions -------------------------------------------------------------------------------------------


def check_producer(transaction: Transaction | None, producer_id: int, producer_epoch: int) -> Transaction:
    """Raise KafkaError unless this is the present producer of the transactional id."""
    if transaction is None or transaction.producer_id != producer_id:
        raise KafkaError(
            ErrorCode.INVALID_PRODUCER_ID_MAPPING, f"producer id {producer_id} does not belong to this transactional id"
        )
    if transaction.producer_epoch != producer_epoch or producer_epoch > PRODUCER_EPOCH_MAX:
        raise fenced(transaction, producer_id, producer_epoch)
    return transaction


def add_partitions(
    transaction: Transaction | None,
    producer_id: int,
    producer_epoch: int,
    partitions: Iterable[TopicPartition],
    now_ms: int,
    *,
    client_version: int,
) -> Transaction | None:
    """Add partitions, and begin a transaction if none is open. Returns None if nothing changes."""
    if transaction is not None and transaction.state.is_prepared:
        raise concurrent_transactions()
    transaction = check_producer(transaction, producer_id, producer_epoch)
    is_open = transaction.state is TransactionState.ONGOING
    added = transaction.partitions.union(partitions) if is_open else frozenset(partitions)
    if is_open and added == transaction.partitions:
        return None
    return replace(
        transaction,
        state=TransactionState.ONGOING,
        partitions=added,
        start_ms=transaction.start_ms if is_open else now_ms,
        updated_ms=now_ms,
        previous_producer_id=transaction.producer_id,
        client_version=client_version,
    )


def verify_partitions(
    transaction: Transaction | None, producer_id: int, producer_epoch: int, partitions: Iterable[TopicPartition]
) -> Mapping[TopicPartition, ErrorCode]:
    """Whether partitions belong to the open transaction (KIP-890): NONE or TRANSACTION_ABORTABLE for each."""
    transaction = check_producer(transaction, producer_id, producer_epoch)
    if transaction.state.is_prepared:
        raise concurrent_transactions()
    known = transaction.partitions if transaction.state is TransactionState.ONGOING else frozenset[TopicPartition]()
    return {each: ErrorCode.NONE if each in known else ErrorCode.TRANSACTION_ABORTABLE for each in partitions}


# --- the end of a transaction ------------------------------------------------------------------------------------


def end(
    transaction: Transaction | None, producer_id: int, producer_epoch: int, *, committed: bool, now_ms: int
) -> Transaction | None:
    """Handle EndTxn of V1 clients. Returns the transaction in the state PREPARE_COMMIT or PREPARE_ABORT.

    Returns None if the transaction already ended this way, because the request is a retry."""
    transaction = check_producer(transaction, producer_id, producer_epoch)
    if transaction.state.is_prepared:
        raise concurrent_transactions()
    if transaction.state is TransactionState.ONGOING:
        return _prepare(transaction, committed=committed, now_ms=now_ms, client_version=V1)
    if transaction.state is _completed(committed):
        return None
    raise _invalid_state(transaction, committed)


def end_and_bump(
    transaction: Transaction | None,
    producer_id: int,
    producer_epoch: int,
    *,
    committed: bool,
    new_producer_id: int | None,
    now_ms: int,
) -> Transaction | None:
    """EndTxn of V2 clients: the decision, and the epoch for the next transaction (`next_producer` of the result).

    Returns None if the transaction already ended this way, because the request is a retry. If the result has an epoch
    above PRODUCER_EPOCH_MAX, `new_producer_id` is required.

    An abort is valid without an open transaction: the producer may not know whether its records began one."""
    if transaction is not None:
        if transaction.state.is_prepared:
            # This check comes before `check_producer`, which would reject a request that already uses
            # `next_producer_id`. That id becomes valid only when the markers are written.
            raise concurrent_transactions()
        if is_retry(transaction, (producer_id, producer_epoch)):
            return _end_again(transaction, producer_id, committed, new_producer_id, now_ms)
    transaction = check_producer(transaction, producer_id, producer_epoch)
    is_open = transaction.state is TransactionState.ONGOING
    if committed and not is_open:
        raise _invalid_state(transaction, committed)
    return replace(
        _prepare(transaction, committed=committed, now_ms=now_ms, client_version=V2),
        producer_epoch=producer_epoch + 1,
        last_producer_epoch=producer_epoch,
        next_producer_id=new_producer_id
        if new_producer_id is not None and transaction.needs_new_producer_id
        else NO_PRODUCER_ID,
        start_ms=transaction.start_ms if is_open else now_ms,
    )


def _end_again(
    transaction: Transaction, producer_id: int, committed: bool, new_producer_id: int | None, now_ms: int
) -> Transaction | None:
    """Handle an EndTxn with the producer's previous epoch: a retry, or a request that arrived after a timeout.

    Returns None if the state need not change."""
    if transaction.state is TransactionState.COMPLETE_COMMIT and not committed:
        raise _invalid_state(transaction, committed)
    if transaction.state is not _completed(committed):
        # KAFKA-20785: a commit after a timeout has aborted the transaction also counts as fenced. Kafka Streams
        # recovers from this error, but not from INVALID_TXN_STATE.
        raise fenced(transaction, producer_id, transaction.last_producer_epoch)
    if transaction.producer_epoch <= PRODUCER_EPOCH_MAX:
        return None
    # The abort after a timeout raised the epoch above PRODUCER_EPOCH_MAX, so the producer needs a new producer id.
    if new_producer_id is None:
        return transaction
    return replace(
        transaction,
        producer_id=new_producer_id,
        producer_epoch=0,
        previous_producer_id=transaction.producer_id,
        updated_ms=now_ms,
    )


def fence(transaction: Transaction, now_ms: int, *, transaction_version: int) -> Transaction:
    """Abort an open transaction, and fence its producer with the next epoch.

    At `transaction_version` V2, the producer may still send its own abort, and then continues with the new epoch. Below
    V2, no producer ever gets the new epoch."""
    assert transaction.state is TransactionState.ONGOING, transaction
    version = V2 if transaction_version >= V2 else V1
    return replace(
        _prepare(transaction, committed=False, now_ms=now_ms, client_version=version),
        producer_epoch=transaction.producer_epoch + 1,
        last_producer_epoch=transaction.producer_epoch if version == V2 else NO_PRODUCER_EPOCH,
    )


def _prepare(transaction: Transaction, *, committed: bool, now_ms: int, client_version: int) -> Transaction:
    return replace(
        transaction,
        state=TransactionState.PREPARE_COMMIT if committed else TransactionState.PREPARE_ABORT,
        updated_ms=now_ms,
        previous_producer_id=transaction.producer_id,
        client_version=client_version,
    )


def complete(transaction: Transaction, now_ms: int) -> Transaction:
    """The state after every partition of the transaction has received its marker."""
    assert transaction.state.is_prepared, transaction
    producer_id, producer_epoch = transaction.next_producer
    return replace(
        transaction,
        producer_id=producer_id,
        producer_epoch=producer_epoch,
        state=_completed(transaction.state is TransactionState.PREPARE_COMMIT),
        partitions=frozenset(),
        updated_ms=now_ms,
        previous_producer_id=transaction.producer_id,
        next_producer_id=NO_PRODUCER_ID,
    )


def _completed(committed: bool) -> TransactionState:
    return TransactionState.COMPLETE_COMMIT if committed else TransactionState.COMPLETE_ABORT


def is_expired(transaction: Transaction, now_ms: int, expiration_ms: int, dated: Dated = as_written) -> bool:
    """Whether the transactional id was unused for `expiration_ms`. Open and prepared transactions never expire."""
    in_use = transaction.state is TransactionState.ONGOING or transaction.state.is_prepared
    return not in_use and now_ms - dated(transaction.updated_ms) >= expiration_ms


# --- errors ------------------------------------------------------------------------------------------------------


def concurrent_transactions() -> KafkaError:
    return KafkaError(ErrorCode.CONCURRENT_TRANSACTIONS, "the previous transaction is still being completed; try again")


def fenced(transaction: Transaction, producer_id: int, producer_epoch: int) -> KafkaError:
    return KafkaError(
        ErrorCode.PRODUCER_FENCED,
        f"producer {producer_id} with epoch {producer_epoch} was replaced by producer {transaction.producer_id} "
        f"with epoch {transaction.producer_epoch}",
    )


def _invalid_state(transaction: Transaction, committed: bool) -> KafkaError:
    wanted = "commit" if committed else "abort"
    return KafkaError(
        ErrorCode.INVALID_TXN_STATE, f"cannot {wanted}: the transaction's state is {transaction.state.kafka_name}"
    )
