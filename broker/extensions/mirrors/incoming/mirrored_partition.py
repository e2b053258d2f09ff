"""The copy of one partition of the source, on the node that leads it here. Each leader epoch has a new object.

The leader appends the source's batches as a follower would: unchanged, with their offsets and leader epochs. Its own
followers fetch them from it as usual. So all replicas have the source's history, and can be compared with it by leader
epoch. The partition's leader epoch in this cluster is higher than that of the source, but no record has it until the
copy stops.

A copy uploads nothing, but after a failback it has the remote records of its former life. They are compared and cut
like the local ones.
"""

from __future__ import annotations

import asyncio
import logging
import time
from dataclasses import dataclass, field

import msgspec

from millstream.broker.extensions.mirrors.incoming.source_reader import Fetched, Position, SourceReader
from millstream.broker.log import AppendOrigin, FullTruncation, Truncation, awaited
from millstream.broker.metadata import MirrorEvent, MirrorEventKind, MirrorPartition
from millstream.broker.metadata.mirrors import EVENTS_MAX
from millstream.broker.partition import (
    BulkRecords,
    IsolationLevel,
    Partition,
    PartitionTable,
    TieredStorage,
    restart_at,
)
from millstream.broker.partition.truncation import truncation_offset
from millstream.broker.platform.volume_budget import Work
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import (
    ControlType,
    Record,
    build_batch,
    end_transaction_marker,
    read_batch_header,
)
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

# The key of the control record that makes a promoted partition forget the source's producers: version 0, then the type.
_RESET_KEY = bytes(2) + int(ControlType.MIRROR_PID_RESET).to_bytes(2)
COMMIT_TIMEOUT_MS = 30_000


@dataclass(slots=True)
class Progress:
    """How far a mirrored partition has got, for the mirror's status. Times are those of the monotonic clock."""

    # The source's high watermark in its last fetch response. -1 until the first response.
    source_end: int = -1
    # When the source last answered.
    answered_s: float | None = None
    # Whether the connection to the source has ended since then, or the copy was not meant to fetch.
    was_interrupted: bool = False
    # The last time at which the copy had all records of the source.
    complete_s: float | None = None
    # When the source first answered. Until the copy is complete, it has lacked records at least since then.
    first_answered_s: float | None = None
    bytes_copied: int = 0
    # When the copy last got records, was up to date, or was not meant to fetch (paused, for example). Detects stalls.
    advanced_s: float = field(default_factory=lambda: time.monotonic())


