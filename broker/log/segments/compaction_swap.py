"""Atomic replacement of segments by their compacted or repaired successor.

A crash at any step leaves either the old segments or the new one. The files of the new segment have the base offset of
the first segment that they replace. They are renamed twice:

    .cleaned   written and durable. After a crash they are removed, and the old segments stay.
    .swap      step 1 renames to this, the `.log` file last, and syncs the directory. After a crash the swap continues.
    (none)     step 2 removes the old segments and renames the `.log` file. Step 3 renames its indexes.

While `<base>.log.cleaned` exists, all files of that base offset are discarded. Once `<base>.log.swap` exists, all of
them are used, whether they are named `.cleaned` or `.swap`: a crash may have kept any subset of the renames of step 1.
If neither exists, remaining `.swap` files belong to a `.log` file that is already in place, and `.cleaned` files are
leftovers.

Several swaps that are only right together begin with the empty file `replace-all`. While it exists, no `.cleaned` file
is discarded: after a crash, all of them are swapped.

On a running node, `swap_segment` does these steps while the log is read. A worker thread does step 1, all syncs, and
frees the space of the old files. The event loop does the renames of steps 2 and 3, so readers always find their files.
Truncations and retention wait for the swap.
A step that lacks space is repeated until the node stops. The log stays open meanwhile.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial

from millstream.broker.event_loop.background import WorkerSteps, is_interrupted
from millstream.broker.log.files.disk import Disk, parent_of
from millstream.broker.log.files.own_files import partition_files
from millstream.broker.log.segments.batch_files import scan_headers
from millstream.broker.log.segments.indexes import (
    NO_TIMESTAMP,
    OFFSET_ENTRY,
    TIME_ENTRY,
    AbortedTransaction,
    aborted_crc,
    encode_aborted,
)
from millstream.broker.log.segments.log_segments import LogSegments
from millstream.broker.log.segments.segment import (
    DELETED_SUFFIX,
    INDEX_SUFFIX,
    LOG_SUFFIX,
    MARKER_SUFFIX,
    SEGMENT_SUFFIXES,
    TIME_INDEX_SUFFIX,
    TRANSACTION_INDEX_SUFFIX,
    Segment,
)
from millstream.broker.log.segments.segment_summary import SUMMARY_SUFFIX, SegmentSummary, encode_summary
from millstream.broker.platform.free_space import SPACE_RETRY_S
from millstream.checksum import crc32c
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE
from millstream.wal import CorruptionError, OutOfSpace

logger = logging.getLogger(__name__)

CLEANED_SUFFIX = ".cleaned"
SWAP_SUFFIX = ".swap"
DAMAGED_SUFFIX = ".damaged"
REPLACE_ALL_FILE = "replace-all"


def complete_cleaned(
    disk: Disk, old: Sequence[Segment], aborted: Sequence[AbortedTransaction], indexes: tuple[bytes, bytes]
) -> None:
    """Sync the `.log.cleaned` file that will replace `old`, and write its other files. The caller syncs the names."""
    first = old[0]
    path = first.log_path + CLEANED_SUFFIX
    # Records without timestamps expire by the file's modification time; see Segment.age_timestamp.
    disk.set_modified_ms(path, disk.modified_ms(old[-1].log_path))
    disk.sync(path)
    # The name of the `.log` file must be durable before those of its indexes: indexes without it count as leftovers.
    disk.sync_directory(parent_of(path))
    offsets, times = indexes
    contents = {INDEX_SUFFIX: offsets, TIME_INDEX_SUFFIX: times}
    contents[SUMMARY_SUFFIX] = _summary(disk, path, first.base_offset, aborted, indexes)
    if aborted or disk.exists(first.stem + TRANSACTION_INDEX_SUFFIX):
        contents[TRANSACTION_INDEX_SUFFIX] = encode_aborted(aborted)
    for suffix, content in contents.items():
        disk.write_new(first.stem + suffix + CLEANED_SUFFIX, [content])
        disk.sync(first.stem + suffix + CLEANED_SUFFIX)


def _summary(
    disk: Disk, path: str, base_offset: int, aborted: Sequence[AbortedTransaction], indexes: tuple[bytes, bytes]
) -> bytes:
    """Returns the summary of a new segment file, or no bytes if it has no batch."""
    (offsets, times), size_bytes = indexes, disk.size(path)
    _, start = OFFSET_ENTRY.unpack(offsets[-OFFSET_ENTRY.size :]) if offsets else (0, 0)
    timestamp, relative_offset = TIME_ENTRY.unpack(times[-TIME_ENTRY.size :]) if times else (NO_TIMESTAMP, 0)
    for position, last in deque(scan_headers(disk, path, start, size_bytes), maxlen=1):
        described = size_bytes, last.next_offset, position, crc32c(disk.pread(path, RECORD_BATCH_HEADER_SIZE, position))
        age = timestamp, base_offset + relative_offset, True
        return encode_summary(SegmentSummary(*described, *age, len(aborted), aborted_crc(aborted)))
    return b""


def remove_cleaned(disk: Disk, segment: Segment) -> None:
    """Remove the `.cleaned` files that have the base offset of `segment`."""
    for suffix in SEGMENT_SUFFIXES:
        disk.remove(segment.stem + suffix + CLEANED_SUFFIX)


def swap_segment(segments: LogSegments, old: list[Segment]) -> WorkerSteps[str]:
    """Replace `old` by the durable `.cleaned` files. Returns where a damaged file is kept, or "".

    Call it within `LogSegments.swapping`. After a StorageError the log must fail: the next start completes the swap."""
    assert segments.is_swapping, "nothing else may remove these segments"
    directory, first, kept_path = segments.directory, old[0], ""
    worker_disk, log_path = Disk(segments.disk.filesystem, 2), first.log_path
    worker_disk.space = segments.disk.space
    yield from with_space(segments, partial(begin_swap, worker_disk, directory, first.base_offset), blocks=True)
    if first.damage:
        kept_path = segments.disk.unused_name(log_path, DAMAGED_SUFFIX)
        yield from with_space(segments, partial(segments.move_file, first, kept_path))
        segments.disk.leftovers.add(kept_path)
        yield partial(worker_disk.sync_directory, directory)
    # Rename the old files instead of removing them, because freeing the space of a large file is slow.
    removed = old[1:] if kept_path else old
    for segment in reversed(removed):
        yield from with_space(segments, partial(segments.move_file, segment, segment.log_path + DELETED_SUFFIX))
    if len(old) > 1:
        yield partial(worker_disk.sync_directory, directory)  # see `finish_swap`
    yield from with_space(segments, partial(segments.disk.rename, log_path + SWAP_SUFFIX, log_path))
    new = segments.replace(old, index_suffix=SWAP_SUFFIX)
    yield partial(worker_disk.sync_directory, directory)  # before the indexes are renamed, see `finish_swap`
    yield from with_space(segments, partial(new.rename_indexes, SWAP_SUFFIX))
    paths = [segment.log_path for segment in removed] + [path for segment in old[1:] for path in segment.paths]
    yield from with_space(segments, partial(_remove_replaced, worker_disk, directory, paths), blocks=True)
    if first.damage and not new.damage:
        yield from with_space(segments, partial(segments.disk.remove, first.marker_path))
    return kept_path


def with_space(segments: LogSegments, step: Callable[[], None], *, blocks: bool = False) -> WorkerSteps[None]:
    """Repeat a step of a swap while it lacks space. One that `blocks` runs on the worker thread.

    Raises StorageError, and OutOfSpace only after an interruption."""
    has_warned = False
    while True:
        try:
            if blocks:
                yield step
            else:
                step()
            return
        except OutOfSpace as error:
            if is_interrupted():
                raise
            if not has_warned:
                logger.warning("a swap of segments waits for disk space: %s", error)
            has_warned = True
        yield segments.disk.make_room
        yield SPACE_RETRY_S


def _remove_replaced(disk: Disk, directory: str, paths: list[str]) -> None:
    for path in filter(disk.exists, paths):
        # Closing the file frees its space. A removal that did so would hold the lock of the log's file system for long.
        held = disk.hold(path)
        disk.remove(path)
        del held
    disk.sync_directory(directory)


def begin_swapping_all(disk: Disk, directory: str) -> None:
    """Make the swaps until `end_swapping_all` atomic as a whole. If one fails, the next start completes all of them.

    They must swap all `.cleaned` files, which must be durable."""
    disk.write_new(f"{directory}/{REPLACE_ALL_FILE}", [])
    disk.sync_directory(directory)


def end_swapping_all(disk: Disk, directory: str) -> None:
    disk.remove(f"{directory}/{REPLACE_ALL_FILE}")
    # Make the removal durable. Otherwise a crash could restore the file, and recovery would swap in the incomplete
    # `.cleaned` files of a later compaction.
    disk.sync_directory(directory)


def finish_or_undo_swaps(disk: Disk, directory: str, names: list[str]) -> list[str]:
    """Complete or undo interrupted swaps. Returns the names of the files that are then in the directory."""
    if REPLACE_ALL_FILE in names:
        # The `replace-all` file says that all `.cleaned` files must be swapped in. Make it durable before acting on it:
        # the last run may have been killed before its own sync.
        disk.sync_directory(directory)
        for name in names:
            if name.endswith(LOG_SUFFIX + CLEANED_SUFFIX):
                begin_swap(disk, directory, int(name[:20]))
        end_swapping_all(disk, directory)
        names = partition_files(disk, directory)
    pending = [name for name in names if name.endswith((CLEANED_SUFFIX, SWAP_SUFFIX))]
    if not pending:
        return names
    for stem in sorted({name[:20] for name in pending}):
        mine = [name for name in pending if name.startswith(stem)]
        undo = stem + LOG_SUFFIX + CLEANED_SUFFIX in mine
        covers = stem + LOG_SUFFIX + SWAP_SUFFIX in mine
        if covers and not undo:
            _check_end(disk, directory, stem, names)
        for name in mine:
            if undo or (name.endswith(CLEANED_SUFFIX) and not covers):
                disk.remove(f"{directory}/{name}")
            elif name.endswith(CLEANED_SUFFIX):
                disk.rename(f"{directory}/{name}", f"{directory}/{name.removesuffix(CLEANED_SUFFIX)}{SWAP_SUFFIX}")
        if covers and not undo and stem + MARKER_SUFFIX in names and stem + LOG_SUFFIX in names:
            keep_damaged(disk, directory, int(stem))
        if not undo:
            finish_swap(disk, directory, int(stem))
    disk.sync_directory(directory)
    return partition_files(disk, directory)


def _check_end(disk: Disk, directory: str, stem: str, names: list[str]) -> None:
    """Raise CorruptionError if the `.swap` file would replace further segments, but does not end where one begins.

    Its end offset decides which segments are removed, and no checksum covers the base offset of a batch."""
    path, base_offset = f"{directory}/{stem}{LOG_SUFFIX}{SWAP_SUFFIX}", int(stem)
    end_offset = _end_offset(disk, path, base_offset)
    bases = {int(name[:20]) for name in names if name.endswith((LOG_SUFFIX, LOG_SUFFIX + SWAP_SUFFIX))}
    if end_offset not in bases and any(base_offset < base < end_offset for base in bases):
        raise CorruptionError(
            f"{path} is damaged: it ends at offset {end_offset}, where no segment begins. To continue with the "
            f"segments that it would replace, stop this node and move the *{SWAP_SUFFIX} files to another directory"
        )


def _end_offset(disk: Disk, path: str, base_offset: int) -> int:
    end_offset = base_offset
    for _, header in scan_headers(disk, path, 0, disk.size(path)):
        end_offset = header.next_offset
    return end_offset


def begin_swap(disk: Disk, directory: str, base_offset: int) -> None:
    """Step 1: rename from `.cleaned` to `.swap`."""
    stem = f"{directory}/{base_offset:020d}"
    for suffix in SEGMENT_SUFFIXES:
        disk.rename_if_exists(stem + suffix + CLEANED_SUFFIX, stem + suffix + SWAP_SUFFIX)
    disk.sync_directory(directory)


def keep_damaged(disk: Disk, directory: str, base_offset: int) -> None:
    """Keep the damaged `.log` file of a repair under an unused name.

    Call it between `begin_swap` and `finish_swap`, which would overwrite the file."""
    path = f"{directory}/{base_offset:020d}{LOG_SUFFIX}"
    disk.rename(path, disk.unused_name(path, DAMAGED_SUFFIX))
    disk.sync_directory(directory)


def finish_swap(disk: Disk, directory: str, base_offset: int) -> None:
    """Remove the old segments, and give the `.swap` files their final names (steps 2 and 3), at a start.

    Can be repeated after a crash."""
    stem = f"{directory}/{base_offset:020d}"
    swap_log = stem + LOG_SUFFIX + SWAP_SUFFIX
    if disk.exists(swap_log):
        end_offset = _end_offset(disk, swap_log, base_offset)
        for name in partition_files(disk, directory):
            if name.endswith(SEGMENT_SUFFIXES) and base_offset < int(name[:20]) < end_offset:
                disk.remove(f"{directory}/{name}")
        # Only the `.swap` file shows that these segments are replaced, so their removal must be durable first.
        disk.sync_directory(directory)
        disk.rename(swap_log, stem + LOG_SUFFIX)
        # Make this rename durable before the indexes are renamed. Otherwise a crash could leave a new index beside the
        # old `.log` file.
        disk.sync_directory(directory)
    for suffix in SEGMENT_SUFFIXES:
        disk.rename_if_exists(stem + suffix + SWAP_SUFFIX, stem + suffix)
