"""The loop that drives the Raft core: it processes each Ready in order, and writes to disk on a worker thread.

    event loop    send early messages ─ stage ─┐                        ┌─ send messages ─ apply, respond ─ advance
    worker                                     └─ write and sync, once ─┘

Readies that arrive while the worker is busy are staged and share its next sync: a group commit without a timer. A Ready
without data for the disk is processed at once, unless others are waiting before it. Processing starts in the next
iteration of the event loop, so that everything that arrives in one iteration shares a Ready. The two threads share the
queue of the WAL without a lock: one appends, and the other removes.

A write that lacks space is repeated, and stalls the log meanwhile. Any other disk error is final.

A write that takes longer than STALLED_S does not hold up what the other voters have committed: the node applies that
without its disk. So it still learns of new leaders, and tells its clients.

`SnapshotTaker` uses the same worker: when the log has grown enough, it writes a snapshot and trims the log.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.metadata import MetadataImage
from millstream.broker.metadata_log.log_storage import LogStorage
from millstream.broker.metadata_log.snapshot_file import Snapshot, snapshot_of
from millstream.broker.platform.free_space import SPACE_RETRY_S
from millstream.raft import Entry, Message, RaftNode, Ready
from millstream.wal import OutOfSpace, StorageError

# How many Readies (batches of the Raft core's output) may wait for the disk. Further changes collect in the core.
READIES_PENDING_MAX = 256
STALLED_S = 0.25
# A snapshot is also taken after this many entries, because in memory a small one takes several times its size.
ENTRIES_PER_SNAPSHOT_MAX = 8192

_Staged = tuple[Ready, Snapshot | None]


class ReadyLoop:
    """Takes the output of the Raft core, one `Ready` at a time: stores it, sends its messages, and has it applied.

    `process_ready(ready, snapshot)` applies a Ready.
    `on_failure` is called once, with the error that ended the loop."""

    def __init__(
        self,
        node: RaftNode,
        storage: LogStorage,
        *,
        loop: asyncio.AbstractEventLoop,
        send: Callable[[Sequence[Message]], None],
        process_ready: Callable[[Ready, Snapshot | None], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._node = node
        self._storage = storage
        self._loop = loop
        self._send = send
        self._process_ready = process_ready
        self._on_failure = on_failure
        self._worker = ThreadPoolExecutor(max_workers=1, thread_name_prefix="metadata-log")
        self._is_scheduled = False
        self._staged: deque[_Staged] = deque()
        self._pending_count = 0
        self._writing: asyncio.Future[None] | None = None
        self.has_stopped = False
        self.lacks_space = False
        # Whether entries may be applied before they are durable here, and whether the running write is that late.
        self.may_bypass_disk = False
        self._is_stalled = False
        self._write_began_s = 0.0
        self._stall_timer: asyncio.TimerHandle | None = None

    @property
    def write_waits_ms(self) -> int:
        """The age of the running write if the log is stalled, otherwise 0. A wait for space does not count."""
        is_writing = self._is_stalled and self._writing is not None and not self._writing.done()
        return int(1000 * (self._loop.time() - self._write_began_s)) if is_writing else 0

    def schedule(self) -> None:
        """Process the changes of the Raft core in the next iteration of the event loop."""
        if not self._is_scheduled and not self.has_stopped:
            self._is_scheduled = True
            self._loop.call_soon(self._process)

    async def in_worker(self, work: Callable[[], None]) -> None:
        """Run `work` on the worker thread, while no write to the metadata log is running."""
        await self._loop.run_in_executor(self._worker, work)

    async def stop(self) -> None:
        """Process nothing more. Returns when the worker has finished."""
        self.has_stopped = True
        if self._writing is not None:
            await asyncio.wait([self._writing])
        self._worker.shutdown(wait=True)

    def _process(self) -> None:
        self._is_scheduled = False
        try:
            self._take_readies()
        except Exception as error:  # noqa: BLE001 - any error in our code must stop this node with a log line
            # Ignore a StorageError while the worker is writing. It only means that this write has failed, and
            # `_written` then reports the original error.
            if not (isinstance(error, StorageError) and self._writing is not None):
                self._fail(error)

    def _take_readies(self) -> None:
        if self._is_stalled and not self.has_stopped:
            unstored = self._node.ready_without_storage()
            self._send(unstored.early_messages)
            self._process_ready(unstored, None)
            return
        while not self.has_stopped and self._pending_count < READIES_PENDING_MAX:
            ready = self._node.ready()
            if ready is None:
                return
            if ready.early_messages:
                self._send(ready.early_messages)
            if not self._pending_count and not (ready.must_sync or ready.snapshot_chunks):
                self._storage.stage(ready)
                self._finish(ready, None)
                continue
            self._staged.append((ready, self._storage.stage(ready)))
            self._pending_count += 1
            self._write()

    def _write(self) -> None:
        if self._writing is not None or not self._staged:
            return
        staged, self._staged = self._staged, deque()
        writing = self._loop.run_in_executor(self._worker, partial(_write_all, self._storage, staged))
        self._writing = writing
        writing.add_done_callback(partial(self._written, staged))
        self._write_began_s = self._loop.time()
        if self.may_bypass_disk and not self.lacks_space:
            self._stall_timer = self._loop.call_later(STALLED_S, self._stalled)

    def _wait_for_space(self, staged: deque[_Staged], error: OutOfSpace) -> None:
        if not self.lacks_space:
            logger.error("the metadata log waits for disk space: %s", error)
        self.lacks_space = True
        # Later Readies join the next attempt, because it commits their entries, too.
        self._staged = staged + self._staged
        self._loop.call_later(SPACE_RETRY_S, self._repeat)

    def _repeat(self) -> None:
        self._writing = None
        if not self.has_stopped:
            self._write()

    def _stalled(self) -> None:
        self._is_stalled = True
        self.schedule()

    def _written(self, staged: deque[_Staged], writing: asyncio.Future[None]) -> None:
        error = writing.exception()
        if isinstance(error, OutOfSpace):
            self._wait_for_space(staged, error)
            return
        self._writing, self.lacks_space = None, False
        was_stalled, self._is_stalled = self._is_stalled, False
        if self._stall_timer is not None:
            self._stall_timer.cancel()
        if error is not None:
            self._fail(error)
            return
        try:
            for ready, snapshot in staged:
                self._pending_count -= 1
                self._finish(ready, snapshot)
            if was_stalled:
                self._take_readies()  # what has collected in the core shares the next sync
            self._write()
            self._take_readies()
        except Exception as fault:  # noqa: BLE001 - as above
            self._fail(fault)

    def _finish(self, ready: Ready, snapshot: Snapshot | None) -> None:
        self._storage.written(ready, snapshot)
        if self.has_stopped:
            return
        if ready.messages:
            self._send(ready.messages)
        self._process_ready(ready, snapshot)
        self._node.advance(ready)

    def _fail(self, error: BaseException) -> None:
        if not self.has_stopped:
            self.has_stopped = True
            self._on_failure(error)


def _write_all(storage: LogStorage, staged: deque[_Staged]) -> None:
    for _, snapshot in staged:
        if snapshot is not None:
            # The snapshot must be durable before the staged journal entry that refers to it.
            storage.write_snapshot(snapshot)
    storage.commit()


logger = logging.getLogger(__name__)


class SnapshotTaker:
    """Takes a snapshot and trims the log whenever the log has grown by `interval_bytes`.

    `state` returns an image, and the index of the last entry that it contains."""

    def __init__(
        self,
        node: RaftNode,
        storage: LogStorage,
        readies: ReadyLoop,
        *,
        interval_bytes: int,
        state: Callable[[], tuple[MetadataImage, int]],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._node = node
        self._storage = storage
        self._readies = readies
        self._interval_bytes = interval_bytes
        self._state = state
        self._on_failure = on_failure
        self._bytes = 0
        self._task: asyncio.Task[None] | None = None

    def applied(self, entries: Sequence[Entry]) -> None:
        """Count the bytes of applied entries. Starts a snapshot when enough have collected."""
        bytes_min = self._interval_bytes // ENTRIES_PER_SNAPSHOT_MAX
        self._bytes += sum(max(bytes_min, len(entry.data)) for entry in entries)
        if self._bytes >= self._interval_bytes and self._task is None:
            self._bytes = 0
            self._task = start_task(self._run(), TaskKind.ROUTINE, name="metadata-snapshot")

    def restored(self) -> None:
        """Start counting bytes again, because a snapshot from another node has replaced the log."""
        self._bytes = 0

    async def stop(self) -> None:
        if self._task is not None:
            await asyncio.wait([self._task])

    async def _run(self) -> None:
        try:
            await self._take()
        except StorageError as error:
            # Nothing is lost: the log still has all entries.
            again = "the next attempt follows when the log has grown by another interval"
            logger.error("could not write a metadata snapshot; %s: %s", again, error)
        except BaseException as error:  # noqa: BLE001 - the guard of this task
            self._on_failure(error)
        finally:
            self._task = None

    async def _take(self) -> None:
        """Write a snapshot of the applied image, and trim the log.

        The worker encodes the immutable image while the event loop continues. Writes to the log wait meanwhile."""
        image, index = self._state()
        configuration, term = self._node.configuration_at(index), self._storage.term(index)
        if configuration is None or term is None or index <= self._storage.snapshot().index:
            return
        terms = self._storage.terms_until(index)
        taken: list[Snapshot] = []

        def take() -> None:
            snapshot = snapshot_of(image, index=index, term=term, configuration=configuration, terms=terms)
            self._storage.write_snapshot(snapshot)
            taken.append(snapshot)

        await self._readies.in_worker(take)
        if self._readies.has_stopped or self._readies.lacks_space or index <= self._storage.snapshot().index:
            return
        below = self._storage.install_own(taken[0])
        self._node.compacted()
        await self._readies.in_worker(lambda: self._storage.commit_and_trim(below))
