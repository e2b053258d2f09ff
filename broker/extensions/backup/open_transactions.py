"""Ends the transactions in restored partitions that their coordinators would never end.

A partition and the coordinator of its producer may have been copied at different moments. So the coordinator may
already have decided to commit or abort a transaction that is still open in the partition. That decision is the
coordinator's first one after the producer's last marker in the partition. Each open transaction is handled like this:

| the coordinator | the transaction |
|---|---|
| has decided it | gets the marker of that decision |
| has it open, and both have the state of one moment | stays open: its producer or its timeout ends it |
| anything else | is aborted, and its producer is fenced |

The producer epoch in the coordinator is also raised above the epochs in the partitions. Otherwise the partitions would
refuse the next producer with that transactional id.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container
from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import replace

from millstream.broker.coordination import TransactionalProducer, load
from millstream.broker.event_loop.slices import finish
from millstream.broker.extensions.backup.restored_logs import RestoredLogs, headers
from millstream.broker.log import ActiveProducer, PartitionLog
from millstream.broker.metadata import TRANSACTION_STATE, TRANSACTION_VERSION, finalized
from millstream.broker.transactions.records import TransactionRecord, decode_record, encode_record
from millstream.broker.transactions.transaction import (
    NO_PRODUCER_EPOCH,
    PRODUCER_EPOCH_MAX,
    Transaction,
    TransactionState,
)
from millstream.protocol.records import ControlType, end_transaction_marker


@dataclass(slots=True)
class EndedTransactions:
    """The result of `end_transactions`.

    `committed` and `aborted` are the partitions that got such a marker. `fenced` are transactional ids."""

    committed: list[str] = field(default_factory=list)
    aborted: list[str] = field(default_factory=list)
    fenced: list[str] = field(default_factory=list)


def end_transactions(logs: RestoredLogs, *, has_one_moment: bool, outdated: Container[str]) -> EndedTransactions:
    """End the open transactions in the restored logs, by the table in the module's docstring.

    `has_one_moment` is true if all logs were cut back to the same moment of the backup. The partitions then have all
    records and markers that the coordinators know of.

    Only the `outdated` partitions may lack the marker of a decision that compaction has removed. A decision is replaced
    when all in-sync replicas have its markers, and nothing is compacted during the final copy of a backup."""
    epochs: dict[int, int] = {}
    open_ones: dict[PartitionLog, dict[int, ActiveProducer]] = defaultdict(dict)
    for log in logs.leading.values():
        for producer in log.producers():
            epochs[producer.producer_id] = max(epochs.get(producer.producer_id, 0), producer.producer_epoch)
            if producer.current_transaction_first_offset >= 0:
                open_ones[log][producer.producer_id] = producer
    wanted = {producer_id for producers in open_ones.values() for producer_id in producers}
    coordinators = [_Coordinator(log, wanted) for log in logs.of_topic(TRANSACTION_STATE)]
    histories = {key: history for each in coordinators for key, history in each.histories.items()}
    ended, unknown = EndedTransactions(), set()
    for log, producers in open_ones.items():
        markers_ms = _last_markers_ms(log, producers)
        for producer_id, producer in producers.items():
            history = histories.get(producer_id, _History())
            marker_ms = markers_ms.get(producer_id)
            if has_one_moment and history.is_open(log, producer, marker_ms):
                continue
            decision = history.decision(log, marker_ms, has_one_moment=has_one_moment, is_outdated=str(log) in outdated)
            if decision is None:
                unknown.add(producer_id)
            is_committed = decision is not None and decision.state is TransactionState.PREPARE_COMMIT
            logs.append(log, _marker(producer, ControlType.COMMIT if is_committed else ControlType.ABORT, logs.now_ms))
            (ended.committed if is_committed else ended.aborted).append(str(log))
    encode = partial(encode_record, transaction_version=finalized(logs.image)[TRANSACTION_VERSION])
    for coordinator in coordinators:
        records = [
            TransactionRecord(name, _fenced(each, epochs[each.producer_id], logs.now_ms))
            for name, each in coordinator.transactions.items()
            if each.producer_id in unknown or epochs.get(each.producer_id, 0) > each.producer_epoch
        ]
        logs.append_records(coordinator.log, records, encode)
        ended.fenced += [record.transactional_id for record in records]
    return ended


@dataclass(slots=True)
class _History:
    """What the transaction coordinator's log says about one producer id.

    `decisions` are its records that prepare a commit or an abort. The list is only complete after `complete_from_ms`,
    because compaction may have removed earlier ones."""

    latest: Transaction | None = None
    decisions: list[Transaction] = field(default_factory=list)
    complete_from_ms: int = -1

    def is_open(self, log: PartitionLog, producer: ActiveProducer, marker_ms: int | None) -> bool:
        latest = self.latest
        return (
            latest is not None
            and latest.state is TransactionState.ONGOING
            and latest.producer_epoch == producer.producer_epoch
            and (log.topic, log.partition) in latest.partitions
            and (marker_ms is None or marker_ms <= latest.start_ms)
        )

    def decision(
        self, log: PartitionLog, marker_ms: int | None, *, has_one_moment: bool, is_outdated: bool
    ) -> Transaction | None:
        """The coordinator's decision to commit or abort the transaction that is open in `log`. None if not certain.

        `marker_ms` is the time of the producer's last marker in `log`, if it has one."""
        complete_from_ms = self.complete_from_ms if is_outdated else -1
        if has_one_moment:
            # The partition and the coordinator are from the same moment, so only the coordinator's latest decision can
            # still lack its marker.
            known = [self.latest] if self.latest is not None and self.latest.state.is_prepared else []
        elif marker_ms is None:
            # The producer has no marker here, so this seems to be its first transaction in the partition. That is only
            # certain if neither the partition nor the coordinator's log has lost records to clean-up.
            known = self.decisions if complete_from_ms < 0 and log.log_start_offset == 0 else []
        else:
            known = self.decisions if complete_from_ms <= marker_ms else []
        later = (each for each in known if marker_ms is None or each.updated_ms > marker_ms)
        return next((each for each in later if (log.topic, log.partition) in each.partitions), None)


