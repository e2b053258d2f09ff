"""Writes the dead letters of one share partition (KIP-1191).

    ARCHIVING is stored ──> the dead letter is written ──> ARCHIVED is stored

A new leader that finds ARCHIVING records writes their dead letters again, so there can be two of one record, but never
none. Kafka archives a record also if its dead letter could not be written. Here the record waits, and the write is
repeated, unless `errors.deadletterqueue.drop.on.error.enable` is set.

A dead letter has the key and the value of the record, or null for both, and these headers. All are text.

| header | value |
|---|---|
| `__dlq.errors.topic`, `.partition`, `.offset` | where the record is |
| `__dlq.errors.group` | the share group |
| `__dlq.errors.delivery.count` | how often the group got the record |
| `__dlq.errors.message` | a `Reason` |
| `__dlq.errors.timestamp` | that of the record, only if it is later than the letter. A redrive recognises it by that |
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from millstream.broker.config.group_configs import DEAD_LETTER_QUEUE, GroupConfig
from millstream.broker.event_loop.background import growing_pause_s, in_worker
from millstream.broker.event_loop.callbacks import ignore
from millstream.broker.event_loop.slices import DECODED_AT_ONCE_BYTES_MAX
from millstream.broker.event_loop.task_failures import note_failure, note_success
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.log import awaited
from millstream.broker.partition import IsolationLevel, Partition, RemoteRecords
from millstream.broker.platform.clock import Clock
from millstream.broker.share_coordinator.records import SharePartitionId
from millstream.broker.share_coordinator.state_batches import RecordState, StateBatch
from millstream.broker.share_partitions.dead_letter_queues import DeadLetterQueues, Destination, NotWritten
from millstream.broker.share_partitions.log_reader import UNPACKED_BYTES_MAX, require_intact
from millstream.broker.share_partitions.record_locks import DeadRecords, Reason, dead_records
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.share_groups import DEAD_LETTER_HEADER_PREFIX
from millstream.protocol.records import (
    RECORD_BATCH_HEADER_SIZE,
    Compression,
    Header,
    Record,
    build_batch,
    iterate_batches,
    read_records,
)
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

# The maximum number of dead letters in one write.
LETTERS_AT_ONCE = 500
# The pause before a failed write is repeated. It doubles up to the maximum.
RETRY_MS_MIN, RETRY_MS_MAX = 1_000, 30_000
# With errors.deadletterqueue.drop.on.error.enable, records are lost after so many attempts, as in Kafka.
ATTEMPTS_MAX = 5
# Extra bytes to allow for each record when a batch's size is estimated. A record's offset and length can take more
# bytes in a large batch than in a batch of its own.
RECORD_MARGIN_BYTES = 8


@dataclass(frozen=True, slots=True)
class WaitingLetters:
    """The number of dead letters that are not written yet.

    `problem` says why they are not written. Empty if they are being written."""

    count: int
    problem: str


@dataclass(frozen=True, slots=True)
class _Originals:
    """One batch of the source topic, from which dead letters are copied: its records by offset. `end` is exclusive."""

    start: int = 0
    end: int = 0
    records: Mapping[int, Record] = field(default_factory=dict)


class DeadLetters:
    """The dead letters that one share partition has to write.

    `confirm(records)` stores at the share coordinator that these records are ARCHIVING, and returns an error code.
    `on_written(records)` is called when their dead letters are written, or lost. Either callback may close the share
    partition. `on_idle` is called when no dead letters are left."""

    def __init__(
        self,
        identity: SharePartitionId,
        partition: Partition,
        *,
        queues: DeadLetterQueues,
        config: Callable[[], GroupConfig],
        clock: Clock,
        loop: asyncio.AbstractEventLoop,
        confirm: Callable[[Sequence[DeadRecords]], Awaitable[ErrorCode]],
        on_written: Callable[[Sequence[DeadRecords]], Awaitable[None]],
        on_idle: Callable[[], None],
        remote_records: RemoteRecords | None,
    ) -> None:
        self._identity = identity
        self._partition = partition
        self._queues = queues
        self._config = config
        self._clock = clock
        self._loop = loop
        self._confirm = confirm
        self._on_written = on_written
        self._on_idle = on_idle
        self._remote_records = remote_records
        self._waiting: deque[DeadRecords] = deque()
        self._writing: asyncio.Task[None] | None = None
        self._problem = ""
        # Whether the share coordinator has stored all waiting records as ARCHIVING.
        self._is_stored = True

    @property
    def waiting(self) -> WaitingLetters:
        return WaitingLetters(sum(last - first + 1 for first, last, _, _ in self._waiting), self._problem)

    @property
    def is_idle(self) -> bool:
        return self._writing is None

    def add(self, dead: Iterable[DeadRecords], *, is_stored: bool = True) -> None:
        """Write dead letters. `is_stored`: the share coordinator knows that these records are ARCHIVING."""
        self._waiting += dead
        self._is_stored = self._is_stored and is_stored
        if self._waiting and self._writing is None:
            self._begin_writing()

    def _begin_writing(self) -> None:
        self._writing = start_task(
            self._write_all(), TaskKind.AWAITED, name=f"dead-letters-{self._identity.group_id}", loop=self._loop
        )
        self._writing.add_done_callback(self._ended)

    def _ended(self, writing: asyncio.Task[None]) -> None:
        self._writing = None
        if writing.cancelled():
            return
        if (error := writing.exception()) is not None:
            self._problem = "internal error, see the log of the broker"
            logger.error("%s are not written until the next leader tries again", self._name, exc_info=error)
            note_failure(self._loop, "dead letters", error, self._name)
            return
        note_success(self._loop, "dead letters", self._name)
        if self._waiting:
            self._begin_writing()  # These were added between the end of the task and this callback.
        else:
            self._on_idle()

    def close(self) -> None:
        """Stop writing. The next leader continues."""
        self._waiting.clear()
        if self._writing is not None:
            self._writing.cancel()
        self._confirm = self._on_written = self._on_idle = ignore

    async def _write_all(self) -> None:
        attempts = 0
        while self._waiting:
            chosen = self._next()
            try:
                if attempts or not self._is_stored:
                    code = await self._confirm(chosen)
                    if not self._waiting:
                        # The share partition was closed meanwhile: another node leads it, or the group has a new state.
                        return
                    if code is not ErrorCode.NONE:
                        raise NotWritten("the share coordinator does not answer", is_transient=True)
                written = await self._write(chosen)
            except NotWritten as error:
                attempts += 1
                if not self._gives_up(error, attempts):
                    self._report(str(error))
                    await asyncio.sleep(growing_pause_s(attempts, RETRY_MS_MIN / 1000, RETRY_MS_MAX / 1000))
                    continue
                logger.error("%s are lost: %s", self._name, error)
                written = chosen
            if self._problem:
                logger.warning("%s are written again", self._name)
            attempts, self._problem = 0, ""
            self._remove(written)
            self._is_stored = self._is_stored or not self._waiting
            await self._on_written(written)

    @property
    def _name(self) -> str:
        return f"dead letters of share group {self._identity.group_id} from {self._partition}"

    def _gives_up(self, error: NotWritten, attempts: int) -> bool:
        is_final = not error.is_transient or attempts >= ATTEMPTS_MAX
        return is_final and self._config().errors_deadletterqueue_drop_on_error_enable

    def _report(self, problem: str) -> None:
        """Log why dead letters wait. Each problem is logged once, because the write is repeated."""
        if problem != self._problem:
            self._problem = problem
            logger.warning("%s wait, and the write is repeated: %s", self._name, problem)

    def _next(self) -> list[DeadRecords]:
        chosen: list[DeadRecords] = []
        missing = LETTERS_AT_ONCE
        for dead in self._waiting:
            part = dead._replace(last=min(dead.last, dead.first + missing - 1))
            chosen.append(part)
            missing -= part.last - part.first + 1
            if not missing:
                break
        return chosen

    def _remove(self, written: Sequence[DeadRecords]) -> None:
        for part in written:
            dead = self._waiting.popleft()
            if part.last < dead.last:
                self._waiting.appendleft(dead._replace(first=part.last + 1))

    # --- the letters -------------------------------------------------------------------------------------------

    async def _write(self, chosen: Sequence[DeadRecords]) -> Sequence[DeadRecords]:
        """Write dead letters for as many of `chosen` as fit in one batch. Returns those records. Raises NotWritten."""
        config = self._config()
        name = config.errors_deadletterqueue_topic_name
        if not name:
            raise NotWritten(f"the group has no dead letter queue any more: set {DEAD_LETTER_QUEUE}")
        if name == self._queues.name_of(self._identity.topic_id):
            # Refuse, because each dead letter would be delivered to the same group again, in an endless loop.
            raise NotWritten(f"the group reads {name}, its own dead letter queue")
        destination = await self._queues.find(name, self._identity.index)
        async with self._queues.writing:
            letters = await self._letters(chosen, destination, config)
            batch = build_batch(letters)
            await self._queues.write(self._identity.group_id, destination, batch, count=len(letters))
        return list(_first(chosen, len(letters)))

    async def _letters(
        self, chosen: Sequence[DeadRecords], destination: Destination, config: GroupConfig
    ) -> list[Record]:
        has_record = config.errors_deadletterqueue_copy_record_enable
        has_headers = config.errors_deadletterqueue_copy_headers_enable
        source, now_ms = self._queues.name_of(self._identity.topic_id), self._clock.now_ms()
        letters: list[Record] = []
        size = RECORD_BATCH_HEADER_SIZE
        originals = _Originals()
        reads_originals = has_record or has_headers or await self._has_records_after(now_ms)
        for dead in chosen:
            for offset in range(dead.first, dead.last + 1):
                own = self._headers(source, offset, dead)
                letter = Record(len(letters), now_ms, None, None, own)
                if reads_originals:
                    if not originals.start <= offset < originals.end:
                        originals = await self._read(offset)
                    original = originals.records.get(offset)
                    if original is not None:
                        if original.timestamp > now_ms:
                            own.append((f"{DEAD_LETTER_HEADER_PREFIX}timestamp", b"%d" % original.timestamp))
                        key, value = (original.key, original.value) if has_record else (None, None)
                        headers = [*original.headers, *own] if has_headers else own
                        copied = Record(len(letters), now_ms, key, value, headers)
                        if _size(copied) <= destination.batch_bytes_max:
                            letter = copied
                size += _size(letter) - RECORD_BATCH_HEADER_SIZE + RECORD_MARGIN_BYTES
                if letters and size > destination.batch_bytes_max:
                    return letters
                letters.append(letter)
        return letters

    async def _has_records_after(self, timestamp: int) -> bool:
        """Whether the log has a record that is newer than `timestamp`, as happens if a producer's clock is ahead."""
        log = self._partition.log
        search = partial(log.offset_for_timestamp, timestamp + 1, max_offset=log.log_end_offset)
        try:
            return await awaited(log.without_blocking(search)) is not None
        except (KafkaError, StorageError):
            return False  # The dead letter can be written without reading the original record.

    def _headers(self, source: str, offset: int, dead: DeadRecords) -> list[Header]:
        """The headers of a dead letter, in Kafka's order."""
        values = {
            "topic": source,
            "partition": self._identity.index,
            "offset": offset,
            "group": self._identity.group_id,
            "delivery.count": dead.delivery_count,
            "message": dead.reason,
        }
        return [(DEAD_LETTER_HEADER_PREFIX + name, str(value).encode()) for name, value in values.items()]

    async def _read(self, offset: int) -> _Originals:
        """The batch with this offset. It has no records if they were deleted. Raises NotWritten."""
        partition, remote = self._partition, self._remote_records
        isolation = IsolationLevel.READ_UNCOMMITTED
        try:
            if remote is not None and remote.covers(partition, offset):
                read = await remote.read(partition, offset, max_bytes=1, isolation=isolation, at_least_one_batch=True)
                data = read.records
            elif offset < partition.log_start_offset:
                return _Originals(offset, partition.log_start_offset)
            else:
                read_here = partial(partition.read, offset, max_bytes=1, isolation=isolation, at_least_one_batch=True)
                data = (await awaited(partition.log.without_blocking(read_here))).records
                require_intact(partition.log, data, offset, 1)
            for position, header in iterate_batches(data):
                if header.next_offset <= offset:
                    continue
                if header.base_offset > offset:
                    return _Originals(offset, header.base_offset)
                is_short = header.compression is Compression.NONE and header.size_bytes <= DECODED_AT_ONCE_BYTES_MAX
                if is_short:
                    records = read_records(data, position, header, decompressed_bytes_max=UNPACKED_BYTES_MAX)
                else:
                    records = await in_worker(
                        read_records, data, position, header, decompressed_bytes_max=UNPACKED_BYTES_MAX
                    )
                return _Originals(offset, header.next_offset, {each.offset: each for each in records})
        except KafkaError as error:
            if error.code is not ErrorCode.OFFSET_OUT_OF_RANGE:
                raise NotWritten(f"the record at offset {offset} cannot be read: {error}", is_transient=True) from None
        except StorageError as error:
            raise NotWritten(f"the record at offset {offset} cannot be read: {error}", is_transient=True) from None
        return _Originals(offset, offset + 1)


