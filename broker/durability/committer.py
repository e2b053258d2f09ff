"""Group commit: collects the entries of the next commit, and runs the callbacks that wait for it.

Entries collect while one sync runs, and the next sync covers all of them. Records enter the journal only when their
commit begins, because it is then known how many each log has. A log with many syncs its segment, and the journal gets a
short reference in place of its records. Any other entry first passes the collected ones on, so the order is kept.

Collected records stay in memory, where the request budget and the fetch windows count them. But those counts end with
their connections, which a hanging disk can outlast. So records are also passed on at `COLLECTED_BYTES_MAX`.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Hashable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple, Protocol

from millstream.broker.durability.commit_threads import CommitThreads
from millstream.broker.durability.copy_or_sync import (
    EARLY_COMMIT_BYTES_MIN,
    EarlyCommits,
    is_full,
    logs_to_sync,
    may_sync,
)
from millstream.broker.durability.segment_syncs import SegmentSyncs
from millstream.broker.durability.write_back import WriteBack, WriteStep
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.event_loop.task_failures import note_failure
from millstream.broker.platform.disk_estimate import CONCURRENT_SYNCS
from millstream.broker.platform.platform import Platform
from millstream.broker.platform.volume import Volume
from millstream.wal import Buffer, Journal, JournalPoisoned, StorageError

logger = logging.getLogger(__name__)

# A commit begins when this many requests wait for it, so that the event loop has others to handle during its sync.
# Waiting for twice as many is no faster.
GATHERED_REQUESTS_MAX = 40
COLLECTED_BYTES_MAX = 16 * 1024 * 1024

OnDurable = Callable[[], None]
# Returns a function for a worker thread, which syncs what one log has written to its segments.
PrepareSync = Callable[[], Callable[[], None]]


class Reference(NamedTuple):
    """A journal entry that describes data in other files, instead of containing the data.

    `sync` makes these files durable, and runs before the entry is written. It may run twice, on different threads.
    If one call fails, the next must fail, too, or sync all the data.
    `is_optional`: the data can be found without the entry, so the entry may be lost after it was acknowledged."""

    kind: int
    payload: Buffer
    sync: Callable[[], None]
    is_optional: bool


class RecordSource(Hashable, Protocol):
    """A log whose records are in its segments before they are appended to the journal."""

    def reference(self) -> Reference | None:
        """An entry that replaces all that were appended for this log. None if the journal must have the records."""
        ...

    def unwritten_bytes(self) -> int:
        """The bytes that a sync of this log would have to write."""
        ...


# Kind, parts, callback, source and size of an entry. One without a source is only a callback.
_Collected = tuple[int, Sequence[Buffer], OnDurable, RecordSource | None, int]


class Committer:
    """`flush=commit`: an entry may be acknowledged after the group commit that contains it.

    A storage failure is final. `on_failure` is called, and the waiting callbacks never run. A sync is never repeated,
    because the system may have dropped the data. A commit that only lacks space is no failure: it waits for space.
    """

    def __init__(
        self,
        journal: Journal,
        *,
        loop: asyncio.AbstractEventLoop,
        end_of_iteration: EndOfIteration,
        on_failure: Callable[[StorageError], None],
        platform: Platform | None = None,
        volume: Volume | None = None,
        on_timed: Callable[[float], None] | None = None,
    ) -> None:
        """`on_timed` gets the seconds that each commit took."""
        platform = platform or Platform()
        self.journal = journal
        self._loop = loop
        self._on_failure = on_failure
        self._waiting: deque[tuple[int, OnDurable]] = deque()
        # The entries with records that are not in the journal yet.
        self._collected: list[_Collected] = []
        self._collected_bytes = 0
        self._collected_logs: set[RecordSource] = set()
        # The logs whose records last entered the journal, until these are durable. Earlier commits may have others.
        self._committing_logs: set[RecordSource] = set()
        self._catch_up_waits: dict[asyncio.Future[None], None] = {}
        self.has_failed = False
        self._end_of_iteration = end_of_iteration
        volume = volume or Volume()
        self._disk = volume.estimate
        self._early_commits = EarlyCommits(self._disk)
        self._threads = CommitThreads(
            journal,
            platform,
            volume,
            loop=loop,
            before_commit=self._enqueue_collected,
            on_committed=partial(end_of_iteration.run, self._resume),
            on_failure=self._fail,
            on_out_of_space=self._end_catch_up_waits,
            on_timed=on_timed,
        )
        self.activity = self._threads.activity
        # Size of the entries that were appended since the last `wake`, with the data that they refer to.
        self._new_bytes = 0
        self._gathered_requests = 0
        self._segment_syncs = SegmentSyncs(CONCURRENT_SYNCS if platform.has_threads else 0)
        self._write_back = WriteBack(volume.write_back_threads) if platform.has_threads else None
        # The steps of write-back that begin when the next commit has ended.
        self._due_steps: dict[RecordSource, WriteStep] = {}

    @property
    def references(self) -> Committer:
        return self

    def pending_bytes(self) -> int:
        """The most that the journal must still write for the appended entries. Any thread."""
        return self._collected_bytes + self.journal.pending_bytes()

    def start(self) -> None:
        self._threads.start()

    def stop(self) -> None:
        """Commit the remaining entries, then end the threads. Call it after the last append. Blocks."""
        with suppress(JournalPoisoned):  # that failure is reported
            self._enqueue_collected()
        self._threads.stop()
        self._segment_syncs.stop()
        if self._write_back is not None:
            self._write_back.stop()
        self._resume(self.journal.durable_sequence)

    def append(
        self,
        kind: int,
        parts: Sequence[Buffer],
        on_durable: OnDurable,
        record_count: int = 1,
        source: RecordSource | None = None,
    ) -> None:
        size_bytes = 0
        for part in parts:
            size_bytes += len(part)
        self._new_bytes += size_bytes
        if source is None or self.has_failed:
            self._enqueue_collected()
            self._waiting.append((self.journal.enqueue(kind, parts), on_durable))
        else:
            self._collected.append((kind, parts, on_durable, source, size_bytes))
            self._collected_bytes += size_bytes
            self._collected_logs.add(source)
            if self._collected_bytes >= COLLECTED_BYTES_MAX:
                self._enqueue_collected()

    def _enqueue_collected(self) -> None:
        """Pass the collected entries to the journal, or references in their place. Raises JournalPoisoned."""
        collected = self._collected
        if not collected:
            return
        may_refer = may_sync(self._collected_bytes)
        self._collected, self._collected_bytes = [], 0
        self._committing_logs, self._collected_logs = self._collected_logs, set()
        referenced = self._enqueue_references(collected) if may_refer else ()
        waiting, enqueue, sequence = self._waiting, self.journal.enqueue, self.journal.next_sequence - 1
        for kind, parts, on_durable, source, _ in collected:
            if source is not None and source not in referenced:
                sequence = enqueue(kind, parts)
            waiting.append((sequence, on_durable))

    def _enqueue_references(self, collected: list[_Collected]) -> set[RecordSource]:
        """Enqueue a reference for each log with many bytes. Returns these logs."""
        sizes: dict[RecordSource, int] = {}
        for _, _, _, source, size_bytes in collected:
            if source is not None:
                sizes[source] = sizes.get(source, 0) + size_bytes
        referenced, syncs = set(), self._segment_syncs
        for source in logs_to_sync(sizes, lambda source: source.unwritten_bytes(), self._disk):
            if (reference := source.reference()) is not None:
                kind, payload, sync, is_optional = reference
                syncs.add(sync)
                self.journal.enqueue_reference(kind, [payload], syncs.run, sizes[source], is_optional=is_optional)
                referenced.add(source)
                self._due_steps.pop(source, None)
        return referenced

    def write_back(self, source: RecordSource, prepare_step: Callable[[], WriteStep]) -> None:
        """Begins after the next commit, which would otherwise wait behind the step, and may sync the segment itself."""
        if self._write_back is not None:
            self._due_steps[source] = prepare_step()

    def write_back_now(self, source: RecordSource, prepare_step: Callable[[], WriteStep]) -> None:
        """For a mode in which the next commit may be far away."""
        if self._write_back is not None:
            self._write_back.add(source, prepare_step())

    def use_salts(self, seed: bytes) -> None:
        """See `Journal.use_salts`. The switch begins now, so that the first record does not wait for its syncs."""
        self.journal.use_salts(seed)
        self._threads.wake()

    def append_durably(self, kind: int, payload: Buffer, on_durable: OnDurable) -> None:
        self.append(kind, [payload], on_durable)
        self._threads.wake()

    def append_deletion(self, kind: int, payload: Buffer, on_durable: OnDurable, log: Hashable) -> None:
        self.append(kind, [payload], on_durable)

    def sync_within(self, delay_ms: int, prepare_sync: PrepareSync) -> None:
        """Does nothing, because every entry is synced before it is acknowledged."""

    def wake(self, request_count: int = 0) -> None:
        """Commit soon, see `EndOfIteration.gather`. `request_count` new requests wait for nothing but the disk."""
        self._threads.appended_bytes += self._new_bytes
        self._new_bytes = 0
        self._gathered_requests += request_count
        if (
            self._gathered_requests >= GATHERED_REQUESTS_MAX
            or (self._collected_bytes >= EARLY_COMMIT_BYTES_MIN and self._gains_nothing_by_waiting())
            or not self._end_of_iteration.gather(self._begin_commit)
        ):
            self._begin_commit()

    def _gains_nothing_by_waiting(self) -> bool:
        logs = self._collected_logs
        is_early = self._early_commits.should_begin(self._threads.in_flight_bytes, len(logs | self._committing_logs))
        return is_early or is_full(self._collected_bytes, len(logs), self._disk)

    def _begin_commit(self) -> None:
        self._end_of_iteration.cancel_gathering(self._begin_commit)
        self._gathered_requests = 0
        self._threads.wake()

    def after_all(self, on_durable: OnDurable) -> None:
        if self._collected:
            self._collected.append((0, (), on_durable, None, 0))
        elif self._waiting:
            self._waiting.append((self._waiting[-1][0], on_durable))
        else:
            on_durable()

    async def catch_up(self) -> None:
        """Commit now, and wait until everything appended so far is durable. Raises StorageError if that fails.

        A commit without entries also begins now, if the journal needs one."""
        if self.has_failed:
            raise StorageError("the journal failed; nothing more becomes durable until this node is restarted")
        if not self._waiting and not self._collected:
            if self.journal.must_replace_segment:
                self._threads.wake()
            return
        caught_up: asyncio.Future[None] = self._loop.create_future()
        self._catch_up_waits[caught_up] = None
        self.after_all(lambda: _complete(caught_up))
        self._threads.wake()
        try:
            await caught_up
        finally:
            self._catch_up_waits.pop(caught_up, None)

    def _resume(self, durable_sequence: int) -> None:
        if self._due_steps and self._write_back is not None:
            due_steps, self._due_steps = self._due_steps, {}
            for source, step in due_steps.items():
                self._write_back.add(source, step)
        waiting = self._waiting
        if not waiting or waiting[-1][0] <= durable_sequence:
            self._committing_logs.clear()
        while waiting and waiting[0][0] <= durable_sequence:
            try:
                waiting.popleft()[1]()
            except Exception as error:  # noqa: BLE001 - as in `resume`, without its call for each partition
                _report_callback(error)

    def _fail(self, error: StorageError) -> None:
        if self.has_failed:
            return
        self.has_failed = True
        self._waiting.clear()
        self._due_steps.clear()
        self._collected, self._collected_bytes = [], 0
        self._collected_logs.clear()
        self._committing_logs.clear()
        self._end_catch_up_waits(error)
        self._on_failure(error)

    def _end_catch_up_waits(self, error: StorageError) -> None:
        """They must not wait for space, because their tasks also remove deleted files."""
        for caught_up in self._catch_up_waits:
            if not caught_up.done():
                caught_up.set_exception(error)


def resume(waiter: Callable[[], None]) -> None:
    try:
        waiter()
    except Exception as error:  # noqa: BLE001 - an error in one callback must not affect the others
        _report_callback(error)


def resume_all(waiters: Iterable[Callable[[], None]]) -> None:
    """Like `resume`, without a call of it for each request. Hot path."""
    for waiter in waiters:
        try:
            waiter()
        except Exception as error:  # noqa: BLE001 - as in `resume`
            _report_callback(error)


def _report_callback(error: Exception) -> None:
    """The request of a failed callback may stay unanswered, so health learns of it, too."""
    logger.error("a callback of the journal failed", exc_info=error)
    with suppress(RuntimeError):  # without a running loop, nothing asks for the node's health
        note_failure(asyncio.get_running_loop(), "callbacks of the journal", error)


def _complete(waiting: asyncio.Future[None]) -> None:
    if not waiting.done():
        waiting.set_result(None)
