"""Opens a log: directly after a clean shutdown, or by verifying the unsynced part after a crash.

After a clean shutdown, if the segments still have the recorded size, the recovery point is the log's end and no records
are read.

After a crash, the records above the recovery point are verified; see unsynced_tail.py.

If data below the recovery point is damaged or missing, no crash can explain it and the journal does not have it. The
partition then stays offline until the operator acts.

Opening a log deletes no segment before its start. The next checkpoint does, so a log that fails a check keeps them.

An interrupted replacement of compacted segments is completed or undone first; see compaction_swap.py.

Segments that were known to be damaged are checked again, so that their damaged batches are never read.
"""

from __future__ import annotations

from itertools import pairwise

from millstream.broker.log.files.disk import Disk, LogDisk
from millstream.broker.log.files.leftovers import LEFTOVER_FILE_SUFFIXES
from millstream.broker.log.files.own_files import METADATA_FILE, is_partition_file, name_foreign, partition_files
from millstream.broker.log.files.partition_directory import LogIdentity, read_catch_up_source
from millstream.broker.log.log_config import LogConfig
from millstream.broker.log.producers.producer_snapshots import SNAPSHOT_SUFFIX, ProducerSnapshots
from millstream.broker.log.recovery.header_repair import HeaderRepair
from millstream.broker.log.recovery.unsynced_tail import (
    GIVE_UP_OR_KEEP,
    LaterSegments,
    UnsyncedTail,
    VerifiedBatches,
    missing_records,
)
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.batch_files import verified_batches
from millstream.broker.log.segments.compaction_swap import finish_or_undo_swaps
from millstream.broker.log.segments.leader_epochs import LeaderEpochs, StoredEpochs
from millstream.broker.log.segments.log_segments import LogSegments
from millstream.broker.log.segments.segment import (
    DELETED_SUFFIX,
    LOG_SUFFIX,
    MARKER_SUFFIX,
    SEGMENT_SUFFIXES,
    Segment,
    segment_stem,
)
from millstream.broker.log.segments.segment_check import (
    ExpectedSegment,
    SegmentCheck,
    has_damaged_end,
    is_truncated,
    report_damage,
    sync_damage_markers,
)
from millstream.broker.log.segments.synced_entries import SyncedLog
from millstream.wal import CorruptionError


def has_records(disk: Disk, directory: str) -> bool:
    """Whether a file other than partition.metadata has contents. If not, a crash or error interrupted the creation of
    this directory before any record was acknowledged."""
    return any(disk.size(f"{directory}/{name}") for name in partition_files(disk, directory) if name != METADATA_FILE)


def create_log(disk: Disk, identity: LogIdentity, config: LogConfig) -> PartitionLog:
    """Create a log in an empty directory, with an empty segment at offset 0."""
    log_disk = LogDisk(disk, identity.directory)
    segment = Segment(log_disk, identity.directory, 0, 0)
    log_disk.create(segment.log_path)
    for index in (segment.offset_index, segment.time_index):
        index.expect_no_file()
    return PartitionLog(
        log_disk,
        identity,
        config,
        LogSegments(log_disk, identity.directory, [segment]),
        ProducerSnapshots(log_disk, identity.directory, empty_until=0),
        leader_epochs=StoredEpochs(0, 0),
        log_start_offset=0,
        log_end_offset=0,
        recovery_point=0,
        created_files=[f"{identity.directory}/{METADATA_FILE}"],
    )


