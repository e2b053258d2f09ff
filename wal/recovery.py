"""Crash recovery: checks the files of a journal and truncates a torn commit.

Each frame names the last entry that was synced when it was written. If syncs overlap, a crash can tear one frame and
keep the next, and neither was acknowledged. A new segment is started only after all frames of the previous segment were
synced.

Recovery reads the last segment from its start, up to the first position without an intact frame that has the next
sequence. Then:

1. If a later intact frame says that this sequence was synced, that position held acknowledged entries, which are
   damaged. Recovery raises CorruptionError and changes nothing.
2. Otherwise the position holds nothing, a torn commit, zeros, or old content of a reused file. Recovery truncates the
   file there, with any intact frames after it, and syncs it.
3. Each earlier segment must end directly before the first sequence of the next one. `Journal.replay` checks this,
   because it reads those segments anyway.

Damage to the last acknowledged frame cannot be distinguished from a torn commit, so that frame is truncated. Replicas
on other nodes protect against this case, as they do against the loss of a disk.

Recovery writes the last frames again, unless another one says that they were synced. After a failed sync, the kernel
may return data from its page cache that never reached the disk, and it would not write that data again by itself.

Recovery can be interrupted at any point. Running it again gives the same result.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass

from millstream.wal.directory import JournalDirectory
from millstream.wal.errors import CorruptionError, storage_error
from millstream.wal.filesystem import File
from millstream.wal.segment_file import (
    SEGMENT_HEADER_BYTES,
    SegmentFile,
    SegmentHeader,
    StoredFrame,
    find_frame_after_damage,
    read_frames,
    read_segment_header,
)

FIRST_SEQUENCE = 1


@dataclass(slots=True)
class SealedSegment:
    """A segment that is no longer written."""

    first_sequence: int
    size_bytes: int
    has_references: bool
    oldest_sequence: int  # see `SegmentFile`
    referenced_bytes: int = 0
    zero_bytes: int = 0  # see `SegmentFile`


@dataclass(slots=True)
class Recovered:
    """The result of recovery. `active` is the last segment, open for writing."""

    sealed: list[SealedSegment]
    active: SegmentFile
    next_sequence: int
    truncated_bytes: int


def recover(directory: JournalDirectory) -> Recovered:
    """Open the journal in `directory` and truncate a torn commit. Creates an empty journal if there is none."""
    segments = directory.prepare()
    if not segments:
        return _create_journal(directory)
    sealed = [_check_sealed(directory, first_sequence) for first_sequence in segments[:-1]]
    return _reopen_last(directory, sealed, segments[-1])


def _check_sealed(directory: JournalDirectory, first_sequence: int) -> SealedSegment:
    path = directory.segment_path(first_sequence)
    file = directory.open_segment(first_sequence)
    try:
        header = read_segment_header(file, path, first_sequence)
        return SealedSegment(first_sequence, file.size(), header.has_references, 0)
    except OSError as error:
        raise storage_error(error, "read", path) from error
    finally:
        file.close()


def _create_journal(directory: JournalDirectory) -> Recovered:
    try:
        active = directory.create_segment(SegmentHeader(FIRST_SEQUENCE))
    except OSError as error:
        raise storage_error(error, "create a journal in", directory.path) from error
    return Recovered([], active, FIRST_SEQUENCE, 0)


def _reopen_last(directory: JournalDirectory, sealed: list[SealedSegment], first_sequence: int) -> Recovered:
    path = directory.segment_path(first_sequence)
    file = directory.open_segment(first_sequence)
    try:
        header = read_segment_header(file, path, first_sequence)
        tail = _unsynced_tail(read_frames(file, header.salt, first_sequence))
        last = tail[-1] if tail else None
        end = last.end_position if last else SEGMENT_HEADER_BYTES
        next_sequence = last.header.last_sequence + 1 if last else first_sequence
        _check_no_damage(file, path, header.salt, end, next_sequence)
        truncated_bytes = max(file.size() - end, 0)
        _make_tail_durable(file, tail, end)
    except OSError as error:
        file.close()
        raise storage_error(error, "recover", path) from error
    except CorruptionError:
        file.close()
        raise
    return Recovered(sealed, SegmentFile(file, path, header, end), next_sequence, truncated_bytes)


def _unsynced_tail(frames: Iterable[StoredFrame]) -> deque[StoredFrame]:
    """The frames that are not known to have been synced. The last frame is always one of them."""
    tail: deque[StoredFrame] = deque()
    for frame in frames:
        while tail and tail[0].header.first_sequence <= frame.header.durable_sequence:
            tail.popleft()
        tail.append(frame)
    return tail


def _check_no_damage(file: File, path: str, salt: bytes, end: int, expected_sequence: int) -> None:
    later = find_frame_after_damage(file, salt, end, expected_sequence)
    if later is not None:
        raise CorruptionError(
            f"{path} is damaged at byte {end}: entries {expected_sequence} to {later.header.first_sequence - 1} were "
            f"acknowledged and cannot be read, but entry {later.header.first_sequence} at byte {later.position} can; "
            "restore the file from a copy, or inspect it with `millstream log dump`"
        )


def _make_tail_durable(file: File, tail: Iterable[StoredFrame], end: int) -> None:
    if file.size() != end:
        file.truncate(end)
    for frame in tail:
        file.pwrite(frame.data, frame.position)
    file.datasync()
