"""Reads the records of a share partition from the log, or from object storage (KIP-405).

`scan` finds the offsets that must not be delivered, such as transaction markers and aborted records.
"""

from __future__ import annotations

import asyncio
import sys
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.event_loop.callbacks import ignore
from millstream.broker.event_loop.slices import Steps
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.log import AbortedTransaction, ColdRead, NotCached, PartitionLog, TimestampOffset, is_damaged_at
from millstream.broker.partition import IsolationLevel, Partition, RemoteBatches, RemoteRecords
from millstream.broker.share_partitions.record_locks import Acquired
from millstream.broker.share_partitions.record_ranges import Span
from millstream.broker.text.amounts import iso_duration_ms
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import (
    CONTROL_BIT,
    LOG_OVERHEAD,
    ControlType,
    iterate_batches,
    iterate_checked_batches,
    read_control_type,
)
from millstream.wal import StorageError

# The size of one read. A fetch continues until it has enough records.
READ_BYTES = 256 * 1024
# The most bytes that one batch may decompress to when it is read for a share group. Produce has its own limits.
UNPACKED_BYTES_MAX = 256 * 1024 * 1024
# The timestamp of records that a producer wrote without one. It also stands for no limit.
NO_TIMESTAMP = -1
EARLIEST, LATEST = "earliest", "latest"


class LogReader:
    """Reads the log of one partition.

    `on_read` is called when records from the disk or from object storage have arrived. Without tiered storage,
    `remote_records` is None."""

    def __init__(
        self,
        partition: Partition,
        remote_records: RemoteRecords | None,
        *,
        on_read: Callable[[], None],
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self._partition = partition
        self._on_read = on_read
        self._cold: ColdRead | None = None
        # Whether a thread brings records into the page cache. Reads return nothing meanwhile.
        self.is_loading = False
        self.remote = None
        if remote_records is not None:
            self.remote = RemoteReads(remote_records, partition, on_read=on_read, loop=loop)

    def read(
        self,
        offset: int,
        config: GroupConfig,
        *,
        max_bytes: int,
        at_least_one_batch: bool,
        records_max: int = sys.maxsize,
    ) -> tuple[bytes | memoryview, Sequence[AbortedTransaction]]:
        """Returns whole batches, and the aborted transactions among them. Raises KafkaError and StorageError.

        The caller must use only the batches of the first `records_max` offsets. The others are not verified."""
        isolation, max_bytes = isolation_of(config), min(max_bytes, READ_BYTES)
        if self.remote is not None and self.remote.covers(offset):
            batches = self.remote.take(offset, isolation)
            if batches is None or (len(batches.records) > max_bytes and not at_least_one_batch):
                return b"", ()
            return batches.records, batches.aborted
        log = self._partition.log
        read = partial(self._read_log, offset, isolation, max_bytes, at_least_one_batch, records_max)
        if self.is_loading:
            return b"", ()
        cold, self._cold = self._cold or ColdRead(), None
        try:
            return cold.attempt(log.disk, read)
        except NotCached:
            self._cold, self.is_loading = cold, True
            cold.load().add_done_callback(self._loaded)
            return b"", ()

    def _loaded(self, _: asyncio.Future[None]) -> None:
        self.is_loading = False
        self._on_read()

    def _read_log(
        self, offset: int, isolation: IsolationLevel, max_bytes: int, at_least_one_batch: bool, records_max: int
    ) -> tuple[bytes | memoryview, Sequence[AbortedTransaction]]:
        read = self._partition.read(
            offset, max_bytes=max_bytes, isolation=isolation, at_least_one_batch=at_least_one_batch
        )
        require_intact(self._partition.log, read.records, offset, records_max)
        if not read.records or isolation is not IsolationLevel.READ_COMMITTED:
            return read.records, ()
        return read.records, self._partition.log.aborted_transactions(offset, read.end_offset)

    def first_offset(self, config: GroupConfig, now_ms: int) -> int:
        """The offset at which a group begins if it has never read the partition (share.auto.offset.reset)."""
        partition, reset = self._partition, config.share_auto_offset_reset
        end_offset = partition.end_offset(isolation_of(config))
        if reset == EARLIEST:
            return partition.log_start_offset
        if reset == LATEST:
            return end_offset
        found = partition.log.offset_for_timestamp(start_time_ms(reset, now_ms), max_offset=end_offset)
        return end_offset if found is None else found.offset

    def cache_first_offset(self, config: GroupConfig, now_ms: int) -> Steps[None]:
        """Bring what `first_offset` reads into the page cache."""
        with suppress(StorageError):  # `first_offset` raises it again
            yield from self._partition.log.without_blocking(partial(self.first_offset, config, now_ms))

    def search_remote(self, config: GroupConfig, now_ms: int) -> asyncio.Future[TimestampOffset | None] | None:
        """Like `first_offset`, in the remote segments. None if no search is necessary."""
        reset = config.share_auto_offset_reset
        if self.remote is None or reset in (EARLIEST, LATEST):
            return None
        return self.remote.search(start_time_ms(reset, now_ms))

    def cancel_remote_read(self) -> None:
        if self.remote is not None:
            self.remote.close()

    def close(self) -> None:
        """`on_read` is not called any more."""
        self.cancel_remote_read()
        self._on_read = ignore
        if self.remote is not None:
            self.remote.on_read = ignore


def require_intact(log: PartitionLog, records: bytes | memoryview, offset: int, records_max: int) -> None:
    """Verify the batches of `records_max` offsets that were read from `offset` on. Raises KafkaError and StorageError.

    A share group would lose damaged records for good: members reject a damaged batch, and a gap in the offsets counts
    as finished. So at a sign of damage, the log checks the segment now. Later reads end before the damage until it is
    repaired."""
    previous_offset = next_offset = offset
    expects_gaps = log.config.compact
    try:
        for _, fields in iterate_checked_batches(memoryview(records)):
            base_offset, last_offset_delta = fields[0], fields[6]
            if base_offset > next_offset and not expects_gaps:
                # A gap in the offsets of an uncompacted log can mean a damaged base offset, in this batch or in the
                # previous one. Check both.
                if is_damaged_at(log, next_offset) or is_damaged_at(log, previous_offset):
                    raise KafkaError(ErrorCode.CORRUPT_MESSAGE, "a batch has a wrong base offset")
                # The gap is no damage: the log was compacted earlier, or has lost these records for good.
                expects_gaps = True
            if next_offset - offset >= records_max:
                return
            previous_offset, next_offset = next_offset, base_offset + last_offset_delta + 1
    except KafkaError as error:
        log.suspect(next_offset)
        raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log} is damaged at offset {next_offset}") from error