class MirroredPartition:
    def __init__(
        self, partition: Partition, leader_epoch: int, partitions: PartitionTable, tiering: TieredStorage | None = None
    ) -> None:
        self.partition = partition
        self.leader_epoch = leader_epoch
        self._partitions = partitions
        self._tiering = tiering
        # The source's log start offset in its last fetch response, and that offset as far as it is committed here.
        self._reported_start = self._source_start = 0
        self.progress = Progress()
        # The fetch position at the source, and the thread that fetches. Both are None while nothing is fetched.
        self.position: Position | None = None
        self.reader: SourceReader | None = None
        self.problem = ""
        self.failures = 0
        # The last leader epoch that the source refused in a request although its own metadata had named it.
        self.refused_epoch: int | None = None
        self.retry_at_s = 0.0
        # Whether the partition's mirror state calls for fetching. False during a pause, for example.
        self.is_wanted = True
        # Whether the copy is being turned into an ordinary partition. If so, `failures` and `retry_at_s` track the
        # attempts to do that, and no longer the fetches from the source.
        self.is_stopping = False
        # The work that runs for this partition, such as a report to the controller. One at a time.
        self.task: asyncio.Task[None] | None = None
        # Events that are not reported to the controller yet, each as (kind, first offset, end offset).
        self.events: list[tuple[MirrorEventKind, int, int]] = []
        # Whether a fetch has succeeded, which confirms that the copy's log does not diverge from the source's.
        self.has_compared = False
        # Whether the groups were rewound to the end of the log. Each cut is followed by a new object.
        self.is_rewound = False
        self.records = BulkRecords(partition, partitions, Work.MIRROR)
        # The source's high watermark in an earlier response, and the time of that response. When the copy reaches the
        # offset, it counts as complete as of that time, and this becomes None.
        self._awaited: tuple[int, float] | None = None

    def __repr__(self) -> str:
        return repr(self.partition)

    @property
    def key(self) -> tuple[bytes, int]:
        return self.partition.topic_id, self.partition.index

    @property
    def is_current(self) -> bool:
        """Whether this node still leads the partition in this epoch, and it is still a copy."""
        role = self.partition.leading
        return role is not None and role.leader_epoch == self.leader_epoch and bool(self.partition.mirror)

    @property
    def is_aligned(self) -> bool:
        """Whether this copy and all its in-sync replicas have the source's history.

        An in-sync replica that has not fetched yet may still have records that this leader has truncated. If it became
        the leader now, the copy would differ from the source again."""
        role = self.partition.leading
        return self.has_compared and role is not None and role.all_in_sync_have_fetched

    @property
    def end_offset(self) -> int:
        return self.partition.log.log_end_offset

    @property
    def durable_end_offset(self) -> int:
        """The offset up to which the copy survives a power failure of this node. Users see only this end offset."""
        return min(self.partition.durable_end_offset, self.end_offset)

    @property
    def is_empty(self) -> bool:
        return self.partition.whole.is_empty

    @property
    def mirrored_epoch(self) -> int:
        """The source's leader epoch of the last record. -1 for an empty copy."""
        whole = self.partition.whole
        epochs = whole.local.leader_epochs if whole.has_local_records else whole.leader_epochs
        return epochs.epoch_of(self.end_offset - 1)

    def unproven_from(self, source_start: int) -> int:
        """From where on the copy must be fetched again, because it has no last record to compare. Usually its end.

        The source may have other records at the offsets that have expired here."""
        whole = self.partition.whole
        if whole.has_local_records:
            return self.end_offset
        return min(self.end_offset, max(0, source_start) if whole.is_empty else whole.remote.end_offset)

    def _drop_own_epoch(self) -> None:
        """Remove this leader's epoch from the log's leader epochs.

        Each new leader notes that its epoch begins at the end of the log. But no record of a copy has that epoch."""
        log = self.partition.log
        log.leader_epochs.truncate_from_end(log.log_end_offset)

    # --- records --------------------------------------------------------------------------------------------------

    async def directory_synced(self) -> None:
        """Wait for `LogDirectorySync`. Otherwise the first append to a new log would sync on the event loop."""
        synced = asyncio.Event()
        self._partitions.after_directory_sync(self.partition.log, synced.set)
        await synced.wait()

    def append(self, records: memoryview) -> None:
        """Append whole batches of the source. They are not durable until the caller has called `journal`.

        Raises KafkaError or StorageError."""
        role = self.partition.leading
        if role is not None and role.under_min_isr:
            raise KafkaError(ErrorCode.NOT_ENOUGH_REPLICAS, "fewer replicas are in sync than min.insync.replicas")
        self._drop_own_epoch()
        self.records.append(records)
        self.progress.bytes_copied += len(records)

    def journal(self) -> None:
        """Record the appended batches in the journal (the write-ahead log), at the end of this event-loop iteration."""
        self.records.journal()

    def _write_all(self) -> None:
        self.journal()
        self._partitions.write_all()

    def answered(self, fetched: Fetched) -> None:
        """Update the progress after the batches of this answer were appended."""
        self.problem, self.failures, self.has_compared = "", 0, True
        self.progress.source_end, self.progress.answered_s = fetched.high_watermark, fetched.answered_s
        self.progress.was_interrupted = False
        if self.progress.first_answered_s is None:
            self.progress.first_answered_s = fetched.answered_s
        if fetched.pieces or self.end_offset >= fetched.high_watermark:
            self.progress.advanced_s = time.monotonic()
        if self._awaited is None:
            self._awaited = (fetched.high_watermark, fetched.answered_s)
        if self.end_offset >= self._awaited[0]:
            self.progress.complete_s = self._awaited[1]
            self._awaited = None
            if self.end_offset >= fetched.high_watermark:
                self.progress.complete_s = fetched.answered_s
        self._reported_start = fetched.log_start_offset
        self.delete_like_source()

    def delete_like_source(self) -> None:
        """Follow the source's log start offset, up to the high watermark. The first batch can begin below it."""
        self._source_start = min(self._reported_start, self.partition.high_watermark)
        if not self.has_deleted_remote_records:
            self.partition.delete_below(self._source_start)

    @property
    def has_deleted_remote_records(self) -> bool:
        """Whether the object store has records that the source has deleted."""
        remote_start = self.partition.whole.remote.start_offset
        return remote_start is not None and remote_start < self._source_start

    async def follow_source_start(self) -> None:
        """Delete the remote records that the source has deleted. Raises KafkaError."""
        if self._tiering is not None and self.has_deleted_remote_records:
            await self._tiering.delete_records_before(self.partition, self._source_start)

    @property
    def _away_s(self) -> float:
        """For how long the copy has not kept up with the source."""
        if self.progress.complete_s is not None:
            return time.monotonic() - self.progress.complete_s
        log = self.partition.log
        return time.time() - log.active.disk.modified_ms(log.active.log_path) / 1000 if log.log_end_offset else 0.0

    def was_away(self, seconds: float) -> bool:
        """Whether the copy was interrupted, or has had no answer within `seconds` or since this node started."""
        answered_s = self.progress.answered_s
        return self.progress.was_interrupted or answered_s is None or time.monotonic() - answered_s > seconds

    def may_miss_tombstones(self, fetched: Fetched) -> bool:
        """Whether the copy was behind for so long that the source may have removed tombstones before they were copied.

        The source keeps a tombstone for `delete.retention.ms`. If one is missed, its key lives on in the copy. Only the
        first response after an interruption is checked, so that the interruption is reported once."""
        config = self.partition.log.config
        is_behind = self._awaited is None and 0 < self.end_offset < fetched.high_watermark
        return config.compact and is_behind and self._away_s > config.delete_retention_ms / 1000

    async def last_checksum(self) -> int | None:
        """The checksum of the last batch.

        None if there is none, or if compaction may have changed it on either side."""
        if self.partition.log.config.compact:
            return None
        batch = await self.last_batch()
        return read_batch_header(batch).crc if batch else None

    async def last_batch(self) -> bytes:
        """The last batch of the copy. Empty if there is none. Raises KafkaError or StorageError."""
        if self._tiering is not None and self._tiering.reader.covers(self.partition, self.end_offset - 1):
            isolation = IsolationLevel.READ_UNCOMMITTED
            read = await self._tiering.reader.read(
                self.partition, self.end_offset - 1, max_bytes=1, isolation=isolation, at_least_one_batch=True
            )
            return bytes(read.records)
        if not self.is_empty:
            self._write_all()
        return await awaited(self.partition.log.without_blocking(self._read_last_batch))

    def _read_last_batch(self) -> bytes:
        if not self.partition.whole.has_local_records:
            return b""
        return bytes(self.partition.log.read(self.end_offset - 1, max_bytes=1, max_offset=self.end_offset).records)

    # --- truncations: they end the leadership, and this node leads again when they are durable --------------------

    def restart(self, offset: int) -> None:
        """Drop all records, which the source has deleted as well, and continue at `offset`. Raises StorageError."""
        self._write_all()
        self.partition.resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        restart_at(self.partition, offset)

    def cut_offset(self, source_epoch: int, source_end_offset: int) -> int:
        """From where on the copy differs from the source, in which `source_epoch` ended at `source_end_offset`.

        `source_epoch` is -1 if the source does not know the copy's last epoch. All of that epoch is then cut off, and
        the next comparison is about the one before it."""
        self._drop_own_epoch()
        log, epochs = self.partition.log, self.partition.whole.leader_epochs
        if source_epoch < 0:
            return log.truncation_offset(epochs.entries[-1][1])
        return log.truncation_offset(truncation_offset(log, source_epoch, source_end_offset, epochs))

    def leaves_hole(self, offset: int) -> bool:
        """Whether a cut at `offset` keeps remote records, but no local ones. A hole lies between them until `cut`."""
        remote_start = self.partition.whole.remote.start_offset
        return remote_start is not None and remote_start < offset < self.partition.log.log_start_offset

    async def cut_remote(self, offset: int) -> None:
        """Drop the remote records from `offset` on. `cut` must follow. Raises KafkaError."""
        if self._tiering is not None:
            await self._tiering.truncate(self.partition, offset)

    async def cut(self, offset: int) -> None:
        """Drop the local records from `offset` on, which the source lacks. Raises KafkaError or StorageError."""
        partition, log, remote = self.partition, self.partition.log, self.partition.whole.remote
        earlier = None
        if self._tiering is not None and remote.segments and offset < log.log_start_offset:
            offset = min(offset, remote.end_offset)
            earlier = await self._tiering.reader.earlier_records(partition, offset)
        if not self.is_current:
            return
        self._write_all()
        partition.resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        logger.warning("%s: deleting the records from offset %d on, which the source of the mirror lacks", self, offset)
        if offset < log.log_start_offset:
            partition.truncate(FullTruncation(log, offset, earlier, refuses_gaps=partition.may_lose_records))
        else:
            partition.truncate(Truncation(log, offset, refuses_gaps=partition.may_lose_records))

    # --- the end of a copy ----------------------------------------------------------------------------------------

    async def committed(self) -> None:
        """Return when all in-sync replicas have the whole copy. Raises KafkaError."""
        done: asyncio.Future[ErrorCode] = asyncio.get_running_loop().create_future()

        def end(code: ErrorCode) -> None:
            if not done.done():
                done.set_result(code)

        self._write_all()
        self.partition.when_committed(self.end_offset, end, timeout_ms=COMMIT_TIMEOUT_MS)
        if code := await done:
            raise KafkaError(code, "the in-sync replicas do not have all records")

    async def end_transactions(self, now_ms: int) -> None:
        """Abort the transactions that the source left open, and append a control record that clears its producers.

        Without the aborts, consumers with read_committed would wait for ever. Without the control record, a producer of
        this cluster could be mistaken for one of the source with the same id. Both are records, so all replicas do the
        same."""
        log = self.partition.log
        for producer in list(log.producers()):
            if producer.current_transaction_first_offset >= 0:
                marker = end_transaction_marker(
                    ControlType.ABORT,
                    producer_id=producer.producer_id,
                    producer_epoch=producer.producer_epoch,
                    coordinator_epoch=max(producer.coordinator_epoch, 0),
                    timestamp_ms=now_ms,
                )
                self.partition.append(marker, now_ms=now_ms, origin=AppendOrigin.COORDINATOR)
        reset = build_batch(
            [Record(self.end_offset, now_ms, _RESET_KEY, bytes(2))],
            base_offset=self.end_offset,
            partition_leader_epoch=self.leader_epoch,
            producer_id=0,
            producer_epoch=0,
            control=True,
        )
        try:
            self.partition.append_as_follower(memoryview(reset))
        except StorageError as error:
            raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR, str(error)) from error
        await self.committed()


def with_event(
    status: MirrorPartition, kind: MirrorEventKind, offset: int, end_offset: int, now_ms: int
) -> MirrorPartition:
    """Returns `status` with an event for the offsets from `offset` to `end_offset`, unless it is already recorded.

    The range is trimmed where it overlaps the last event of the same kind. A CUT (truncation) is only dropped if it
    repeats the last one exactly, because other records can be truncated at the same offsets later."""
    known = [event for event in status.events if event.kind == kind]
    is_known = bool(known) and known[-1].offset <= offset
    if kind is MirrorEventKind.CUT:
        is_known = bool(known) and (known[-1].offset, known[-1].end_offset) == (offset, end_offset)
    if is_known:
        offset = max(offset, known[-1].end_offset)
    if offset >= end_offset:
        return status
    events = (*status.events, MirrorEvent(kind, now_ms, offset, end_offset))[-EVENTS_MAX:]
    lost = status.lost_records + (end_offset - offset if kind is MirrorEventKind.EXPIRED else 0)
    return msgspec.structs.replace(status, events=events, lost_records=lost)