def open_log(
    disk: Disk,
    identity: LogIdentity,
    config: LogConfig,
    *,
    log_start_offset: int,
    may_start_later: bool = False,
    recovery_point: int,
    empty_producers_until: int,
    epochs: StoredEpochs,
    clean: bool,
    closed_bytes: int | None = None,
    later_segments: LaterSegments,
    synced: SyncedLog,
) -> tuple[PartitionLog, VerifiedBatches]:
    """Open an existing log. Raises StorageError if the log cannot be served.

    `closed_bytes` is the size of its segments at the last clean shutdown, if known. With `may_start_later`, the first
    segment may begin after `log_start_offset`, because the true start offset is unknown. `synced` is what the
    segments must have according to the journal."""
    directory = identity.directory
    log_disk = LogDisk(disk, directory)
    names = finish_or_undo_swaps(disk, directory, _own_names(disk, directory))
    segments = [Segment(log_disk, directory, base) for base in _base_offsets(names)]
    if may_start_later and segments:
        log_start_offset = max(log_start_offset, segments[0].base_offset)
    marked = {int(name[:20]) for name in names if name.endswith(MARKER_SUFFIX)}
    deleted_count = _deleted_count(segments, log_start_offset, recovery_point)
    deleted, segments = segments[:deleted_count], segments[deleted_count:]
    has_closed_size = _check_segments(identity, segments, log_start_offset, recovery_point, closed_bytes, marked)
    lacks_start = _lacks_start(identity, segments, log_start_offset, later_segments)
    _remove_leftovers(disk, directory, names)
    if not segments or lacks_start:
        # The log's start is missing, so insert an empty first segment. Recovery then finds a gap after it, and moves
        # any later segments out of the log.
        segments.insert(0, Segment(log_disk, directory, log_start_offset, 0))
        disk.create(segments[0].log_path)
        recovery_point = min(recovery_point, log_start_offset)
    log_start_offset = max(log_start_offset, segments[0].base_offset)
    producers = ProducerSnapshots(
        log_disk,
        directory,
        snapshots=[int(name[:20]) for name in names if name.endswith(SNAPSHOT_SUFFIX)],
        empty_until=empty_producers_until,
    )
    is_complete = clean and has_closed_size and recovery_point >= segments[-1].base_offset
    synced_count = len(segments) if is_complete else _segments_below(segments, recovery_point)
    _make_missing_indexes(segments[:synced_count], set(names), config.index_interval_bytes, producers, recovery_point)
    catch_up_leader_id = read_catch_up_source(log_disk, directory, names)
    log_end_offset = recovery_point
    leader_epochs: LeaderEpochs | StoredEpochs = epochs
    created_files: list[str] = []
    if is_complete:
        of_log = LogSegments(log_disk, directory, segments)
        producers.load_if_large(of_log, recovery_point)
        verified, has_changed = VerifiedBatches(recovery_point), False
    else:
        HeaderRepair(recovery_point, synced, later_segments).run(segments[synced_count:])
        tail = UnsyncedTail(log_disk, identity, config, segments, producers, epochs, recovery_point)
        tail.verify(later_segments, synced.end_offset)
        of_log, leader_epochs, log_end_offset = tail.segments, tail.leader_epochs, tail.end_offset
        # A truncation below the log start offset also lowers it. The checkpoint file may still have the old one.
        log_start_offset = min(log_start_offset, log_end_offset)
        if log_start_offset > epochs.start_offset:
            leader_epochs.truncate_from_start(log_start_offset)
        # A previous start may have crashed between removing files and syncing the directory. Sync it before the next
        # write.
        created_files = [f"{directory}/{METADATA_FILE}"]
        verified, has_changed = tail.verified, tail.has_changed
        marked |= tail.damaged
    log = PartitionLog(
        log_disk,
        identity,
        config,
        of_log,
        producers,
        leader_epochs=leader_epochs,
        log_start_offset=log_start_offset,
        log_end_offset=log_end_offset,
        recovery_point=recovery_point,
        created_files=created_files,
        catch_up_leader_id=catch_up_leader_id,
    )
    of_log.delete_later(path for segment in deleted for path in segment.paths)
    if has_changed or deleted:
        log.mark_dirty()  # otherwise the next checkpoint can skip this log
    if marked:
        _check_marked(log, marked)
    return log, verified


def _own_names(disk: Disk, directory: str) -> list[str]:
    """Returns the names of the log's files, and logs the other ones."""
    names = disk.list(directory)
    own = list(filter(is_partition_file, names))
    name_foreign(directory, sorted(set(names).difference(own)))
    return own


def _check_marked(log: PartitionLog, marked: set[int]) -> None:
    """Check the segments again that were damaged: they may be intact now. `marked` are their base offsets."""
    for segment in log.segments:
        if segment.base_offset in marked:
            report_damage(log, segment, SegmentCheck(ExpectedSegment.of(log, segment)).run(log.disk))
    if log.segments.damaged:
        sync_damage_markers(log)
    for base_offset in marked - {segment.base_offset for segment in log.segments.damaged}:
        log.disk.remove(segment_stem(log.directory, base_offset) + MARKER_SUFFIX)


def _deleted_count(segments: list[Segment], log_start_offset: int, recovery_point: int) -> int:
    """Returns how many of the first segments recovery skips, because retention or DeleteRecords has deleted them.

    Those above the recovery point have producers that no snapshot has. They are recovered if they are complete."""
    count = _segments_below(segments, log_start_offset)
    synced_count = min(count, _segments_below(segments, recovery_point))
    for segment, following in pairwise(segments[synced_count : count + 1]):
        position, reached = segment.trusted_start(recovery_point - 1), None
        for at, _, header in verified_batches(segment.disk, segment.log_path, position, segment.size_bytes):
            reached = at + header.size_bytes, header.next_offset
        if reached != (segment.size_bytes, following.base_offset):
            return count
    return synced_count


