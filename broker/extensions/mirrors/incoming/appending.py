"""Appends the batches that a mirror's reader threads have fetched, and delays other clients as little as possible.

Batches are appended in pieces, and other clients are served in between. A few times a second, worker threads sync the
segments, while newly fetched batches queue up.

The journal is the node's write-ahead log, and producers wait for its commits. It only gets short entries for mirrored
batches, and only after their segments are synced. So no producer's commit includes a large sync, and few producers wait
for a commit of the mirror.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Protocol

from millstream.broker.event_loop.background import Drainer
from millstream.broker.extensions.mirrors.incoming.batches import PIECE_BYTES_MAX
from millstream.broker.extensions.mirrors.incoming.mirrored_partition import MirroredPartition
from millstream.broker.extensions.mirrors.incoming.source_reader import (
    Compared,
    Delivery,
    Differs,
    Ended,
    Fetched,
    Position,
    Refused,
    SourceReader,
)
from millstream.broker.partition import PartitionTable
from millstream.protocol.errors import KafkaError
from millstream.wal import StorageError

# Appended records are synced together, as soon as one of these limits is reached. They are not synced more often,
# because each sync ends with a commit of the journal, for which other clients wait.
SYNC_INTERVAL_S = 0.2
SYNC_BYTES_MAX = 16 * 1024 * 1024
SYNC_PARTITIONS_MAX = 200
# The appender yields to the event loop after this many deliveries. A fetch makes one delivery for each partition, even
# without new records.
DELIVERIES_MAX = 200
# How long the appender pauses between two appends while another client's write waits for a commit.
CLIENTS_FIRST_S = 0.002


class Follower(Protocol):
    """Decides what happens next to a copy. `Link` implements it."""

    def reads_from(self, position: Position) -> MirroredPartition | None:
        """The mirrored partition that is being fetched at `position`. None if that fetch was stopped or replaced."""
        ...

    def begins_after_gap(self, mirrored: MirroredPartition, fetched: Fetched) -> bool:
        """Whether the source lacks what the copy needs next. The answer is then not appended."""
        ...

    def appended(self, mirrored: MirroredPartition) -> None: ...

    def failed(self, mirrored: MirroredPartition, problem: str) -> None: ...

    async def ended(self, reader: SourceReader, delivery: Refused | Compared | Differs | Ended) -> None:
        """A reader has stopped fetching one partition, or all of them."""
        ...


class Appender:
    """Queues the batches that the reader threads deliver, appends them to their partitions, and syncs them.

    The queue needs no limit of its own, because each `SourceReader` pauses while too much of its data is unsynced."""

    def __init__(self, name: str, partitions: PartitionTable, follower: Follower) -> None:
        self._partitions = partitions
        self._follower = follower
        self._loop = asyncio.get_running_loop()
        self._deliveries: deque[tuple[SourceReader, Delivery]] = deque()
        self._appending = Drainer(f"mirror-{name}-append", self._append_all, loop=self._loop)
        # The partitions with records that are appended but not synced, and the size of those records. `_stored` has the
        # callbacks that notify the reader threads when the records are durable.
        self._unsynced: dict[MirroredPartition, None] = {}
        self._unsynced_bytes = 0
        self._stored: list[Callable[[], None]] = []
        self._sync_at_s = 0.0
        self._bytes_since_pause = 0
        self._timer: asyncio.TimerHandle | None = None
        self._is_stopped = False

    def deliver(self, reader: SourceReader, delivery: Delivery) -> None:
        """Pass a reader's result to the event loop. Called on the reader's thread."""
        with suppress(RuntimeError):  # the event loop has ended
            self._loop.call_soon_threadsafe(self._delivered, reader, delivery)

    async def stop(self) -> None:
        self._is_stopped = True
        if self._timer is not None:
            self._timer.cancel()
        await self._appending.cancel()

    def _delivered(self, reader: SourceReader, delivery: Delivery) -> None:
        self._deliveries.append((reader, delivery))
        if not self._is_stopped:
            self._appending.begin()

    async def _append_all(self) -> None:
        handled = 0
        while self._deliveries or self._must_sync:
            if self._must_sync:
                await self._sync()
                continue
            reader, delivery = self._deliveries.popleft()
            if isinstance(delivery, Fetched):
                await self._fetched(reader, delivery)
            else:
                await self._follower.ended(reader, delivery)
            handled += 1
            if handled % DELIVERIES_MAX == 0:
                await asyncio.sleep(0)
        if self._stored and self._timer is None and not self._is_stopped:
            self._timer = self._loop.call_at(self._sync_at_s, self._interval_is_over)

    def _interval_is_over(self) -> None:
        self._timer = None
        self._appending.begin()

    async def _fetched(self, reader: SourceReader, fetched: Fetched) -> None:
        if fetched.size_bytes:
            self._stored.append(partial(reader.stored, fetched.size_bytes))
        mirrored = self._follower.reads_from(fetched.position)
        if mirrored is not None and mirrored.is_current and not self._follower.begins_after_gap(mirrored, fetched):
            if fetched.size_bytes:
                self._unsynced[mirrored] = None
                self._unsynced_bytes += fetched.size_bytes
            await self._append(mirrored, fetched)

    async def _append(self, mirrored: MirroredPartition, fetched: Fetched) -> None:
        try:
            for _, piece in fetched.pieces:
                mirrored.append(piece)
                await self._serve_clients(len(piece))
                if mirrored.position is not fetched.position or not mirrored.is_current:
                    return
            mirrored.answered(fetched)
        except (KafkaError, StorageError) as error:
            self._follower.failed(mirrored, str(error))
        else:
            self._follower.appended(mirrored)

    async def _serve_clients(self, appended_bytes: int) -> None:
        """Let the event loop serve other clients.

        A client's write needs several event-loop iterations. Pause while one waits, so that the mirror does not add a
        large append to each of them."""
        await asyncio.sleep(0)
        self._bytes_since_pause += appended_bytes
        if self._bytes_since_pause >= PIECE_BYTES_MAX // 2 and self._partitions.commit_waiter_count:
            self._bytes_since_pause = 0
            await asyncio.sleep(CLIENTS_FIRST_S)

    @property
    def _is_full(self) -> bool:
        return self._unsynced_bytes >= SYNC_BYTES_MAX or len(self._unsynced) >= SYNC_PARTITIONS_MAX

    @property
    def _must_sync(self) -> bool:
        return bool(self._stored) and (self._is_full or self._loop.time() >= self._sync_at_s)

    async def _sync(self) -> None:
        """Sync the segments with newly appended records, then write the journal entries for those appends."""
        mirrored_partitions, stored, began_s = list(self._unsynced), self._stored, self._loop.time()
        self._unsynced, self._unsynced_bytes, self._stored = {}, 0, []
        try:
            await asyncio.gather(*(each.records.sync() for each in mirrored_partitions if each.records.needs_sync))
        finally:
            for mirrored in mirrored_partitions:
                mirrored.journal()
        for each in stored:
            self._partitions.when_durable(each)
        self._sync_at_s = began_s + SYNC_INTERVAL_S
