"""Produced batches that would delay other clients if the event loop appended them at once.

A large batch is validated on a worker thread, one at a time and in order. The first batches of a new log wait until its
directory is synced.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from millstream.broker.event_loop.background import Drainer, in_worker
from millstream.broker.log import AppendOrigin, AppendResult, limits_of, validate
from millstream.broker.partition.log_directory_sync import LogDirectorySync
from millstream.broker.partition.partition import Partition
from millstream.broker.platform.clock import Clock
from millstream.protocol.errors import ErrorCode, KafkaError

logger = logging.getLogger(__name__)

# Limit of the bytes that wait for validation. Each connection limits the bytes of its own requests, but its batches
# stay queued after it is closed. So the queue needs a limit of its own.
WAITING_BYTES_MAX = 1024 * 1024 * 1024

# Called on the event loop with the result, or the error that refused the batch.
OnAppended = Callable[[AppendResult | KafkaError], None]


class _Waiting(NamedTuple):
    partition: Partition
    records: bytes | memoryview
    required_acks: int
    on_appended: OnAppended


class LargeBatches:
    """The queue of large batches, and of the first batches of new logs.

    Call `append` and `stop` on the event loop's thread."""

    def __init__(self, directory_sync: LogDirectorySync, *, clock: Clock, loop: asyncio.AbstractEventLoop) -> None:
        self._directory_sync = directory_sync
        self._clock = clock
        self._waiting: deque[_Waiting] = deque()
        self._waiting_bytes = 0
        self._drainer = Drainer("large-batches", self._drain, loop=loop)

    def must_append(self, partition: Partition) -> bool:
        """Whether batches of any size must go through this queue, because the log's new directory is not synced yet."""
        log = partition.log
        return bool(log.new_files.paths) and self._directory_sync.is_pending(log)

    def append(
        self, partition: Partition, records: bytes | memoryview, *, required_acks: int, on_appended: OnAppended
    ) -> None:
        """Append a client's batch as soon as it is validated.

        Raises KafkaError if the partition accepts none now, or if too many bytes are waiting."""
        try:
            partition.require_append(required_acks=required_acks)
            if self._waiting_bytes + len(records) > WAITING_BYTES_MAX:
                raise KafkaError(ErrorCode.REQUEST_TIMED_OUT, "too many large batches are waiting for validation")
        except KafkaError:
            partition.log.batch_refused(records)
            raise
        self._waiting_bytes += len(records)
        waiting = _Waiting(partition, records, required_acks, on_appended)
        if self.must_append(partition):
            self._directory_sync.when_synced(partition.log, partial(self._begin, waiting))
        else:
            self._begin(waiting)

    def _begin(self, waiting: _Waiting) -> None:
        self._waiting.append(waiting)
        self._drainer.begin()

    async def stop(self) -> None:
        """Stop. Batches that are still waiting are not appended, and their clients get no response."""
        await self._drainer.cancel()

    async def _drain(self) -> None:
        while self._waiting:
            waiting = self._waiting.popleft()
            outcome = await self._append(waiting)
            self._waiting_bytes -= len(waiting.records)
            if isinstance(outcome, KafkaError):
                waiting.partition.log.batch_refused(waiting.records)
            waiting.on_appended(outcome)

    async def _append(self, waiting: _Waiting) -> AppendResult | KafkaError:
        partition, records, required_acks, _ = waiting
        now_ms = self._clock.now_ms()
        config = partition.log.config
        # The size of a message set in an old format is checked after its conversion.
        limits = limits_of(min(len(records), config.max_message_bytes))
        try:
            validated = await in_worker(validate, records, config, AppendOrigin.CLIENT, now_ms, limits)
            return partition.append(records, now_ms=now_ms, required_acks=required_acks, validated=validated)
        except KafkaError as error:
            return error
        except Exception:  # a failed validation must not block the batches behind it
            logger.exception("internal error while validating a batch of %d bytes for %s", len(records), partition)
            return KafkaError(ErrorCode.UNKNOWN_SERVER_ERROR)