def isolation_of(config: GroupConfig) -> IsolationLevel:
    is_committed = config.share_isolation_level == "read_committed"
    return IsolationLevel.READ_COMMITTED if is_committed else IsolationLevel.READ_UNCOMMITTED


def start_time_ms(reset: str, now_ms: int) -> int:
    """The time that share.auto.offset.reset=by_duration:… means. A valid setting can be too long for the parser."""
    ago_ms = iso_duration_ms(reset.removeprefix("by_duration:"))
    return 0 if ago_ms is None else now_ms - ago_ms


class RemoteReads:
    """Reads remote segments in the background.

    A share fetch takes what is on the disk at once, and cannot wait for object storage.

    So the first `take` only starts a read. `on_read` is called when the read ends. The next `take` returns its
    result."""

    def __init__(
        self,
        records: RemoteRecords,
        partition: Partition,
        *,
        on_read: Callable[[], None],
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self._records = records
        self._partition = partition
        self.on_read = on_read
        self._loop = loop
        self._offset = -1
        self._reading: asyncio.Task[RemoteBatches] | None = None

    def covers(self, offset: int) -> bool:
        return self._records.covers(self._partition, offset)

    def take(self, offset: int, isolation: IsolationLevel) -> RemoteBatches | None:
        """Return the batches from `offset` on if they have arrived. Otherwise, read in the background and return None.

        Raises KafkaError if they could not be read. The next call tries again."""
        reading = self._reading
        if reading is not None and not reading.done():
            return None
        if reading is not None and self._offset == offset:
            if reading.exception() is not None:
                self._reading = None
            return reading.result()
        self._offset = offset
        self._reading = start_task(self._read(offset, isolation), TaskKind.AWAITED, loop=self._loop)
        self._reading.add_done_callback(self._ended)
        return None

    async def _read(self, offset: int, isolation: IsolationLevel) -> RemoteBatches:
        return await self._records.read(
            self._partition, offset, max_bytes=READ_BYTES, isolation=isolation, at_least_one_batch=True
        )

    def _ended(self, reading: asyncio.Task[RemoteBatches]) -> None:
        if not reading.cancelled():
            reading.exception()  # Mark any error as retrieved, so that asyncio does not log it. `take` raises it.
            self.on_read()

    def search(self, timestamp: int) -> asyncio.Future[TimestampOffset | None]:
        return start_task(self._search(timestamp), TaskKind.AWAITED, loop=self._loop)

    async def _search(self, timestamp: int) -> TimestampOffset | None:
        return await self._records.offset_for_timestamp(self._partition, timestamp)

    def close(self) -> None:
        if self._reading is not None:
            self._reading.cancel()


# --- what the group may get ------------------------------------------------------------------------------------------


@dataclass(slots=True)
class Scan:
    """The batches of one read, and what the group must not get of them.

    `batches` are sorted, and `ends` has the position in the bytes where each of them ends.

    `hidden` are offsets without records for consumers: gaps that compaction left, transaction markers, and for
    read_committed also aborted transactions. `expired` are batches that are too old."""

    records: bytes | memoryview
    batches: list[Span] = field(default_factory=list)
    ends: list[int] = field(default_factory=list)
    hidden: list[Span] = field(default_factory=list)
    expired: list[Span] = field(default_factory=list)

    def index_of(self, offset: int) -> int:
        """The index in `batches` of the batch that contains `offset`, or else of the next batch."""
        return bisect_left(self.batches, offset, key=lambda batch: batch.last)

    def bytes_of(self, acquired: Iterable[Acquired]) -> bytes | memoryview:
        """The batches from the first acquired record to the last one."""
        ranges = list(acquired)
        first, last = self.index_of(ranges[0].first_offset), self.index_of(ranges[-1].last_offset)
        return memoryview(self.records)[self.ends[first - 1] if first else 0 : self.ends[last]]


def oldest_timestamp(config: GroupConfig, now_ms: int) -> int:
    """The timestamp before which records are too old to be delivered (share.record.max.age.ms).

    Returns NO_TIMESTAMP if there is no age limit."""
    return now_ms - config.share_record_max_age_ms if config.share_record_max_age_ms >= 0 else NO_TIMESTAMP


def scan(
    records: bytes | memoryview,
    offset: int,
    aborted: Iterable[AbortedTransaction],
    *,
    records_max: int,
    oldest_ms: int = NO_TIMESTAMP,
) -> Scan:
    """Scan the batches of `records`, which were read from `offset` on. Stops after about `records_max` offsets."""
    found = Scan(records)
    upcoming = deque(sorted(aborted, key=lambda transaction: transaction.first_offset))
    # The producers whose records belong to an aborted transaction.
    aborting: set[int] = set()
    next_offset = offset
    for position, header in iterate_batches(records):
        # Hot path: a batch may have only one record, so this avoids the properties of the header.
        batch = Span(header.base_offset, header.base_offset + header.last_offset_delta)
        if batch.first > next_offset:
            found.hidden.append(Span(next_offset, batch.first - 1))
        while upcoming and upcoming[0].first_offset <= batch.last:
            aborting.add(upcoming.popleft().producer_id)
        if header.attributes & CONTROL_BIT:
            found.hidden.append(batch)
            if header.record_count and read_control_type(records, position, header) is ControlType.ABORT:
                aborting.discard(header.producer_id)
        elif not header.record_count or (header.producer_id in aborting and header.is_transactional):
            found.hidden.append(batch)
        elif NO_TIMESTAMP < header.max_timestamp < oldest_ms:
            found.expired.append(batch)
        found.batches.append(batch)
        found.ends.append(position + LOG_OVERHEAD + header.batch_length)
        next_offset = batch.last + 1
        if next_offset - offset >= records_max:
            break
    return found


def divided(acquired: Iterable[Acquired], batches: Iterable[Span], batch_size: int) -> list[Acquired]:
    """Divide long ranges at the borders of batches, into parts of at least `batch_size` records if possible.

    Clients acknowledge each part separately."""
    borders = [batch.first for batch in batches]
    parts = []
    for first, last, delivery_count in acquired:
        begin = first
        for border in borders if last - first >= batch_size else ():
            if begin + batch_size <= border <= last:
                parts.append(Acquired(begin, border - 1, delivery_count))
                begin = border
        parts.append(Acquired(begin, last, delivery_count))
    return parts
