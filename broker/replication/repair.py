"""One attempt to repair the damaged segments of a replica with the batches of the other replicas.

1. Each damage is filled with the same batches from any replica that has them. The rest of the segment is kept.
2. In a compacted log, other replicas may have removed or rewritten these batches. Mixing two logs is unsafe: one
   may have dropped a tombstone whose record the other still has. So all closed segments are copied again from one
   replica that has no damage.
3. If an operator has accepted the loss of records, a damaged range gets the batches that remain, which may be none.

A replica whose log diverges from this one, for example after an unclean election, only helps with step 1.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, Iterator, Mapping
from contextlib import AbstractContextManager, aclosing, closing, contextmanager, suppress
from typing import Protocol

from millstream.broker.event_loop.background import WorkerSteps, in_interruptible_worker, in_worker, run_with_worker
from millstream.broker.log import (
    AbortedTransaction,
    BackgroundDisk,
    Damage,
    DamageFilling,
    Disk,
    NewSegment,
    PartitionLog,
    Segment,
    decode_aborted,
    encode_aborted,
    looks_compacted,
    offsets_text,
    swap_repaired,
)
from millstream.broker.network import PeerConnection, PeerUnreachable
from millstream.broker.partition import Partition
from millstream.broker.platform.volume_budget import Work
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.internal import (
    CheckLogRequest,
    CheckLogResponse,
    ReadReplicaRequest,
    ReadReplicaResponse,
)
from millstream.protocol.records import BatchHeader, iterate_checked_batches
from millstream.wal import StorageError, SyncFailed

logger = logging.getLogger(__name__)

READ_BYTES_MAX = 1024 * 1024
TIMEOUT_MS = 10_000
OPEN_FILES_MAX = 4


class SegmentUpkeep(Protocol):
    """The other work on the files of logs, which a repair must not disturb. `Housekeeping` implements it."""

    def repairing(self, log: PartitionLog) -> AbstractContextManager[bool]:
        """Keep compactions of the log from beginning during the `with` block.

        Yields False while a backup copies the files."""

    async def prepare_replacement(self, log: PartitionLog) -> None:
        """Wait for a running compaction of the log, and make its closed segments durable. Raises StorageError."""

    def compact_again(self, log: PartitionLog) -> None:
        """Mark the log as not compacted, because it gets records that its compaction has not seen.

        Runs on a worker thread. Raises StorageError."""


class NotRepaired(Exception):
    """A repair has failed, and the message says why. A later attempt may succeed."""


class _Unsuitable(Exception):
    """Raised if another replica cannot supply the batches for a repair. The message continues "node 2 …"."""


class Repair:
    """One attempt to repair a replica.

    `sources` are connections to the other replicas by node id, the best one first."""

    def __init__(
        self, partition: Partition, sources: Mapping[int, PeerConnection], upkeep: SegmentUpkeep, *, gives_up: bool
    ) -> None:
        self._partition = partition
        self._log = partition.log
        self._sources = sources
        self._upkeep = upkeep
        self._gives_up = gives_up
        self._truncations = self._log.segments.truncations
        # By node id: why that replica could not supply the damaged range that was tried last.
        self._refusals: dict[int, str] = {}
        # The node ids of replicas that have committed the last tried damaged range, but with different batches.
        self._differing: list[int] = []
        # The end offsets of ranges that other replicas have reported as damaged on their side, too. `_lacks_answer` is
        # True if one of the replicas could not be reached.
        self._damage_ends: list[int] = []
        self._lacks_answer = False

    async def run(self) -> None:
        """Repair all damaged segments. Raises NotRepaired if some damage is left."""
        log = self._log
        try:
            with (
                self._upkeep.repairing(log) as is_allowed,
                closing(BackgroundDisk(log.disk, Work.CHECK, OPEN_FILES_MAX)) as disk,
            ):
                if not is_allowed:
                    raise NotRepaired("a backup is running")
                self._require_unchanged([])
                if log.active.damage:
                    log.roll()
                await self._upkeep.prepare_replacement(log)
                await self._repair_segments(disk)
        except StorageError as error:
            raise NotRepaired(str(error)) from error

    async def _repair_segments(self, disk: Disk) -> None:
        problems: list[NotRepaired] = []
        for segment in self._log.segments.damaged:
            if self._log.segments.has(segment) and segment is not self._log.active:
                try:
                    await self._repair(segment, disk)
                except NotRepaired as problem:
                    problems.append(problem)
        if self._log.segments.damaged:
            raise problems[0] if problems else NotRepaired("more damage was found during the repair")

    async def _repair(self, segment: Segment, disk: Disk) -> None:
        if await self._fill_segment(segment, disk, gives_up=False):
            return
        if self._log.config.compact:
            for node_id in self._differing:
                try:
                    await self._copy_closed_segments(node_id, disk)
                    return
                except _Unsuitable as reason:
                    self._refusals[node_id] = str(reason)
        if not (self._gives_up and await self._fill_segment(segment, disk, gives_up=True)):
            reasons = [f"node {node_id} {reason}" for node_id, reason in sorted(self._refusals.items())]
            raise NotRepaired(", ".join(reasons) or "no other replica is available")

    # --- filling damaged ranges --------------------------------------------------------------------------------------

    async def _fill_segment(self, segment: Segment, disk: Disk, *, gives_up: bool) -> bool:
        """Replace a segment by one whose damaged ranges are filled from other replicas.

        Returns False without any change if the batches of a damaged range are not available. `gives_up`: an operator
        has accepted the loss of records, so gaps may remain."""
        self._require_unchanged([segment])
        if self._log.recovery_point < self._log.segment_end_offset(self._log.segments.index_of(segment.base_offset)):
            raise NotRepaired("the segment is not synced yet")
        new, position = NewSegment(self._log, segment, disk), 0
        damage = await in_interruptible_worker(new.certain_damage) if gives_up else segment.damage
        if not gives_up and not self._sources and damage[-1].end_offset > self._log.log_start_offset:
            return False
        with self._discarding([new]):
            await in_worker(new.begin)
            # Test whether the first damaged range can be filled, then begin the file again. A hopeless attempt thus
            # fails before the intact part of the segment is copied.
            if damage[0].position > READ_BYTES_MAX and not await self._fill(new, damage[0], gives_up=gives_up):
                return False
            await in_worker(new.begin)
            for each in damage:
                await _copy(new, position, each.position)
                if not await self._fill(new, each, gives_up=gives_up):
                    return False
                position = each.end_position
            await _copy(new, position, segment.size_bytes)
            await in_interruptible_worker(new.finish, self._log.aborted_in(segment))
            await run_with_worker(self._swap([new], "gave up what no replica has of" if gives_up else "repaired"))
        return True

    async def _fill(self, new: NewSegment, damage: Damage, *, gives_up: bool) -> bool:
        """Append the batches of one damaged range to `new`, taken from other replicas. Returns whether that succeeded.

        The batches may come from several replicas, if each of them has only a part of the range intact."""
        filling = DamageFilling(new, damage, self._log.log_start_offset)
        while not await self._fill_from_all(filling, may_have_gaps=gives_up or not new.expected.is_compacted):
            if not gives_up or self._lacks_answer:
                return False
            filling.skip_to(min(self._damage_ends, default=damage.end_offset))
        return True

    async def _fill_from_all(self, filling: DamageFilling, *, may_have_gaps: bool) -> bool:
        reached = -1
        while not filling.is_done and filling.next_offset > reached:
            reached = filling.next_offset
            self._refusals, self._differing, self._damage_ends, self._lacks_answer = {}, [], [], False
            for node_id in self._sources:
                await self._fill_from(node_id, filling, accepts_gaps=False)
        if may_have_gaps and not filling.is_done and not self._lacks_answer:
            # Try again, and accept gaps between batches. If a replica has committed the whole range, an offset that it
            # lacks has no record, for example because of compaction.
            for node_id in list(self._differing):
                if await self._fill_from(node_id, filling, accepts_gaps=True):
                    return True
        return filling.is_done

    async def _fill_from(self, node_id: int, filling: DamageFilling, *, accepts_gaps: bool) -> bool:
        """Fill a damaged range from one replica. Returns whether all batches of this replica were taken."""
        if filling.is_done:
            return True
        end_offset, fits, is_committed = filling.damage.end_offset, True, False
        try:
            async with aclosing(self._read(node_id, filling.next_offset, end_offset)) as responses:
                async for response in responses:
                    if accepts_gaps and self._diverges(response):
                        raise _Unsuitable(_OTHER_BATCHES)
                    is_committed = response.high_watermark >= end_offset and not self._diverges(response)
                    fits = await in_worker(filling.take, response.records, accepts_gaps=accepts_gaps)
                    if filling.is_done or not fits:
                        break
        except _Unsuitable as reason:
            self._refusals[node_id] = str(reason)
            return False
        self._refusals[node_id] = _OTHER_BATCHES
        if is_committed and node_id not in self._differing:
            self._differing.append(node_id)
        return fits

    # --- all closed segments -----------------------------------------------------------------------------------------

    async def _copy_closed_segments(self, node_id: int, disk: Disk) -> None:
        """Replace all closed segments by those of one replica. Raises _Unsuitable."""
        log = self._log
        self._require_unchanged([])
        if await in_interruptible_worker(
            looks_compacted, disk, log.active.log_path, log.active.base_offset, log.active.size_bytes
        ):
            self._require_unchanged([])
            # The active segment has batches that were already compacted when this replica fetched them. Close it, so
            # that it is replaced, too.
            log.roll()
        segments, end_offset = log.segments[log.segments.index_of(log.log_start_offset) : -1], log.active.base_offset
        await self._upkeep.prepare_replacement(log)
        self._require_unchanged(segments)
        if self._partition.high_watermark < end_offset:
            raise NotRepaired("its closed segments are not committed yet")
        news = [NewSegment(log, segment, disk) for segment in segments]
        versions: set[int] = set()
        with self._discarding(news):
            for new in news:
                await self._copy_segment(node_id, new, versions)
            self._require_unchanged(segments)
            await in_worker(self._upkeep.compact_again, log)
            # Swap the damaged segments last. If a swap fails, the log then still shows damage, and no other replica
            # takes the mix of old and new segments for an intact log.
            await run_with_worker(self._swap(sorted(news, key=lambda new: bool(new.old.damage)), "repaired"))
        logger.warning("%s: copied all closed segments from node %d, which is compacted differently", log, node_id)

    async def _copy_segment(self, node_id: int, new: NewSegment, versions: set[int]) -> None:
        """Fill a new segment with the batches of one replica.

        `versions` collects the `files_version` of each response. That number changes when the replica is compacted,
        repaired or truncated, and the copy then fails."""
        start_offset, end_offset = max(new.old.base_offset, self._log.log_start_offset), new.expected.end_offset
        aborted: list[AbortedTransaction] = []
        await in_worker(new.begin)
        async with aclosing(self._read(node_id, start_offset, end_offset)) as responses:
            async for response in responses:
                versions.add(response.files_version)
                if self._diverges(response):
                    raise _Unsuitable(_OTHER_BATCHES)
                if response.is_damaged:
                    raise _Unsuitable("is damaged, too, and compacted differently")
                if response.high_watermark < end_offset:
                    raise _Unsuitable("has not committed all records yet")
                if len(versions) > 1:
                    raise _Unsuitable("was compacted during the repair")
                await in_worker(new.append, [response.records])
                aborted += decode_aborted(bytes(response.aborted_transactions))
        await in_interruptible_worker(new.finish, aborted)

    # --- helpers for filling ranges and copying segments -------------------------------------------------------------

    async def _read(self, node_id: int, offset: int, end_offset: int) -> AsyncGenerator[ReadReplicaResponse, None]:
        """Yields the batches of a replica between two offsets, with verified checksums. Raises _Unsuitable."""
        partition, peer = self._partition, self._sources[node_id]
        while offset < end_offset:
            request = ReadReplicaRequest(
                topic_id=partition.topic_id, partition=partition.index, offset=offset, end_offset=end_offset
            )
            try:
                response = await peer.send(request, ReadReplicaResponse, version=0, timeout_ms=TIMEOUT_MS)
            except PeerUnreachable as error:
                self._lacks_answer = True
                raise _Unsuitable(f"cannot be asked ({error})") from error
            if response.error_code:
                if response.damage_end_offset > offset:
                    self._damage_ends.append(response.damage_end_offset)
                raise _Unsuitable(
                    _REFUSALS.get(response.error_code) or f"returns {ErrorCode(response.error_code).name}"
                )
            intact_bytes, next_offset = _intact_part(response.records)
            is_damaged = intact_bytes < len(response.records)
            if is_damaged:
                await report_damage(peer, partition, max(offset, next_offset))
                response.records = response.records[:intact_bytes]
            yield response
            if is_damaged:
                raise _Unsuitable(_REFUSALS[ErrorCode.CORRUPT_MESSAGE])
            if not intact_bytes:
                return
            offset = max(next_offset, offset + 1)

    def _diverges(self, response: ReadReplicaResponse) -> bool:
        """Whether the responding replica may have other records than this one: the epochs of its last offset differ.

        Its high watermark then says nothing about this log, and its compaction may have removed records because of
        newer ones that this log lacks.
        Either replica may have records that a later leader lacks. This replica can rule that out only if it has copied
        records of the other one's last leader epoch."""
        return self._log.leader_epochs.epoch_of(response.log_end_offset - 1) != response.last_epoch

    def _require_unchanged(self, segments: list[Segment]) -> None:
        log = self._log
        if not log.is_open:
            raise NotRepaired(log.refusal)
        is_truncated = self._partition.is_truncating or log.segments.truncations != self._truncations
        if is_truncated or not all(map(log.segments.has, segments)):
            raise NotRepaired("the log has changed during the repair")

    def _swap(self, news: list[NewSegment], outcome: str) -> WorkerSteps[None]:
        log = self._log
        self._require_unchanged([new.old for new in news])
        kept_paths = yield from swap_repaired(log, news)
        for new, kept_path in zip(news, kept_paths, strict=True):
            if kept_path:
                offsets = offsets_text(new.old.damage)
                logger.warning(
                    "%s: %s the offsets %s. The damaged file is kept as %s", log, outcome, offsets, kept_path
                )

    @contextmanager
    def _discarding(self, news: list[NewSegment]) -> Iterator[None]:
        """After the `with` block, remove the files of those new segments that have not replaced an old one."""
        try:
            yield
        except (Exception, asyncio.CancelledError) as error:
            if isinstance(error, SyncFailed) and self._log.disk.has_failed_sync(self._log.directory):
                self._log.fail(f"it cannot be repaired: {error}")
            self._discard(news)
            raise
        self._discard(news)

    def _discard(self, news: list[NewSegment]) -> None:
        # A failed log keeps the new files: the next start completes or undoes the swap.
        if self._log.is_open:
            with suppress(StorageError):  # the next start or repair removes leftover files
                for new in news:
                    new.discard()