def found_dead(batches: Sequence[StateBatch], config: GroupConfig) -> list[DeadRecords]:
    """The ARCHIVING records in a loaded state, whose dead letters the former leader may not have written.

    The state does not include the reason, so it is guessed from the delivery count, as in Kafka."""

    def guessed(delivery_count: int) -> Reason:
        if not delivery_count:
            return Reason.TOO_OLD if config.share_record_max_age_ms >= 0 else Reason.DELETED
        is_last = delivery_count >= config.share_delivery_count_limit
        return Reason.DELIVERED_TOO_OFTEN if is_last else Reason.REJECTED

    return [dead._replace(reason=guessed(dead.delivery_count)) for dead in dead_records(batches, Reason.REJECTED)]


def has_dead(batches: Sequence[StateBatch], dead: Sequence[DeadRecords]) -> bool:
    """Whether all these records are ARCHIVING in `batches`, which are disjoint."""
    archiving = [each for each in batches if each.delivery_state == RecordState.ARCHIVING]
    return all(
        sum(max(min(last, each.last_offset) - max(first, each.first_offset) + 1, 0) for each in archiving)
        == last - first + 1
        for first, last, _, _ in dead
    )


def _size(letter: Record) -> int:
    """The size of a batch with only this record."""
    return len(build_batch([letter]))


def _first(chosen: Iterable[DeadRecords], count: int) -> Iterator[DeadRecords]:
    """The first `count` records."""
    for dead in chosen:
        if count <= 0:
            return
        part = dead._replace(last=min(dead.last, dead.first + count - 1))
        count -= part.last - part.first + 1
        yield part
