"""Tests for the invariants of transactions: a valid run passes, and each violation is detected."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

import pytest
from msgspec import structs

from millstream.broker.transactions import Transaction as CoordinatedTransaction
from millstream.broker.transactions import TransactionState
from millstream.broker.transactions.records import TransactionRecord, encode_record
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from simulation.invariants import transactions as invariants
from simulation.invariants.history import (
    Fetch,
    History,
    Outcome,
    ProducerFailure,
    ProducerPair,
    ProducerStart,
    SeenRecord,
    Transaction,
)
from simulation.invariants.records import in_sync_replicas_are_identical
from simulation.invariants.run_result import Read, RunResult

PARTITIONS: list[TopicPartition] = [("copies", 0), ("copies", 1)]
STATE: TopicPartition = ("__transaction_state", 0)
APPLICATION = "app"
PAIR = ProducerPair(7, 0)
COMMIT, ABORT = b"\0\0\0\1", b"\0\0\0\0"


@dataclass(frozen=True)
class LogRecord:
    offset: int
    value: bytes | None
    key: bytes | None = None
    is_control: bool = False
    is_transactional: bool = True
    producer_id: int = PAIR.producer_id
    producer_epoch: int = PAIR.producer_epoch
    leader_epoch: int = 0
    sequence: int = 0


class Run:
    """A valid run: the copies of 0 and 1 are aborted, then repeated and committed. Each test changes one detail."""

    def __init__(self) -> None:
        self.time_s = 0.0
        self.history = History(self._now)
        self.start = self.begin_producer(PAIR)
        self.logs: dict[TopicPartition, list[LogRecord]] = {partition: [] for partition in PARTITIONS}
        self.decisions: list[LogRecord] = []
        self.aborted = self.transaction(is_committed=False)
        self.committed = self.transaction(is_committed=True)
        self.history.copied_up_to[APPLICATION] = 2
        value = self.logs[PARTITIONS[0]][2].value
        assert value is not None
        self.seen: tuple[SeenRecord, ...] = (SeenRecord(2, 0, value),)
        self.next_offset = 4

    def _now(self) -> float:
        self.time_s += 0.1
        return self.time_s

    def begin_producer(self, pair: ProducerPair) -> ProducerStart:
        start = self.history.begin_producer("c", APPLICATION)
        start.pair, start.ended = pair, self.history.moment()
        return start

    def transaction(self, *, is_committed: bool) -> Transaction:
        transaction = self.history.begin_transaction("c", APPLICATION, PAIR, range(2))
        for number, partition in enumerate(PARTITIONS):
            value = f"{transaction.label} input {number} ".encode()
            send = self.history.begin_send("c", partition, (value,))
            self.history.end_send(send, Outcome.ACKNOWLEDGED)
            transaction.sends.append(send)
            log = self.logs[partition]
            log.append(LogRecord(len(log), value))
            log.append(LogRecord(len(log), b"marker", COMMIT if is_committed else ABORT, is_control=True))
        transaction.is_committed = is_committed
        self.history.end_transaction(transaction, Outcome.ACKNOWLEDGED)
        state = TransactionState.PREPARE_COMMIT if is_committed else TransactionState.PREPARE_ABORT
        decided = CoordinatedTransaction(*PAIR, 1000, state, frozenset(PARTITIONS))
        key, record_value = encode_record(TransactionRecord(APPLICATION, decided), 0)
        self.decisions.append(LogRecord(len(self.decisions), record_value, key))
        self.live = decided
        return transaction

    def change(self, partition: int, offset: int, **what: object) -> None:
        log = self.logs[PARTITIONS[partition]]
        log[offset] = replace(log[offset], **what)  # type: ignore[arg-type]

    def fail(self, code: ErrorCode, *, after_s: float = 0.0) -> None:
        began = self.history.moment()
        self.time_s += after_s
        self.history.producer_failures.append(
            ProducerFailure("c", APPLICATION, PAIR, "Produce", code, began, 60.0, self.history.moment())
        )

    @property
    def run_result(self) -> RunResult:
        began, ended = self.history.moment(), self.history.moment()
        self.history.fetches.append(
            Fetch("r", 1, PARTITIONS[0], 0, 0, 4, 0, self.seen, began, ended, self.next_offset, only_committed=True)
        )
        return RunResult(
            self.history,
            {partition: {1: log} for partition, log in self.logs.items()},
            coordinator_logs={STATE: self.decisions},
            transactions={APPLICATION: self.live},
            reads=[Read(PARTITIONS[0], 1, 1, self.next_offset, self.seen)],
        )


@pytest.mark.parametrize("invariant", invariants.INVARIANTS, ids=lambda invariant: invariant.__name__)
def test_valid_run_passes(invariant: Callable[[RunResult], str | None]) -> None:
    assert invariant(Run().run_result) is None


def commit_in_one_partition(run: Run) -> None:
    run.change(1, 1, key=COMMIT)


def commit_an_aborted_transaction(run: Run) -> None:
    run.change(0, 1, key=COMMIT)
    run.change(1, 1, key=COMMIT)


def lose_a_committed_transaction(run: Run) -> None:
    for log in run.logs.values():
        del log[2:]


def lose_a_marker(run: Run) -> None:
    del run.logs[PARTITIONS[1]][3]


def lose_a_decision(run: Run) -> None:
    del run.decisions[1]


def give_a_pair_twice(run: Run) -> None:
    run.begin_producer(PAIR)


def replace_the_producer_earlier(run: Run) -> None:
    successor = run.begin_producer(ProducerPair(7, 1))
    successor.began = successor.ended = run.start.began


def fail_without_a_reason(run: Run) -> None:
    run.fail(ErrorCode.PRODUCER_FENCED)


def fail_with_another_error(run: Run) -> None:
    run.fail(ErrorCode.INVALID_PRODUCER_ID_MAPPING, after_s=100)


def commit_another_offset(run: Run) -> None:
    run.history.copied_up_to[APPLICATION] = 3


def copy_twice(run: Run) -> None:
    run.transaction(is_committed=True)


def show_an_aborted_record(run: Run) -> None:
    run.seen = (SeenRecord(0, 0, run.logs[PARTITIONS[0]][0].value or b""), *run.seen)


def hide_a_committed_record(run: Run) -> None:
    run.seen = ()


def forget_a_decision(run: Run) -> None:
    run.live = structs.replace(run.live, producer_epoch=3)


@pytest.mark.parametrize(
    ("happens", "invariant", "message"),
    [
        (commit_in_one_partition, invariants.a_transaction_ends_the_same_way_in_every_partition, "aborted in copies-0"),
        (commit_an_aborted_transaction, invariants.a_transaction_ends_as_its_producer_requested, "requested abort"),
        (lose_a_committed_transaction, invariants.a_transaction_ends_as_its_producer_requested, "no log has it"),
        (lose_a_marker, invariants.no_transaction_stays_open, "still open in copies-1"),
        (lose_a_decision, invariants.every_marker_follows_a_committed_decision, "PREPARE_COMMIT"),
        (give_a_pair_twice, invariants.a_transactional_producer_id_and_epoch_are_given_once, "had got"),
        (replace_the_producer_earlier, invariants.a_replaced_producer_writes_nothing, "replaced c"),
        (fail_without_a_reason, invariants.producers_fail_only_when_they_are_replaced, "nothing replaced"),
        (fail_with_another_error, invariants.producers_fail_only_when_they_are_replaced, "INVALID_PRODUCER_ID_MAPPING"),
        (commit_another_offset, invariants.every_input_is_copied_once, "its committed offset is 3"),
        (copy_twice, invariants.every_input_is_copied_once, "2 was next"),
        (show_an_aborted_record, invariants.consumers_see_exactly_the_committed_records, "not the next committed"),
        (hide_a_committed_record, invariants.consumers_see_exactly_the_committed_records, "it did not get"),
        (forget_a_decision, invariants.coordinators_have_the_state_of_their_log, "the coordinators have"),
    ],
    ids=lambda parameter: getattr(parameter, "__name__", ""),
)
def test_violation_is_detected(
    happens: Callable[[Run], None], invariant: Callable[[RunResult], str | None], message: str
) -> None:
    run = Run()
    happens(run)
    why = invariant(run.run_result)
    assert why is not None and message in why, why


def test_fenced_producer_is_no_violation_when_its_transaction_timed_out() -> None:
    run = Run()
    run.fail(ErrorCode.INVALID_PRODUCER_EPOCH, after_s=60)
    assert invariants.producers_fail_only_when_they_are_replaced(run.run_result) is None


def test_fenced_producer_is_no_violation_when_a_wall_clock_jumped() -> None:
    """A new coordinator whose clock is an hour ahead takes every open transaction for one that timed out."""
    run = Run()
    run.fail(ErrorCode.INVALID_PRODUCER_EPOCH, after_s=1)
    assert invariants.producers_fail_only_when_they_are_replaced(run.run_result) is not None
    jumped = replace(run.run_result, clocks_differ_s=3600)
    assert invariants.producers_fail_only_when_they_are_replaced(jumped) is None


@pytest.mark.parametrize("removed", ["aborted", "committed"])
def test_compaction_may_remove_aborted_records_only(removed: str) -> None:
    run = Run()
    transaction = run.aborted if removed == "aborted" else run.committed
    values = {value for send in transaction.sends for value in send.values}
    result = run.run_result
    logs = {
        partition: {1: log, 2: [record for record in log if record.value not in values]}
        for partition, log in run.logs.items()
    }
    for compacted in (frozenset(PARTITIONS), frozenset[TopicPartition]()):
        found = in_sync_replicas_are_identical(replace(result, logs=logs, compacted=compacted))
        assert (found is None) is (removed == "aborted" and bool(compacted))