_OTHER_BATCHES = "has other batches at these offsets"
_REFUSALS: dict[int, str] = {
    ErrorCode.CORRUPT_MESSAGE: "is damaged there, too",
    ErrorCode.NOT_LEADER_OR_FOLLOWER: "has not opened its replica",
    ErrorCode.OFFSET_OUT_OF_RANGE: "does not have these offsets",
}


def _intact_part(records: bytes | memoryview) -> tuple[int, int]:
    """Returns the size of the batches before the first wrong checksum, and their end offset."""
    size_bytes = end_offset = 0
    with suppress(KafkaError):
        for position, fields in iterate_checked_batches(memoryview(records)):
            header = BatchHeader._make(fields)
            size_bytes, end_offset = position + header.size_bytes, header.next_offset
    return size_bytes, end_offset


async def _copy(new: NewSegment, position: int, end: int) -> None:
    while position < end:
        position = await in_worker(new.copy, position, end)


async def report_damage(peer: PeerConnection, partition: Partition, offset: int) -> None:
    """Ask another replica to check its segment, because it has sent a damaged batch from `offset` on."""
    request = CheckLogRequest(topic_id=partition.topic_id, partition=partition.index, offset=offset, is_report=True)
    with suppress(PeerUnreachable):  # ignored: the damage is reported again when the batch is next received
        await peer.send(request, CheckLogResponse, version=0, timeout_ms=TIMEOUT_MS)


