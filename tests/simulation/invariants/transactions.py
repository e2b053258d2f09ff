"""Invariants of transactions, checked after a run. All transactions have ended, and the replicas agree.

The name of each function is the rule. It returns a description of the first violation, or None.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from enum import Enum

from millstream.broker.transactions import TransactionState
from millstream.broker.transactions.records import decode_record
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from simulation.invariants.history import Moment, Outcome, ProducerFailure, ProducerPair, ProducerStart, Transaction
from simulation.invariants.run_result import LogRecord, RunResult, name_of, short

TRANSACTION_STATE = "__transaction_state"
# These errors say that another producer, or a time-out, has replaced the producer.
REPLACED = (ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_PRODUCER_EPOCH)

_LABEL = re.compile(rb"[\w-]+ \d+\.")


class End(Enum):
    """How a transaction ends in one partition."""

    COMMIT = "committed"
    ABORT = "aborted"
    NONE = "still open"


# --- atomicity ---


def a_transaction_ends_the_same_way_in_every_partition(run_result: RunResult) -> str | None:
    """Including the partition of `__consumer_offsets` with its offsets."""
    for label, ends in _ends(run_result).items():
        if len(set(ends.values())) > 1:
            return f"transaction {label}: {_text(ends)}"
    return None


def a_transaction_ends_as_its_producer_requested(run_result: RunResult) -> str | None:
    """A transaction without an acknowledged EndTxn request may also be aborted."""
    found = _ends(run_result)
    for transaction in run_result.history.transactions:
        ends = found.get(transaction.label, {})
        allowed = {End.COMMIT, End.ABORT} if transaction.is_committed else {End.ABORT}
        if transaction.is_committed and transaction.outcome is Outcome.ACKNOWLEDGED:
            allowed = {End.COMMIT}
            if not ends:
                return f"transaction {transaction.label} was committed at {transaction.ended}, and no log has it"
        if not allowed.issuperset(ends.values()):
            requested = {True: "commit", False: "abort", None: "nothing"}[transaction.is_committed]
            return (
                f"{transaction.client} requested {requested} for transaction {transaction.label} ({transaction.outcome}"
                f" at {transaction.ended}): {_text(ends)}"
            )
    return None


def no_transaction_stays_open(run_result: RunResult) -> str | None:
    for label, ends in _ends(run_result).items():
        if End.NONE in ends.values():
            return f"transaction {label}: {_text(ends)}"
    return None


def every_marker_follows_a_committed_decision(run_result: RunResult) -> str | None:
    """The coordinator's log has the decision, for this partition and with the same result."""
    if any(
        topic == TRANSACTION_STATE and _is_compacted(log) for (topic, _), log in run_result.coordinator_logs.items()
    ):
        return None
    decisions = {
        (transaction.producer_id, transaction.producer_epoch, transaction.state, partition)
        for (topic, _), log in run_result.coordinator_logs.items()
        if topic == TRANSACTION_STATE
        for record in log
        if (decoded := decode_record(record.key or b"", record.value)) is not None
        and (transaction := decoded.transaction) is not None
        for partition in transaction.partitions
    }
    for partition, log in _logs_with_transactions(run_result):
        for record in log:
            if record.is_control and partition not in run_result.copied:
                prepared = TransactionState.PREPARE_COMMIT if _commits(record) else TransactionState.PREPARE_ABORT
                if (record.producer_id, record.producer_epoch, prepared, partition) not in decisions:
                    return (
                        f"the marker at {record.offset} of {name_of(partition)} says {prepared.name} for producer "
                        f"{record.producer_id} with epoch {record.producer_epoch}, and its coordinator never decided so"
                    )
    return None


def _is_compacted(log: Sequence[LogRecord]) -> bool:
    return bool(log) and log[-1].offset >= len(log)


# --- producers ---


def a_transactional_producer_id_and_epoch_are_given_once(run_result: RunResult) -> str | None:
    """And later producers with the same transactional id and producer id have higher epochs."""
    newest: dict[tuple[str, int], ProducerStart] = {}
    answered = [start for start in run_result.history.producer_starts if start.ended is not None]
    for start in sorted(answered, key=lambda start: start.began):
        assert start.pair is not None
        before = newest.get((start.transactional_id, start.pair.producer_id))
        if before is not None:
            assert before.pair is not None and before.ended is not None
            same = before.pair == start.pair
            if same or (before.ended < start.began and before.pair > start.pair):
                return (
                    f"{start.client} got {start.pair} at {start.ended}, and {before.client} had got {before.pair} at "
                    f"{before.ended}"
                )
        if before is None or before.pair is None or before.pair < start.pair:
            newest[start.transactional_id, start.pair.producer_id] = start
    return None


