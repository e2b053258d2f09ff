"""Lets the leader of a partition read and write a share partition's state, which the share coordinator stores."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Sequence
from typing import Any

from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.share_coordinator.client import ShareStateClient, ShareSummary
from millstream.broker.share_coordinator.records import (
    NO_START_OFFSET,
    SharePartitionId,
    decoded_batches,
    encoded_batches,
)
from millstream.broker.share_coordinator.state_batches import StateBatch
from millstream.broker.share_partitions.dead_letters import has_dead
from millstream.broker.share_partitions.record_locks import DeadRecords, RecordLocks
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.share_group_state import (
    ReadShareGroupStateResponsePartitionResult,
    WriteShareGroupStateRequestPartitionData,
)

# Errors which mean that the share coordinator has a newer state, or knows a newer leader. The share partition must then
# be loaded again.
FENCED = (ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.FENCED_STATE_EPOCH)
# Errors which mean that the share coordinator has no state, because the group or the topic was deleted.
WITHOUT_STATE = (ErrorCode.INVALID_REQUEST, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
_NOT_READY = (
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR,
)


class StoredState:
    def __init__(
        self,
        identity: SharePartitionId,
        leader_epoch: int,
        states: ShareStateClient,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        # The start offset that the coordinator has. A new state has none.
        self.start_offset = NO_START_OFFSET
        self.failed_write_count = 0
        self._identity = identity
        self._leader_epoch = leader_epoch
        self._states = states
        self._loop = loop
        self._epoch = 0
        self._changes: set[asyncio.Task[ErrorCode]] = set()

    def load(self, stored: ReadShareGroupStateResponsePartitionResult) -> None:
        """Take the state epoch and the start offset from the share coordinator's response."""
        self._epoch = stored.state_epoch
        self.start_offset = stored.start_offset

    @property
    def has_start(self) -> bool:
        return self.start_offset != NO_START_OFFSET

    def is_replaced(self, summary: ShareSummary, *, had_start: bool) -> bool:
        """Whether `summary` shows that the coordinator's state was reset or created again since it was loaded.

        `had_start` is the value of `has_start` before the summary was requested."""
        is_new = had_start and summary.start_offset == NO_START_OFFSET
        return summary.error is ErrorCode.NONE and (is_new or summary.state_epoch != self._epoch)

    async def write(self, batches: Sequence[StateBatch], locks: RecordLocks) -> ErrorCode:
        """Store the states of changed records, and the current start offset of `locks`."""
        identity = self._identity
        change = WriteShareGroupStateRequestPartitionData(
            partition=identity.index,
            state_epoch=self._epoch,
            leader_epoch=self._leader_epoch,
            start_offset=locks.start_offset,
            delivery_complete_count=locks.finished_count,
            state_batches=encoded_batches(batches),
        )
        code = await self._states.write(identity.group_id, (identity.topic_id, identity.index), change)
        if code is ErrorCode.NONE:
            self.start_offset = max(self.start_offset, change.start_offset)
        else:
            self.failed_write_count += 1
        return code

    async def find_dead(self, dead: Sequence[DeadRecords]) -> ErrorCode:
        """Check that these records are ARCHIVING in the stored state. Returns FENCED_STATE_EPOCH if they are not.

        This detects a group that was deleted and created again while it had no members.
        Its new state can have the same epoch. Without this check, the
        coordinator would accept the old start offset, and records before it would never be delivered."""
        identity = self._identity
        place = (identity.topic_id, identity.index)
        stored = (await self._states.read(identity.group_id, {place: self._leader_epoch}))[place]
        code = ErrorCode(stored.error_code)
        if code is ErrorCode.NONE and not has_dead(decoded_batches(stored.state_batches), dead):
            return ErrorCode.FENCED_STATE_EPOCH
        return code

    # --- changes in progress -----------------------------------------------------------------------------------

    def begin(
        self, change: Coroutine[Any, Any, ErrorCode], kind: TaskKind = TaskKind.ROUTINE
    ) -> asyncio.Task[ErrorCode]:
        """Run `change`, a write to the coordinator, as a task that `settled` waits for.

        If the write fails for a change that has already taken effect here, the next leader repeats the change."""
        return start_task(change, kind, loop=self._loop, kept_in=self._changes)

    async def settled(self) -> None:
        """Returns when all changes are stored."""
        while self._changes:
            await asyncio.wait(self._changes)


def error_for_clients(code: ErrorCode) -> ErrorCode:
    """Translates an error of the share coordinator."""
    if code in FENCED:
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    if code in _NOT_READY:
        return ErrorCode.COORDINATOR_NOT_AVAILABLE
    return code if code is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION else ErrorCode.UNKNOWN_SERVER_ERROR