def read_replica(partition: Partition, offset: int, end_offset: int) -> ReadReplicaResponse:
    """Serve another replica's repair: returns the next batches between two offsets.

    Raises KafkaError and StorageError."""
    log = partition.log
    if end_offset > log.journalled_end_offset or partition.is_truncating:
        raise KafkaError(ErrorCode.OFFSET_OUT_OF_RANGE, f"{log} ends at offset {log.journalled_end_offset}")
    if (damage := log.segments[log.segments.index_of(offset)].damage_at(offset)) is not None:
        return ReadReplicaResponse(error_code=ErrorCode.CORRUPT_MESSAGE, damage_end_offset=damage.end_offset)
    read = log.read(offset, max_bytes=READ_BYTES_MAX, max_offset=end_offset, uses_trust=False)
    aborted = log.aborted_transactions(offset, read.end_offset) if read.records else []
    ended = sorted([each for each in aborted if each.last_offset < read.end_offset], key=lambda each: each.last_offset)
    return ReadReplicaResponse(
        high_watermark=partition.high_watermark,
        log_end_offset=log.log_end_offset,
        last_epoch=log.leader_epochs.epoch_of(log.log_end_offset - 1),
        files_version=log.segments.replacements + log.segments.truncations,
        is_damaged=bool(log.segments.damaged),
        records=bytes(read.records),
        aborted_transactions=encode_aborted(ended),
    )
