"""The values of the setting `flush`: what an append waits for before it may be acknowledged."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Container, Hashable, Sequence
from typing import Protocol

from millstream.broker.config import BrokerConfig
from millstream.broker.durability.committer import Committer, OnDurable, PrepareSync, RecordSource, resume, resume_all
from millstream.broker.durability.write_back import WriteStep
from millstream.broker.event_loop.background import Drainer, in_worker
from millstream.broker.event_loop.earliest_timer import EarliestTimer
from millstream.wal import Buffer, StorageError

logger = logging.getLogger(__name__)

# With flush=interval: unsynced bytes above which entries are synced at once, and acknowledged only afterwards.
UNSYNCED_BYTES_MAX = 64 * 1024 * 1024


class Durability(Protocol):
    """How appended entries become durable. The setting `flush` selects the implementation."""

    @property
    def references(self) -> Committer | None:
        """The committer that may replace records by references, or None if this `flush` mode has none.

        A reference is a journal entry that describes records in a segment file, instead of containing them."""
        ...

    def append(
        self,
        kind: int,
        parts: Sequence[Buffer],
        on_durable: OnDurable,
        record_count: int = 1,
        source: RecordSource | None = None,
    ) -> None:
        """Append an entry to the journal. `on_durable` runs on the event loop when the entry may be acknowledged, but
        not before the next `wake`. An entry with records names their `source`."""
        ...

    def write_back(self, source: RecordSource, prepare_step: Callable[[], WriteStep]) -> None:
        """Write the records of `source` to the disk soon, if checkpoints must otherwise do that for the journal."""
        ...

    def append_durably(self, kind: int, payload: Buffer, on_durable: OnDurable) -> None:
        """Append an entry that must be on disk before `on_durable` runs, whatever `flush` is. Needs no `wake`."""
        ...

    def append_deletion(self, kind: int, payload: Buffer, on_durable: OnDurable, log: Hashable) -> None:
        """Like `append`, for a new start offset of `log`. It is synced whatever `flush` is.

        The segments do not show that offset, so even the crash of a process would bring the records back."""
        ...

    def sync_within(self, delay_ms: int, prepare_sync: PrepareSync) -> None:
        """Sync the records of the last `append` within `delay_ms`. With 0, they are acknowledged only afterwards."""
        ...

    def after_all(self, on_durable: OnDurable) -> None:
        """Run `on_durable` when every entry appended so far may be acknowledged. At once if the journal has failed."""
        ...

    def wake(self, request_count: int = 0) -> None:
        """Start a commit as soon as possible. Called when all appends of an event-loop iteration are in the journal
        and the segments. `request_count` requests of that iteration wait for nothing but the disk.

        Callbacks that do not wait for the disk run before this returns.
        """
        ...


class IntervalCommitter:
    """`flush=interval`: entries are acknowledged from the page cache, and synced after so many records or ms.

    A power failure loses at most the last interval (`log.flush.interval.*`). The crash of a process loses nothing,
    because the segments have all records.

    A truncation in the journal needs care. Its replay after a crash would also remove later records, unless the journal
    has these records, too. So after a truncation, entries are acknowledged only when they are synced, until a
    checkpoint has removed the truncation from the journal. The same applies to entries left from an earlier run.
    """

    references = None

    def __init__(
        self,
        committer: Committer,
        *,
        loop: asyncio.AbstractEventLoop,
        interval_ms: int | None,
        interval_messages: int | None,
        memory_bytes: int | None = None,
    ) -> None:
        """Unsynced entries get half of `memory_bytes`, because as many again may arrive during their sync."""
        self._unsynced_bytes_max = min(UNSYNCED_BYTES_MAX, memory_bytes // 2) if memory_bytes else UNSYNCED_BYTES_MAX
        self._committer = committer
        self.write_back = committer.write_back_now
        self._journal = committer.journal
        self._interval_ms = interval_ms
        self._interval_messages = interval_messages
        self._records = 0
        self._unsynced_bytes = 0
        # Waiting callbacks in order, each with the `_appended_count` at which it was added.
        self._waiting: deque[tuple[int, OnDurable]] = deque()
        self._appended_count = 0
        self._synced_count = 0
        # The journal's next sequence number after the last `append`. If the journal has moved on by the next `append`,
        # it has entries from elsewhere, such as a truncation or an earlier run. Their replay may remove records.
        self._next_sequence = 1
        # The sequence number of the last journal entry whose replay may remove records. 0 if there is none.
        self._last_removal = 0
        # The entries up to this `_appended_count` are acknowledged only when they are synced.
        self._required_count = 0
        self._timer = EarliestTimer(loop, self._commit)

    def reconfigure(self, config: BrokerConfig) -> None:
        """Apply new limits. What was acknowledged under the former ones is synced now."""
        self._interval_ms = config.log_flush_interval_ms
        self._interval_messages = config.log_flush_interval_messages
        self._commit()

    def sync_within(self, delay_ms: int, prepare_sync: PrepareSync) -> None:
        if delay_ms:
            self._timer.run_within(delay_ms)
        else:
            self._required_count = self._appended_count

    def append(
        self,
        kind: int,
        parts: Sequence[Buffer],
        on_durable: OnDurable,
        record_count: int = 1,
        source: RecordSource | None = None,
    ) -> None:
        if self._journal.next_sequence != self._next_sequence:
            self._last_removal = self._journal.next_sequence - 1
            self._journal.end_segment()
        size = sum(map(len, parts))
        self._records += record_count
        self._unsynced_bytes += size
        self._appended_count = count = self._appended_count + 1
        self._committer.append(kind, parts, lambda: self._synced(count, size))
        self._next_sequence = self._journal.next_sequence
        self._waiting.append((count, on_durable))

    def append_durably(self, kind: int, payload: Buffer, on_durable: OnDurable) -> None:
        self._committer.append_durably(kind, payload, on_durable)

    def append_deletion(self, kind: int, payload: Buffer, on_durable: OnDurable, log: Hashable) -> None:
        self.append(kind, [payload], on_durable)
        self._required_count = self._appended_count

    def after_all(self, on_durable: OnDurable) -> None:
        if self._committer.has_failed:
            on_durable()  # Call it now: after a failure, there is no later sync that would call it.
        else:
            self._waiting.append((self._appended_count, on_durable))

    def _synced(self, count: int, size: int) -> None:
        self._unsynced_bytes -= size
        self._synced_count = count
        self._resume(count)

    def _resume(self, count: int) -> None:
        waiting = self._waiting
        while waiting and waiting[0][0] <= count:
            resume(waiting.popleft()[1])

    def wake(self, request_count: int = 0) -> None:
        must_sync = self._must_sync or self._required_count > self._synced_count
        if must_sync or (self._interval_messages is not None and self._records >= self._interval_messages):
            self._commit()
        elif self._interval_ms is not None:
            self._timer.run_within(self._interval_ms)
        self._resume(self._synced_count if must_sync else self._appended_count)

    @property
    def _must_sync(self) -> bool:
        """Whether entries must be synced before they are acknowledged."""
        if self._last_removal and self._last_removal < self._journal.first_sequence:
            self._last_removal = 0
        # Sync first if the journal has an entry whose replay may remove records. Also sync first if the disk cannot
        # keep up, because unsynced entries would fill the memory.
        return self._last_removal > 0 or self._unsynced_bytes >= self._unsynced_bytes_max

    def _commit(self) -> None:
        self._records = 0
        self._timer.cancel()
        self._committer.wake()


class PageCache:
    """`flush=os`: entries are acknowledged from the page cache, as Kafka does by default. There is no journal.

    A worker thread syncs the segments of topics with `flush.messages` or `flush.ms`. Callbacks keep their order, so all
    of them wait while one does. A failed sync is final, as in `Committer`.

    A deletion waits for a checkpoint of its log, which delays no other callback."""

    references = None

    def __init__(
        self, *, loop: asyncio.AbstractEventLoop, on_failure: Callable[[StorageError], None] = logger.critical
    ) -> None:
        self._loop = loop
        self._on_failure = on_failure
        # The `on_durable` callbacks of appended entries. The next `wake` runs them: by then the segments are written.
        self._acknowledged: list[OnDurable] = []
        # Callbacks that wait for the next sync.
        self._held: list[OnDurable] = []
        # Ordered sets of logs to sync: before the next acknowledgement, when the timer expires, and since it has.
        self._required: dict[PrepareSync, None] = {}
        self._timed: dict[PrepareSync, None] = {}
        self._expired: dict[PrepareSync, None] = {}
        self._is_holding = self._has_failed = False
        self._timer = EarliestTimer(loop, self._expire)
        self._drainer = Drainer("segment-syncs", self._sync_logs, loop=loop)
        # Makes a checkpoint of some logs. The node sets it, and `stop` leaves the rest to the last checkpoint.
        self.checkpoint: Callable[[Container[Hashable]], Awaitable[None]] | None = None
        self._deletions: list[tuple[Hashable, OnDurable]] = []
        self._checkpointing = Drainer("deletions", self._checkpoint_deletions, loop=loop)

    async def stop(self) -> None:
        self._timer.cancel()
        self.checkpoint = None
        await self._checkpointing.settled()
        await self._drainer.settled()

    def append(
        self,
        kind: int,
        parts: Sequence[Buffer],
        on_durable: OnDurable,
        record_count: int = 1,
        source: RecordSource | None = None,
    ) -> None:
        if not self._has_failed:
            self._acknowledged.append(on_durable)

    def write_back(self, source: RecordSource, prepare_step: Callable[[], WriteStep]) -> None:
        """Does nothing: as with Kafka, the system decides when it writes."""

    def sync_within(self, delay_ms: int, prepare_sync: PrepareSync) -> None:
        if self._has_failed:
            return
        if delay_ms:
            self._timed[prepare_sync] = None
            self._timer.run_within(delay_ms)
        else:
            self._required[prepare_sync] = None
            self._is_holding = True

    def append_durably(self, kind: int, payload: Buffer, on_durable: OnDurable) -> None:
        """Run `on_durable` soon: without a journal there is nothing to wait for."""
        self._loop.call_soon(on_durable)

    def append_deletion(self, kind: int, payload: Buffer, on_durable: OnDurable, log: Hashable) -> None:
        self._deletions.append((log, on_durable))
        self._checkpointing.begin()

    async def _checkpoint_deletions(self) -> None:
        while self._deletions:
            deletions, self._deletions = self._deletions, []
            if self.checkpoint is not None:
                await self.checkpoint({log for log, _ in deletions})
            resume_all([on_durable for _, on_durable in deletions])

    def after_all(self, on_durable: OnDurable) -> None:
        self._acknowledged.append(on_durable)

    def wake(self, request_count: int = 0) -> None:
        acknowledged, self._acknowledged = self._acknowledged, []
        if self._is_holding:
            self._held += acknowledged
            self._drainer.begin()
        else:
            resume_all(acknowledged)

    def _expire(self) -> None:
        self._expired, self._timed = self._expired | self._timed, {}
        self._drainer.begin()

    async def _sync_logs(self) -> None:
        while (self._is_holding or self._expired) and not self._has_failed:
            syncs, held = [prepare() for prepare in self._required | self._expired], self._held
            self._required, self._expired, self._held = {}, {}, []
            try:
                for sync in syncs:
                    await in_worker(sync)
            except StorageError as error:
                self._has_failed, self._is_holding, self._held, self._acknowledged = True, False, [], []
                self._on_failure(error)
                return
            resume_all(held)
            self._is_holding = bool(self._required or self._held)


def durability_of(
    flush: str,
    config: BrokerConfig,
    committer: Committer,
    loop: asyncio.AbstractEventLoop,
    on_failure: Callable[[StorageError], None],
    memory_bytes: int | None = None,
) -> Durability:
    """The implementation that `flush` selects."""
    if flush == "os":
        return PageCache(loop=loop, on_failure=on_failure)
    if flush == "interval":
        return IntervalCommitter(
            committer,
            loop=loop,
            interval_ms=config.log_flush_interval_ms,
            interval_messages=config.log_flush_interval_messages,
            memory_bytes=memory_bytes,
        )
    return committer
