"""Moves of a partition's log start offset, and the DeleteRecords requests that wait for them (KIP-107)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from millstream.broker.durability import Durability
from millstream.broker.log import PartitionLog, journal_entries
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

# The offset in a request that deletes all committed records.
HIGH_WATERMARK = -1


def deletion_target(log: PartitionLog, offset: int, high_watermark: int) -> int:
    """Returns the offset before which a request deletes the records. Raises KafkaError."""
    target = high_watermark if offset == HIGH_WATERMARK else offset
    if target < 0 or target > high_watermark:
        raise KafkaError(
            ErrorCode.OFFSET_OUT_OF_RANGE,
            f"{log} has committed records up to {high_watermark}; cannot delete those before {offset}",
        )
    return target


class RecordDeletions:
    """The record deletions (DeleteRecords) of one partition.

    A deletion is complete when it is durable on every live replica.

    `least_log_start` returns the lowest log start offset of all live replicas. `on_moved` is called when the log start
    offset of this replica has moved, and `on_stored` when that is durable.
    """

    def __init__(
        self,
        log: PartitionLog,
        durability: Durability,
        least_log_start: Callable[[], int],
        on_moved: Callable[[], None],
        on_stored: Callable[[], None],
    ) -> None:
        self._log = log
        self._durability = durability
        self._least_log_start = least_log_start
        self._on_moved = on_moved
        self._on_stored = on_stored
        # The futures of deletions that are not durable on this node yet, each with the log start offset before it.
        self._unsynced: dict[asyncio.Future[None], int] = {}
        # The futures of waiting DeleteRecords requests, each with the log start offset that all live replicas must
        # reach.
        self._unreplicated: dict[asyncio.Future[None], int] = {}

    def durable_start_offset(self) -> int:
        """The log start offset without the deletions that a crash could still undo. Followers report this one."""
        start_offset = self._log.log_start_offset
        return min(start_offset, *self._unsynced.values()) if self._unsynced else start_offset

    async def delete_everywhere(self, offset: int, timeout_ms: int) -> int:
        """Delete the records before `offset` on all live replicas. Returns their lowest log start offset."""
        # Advance the log start even if it is already at `offset`: an earlier request's change may not be durable yet.
        await self.advance_log_start(offset)
        self._on_moved()
        if self._least_log_start() < offset:
            done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._unreplicated[done] = offset
            try:
                async with asyncio.timeout(timeout_ms / 1000):
                    await done
            except TimeoutError:
                raise KafkaError(
                    ErrorCode.REQUEST_TIMED_OUT, f"not every replica of {self._log} has deleted its records"
                ) from None
            finally:
                del self._unreplicated[done]
        return self._least_log_start()

    def delete_here(self, offset: int) -> None:
        try:
            self.advance_log_start(offset)
        except KafkaError as error:
            logger.error("%s keeps deleted records until its disk works again: %s", self._log, error)
        self._on_moved()

    def advance_log_start(self, offset: int) -> asyncio.Future[None]:
        """Delete the records before `offset` on this replica. The future completes when that is durable.

        Raises KafkaError."""
        log, former_start_offset = self._log, self._log.log_start_offset
        durable: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        try:
            log.advance_log_start(offset)
            payload = journal_entries.encode_log_start(log.topic_id, log.partition, log.log_start_offset)
            self._durability.append_deletion(journal_entries.LOG_START, payload, lambda: _complete(durable), log)
        except StorageError as error:
            raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR, str(error)) from error
        self._unsynced[durable] = former_start_offset
        durable.add_done_callback(self._remove)
        self._durability.wake()
        return durable

    def _remove(self, durable: asyncio.Future[None]) -> None:
        self._unsynced.pop(durable, None)
        if not durable.cancelled():
            # Mark the error as retrieved. A follower does not await its deletions, so asyncio would otherwise log it.
            durable.exception()
        self._on_stored()

    def check_replicas(self) -> None:
        """Complete the deletions that all live replicas have made.

        Call it when a follower has fetched or may have failed."""
        if self._unreplicated:
            least = self._least_log_start()
            for done, offset in self._unreplicated.items():
                if offset <= least:
                    _complete(done)

    def fail(self, error: ErrorCode, reason: str) -> None:
        """End every wait: this node stopped leading, or its disk failed."""
        for waiting in [*self._unsynced, *self._unreplicated]:
            if not waiting.done():
                waiting.set_exception(KafkaError(error, reason))

    def close(self) -> None:
        """Drop the reference to the partition, which has no role any more."""
        log = self._log
        self._least_log_start = lambda: log.log_start_offset
        self._on_stored = lambda: None


def _complete(done: asyncio.Future[None]) -> None:
    if not done.done():
        done.set_result(None)