def a_replaced_producer_writes_nothing(run_result: RunResult) -> str | None:
    """Nothing that it sends after its successor has started is stored."""
    stored = {record.value for _, _, log in run_result.each_log() for record in log}
    for transaction in run_result.history.transactions:
        successor = _successor(run_result, transaction)
        if successor is None or successor.ended is None:
            continue
        for send in transaction.sends:
            if send.began > successor.ended and not stored.isdisjoint(send.values):
                return (
                    f"{successor.client} replaced {transaction.client} at {successor.ended}, and "
                    f"{short(send.values[0])!r} was sent at {send.began} and stored"
                )
    return None


def _successor(run_result: RunResult, transaction: Transaction) -> ProducerStart | None:
    """The first answered one of the producers that replaced this one."""
    later = [
        start
        for start in run_result.history.producer_starts
        if start.transactional_id == transaction.transactional_id
        and start.ended is not None
        and _is_later(start, transaction)
    ]
    return min(later, key=lambda start: start.ended or transaction.began, default=None)


def _is_later(start: ProducerStart, transaction: Transaction) -> bool:
    """Whether the producer started after that of the transaction. A new producer id may be lower than the old one."""
    if start.pair is None:
        return False
    if start.pair.producer_id == transaction.pair.producer_id:
        return start.pair > transaction.pair
    return start.began > transaction.began


def producers_fail_only_when_they_are_replaced(run_result: RunResult) -> str | None:
    """Crashes and broken networks never cause an error that a producer cannot recover from.

    A new coordinator computes the time-out from its predecessor's timestamps, so their clocks matter."""
    for failure in run_result.history.producer_failures:
        # The successor has another producer id if the epochs of the first one were used up.
        has_old_id = failure.code is ErrorCode.INVALID_PRODUCER_ID_MAPPING and _was_replaced(run_result, failure)
        if failure.code not in REPLACED and not has_old_id:
            return f"{failure.client} got {failure.code.name} for {failure.request} at {failure.at}"
        open_s = failure.at.at_s - failure.began.at_s
        if not _was_replaced(run_result, failure) and open_s < failure.timeout_s - run_result.clocks_differ_s:
            return (
                f"{failure.client} got {failure.code.name} for {failure.request} at {failure.at}, {open_s:.1f} s after "
                f"its transaction began, and nothing replaced {failure.pair}"
            )
    return None


def _was_replaced(run_result: RunResult, failure: ProducerFailure) -> bool:
    """Requests without an answer count, because they may have arrived late."""
    starts = run_result.history.producer_starts
    began = min((start.began for start in starts if start.pair == failure.pair), default=failure.began)
    return any(
        start.transactional_id == failure.transactional_id
        and start.began < failure.at
        and _may_be_later(start, failure.pair, began)
        for start in run_result.history.producer_starts
    )


def _may_be_later(start: ProducerStart, pair: ProducerPair, began: Moment) -> bool:
    """Whether a producer may have started after the one with `pair`, which started at `began`."""
    if start.pair is None or start.ended is None:
        return True
    if start.pair.producer_id == pair.producer_id:
        return start.pair > pair
    return start.ended > began


# --- offsets in transactions ---


def every_input_is_copied_once(run_result: RunResult) -> str | None:
    """The committed transactions of a group contain each number once, up to the group's committed offset."""
    found = _ends(run_result)
    for transactional_id, position in run_result.history.copied_up_to.items():
        copied = sorted(
            (transaction.inputs.start, transaction.inputs.stop, transaction.label)
            for transaction in run_result.history.transactions
            if transaction.transactional_id == transactional_id
            and End.COMMIT in found.get(transaction.label, {}).values()
        )
        expected = 0
        for start, stop, label in copied:
            if start != expected:
                return f"transaction {label} copied {start}..{stop}, and {expected} was next for {transactional_id}"
            expected = stop
        if expected != position:
            return f"{transactional_id} has copied up to {expected}, and its committed offset is {position}"
    return None


# --- consumers of committed records ---


def consumers_see_exactly_the_committed_records(run_result: RunResult) -> str | None:
    """In the order of the log. This includes consumers that start anywhere at the end of the run."""
    committed = {partition: _committed(next(iter(logs.values()), ())) for partition, logs in run_result.logs.items()}
    for (client, partition), fetches in run_result.fetches_by_reader().items():
        if not fetches[0].only_committed:
            continue
        seen = [(record.offset, record.value) for fetch in fetches for record in fetch.records]
        why = _difference(seen, committed.get(partition, []), 0, fetches[-1].next_offset)
        if why is not None:
            return f"{client} read {name_of(partition)}: {why}"
    for read in run_result.reads:
        seen = [(record.offset, record.value) for record in read.records]
        why = _difference(seen, committed[read.partition], read.offset, read.next_offset)
        if why is not None or read.next_offset <= read.offset:
            return (
                f"a consumer reads {name_of(read.partition)} from node {read.node_id}, from {read.offset} to "
                f"{read.next_offset}: {why or 'it does not advance'}"
            )
    return None