def _check_segments(
    identity: LogIdentity,
    segments: list[Segment],
    log_start_offset: int,
    recovery_point: int,
    closed_bytes: int | None,
    marked: set[int],
) -> bool:
    """Returns whether the segments have the same size as at the last clean shutdown.

    Raises CorruptionError if synced records are missing."""
    found_bytes = 0 if closed_bytes is None else sum([segment.size_bytes for segment in segments])
    if found_bytes == closed_bytes:
        return True
    _check_joins(identity, segments, log_start_offset, recovery_point, marked)
    if closed_bytes is not None and found_bytes < closed_bytes:
        raise CorruptionError(
            f"the segments in {identity.directory} have {found_bytes} bytes, but had {closed_bytes} when this node was "
            f"stopped: files are missing or were truncated; {GIVE_UP_OR_KEEP}"
        )
    return False


def _check_joins(
    identity: LogIdentity, segments: list[Segment], log_start_offset: int, recovery_point: int, marked: set[int]
) -> None:
    """Raise CorruptionError if segments with synced records are missing, so that no log is served with a gap. A segment
    with a damaged header is added to `marked`.

    A log that was restarted at a higher offset first durably lowered its recovery point to 0. A recovery point above
    the log start offset therefore proves that these segments existed."""
    if recovery_point <= log_start_offset:
        return
    if not segments or segments[0].base_offset > log_start_offset:
        end_offset = segments[0].base_offset if segments else recovery_point
        raise _missing(identity, log_start_offset, end_offset, "its first segments are missing")
    for segment, following in pairwise(segments):
        if following.base_offset > recovery_point:
            return
        if segment.base_offset in marked:
            continue  # this segment is checked later, and that check reports missing offsets as damage
        try:
            end_offset = segment.find_end_offset()
        except CorruptionError:
            if is_truncated(segment, following.base_offset):
                raise
            marked.add(segment.base_offset)
            continue
        if end_offset != following.base_offset and has_damaged_end(segment, following.base_offset):
            marked.add(segment.base_offset)
        elif end_offset < following.base_offset:
            name = f"{end_offset:020d}{LOG_SUFFIX}"
            raise _missing(
                identity,
                end_offset,
                following.base_offset,
                f"{name} is missing, or the segment before it was truncated",
            )


def _lacks_start(
    identity: LogIdentity, segments: list[Segment], log_start_offset: int, later_segments: LaterSegments
) -> bool:
    """Whether the log's first segments are missing, although they were not synced yet and later ones have records.

    Raises MissingRecords if no power failure explains the loss. Always False with `flush=commit`, where the replay of
    the journal detects it. Empty segments do not count: a log that restarts at a higher offset creates its segment
    first, and records the new start offset before it gets records."""
    is_missing = (
        later_segments is not LaterSegments.REMOVE
        and bool(segments)
        and segments[0].base_offset > log_start_offset
        and any(segment.size_bytes for segment in segments)
    )
    if is_missing and later_segments is LaterSegments.REFUSE:
        raise missing_records(identity, log_start_offset, segments[0].base_offset, segments[0].log_path)
    return is_missing


def _missing(identity: LogIdentity, first: int, end: int, what: str) -> CorruptionError:
    return CorruptionError(
        f"{identity.directory} has no segment with the offsets {first} to {end - 1}, which were synced: {what}; "
        f"{GIVE_UP_OR_KEEP}"
    )


def _base_offsets(names: list[str]) -> list[int]:
    return sorted(int(name[:20]) for name in names if name.endswith(LOG_SUFFIX))


def _remove_leftovers(disk: Disk, directory: str, names: list[str]) -> None:
    """Remove partly deleted files and indexes without a segment.

    Call it only after checking that no synced segment is missing. An operator may restore a missing segment, which then
    needs its transaction index."""
    known = set(_base_offsets(names))
    for name in names:
        if name.endswith(LEFTOVER_FILE_SUFFIXES):
            disk.leftovers.add(f"{directory}/{name}")  # only the operator removes it
        orphan = name.endswith(SEGMENT_SUFFIXES) and int(name[:20]) not in known
        if name.endswith(DELETED_SUFFIX) or orphan:
            disk.remove(f"{directory}/{name}")


def _segments_below(segments: list[Segment], offset: int) -> int:
    return sum(following.base_offset <= offset for following in segments[1:])


def _make_missing_indexes(
    segments: list[Segment],
    names: set[str],
    index_interval_bytes: int,
    producers: ProducerSnapshots,
    recovery_point: int,
) -> None:
    """Rebuild missing indexes of synced segments. Without them, reads would be slow, and the segments would never
    expire."""
    for number, segment in enumerate(segments, start=1):
        has_entries = segment.size_bytes > index_interval_bytes or number < len(segments)
        paths = (segment.offset_index.path, segment.time_index.path)
        if has_entries and segment.size_bytes and any(path.rpartition("/")[2] not in names for path in paths):
            # The transaction index may have been removed, too. Once the others exist, only a summary would show that.
            producers.aborted_in(segment, segments, recovery_point)
            segment.rebuild_indexes(index_interval_bytes)
