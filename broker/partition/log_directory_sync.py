"""Syncs the directories of new logs on a worker thread, before the first write.

The journal relies on the log's files still existing after a crash. So the first write to a new log must sync its
directory entries (`NewFiles.make_durable`), which takes three syncs. For a topic with a thousand partitions,
this would block the event loop for seconds. The worker therefore syncs new logs as soon as they are created. A produced
batch that arrives before the worker has finished waits for it, and a follower fetches its batch again. A restart at
another offset waits, too, and so does a mirror before it fetches. Any other write does the syncs itself.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Collection
from itertools import islice
from posixpath import dirname

from millstream.broker.event_loop.background import Drainer, in_worker
from millstream.broker.log import Disk, PartitionLog
from millstream.wal import Filesystem, StorageError, SyncFailed

# How many logs are synced together. Their parent directory is synced once for all of them.
TOGETHER_MAX = 50


class LogDirectorySync:
    """The queue of new logs whose directories must be synced. Call `add` and `stop` on the event loop's thread."""

    def __init__(self, filesystem: Filesystem, *, loop: asyncio.AbstractEventLoop) -> None:
        self._filesystem = filesystem
        self._waiting: OrderedDict[PartitionLog, None] = OrderedDict()
        self._syncing: Collection[PartitionLog] = ()
        self._callbacks: dict[PartitionLog, list[Callable[[], None]]] = {}
        self._drainer = Drainer("new-names", self._drain, loop=loop)

    def add(self, log: PartitionLog) -> None:
        if log.new_files.paths:
            self._waiting[log] = None
            self._drainer.begin()

    def is_pending(self, log: PartitionLog) -> bool:
        return log in self._waiting or log in self._syncing

    def when_synced(self, log: PartitionLog, callback: Callable[[], None]) -> None:
        """Move this waiting log to the front of the queue, and run `callback` after its directory sync.

        `callback` also runs if the sync fails. The log's first write then syncs again, or is refused."""
        self._callbacks.setdefault(log, []).append(callback)
        if log in self._waiting:
            self._waiting.move_to_end(log, last=False)

    async def settled(self) -> None:
        """Wait until every added log is synced."""
        await self._drainer.settled()

    async def stop(self) -> None:
        await self._drainer.cancel()

    async def _drain(self) -> None:
        while self._waiting:
            logs = self._syncing = list(islice(self._waiting, TOGETHER_MAX))
            names = {log: paths for log in logs if (paths := log.new_files.current())}
            for log in logs:
                del self._waiting[log]
            for log, error in (await in_worker(_synced, Disk(self._filesystem, 1), names)).items():
                _finished(log, names[log], error)
            self._syncing = ()
            for log in logs:
                # A log that was added again meanwhile has further files to sync.
                for callback in () if log in self._waiting else self._callbacks.pop(log, ()):
                    callback()


def _synced(disk: Disk, names: dict[PartitionLog, tuple[str, ...]]) -> dict[PartitionLog, StorageError | None]:
    """Sync these files and their directories, on the worker thread. Returns the error of each log, or None."""
    outcomes: dict[PartitionLog, StorageError | None] = {}
    for log, paths in names.items():
        try:
            for path in paths:
                Disk(log.disk.filesystem, 1).sync(path)
            disk.sync_directory(log.directory)
            outcomes[log] = None
        except StorageError as error:
            outcomes[log] = error
    for parent in {dirname(log.directory) for log in names}:
        try:
            disk.sync_directory(parent)
        except StorageError as error:
            outcomes |= {log: error for log in names if dirname(log.directory) == parent}
    return outcomes


def _finished(log: PartitionLog, paths: tuple[str, ...], error: StorageError | None) -> None:
    if error is None:
        log.new_files.became_durable(paths)
    elif isinstance(error, SyncFailed):
        # A failed sync is never repeated, because the system may have dropped the data. Any other error is left to the
        # first write, which tries again.
        log.fail(str(error))