def _committed(log: Sequence[LogRecord]) -> list[tuple[int, bytes]]:
    """The records that a consumer must see: offset and value."""
    committed: list[tuple[int, bytes]] = []
    is_open: dict[int, list[tuple[int, bytes]]] = {}
    for record in log:
        seen = (record.offset, record.value or b"")
        if record.is_control:
            ended = is_open.pop(record.producer_id, [])
            committed += ended if _commits(record) else []
        elif record.is_transactional:
            is_open.setdefault(record.producer_id, []).append(seen)
        else:
            committed.append(seen)
    return sorted(committed)


def _difference(seen: list[tuple[int, bytes]], committed: list[tuple[int, bytes]], start: int, end: int) -> str | None:
    expected = [record for record in committed if start <= record[0] < end]
    for number, record in enumerate(seen):
        if number >= len(expected) or expected[number] != record:
            return f"it got {short(record[1])!r} at {record[0]}, which is not the next committed record"
    if len(seen) < len(expected):
        missing = expected[len(seen)]
        return f"it did not get {short(missing[1])!r} at {missing[0]}"
    return None


# --- state ---


def coordinators_have_the_state_of_their_log(run_result: RunResult) -> str | None:
    """A coordinator that loads the log now would have the same state."""
    loaded: dict[str, tuple[object, ...]] = {}
    for (topic, _), log in run_result.coordinator_logs.items():
        for record in log if topic == TRANSACTION_STATE else ():
            decoded = decode_record(record.key or b"", record.value)
            if decoded is not None and decoded.transaction is not None:
                loaded[decoded.transactional_id] = _state_of(decoded.transaction)
            elif decoded is not None:
                loaded.pop(decoded.transactional_id, None)
    live = {key: _state_of(transaction) for key, transaction in run_result.transactions.items()}
    if live != loaded:
        return f"the coordinators have {live}, and their logs {loaded}"
    return None


def _state_of(transaction: object) -> tuple[object, ...]:
    return tuple(getattr(transaction, name) for name in ("producer_id", "producer_epoch", "state", "partitions"))


def replicas_have_the_same_producers(run_result: RunResult) -> str | None:
    """Whether they were restored from a snapshot or have received every record."""
    for partition, replicas in run_result.producers.items():
        (first_node, first), *others = replicas.items()
        for node_id, producers in others:
            for producer_id in sorted(first.keys() | producers.keys()):
                if first.get(producer_id) != producers.get(producer_id):
                    return (
                        f"producer {producer_id} of {name_of(partition)} is {first.get(producer_id)} on node "
                        f"{first_node} and {producers.get(producer_id)} on node {node_id}"
                    )
    return None


# --- markers ---


def _ends(run_result: RunResult) -> dict[str, dict[TopicPartition, End]]:
    """How each transaction ended in each partition that has records of it, by label."""
    ends: dict[str, dict[TopicPartition, End]] = {}
    for partition, log in _logs_with_transactions(run_result):
        is_open: dict[int, set[str]] = {}
        for record in log:
            if record.is_control:
                for label in is_open.pop(record.producer_id, ()):
                    ends[label][partition] = End.COMMIT if _commits(record) else End.ABORT
            elif record.is_transactional and (label_found := _LABEL.search(record.value or b"")) is not None:
                label = label_found.group().decode()
                is_open.setdefault(record.producer_id, set()).add(label)
                ends.setdefault(label, {})[partition] = End.NONE
    return ends


def _logs_with_transactions(run_result: RunResult) -> Iterator[tuple[TopicPartition, Sequence[LogRecord]]]:
    """One log of each partition. The in-sync replicas are identical."""
    for partition, replicas in run_result.logs.items():
        yield partition, next(iter(replicas.values()), ())
    for partition, log in run_result.coordinator_logs.items():
        if partition[0] != TRANSACTION_STATE:
            yield partition, log


def _commits(marker: LogRecord) -> bool:
    """The key of a marker ends with its type: 0 for abort, 1 for commit."""
    assert marker.key is not None
    return marker.key[-1] == 1


def _text(ends: Mapping[TopicPartition, End]) -> str:
    return ", ".join(f"{end.value} in {name_of(partition)}" for partition, end in ends.items())


INVARIANTS = (
    a_transaction_ends_the_same_way_in_every_partition,
    a_transaction_ends_as_its_producer_requested,
    no_transaction_stays_open,
    every_marker_follows_a_committed_decision,
    a_transactional_producer_id_and_epoch_are_given_once,
    a_replaced_producer_writes_nothing,
    producers_fail_only_when_they_are_replaced,
    every_input_is_copied_once,
    consumers_see_exactly_the_committed_records,
    coordinators_have_the_state_of_their_log,
    replicas_have_the_same_producers,
)
