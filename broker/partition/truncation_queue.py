"""Truncations of logs, with their disk syncs done by a worker thread.

After an election, hundreds of followers may have a tail that their leaders do not have. Each truncation needs one or
more syncs, which would block the event loop for half a second in total. So a worker thread does the syncs, for
several logs together. Only the truncation itself runs on the event loop, because readers must never see it half done.

`Partition.is_truncating` is true until the truncation is durable. Until then the partition does not append and cannot
become the leader.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing

from millstream.broker.event_loop.background import Drainer, in_worker
from millstream.broker.log import Disk
from millstream.broker.partition.follower import TruncationSteps
from millstream.broker.partition.partition import Partition
from millstream.wal import Filesystem, StorageError

# How many logs are truncated in one event-loop iteration.
TOGETHER_MAX = 20


class TruncationQueue:
    """The truncations that wait for the worker thread. Call `add` and `stop` on the event loop's thread."""

    def __init__(self, filesystem: Filesystem, *, loop: asyncio.AbstractEventLoop) -> None:
        self._filesystem = filesystem
        self._waiting: list[tuple[Partition, TruncationSteps]] = []
        self._drainer = Drainer("truncations", self._drain, loop=loop)
        self._is_stopped = False

    def add(self, partition: Partition, steps: TruncationSteps) -> None:
        """Queue the truncation of `partition`'s log. The partition is notified of the result."""
        if self._is_stopped:
            truncate_now(partition, steps)
            return
        self._waiting.append((partition, steps))
        self._drainer.begin()

    async def settled(self) -> None:
        """Wait until all added truncations are finished."""
        await self._drainer.settled()

    async def stop(self) -> None:
        """Finish all truncations. Later ones are made immediately by `add`."""
        await self.settled()
        self._is_stopped = True

    async def _drain(self) -> None:
        while self._waiting:
            batch, self._waiting = self._waiting[:TOGETHER_MAX], self._waiting[TOGETHER_MAX:]
            errors = await in_worker(self._run_each, [steps.prepare for _, steps in batch])
            batch = [item for item, error in zip(batch, errors, strict=True) if _may_continue(item[0], error)]
            batch = [item for item in batch if _truncate(*item)]
            errors = await in_worker(_sync_each, batch)
            for (partition, _), error in zip(batch, errors, strict=True):
                if _may_continue(partition, error):
                    partition.truncation_synced()

    def _run_each(self, steps: list[Callable[[Disk], None]]) -> list[StorageError | None]:
        """Run one step of each truncation, on the worker thread. Returns the error of each step, or None."""
        with closing(Disk(self._filesystem, 4)) as disk:
            return [_run(step, disk) for step in steps]


def truncate_now(partition: Partition, steps: TruncationSteps) -> None:
    """Run all steps on the event loop."""
    disk = partition.log.disk
    if (
        _may_continue(partition, _run(steps.prepare, disk))
        and _truncate(partition, steps)
        and _may_continue(partition, _run(steps.sync, disk))
    ):
        partition.truncation_synced()


def _sync_each(batch: list[tuple[Partition, TruncationSteps]]) -> list[StorageError | None]:
    """Like `_run_each` for the syncs. They need the file system of their log, which knows its unsynced writes."""
    return [_run(steps.sync, Disk(partition.log.disk.filesystem, 1)) for partition, steps in batch]


def _run(step: Callable[[Disk], None], disk: Disk) -> StorageError | None:
    try:
        step(disk)
    except StorageError as error:
        return error
    return None


def _truncate(partition: Partition, steps: TruncationSteps) -> bool:
    try:
        steps.make()
    except StorageError as error:
        return _may_continue(partition, error)
    partition.log_truncated()
    return True


def _may_continue(partition: Partition, error: StorageError | None) -> bool:
    """Whether the truncation can go on: the step succeeded, and the log was not deleted meanwhile. Reports `error`."""
    if partition.log.failure:
        return False
    if error is not None:
        partition.truncation_failed(error)
    return error is None
