"""The rules of one transactional id, compared with the answers of Apache Kafka."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from millstream.broker.transactions import transaction as rules
from millstream.broker.transactions.records import TransactionRecord, decode_record, encode_record
from millstream.broker.transactions.transaction import PRODUCER_EPOCH_MAX, V1, V2, Transaction, TransactionState
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError

EMPTY, ONGOING = TransactionState.EMPTY, TransactionState.ONGOING
PREPARE_COMMIT, PREPARE_ABORT = TransactionState.PREPARE_COMMIT, TransactionState.PREPARE_ABORT
COMPLETE_COMMIT, COMPLETE_ABORT = TransactionState.COMPLETE_COMMIT, TransactionState.COMPLETE_ABORT

ID, EPOCH, NOW_MS = 4000, 5, 1_000_000
PARTITION = ("orders", 0)


def in_state(state: TransactionState, epoch: int = EPOCH) -> Transaction:
    partitions = frozenset([PARTITION]) if state is ONGOING or state.is_prepared else frozenset()
    return Transaction(ID, epoch, 60_000, state, partitions, start_ms=900_000, updated_ms=900_000)


def add(
    transaction: Transaction | None, producer_id: int = ID, epoch: int = EPOCH, partition: TopicPartition = PARTITION
) -> Transaction | None:
    return rules.add_partitions(transaction, producer_id, epoch, [partition], NOW_MS, client_version=V1)


def outcome(rule: Callable[..., Transaction | None], *arguments: Any, **how: Any) -> str:
    """The state that a rule returns, or its error. `unchanged` if it returns no state."""
    try:
        after = rule(*arguments, **how)
    except KafkaError as error:
        return error.code.name
    return "unchanged" if after is None else after.state.name


# EndTxn of V1 clients, up to version 4.
@pytest.mark.parametrize(
    ("state", "commit", "abort"),
    [
        (EMPTY, "INVALID_TXN_STATE", "INVALID_TXN_STATE"),
        (ONGOING, "PREPARE_COMMIT", "PREPARE_ABORT"),
        (PREPARE_COMMIT, "CONCURRENT_TRANSACTIONS", "CONCURRENT_TRANSACTIONS"),
        (PREPARE_ABORT, "CONCURRENT_TRANSACTIONS", "CONCURRENT_TRANSACTIONS"),
        (COMPLETE_COMMIT, "unchanged", "INVALID_TXN_STATE"),
        (COMPLETE_ABORT, "INVALID_TXN_STATE", "unchanged"),
    ],
)
def test_end_transaction_depends_on_the_state(state: TransactionState, commit: str, abort: str) -> None:
    for committed, expected in ((True, commit), (False, abort)):
        assert outcome(rules.end, in_state(state), ID, EPOCH, committed=committed, now_ms=NOW_MS) == expected


# EndTxn of V2 clients, since version 5: for the present epoch, the one before it, and others.
STATE, FENCED, BUSY = "INVALID_TXN_STATE", "PRODUCER_FENCED", "CONCURRENT_TRANSACTIONS"


@pytest.mark.parametrize(
    ("state", "commit", "abort", "commit_again", "abort_again", "other"),
    [
        (EMPTY, STATE, "PREPARE_ABORT", FENCED, FENCED, FENCED),
        (ONGOING, "PREPARE_COMMIT", "PREPARE_ABORT", FENCED, FENCED, FENCED),
        (PREPARE_COMMIT, BUSY, BUSY, BUSY, BUSY, BUSY),
        (PREPARE_ABORT, BUSY, BUSY, BUSY, BUSY, BUSY),
        (COMPLETE_COMMIT, STATE, "PREPARE_ABORT", "unchanged", STATE, FENCED),
        (COMPLETE_ABORT, STATE, "PREPARE_ABORT", FENCED, "unchanged", FENCED),
    ],
)
def test_end_transaction_of_a_v2_client_depends_on_the_state_and_the_epoch(
    state: TransactionState, commit: str, abort: str, commit_again: str, abort_again: str, other: str
) -> None:
    transaction = replace(in_state(state), last_producer_epoch=EPOCH - 1)
    expected = {
        (EPOCH, True): commit,
        (EPOCH, False): abort,
        (EPOCH - 1, True): commit_again,
        (EPOCH - 1, False): abort_again,
        (EPOCH - 2, True): other,
        (EPOCH - 2, False): other,
        (EPOCH + 1, True): other,
        (EPOCH + 1, False): other,
    }
    assert {
        (epoch, committed): outcome(end_v2, transaction, epoch, committed=committed) for epoch, committed in expected
    } == expected


def end_v2(
    transaction: Transaction | None,
    epoch: int = EPOCH,
    producer_id: int = ID,
    *,
    committed: bool = True,
    new_producer_id: int | None = None,
) -> Transaction | None:
    return rules.end_and_bump(
        transaction, producer_id, epoch, committed=committed, new_producer_id=new_producer_id, now_ms=NOW_MS
    )


def completed(prepared: Transaction | None) -> Transaction:
    assert prepared is not None
    return rules.complete(prepared, NOW_MS)


@pytest.mark.parametrize("state", TransactionState)
def test_v2_client_with_another_producer_id_is_refused(state: TransactionState) -> None:
    expected = BUSY if state.is_prepared else "INVALID_PRODUCER_ID_MAPPING"
    assert outcome(end_v2, in_state(state), producer_id=ID + 1) == expected


def test_v2_client_gets_the_next_epoch_at_the_end_of_its_transaction() -> None:
    prepared = end_v2(in_state(ONGOING))
    assert prepared is not None
    assert (prepared.producer_epoch, prepared.next_producer, prepared.partitions) == (
        EPOCH + 1,
        (ID, EPOCH + 1),
        {PARTITION},
    )
    assert completed(prepared).next_producer == (ID, EPOCH + 1)


def test_v2_client_gets_a_new_producer_id_after_the_last_epoch() -> None:
    ongoing = in_state(ONGOING, PRODUCER_EPOCH_MAX)
    prepared = end_v2(ongoing, PRODUCER_EPOCH_MAX, new_producer_id=ID + 1)
    assert prepared is not None
    # The markers have the old id.
    assert (prepared.producer_id, prepared.producer_epoch, prepared.next_producer) == (ID, 0x7FFF, (ID + 1, 0))

    ended = completed(prepared)
    assert (ended.producer_id, ended.producer_epoch) == (ID + 1, 0)
    assert end_v2(ended, PRODUCER_EPOCH_MAX) is None  # the same request again
    following = rules.add_partitions(ended, ID + 1, 0, [PARTITION], NOW_MS, client_version=V2)
    assert outcome(end_v2, following, PRODUCER_EPOCH_MAX) == "INVALID_PRODUCER_ID_MAPPING"


def test_new_producer_id_is_not_used_when_epochs_are_left() -> None:
    prepared = end_v2(in_state(ONGOING), new_producer_id=ID + 1)
    assert prepared is not None
    assert prepared.next_producer == (ID, EPOCH + 1)


def test_replaced_producer_does_not_get_the_epoch_of_its_successor() -> None:
    """Kafka takes the request for a retry, because its epoch is one below the present one."""
    successor = rules.bump_epoch(in_state(COMPLETE_ABORT), 60_000, NOW_MS, keep_last=False)
    ongoing = rules.add_partitions(successor, ID, EPOCH + 1, [PARTITION], NOW_MS, client_version=V1)
    ended = completed(rules.end(ongoing, ID, EPOCH + 1, committed=True, now_ms=NOW_MS))
    assert outcome(end_v2, ended, EPOCH) == "PRODUCER_FENCED"


@pytest.mark.parametrize(
    ("producer_id", "epoch", "code"),
    [
        (ID + 1, EPOCH, ErrorCode.INVALID_PRODUCER_ID_MAPPING),
        (ID, EPOCH - 1, ErrorCode.PRODUCER_FENCED),
        (ID, EPOCH + 1, ErrorCode.PRODUCER_FENCED),  # KAFKA-9600
    ],
)
def test_requests_of_other_producers_are_rejected(producer_id: int, epoch: int, code: ErrorCode) -> None:
    transaction = in_state(ONGOING)
    for request in (
        lambda: rules.end(transaction, producer_id, epoch, committed=True, now_ms=NOW_MS),
        lambda: end_v2(transaction, epoch, producer_id),
        lambda: add(transaction, producer_id, epoch),
        lambda: rules.verify_partitions(transaction, producer_id, epoch, [PARTITION]),
    ):
        with pytest.raises(KafkaError) as error:
            request()
        assert error.value.code is code


def test_unknown_transactional_id_is_reported_as_another_producer_id() -> None:
    with pytest.raises(KafkaError) as error:
        add(None)
    assert error.value.code is ErrorCode.INVALID_PRODUCER_ID_MAPPING


@pytest.mark.parametrize("state", [EMPTY, COMPLETE_COMMIT, COMPLETE_ABORT])
def test_adding_partitions_begins_a_transaction(state: TransactionState) -> None:
    after = add(in_state(state))
    assert after is not None
    assert (after.state, after.partitions, after.start_ms) == (ONGOING, {PARTITION}, NOW_MS)


def test_adding_partitions_keeps_the_start_of_an_open_transaction() -> None:
    after = add(in_state(ONGOING), partition=("orders", 1))
    assert after is not None
    assert (after.partitions, after.start_ms) == ({PARTITION, ("orders", 1)}, 900_000)


def test_adding_known_partitions_changes_nothing() -> None:
    assert add(in_state(ONGOING)) is None


def test_verification_finds_only_partitions_of_the_open_transaction() -> None:
    codes = rules.verify_partitions(in_state(ONGOING), ID, EPOCH, [PARTITION, ("orders", 1)])
    assert codes == {PARTITION: ErrorCode.NONE, ("orders", 1): ErrorCode.TRANSACTION_ABORTABLE}
    assert rules.verify_partitions(in_state(COMPLETE_COMMIT), ID, EPOCH, [PARTITION]) == {
        PARTITION: ErrorCode.TRANSACTION_ABORTABLE
    }


@pytest.mark.parametrize("state", [PREPARE_COMMIT, PREPARE_ABORT])
def test_nothing_changes_while_markers_are_missing(state: TransactionState) -> None:
    transaction = in_state(state)
    requests: list[Callable[[], object]] = [
        lambda: rules.check_init(transaction, None),
        lambda: rules.check_init(transaction, (ID, EPOCH)),
        # After an epoch overflow, the client already uses its new producer id.
        lambda: add(transaction, ID + 1, 0),
    ]
    for request in requests:
        with pytest.raises(KafkaError) as error:
            request()
        assert error.value.code is ErrorCode.CONCURRENT_TRANSACTIONS


def test_fenced_producer_cannot_abort_the_transaction_of_its_successor() -> None:
    with pytest.raises(KafkaError) as error:
        rules.check_init(in_state(ONGOING), (ID, EPOCH - 1))
    assert error.value.code is ErrorCode.PRODUCER_FENCED


def test_fencing_uses_an_epoch_that_no_producer_gets() -> None:
    fenced = rules.fence(in_state(ONGOING), NOW_MS, transaction_version=V1)
    following = rules.bump_epoch(completed(fenced), 60_000, NOW_MS, keep_last=False)
    assert (fenced.state, fenced.producer_epoch, following.producer_epoch) == (PREPARE_ABORT, EPOCH + 1, EPOCH + 2)


def test_v2_client_may_abort_after_the_timeout() -> None:
    """Its commit is fenced (KAFKA-20785). A V1 client is fenced in both cases."""
    ended = completed(rules.fence(in_state(ONGOING), NOW_MS, transaction_version=V2))
    assert end_v2(ended, committed=False) is None
    assert ended.next_producer == (ID, EPOCH + 1)
    assert outcome(end_v2, ended, committed=True) == FENCED
    for committed in (True, False):
        assert outcome(rules.end, ended, ID, EPOCH, committed=committed, now_ms=NOW_MS) == FENCED


def test_v2_client_gets_a_new_producer_id_when_a_timeout_used_up_the_last_epoch() -> None:
    """KAFKA-20090. The next epoch is only valid in markers."""
    fenced = rules.fence(in_state(ONGOING, PRODUCER_EPOCH_MAX), NOW_MS, transaction_version=V2)
    for _ in range(2):  # the second request is a retry
        ended = end_v2(completed(fenced), PRODUCER_EPOCH_MAX, committed=False, new_producer_id=ID + 1)
        assert ended is not None
        assert (ended.state, ended.next_producer) == (COMPLETE_ABORT, (ID + 1, 0))
    assert end_v2(ended, PRODUCER_EPOCH_MAX, committed=False) is None


def test_fencing_works_with_the_last_epoch() -> None:
    """KAFKA-20090: a timeout at this epoch must not leave the transaction open."""
    fenced = rules.fence(in_state(ONGOING, PRODUCER_EPOCH_MAX), NOW_MS, transaction_version=V1)
    assert fenced.producer_epoch == 0x7FFF
    assert rules.complete(fenced, NOW_MS).needs_new_producer_id


def test_init_with_the_current_epoch_can_be_repeated() -> None:
    """KIP-360: a producer that did not receive the response gets the same epoch again."""
    after = rules.bump_epoch(in_state(COMPLETE_ABORT), 60_000, NOW_MS, keep_last=True)
    rules.check_init(after, (ID, EPOCH))
    assert rules.is_retry(after, (ID, EPOCH))
    with pytest.raises(KafkaError):
        rules.check_init(after, (ID, EPOCH - 1))


def test_init_can_be_repeated_after_the_producer_id_changed() -> None:
    exhausted = in_state(COMPLETE_COMMIT, PRODUCER_EPOCH_MAX)
    after = rules.new_producer_id(exhausted, ID + 1, 60_000, NOW_MS, keep_last=True)
    assert (after.producer_id, after.producer_epoch) == (ID + 1, 0)
    assert rules.is_retry(after, (ID, PRODUCER_EPOCH_MAX))
    of_another_producer = rules.new_producer_id(exhausted, ID + 1, 60_000, NOW_MS, keep_last=False)
    assert not rules.is_retry(of_another_producer, (ID, PRODUCER_EPOCH_MAX))


@pytest.mark.parametrize(
    ("state", "expires"),
    [
        (EMPTY, True),
        (ONGOING, False),
        (PREPARE_COMMIT, False),
        (PREPARE_ABORT, False),
        (COMPLETE_COMMIT, True),
        (COMPLETE_ABORT, True),
    ],
)
def test_only_unused_ids_expire(state: TransactionState, expires: bool) -> None:
    assert rules.is_expired(in_state(state), NOW_MS, expiration_ms=100_000) is expires
    assert not rules.is_expired(in_state(state), NOW_MS, expiration_ms=100_001)


@pytest.mark.parametrize("state", TransactionState)
@pytest.mark.parametrize("transaction_version", range(3))
def test_records_contain_the_state(state: TransactionState, transaction_version: int) -> None:
    transaction = in_state(state)
    v2 = replace(transaction, last_producer_epoch=3, previous_producer_id=7, next_producer_id=8, client_version=V2)
    for each in (transaction, v2):
        key, value = encode_record(TransactionRecord("payments", each), transaction_version)
        assert decode_record(key, value) == TransactionRecord("payments", each)


@pytest.mark.parametrize(("transaction_version", "value_version"), [(0, b"\0\0"), (1, b"\0\1"), (2, b"\0\1")])
def test_record_version_follows_the_feature(transaction_version: int, value_version: bytes) -> None:
    _, value = encode_record(TransactionRecord("payments", in_state(EMPTY)), transaction_version)
    assert value is not None
    assert value.startswith(value_version)


def test_tombstone_deletes_the_id() -> None:
    key, value = encode_record(TransactionRecord("payments", None), V2)
    assert value is None
    assert decode_record(key, value) == TransactionRecord("payments", None)