class _Coordinator:
    """One partition of `__transaction_state`. It keeps the `histories` of the producer ids that are `wanted`."""

    def __init__(self, log: PartitionLog, wanted: Container[int]) -> None:
        self.log = log
        self.transactions: dict[str, Transaction] = {}
        self.histories: dict[int, _History] = defaultdict(_History)
        self._wanted = wanted
        self._next_offset = 0
        self._has_gap = False
        self._complete_from_ms = -1
        finish(load(log, log.log_end_offset, self))
        for history in self.histories.values():
            history.complete_from_ms = self._complete_from_ms

    def replay_record(self, key: bytes, value: bytes | None, offset: int, producer: TransactionalProducer) -> None:
        self._has_gap |= offset != self._next_offset  # compaction has removed records
        self._next_offset = offset + 1
        record = decode_record(key, value)
        if record is None:
            return
        transaction = record.transaction
        if transaction is None:
            self.transactions.pop(record.transactional_id, None)
            return
        self.transactions[record.transactional_id] = transaction
        if self._has_gap:
            self._has_gap, self._complete_from_ms = False, transaction.updated_ms
        if transaction.producer_id in self._wanted:
            history = self.histories[transaction.producer_id]
            history.latest = transaction
            if transaction.state.is_prepared:
                history.decisions.append(transaction)

    def replay_marker(self, producer: TransactionalProducer, control_type: ControlType) -> None:
        """Does nothing: the coordinator's own records do not belong to transactions."""


def _last_markers_ms(log: PartitionLog, producer_ids: Container[int]) -> dict[int, int]:
    """When each of these producers got its last marker. The broker's clock gives markers their time."""
    markers = (header for header in headers(log) if header.is_control and header.producer_id in producer_ids)
    return {header.producer_id: header.max_timestamp for header in markers}


def _marker(producer: ActiveProducer, control_type: ControlType, now_ms: int) -> bytes:
    return end_transaction_marker(
        control_type,
        producer_id=producer.producer_id,
        producer_epoch=producer.producer_epoch,
        coordinator_epoch=max(producer.coordinator_epoch, 0),
        timestamp_ms=now_ms,
    )


def _fenced(transaction: Transaction, epoch_in_partitions: int, now_ms: int) -> Transaction:
    """Returns the transaction with a higher epoch than any producer has, which fences its producer.

    An ongoing transaction becomes PREPARE_ABORT, so that the coordinator aborts it when the node starts."""
    is_open = transaction.state is TransactionState.ONGOING
    return replace(
        transaction,
        state=TransactionState.PREPARE_ABORT if is_open else transaction.state,
        producer_epoch=min(max(transaction.producer_epoch, epoch_in_partitions), PRODUCER_EPOCH_MAX) + 1,
        last_producer_epoch=NO_PRODUCER_EPOCH,
        updated_ms=now_ms,
    )
