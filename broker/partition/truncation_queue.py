"""Truncations of logs, with their disk syncs done by a worker thread.

After an election, hundreds of followers may have a tail that their leaders do not have. Each truncation needs one or
more syncs, which would block the event loop for half a second in total. So a worker thread does the syncs, for
several logs together. Only the truncation itself runs on the event loop, because readers must never see it half done.

The checkpoint files have lines for all logs, so they are written once for all truncations that wait.

A truncation is queued again if it needs another round, or if a swap of segments or a checkpoint is in its way.
On a full disk, the queue waits for space.

`Partition.is_truncating` is true until the truncation is durable. Until then the partition does not append and cannot
become the leader.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial

from millstream.broker.event_loop.background import Drainer, in_worker
from millstream.broker.log import Disk, Truncation, prepare_together, sync_together
from millstream.broker.partition.partition import Partition
from millstream.broker.platform.free_space import SPACE_RETRY_S
from millstream.wal import Filesystem, OutOfSpace, StorageError

# How many logs are truncated in one event-loop iteration.
TOGETHER_MAX = 20

_Queued = list[tuple[Partition, Truncation]]


class TruncationQueue:
    """The truncations that wait for the worker thread. Call `add` and `stop` on the event loop's thread."""

    def __init__(self, filesystem: Filesystem, *, loop: asyncio.AbstractEventLoop) -> None:
        self._filesystem = filesystem
        self._waiting: _Queued = []
        self._drainer = Drainer("truncations", self._drain, loop=loop)
        self._is_stopping = self._is_stopped = False

    def add(self, partition: Partition, steps: Truncation) -> None:
        """Queue the truncation of `partition`'s log. The partition is notified of the result."""
        if partition.log.segments.is_swapping:
            partition.log.segments.after_swap(partial(self.add, partition, steps))
        elif self._is_stopped:
            truncate_now(partition, steps)
        else:
            self._waiting.append((partition, steps))
            self._drainer.begin()

    async def settled(self) -> None:
        """Wait until all added truncations are finished."""
        await self._drainer.settled()

    async def stop(self) -> None:
        """Finish all truncations. Later ones are made immediately by `add`."""
        self._is_stopping = True
        await self.settled()
        self._is_stopped = True

    async def _drain(self) -> None:
        while self._waiting:
            waiting, self._waiting = self._waiting, []
            made: _Queued = []
            lacks_space = False
            for batch, together in _batches(waiting):
                errors = await self._with_space(self._prepare, batch, together)
                batch = [item for item, error in zip(batch, errors, strict=True) if _may_continue(item[0], error)]
                for partition, steps in batch:
                    if partition.log.segments.is_swapping or not steps.is_prepared:
                        self.add(partition, steps)
                    elif self._may_wait(partition, error := _truncate(partition, steps)):
                        partition.log.disk.make_room()
                        self.add(partition, steps)
                        lacks_space = True
                    elif _may_continue(partition, error):
                        made.append((partition, steps))
            for batch, together in _batches(made):
                errors = await self._with_space(self._sync, batch, together)
                for (partition, steps), error in zip(batch, errors, strict=True):
                    if not _may_continue(partition, error):
                        continue
                    if steps.is_done:
                        partition.truncation_synced()
                    else:
                        self.add(partition, steps)
            if lacks_space:
                await asyncio.sleep(SPACE_RETRY_S)

    def _may_wait(self, partition: Partition, error: StorageError | None) -> bool:
        return isinstance(error, OutOfSpace) and partition.log.is_open and not self._is_stopping

    async def _with_space(
        self, step: Callable[[_Queued, _Queued], list[StorageError | None]], batch: _Queued, together: _Queued
    ) -> list[StorageError | None]:
        """Run `step` on the worker thread, and repeat it for each truncation that lacks space."""
        errors = await in_worker(step, batch, together)
        for index, item in enumerate(batch):
            while self._may_wait(item[0], errors[index]):
                item[0].log.disk.make_room()
                await asyncio.sleep(SPACE_RETRY_S)
                [errors[index]] = await in_worker(step, [item], [])
        return errors

    def _prepare(self, batch: _Queued, together: _Queued) -> list[StorageError | None]:
        """Runs on the worker thread. Returns the error of each truncation in `batch`, or None."""
        with closing(Disk(self._filesystem, 4)) as disk:
            prepare_together(disk, [steps for _, steps in together])
            return [_run(steps.prepare, disk) for _, steps in batch]

    def _sync(self, batch: _Queued, together: _Queued) -> list[StorageError | None]:
        """Like `_prepare`. A sync needs the file system of its log, which knows its unsynced writes."""
        with closing(Disk(self._filesystem, 4)) as disk:
            sync_together(disk, [steps for _, steps in together])
        return [_run(steps.sync, Disk(partition.log.disk.filesystem, 1)) for partition, steps in batch]


def _batches(queued: _Queued) -> Iterator[tuple[_Queued, _Queued]]:
    """Yield each batch, and the truncations for which it writes the checkpoint files.

    The first batch writes them for all. The others find work only after an error or a checkpoint."""
    for first in range(0, len(queued), TOGETHER_MAX):
        batch = queued[first : first + TOGETHER_MAX]
        yield batch, batch if first else queued


def truncate_now(partition: Partition, steps: Truncation) -> None:
    """Run all steps on the event loop."""
    disk = partition.log.disk
    while (
        _may_continue(partition, _run(steps.prepare, disk))
        and _may_continue(partition, _truncate(partition, steps))
        and _may_continue(partition, _run(steps.sync, disk))
    ):
        if steps.is_done:
            partition.truncation_synced()
            return


def _run(step: Callable[[Disk], None], disk: Disk) -> StorageError | None:
    try:
        step(disk)
    except StorageError as error:
        return error
    return None


def _truncate(partition: Partition, steps: Truncation) -> StorageError | None:
    if steps.restarts:
        partition.log.disk.make_room()  # a full disk needs room for the new segment
    try:
        steps.make()
    except StorageError as error:
        return error
    partition.log_truncated()
    return None


def _may_continue(partition: Partition, error: StorageError | None) -> bool:
    """Whether the truncation can go on: the step succeeded, and the log was not deleted meanwhile. Reports `error`."""
    if not partition.log.is_open:
        return False
    if error is not None:
        partition.truncation_failed(error)
    return error is None
