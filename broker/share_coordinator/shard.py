"""The share partitions of one `__share_group_state` partition, and the rules for their state.

An update only has what changed. After `share.coordinator.snapshot.update.records.per.snapshot` updates, a snapshot with
the complete state follows. Records before the oldest snapshot in use are not needed any more, and are deleted. Share
partitions that do not change get a new snapshot now and then, because otherwise their old one would keep the log long.

The snapshot of a long state is encoded in slices, while the state changes. An update in the same batch of the log
repeats these changes. The snapshot may have some of them already, but replaying a change twice does no harm.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TypeAlias

from millstream.broker.config import BrokerConfig
from millstream.broker.coordination import Decision, TimerKey, TransactionalProducer
from millstream.broker.event_loop.slices import Steps
from millstream.broker.share_coordinator.records import (
    NO_START_OFFSET,
    SharePartitionId,
    ShareRecord,
    ShareSnapshot,
    ShareState,
    ShareUpdate,
    decode_record,
    decoded_batches,
    encode_in_slices,
    encode_record,
    encoded_batches,
    snapshot_key_of_update,
)
from millstream.broker.share_coordinator.state_batches import RecordState, StateBatch, StateBatches, merge
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.share_group_state import (
    DeleteShareGroupStateRequestPartitionData,
    InitializeShareGroupStateRequestPartitionData,
    PartitionResult,
    ReadShareGroupStateRequestPartitionData,
    ReadShareGroupStateResponsePartitionResult,
    ReadShareGroupStateSummaryResponsePartitionResult,
    WriteShareGroupStateRequestPartitionData,
)
from millstream.protocol.records import ControlType

ShareDecision: TypeAlias = Decision[ShareRecord]
_PRUNING_TIMER: TimerKey = ("pruning",)
_DEAD_LETTERS_TIMER: TimerKey = ("dead-letters",)
# How often to look for records that still wait for their dead letter, and to remind their leaders.
DEAD_LETTERS_INTERVAL_MS = 30_000
# A share partition gets a new snapshot when the log has grown by this many records per share partition since its last
# one. The old part of the log can then be pruned.
LOG_GROWTH_MAX = 2
# Loading reads the whole log, so a busy one is pruned before the interval is over: after this many writes, plus some
# for each share partition, which may need a new snapshot.
WRITES_PER_PRUNING = 20_000
WRITES_PER_REPEATED_SNAPSHOT = 20
# The snapshot of a state with more batches than this is a "long snapshot", which is encoded in slices.
BATCHES_AT_ONCE_MAX = 1000

LaterRule: TypeAlias = Callable[["ShareStateShard", ShareDecision], None]


@dataclass(slots=True)
class _Stored:
    """The state of one share partition.

    `state` has no batches. They are in `batches`, which can be long and change with every update."""

    state: ShareState
    batches: StateBatches
    snapshot_offset: int
    update_count: int = 0
    # Whether some records may be ARCHIVING, which means that their dead letter is not written yet.
    may_have_dead: bool = False
    # Whether a large snapshot of this state is waiting or being encoded in the background. `changes` collects the
    # batches that change meanwhile, which are written as an update after the snapshot.
    has_long_snapshot: bool = False
    changes: list[StateBatch] = field(default_factory=list)


class ShareStateShard:
    """The state of one partition of `__share_group_state`.

    `partition_count_of` returns the number of partitions of a topic id, or 0 if the topic does not exist.

    `prune` is called from time to time. It deletes the records before `first_needed_offset`.

    `remind` is called with the share partitions that have dead letters to write. Their leader may have changed, and a
    new one knows them only when it has loaded the state.

    `run_later` runs steps in slices, and then the rule that they return."""

    def __init__(
        self,
        config: BrokerConfig,
        *,
        partition_count_of: Callable[[bytes], int],
        prune: Callable[[], None],
        remind: Callable[[Sequence[SharePartitionId]], None],
        run_later: Callable[[Steps[LaterRule]], None],
        may_lack_topics: Callable[[], bool] = lambda: False,
    ) -> None:
        self._config = config
        self._partition_count_of = partition_count_of
        self._may_lack_topics = may_lack_topics
        self._prune = prune
        self._remind = remind
        self._run_later = run_later
        self._stored: dict[SharePartitionId, _Stored] = {}
        self._next_offset = 0
        self._writes_since_pruning = 0

    # --- records -------------------------------------------------------------------------------------------------

    def encode(self, record: ShareRecord) -> tuple[bytes, bytes | None]:
        return encode_record(record)

    def decode(self, key: bytes, value: bytes | None) -> ShareRecord | None:
        return decode_record(key, value)

    def base_key(self, key: bytes) -> bytes | None:
        return snapshot_key_of_update(key)

    def replay(self, record: ShareRecord, offset: int, producer: TransactionalProducer) -> None:
        self._next_offset = offset + 1
        stored = self._stored.get(record.partition)
        if isinstance(record, ShareUpdate):
            # Ignore an update if no snapshot came before it. Its snapshot was pruned from the start of the log, and a
            # later snapshot or deletion replaces the update.
            if stored is not None:
                stored.state = _updated(stored.state, record)
                stored.batches.add(record.batches, record.start_offset)
                stored.update_count += 1
                stored.may_have_dead = stored.may_have_dead or _has_dead(record.batches)
                if stored.has_long_snapshot:
                    stored.changes += record.batches
        elif record.state is None:
            self._stored.pop(record.partition, None)
        elif record.encoded is not None:
            assert stored is not None, "`_add_long_snapshot` checks it"
            epoch, written_ms = record.state.snapshot_epoch, record.state.written_ms
            stored.state = replace(stored.state, snapshot_epoch=epoch, written_ms=written_ms)
            stored.snapshot_offset, stored.update_count = offset, 0
        else:
            batches = StateBatches(record.state.batches)
            self._stored[record.partition] = _Stored(
                replace(record.state, batches=()), batches, offset, may_have_dead=_has_dead(record.state.batches)
            )

    def replay_marker(self, producer: TransactionalProducer, control_type: ControlType) -> None:
        """Does nothing: the coordinator's own records do not belong to transactions."""

    def state(self, partition: SharePartitionId) -> ShareState | None:
        """The state of a share partition without its batches, or None if it has none."""
        stored = self._stored.get(partition)
        return None if stored is None else stored.state

    @property
    def share_partitions(self) -> Collection[SharePartitionId]:
        return self._stored.keys()

    @property
    def first_needed_offset(self) -> int:
        """No record before this offset is needed to load this state."""
        return min((stored.snapshot_offset for stored in self._stored.values()), default=self._next_offset)

    # --- time ----------------------------------------------------------------------------------------------------

    def loaded(self, decision: ShareDecision) -> None:
        decision.schedule(_PRUNING_TIMER, self._config.share_coordinator_state_topic_prune_interval_ms)
        decision.schedule(_DEAD_LETTERS_TIMER, DEAD_LETTERS_INTERVAL_MS)
        if self._may_lack_topics():
            return  # the metadata is older than the disk
        # Delete the states of deleted topics. The previous coordinator may have failed before it could do so.
        self.delete_topics(
            {each.topic_id for each in self._stored if not self._partition_count_of(each.topic_id)}, decision
        )

    def expire(self, key: TimerKey, decision: ShareDecision) -> None:
        if key == _DEAD_LETTERS_TIMER:
            decision.schedule(key, DEAD_LETTERS_INTERVAL_MS)
            self._look_for_dead_letters()
            return
        assert key == _PRUNING_TIMER, key
        decision.schedule(key, self._config.share_coordinator_state_topic_prune_interval_ms)
        self._writes_since_pruning = 0
        self._repeat_old_snapshots(decision)
        self._prune()

    def _look_for_dead_letters(self) -> None:
        waiting = []
        for partition, stored in self._stored.items():
            if stored.may_have_dead:
                stored.may_have_dead = _has_dead(stored.batches)
                if stored.may_have_dead:
                    waiting.append(partition)
        if waiting:
            self._remind(waiting)

    def _repeat_old_snapshots(self, decision: ShareDecision) -> None:
        decision.may_be_split = True
        needed_after = self._next_offset - LOG_GROWTH_MAX * len(self._stored)
        for partition, stored in self._stored.items():
            if stored.snapshot_offset >= needed_after:
                continue
            if len(stored.batches) > BATCHES_AT_ONCE_MAX:
                self._begin_long_snapshot(partition, stored, decision.now_ms)
            else:
                state = self._next_snapshot(stored.state, stored.batches, decision.now_ms)
                decision.records.append(ShareSnapshot(partition, state))

    @staticmethod
    def _next_snapshot(state: ShareState, batches: Iterable[StateBatch], now_ms: int) -> ShareState:
        return replace(state, snapshot_epoch=state.snapshot_epoch + 1, written_ms=now_ms, batches=tuple(batches))

    def _begin_long_snapshot(self, partition: SharePartitionId, stored: _Stored, now_ms: int) -> None:
        if not stored.has_long_snapshot:
            stored.has_long_snapshot = True
            self._run_later(self._encode_long_snapshot(partition, stored, now_ms))

    def _encode_long_snapshot(self, partition: SharePartitionId, stored: _Stored, now_ms: int) -> Steps[LaterRule]:
        # `stored.changes` must hold only what changes during the encoding. Earlier changes are already in
        # `stored.batches`, which the snapshot encodes.
        stored.changes.clear()
        state = self._next_snapshot(stored.state, (), now_ms)
        encoded = yield from encode_in_slices(state, stored.batches)
        snapshot = ShareSnapshot(partition, state, encoded)
        return partial(ShareStateShard._add_long_snapshot, snapshot=snapshot, stored=stored)

    def _add_long_snapshot(self, decision: ShareDecision, *, snapshot: ShareSnapshot, stored: _Stored) -> None:
        if self._stored.get(snapshot.partition) is not stored:
            return  # Drop the snapshot: while it was encoded, its state was replaced, deleted or loaded again.
        assert snapshot.state is not None
        state = stored.state
        update = ShareUpdate(
            snapshot.partition,
            snapshot_epoch=snapshot.state.snapshot_epoch,
            leader_epoch=state.leader_epoch,
            start_offset=state.start_offset,
            delivery_complete_count=state.delivery_complete_count,
            batches=merge(stored.changes, state.start_offset),
        )
        decision.records += [snapshot, update]
        stored.changes.clear()
        # Reset the count here, not only in `replay`: if the append fails, the next attempt waits a full interval.
        stored.has_long_snapshot, stored.update_count = False, 0

    def delete_topics(self, topic_ids: Collection[bytes], decision: ShareDecision) -> None:
        decision.may_be_split = True
        decision.records += [ShareSnapshot(each, None) for each in self._stored if each.topic_id in topic_ids]

    # --- requests ------------------------------------------------------------------------------------------------
    # Each rule gets a share partition of the request, and returns its result. It raises KafkaError for an error, before
    # it adds records.

    def initialize(
        self,
        partition: SharePartitionId,
        requested: InitializeShareGroupStateRequestPartitionData,
        decision: ShareDecision,
    ) -> PartitionResult:
        """Begin a new state. It replaces the previous one, unless that belongs to a later epoch of the group."""
        _require_not_negative(state_epoch=requested.state_epoch)
        before = self.state(partition)
        if before is not None:
            _check_state_epoch(before, requested.state_epoch)
        self._check_exists(partition)
        state = ShareState(
            snapshot_epoch=0 if before is None else before.snapshot_epoch + 1,
            state_epoch=requested.state_epoch,
            leader_epoch=0,
            start_offset=requested.start_offset,
            delivery_complete_count=-1 if requested.start_offset == NO_START_OFFSET else 0,
            created_ms=decision.now_ms,
            written_ms=decision.now_ms,
        )
        decision.records.append(ShareSnapshot(partition, state))
        return PartitionResult(partition=partition.index)

    def read(
        self,
        partition: SharePartitionId,
        requested: ReadShareGroupStateRequestPartitionData,
        decision: ShareDecision,
    ) -> ReadShareGroupStateResponsePartitionResult:
        """The state for a new leader of the partition. Its leader epoch fences earlier leaders."""
        state = self._checked(partition, requested.leader_epoch)
        if state.leader_epoch != requested.leader_epoch:
            decision.records.append(
                self._change(partition, state, requested.leader_epoch, state.start_offset, -1, (), decision.now_ms)
            )
        return ReadShareGroupStateResponsePartitionResult(
            partition=partition.index,
            state_epoch=state.state_epoch,
            start_offset=state.start_offset,
            state_batches=encoded_batches(self._stored[partition].batches),
        )

    def write(
        self,
        partition: SharePartitionId,
        requested: WriteShareGroupStateRequestPartitionData,
        decision: ShareDecision,
    ) -> PartitionResult:
        _require_not_negative(state_epoch=requested.state_epoch)
        state = self._checked(partition, requested.leader_epoch)
        _check_state_epoch(state, requested.state_epoch)
        change = self._change(
            partition,
            state,
            state.leader_epoch,
            requested.start_offset,
            requested.delivery_complete_count,
            decoded_batches(requested.state_batches),
            decision.now_ms,
        )
        decision.records.append(change)
        self._writes_since_pruning += 1
        if self._writes_since_pruning >= WRITES_PER_PRUNING + WRITES_PER_REPEATED_SNAPSHOT * len(self._stored):
            self._writes_since_pruning = 0
            decision.schedule(_PRUNING_TIMER, 0)
        return PartitionResult(partition=partition.index)

    def delete(
        self,
        partition: SharePartitionId,
        _: DeleteShareGroupStateRequestPartitionData,
        decision: ShareDecision,
    ) -> PartitionResult:
        """Delete the state of a share partition. It is no error if there is none."""
        self._check_exists(partition)
        if partition in self._stored:
            decision.records.append(ShareSnapshot(partition, None))
        return PartitionResult(partition=partition.index)

    def summarize(
        self,
        partition: SharePartitionId,
        _: ReadShareGroupStateRequestPartitionData,
        decision: ShareDecision,
    ) -> ReadShareGroupStateSummaryResponsePartitionResult:
        """The summary of a share partition's state. Its start offset is -1 if there is no state."""
        self._check_exists(partition)
        state = self.state(partition)
        summary = ReadShareGroupStateSummaryResponsePartitionResult(
            partition=partition.index, start_offset=NO_START_OFFSET
        )
        if state is not None:
            summary.state_epoch = state.state_epoch
            summary.leader_epoch = state.leader_epoch
            summary.start_offset = state.start_offset
            summary.delivery_complete_count = state.delivery_complete_count
        return summary

    def _checked(self, partition: SharePartitionId, leader_epoch: int) -> ShareState:
        """The state that a leader with `leader_epoch` may read or write. Raises KafkaError if it may not."""
        _require_not_negative(leader_epoch=leader_epoch)
        state = self.state(partition)
        if state is None:
            raise KafkaError(ErrorCode.INVALID_REQUEST, "the state of this share partition was not initialized")
        if leader_epoch < state.leader_epoch:
            message = f"leader epoch {leader_epoch} was replaced by {state.leader_epoch}"
            raise KafkaError(ErrorCode.FENCED_LEADER_EPOCH, message)
        self._check_exists(partition)
        return state

    def _check_exists(self, partition: SharePartitionId) -> None:
        if partition.index < 0:
            raise KafkaError(ErrorCode.INVALID_REQUEST, f"{partition.index} is not a partition")
        if partition.index >= self._partition_count_of(partition.topic_id):
            raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "no such topic or partition")

    def _change(
        self,
        partition: SharePartitionId,
        state: ShareState,
        leader_epoch: int,
        start_offset: int,
        delivery_complete_count: int,
        batches: tuple[StateBatch, ...],
        now_ms: int,
    ) -> ShareRecord:
        """The next record: an update, or a snapshot if there were many updates. The start offset never moves back."""
        if start_offset <= state.start_offset:
            # A leader counts from the end of its log if the stored start is beyond it. At least `finished_count` of its
            # finished records are at or after the stored start.
            finished_count = delivery_complete_count - (state.start_offset - start_offset)
            start_offset = state.start_offset
            delivery_complete_count = max(finished_count, state.delivery_complete_count)
        update = ShareUpdate(
            partition,
            snapshot_epoch=state.snapshot_epoch,
            leader_epoch=leader_epoch,
            start_offset=start_offset,
            delivery_complete_count=delivery_complete_count,
            batches=merge(batches, start_offset),
        )
        stored = self._stored[partition]
        # A state with many batches is expensive to write, so it gets snapshots less often. With delayed jobs, a state
        # can have tens of thousands of batches.
        interval = max(self._config.share_coordinator_snapshot_update_records_per_snapshot, len(stored.batches))
        if stored.update_count < interval:
            return update
        if len(stored.batches) > BATCHES_AT_ONCE_MAX:
            self._begin_long_snapshot(partition, stored, now_ms)
            return update
        complete = StateBatches(stored.batches)
        complete.add(batches, start_offset)
        return ShareSnapshot(
            partition, replace(self._next_snapshot(_updated(state, update), complete, now_ms), created_ms=now_ms)
        )


def _has_dead(batches: Iterable[StateBatch]) -> bool:
    return any(each.delivery_state == RecordState.ARCHIVING for each in batches)


def _updated(state: ShareState, update: ShareUpdate) -> ShareState:
    return replace(
        state,
        leader_epoch=update.leader_epoch,
        start_offset=update.start_offset,
        delivery_complete_count=update.delivery_complete_count,
    )


def _check_state_epoch(state: ShareState, state_epoch: int) -> None:
    if state_epoch < state.state_epoch:
        message = f"the state of epoch {state_epoch} was replaced by that of epoch {state.state_epoch}"
        raise KafkaError(ErrorCode.FENCED_STATE_EPOCH, message)


def _require_not_negative(**epochs: int) -> None:
    for name, epoch in epochs.items():
        if epoch < 0:
            raise KafkaError(ErrorCode.INVALID_REQUEST, f"{name} is {epoch}")
