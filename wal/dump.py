"""Reads a journal without changing its files: for diagnosis, and for a backup."""

from __future__ import annotations

from collections.abc import Generator, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise

from millstream.wal.atomic_file import read_atomic
from millstream.wal.directory import JournalDirectory, segment_first_sequence
from millstream.wal.entry_format import FRAME_HEADER_BYTES, entries_of, parse_frame_header
from millstream.wal.errors import CorruptionError, storage_error
from millstream.wal.filesystem import Buffer, File, Filesystem
from millstream.wal.kept_entries import KeptEntries
from millstream.wal.segment_file import (
    SEGMENT_HEADER_BYTES,
    StoredFrame,
    find_frame_after_damage,
    read_frames,
    read_segment_header,
)


@dataclass(frozen=True, slots=True)
class DumpedEntry:
    """An entry and the position of its frame."""

    path: str
    frame_position: int
    sequence: int
    kind: int
    payload: bytes


@dataclass(frozen=True, slots=True)
class DumpProblem:
    """A deviation from the file format. `message` describes it."""

    path: str
    position: int
    message: str


def dump(filesystem: Filesystem, path: str) -> Iterator[DumpedEntry | DumpProblem]:
    """Yield the content of one segment file, or of all segments in a journal's directory, in order."""
    if segment_first_sequence(path.rpartition("/")[2]) is not None:
        yield from _dump_segment(filesystem, path)
        return
    directory = JournalDirectory(filesystem, path)
    try:
        segments = directory.segments()
    except OSError as error:
        raise storage_error(error, "list", path) from error
    expected = segments[0] if segments else 0
    kept = KeptEntries(filesystem, path)
    for segment in (each for each in kept.segments if each < expected):
        try:
            for entry in kept.read(segment):
                yield DumpedEntry(kept.path(segment), 0, entry.sequence, entry.kind, bytes(entry.payload))
        except CorruptionError as error:
            yield DumpProblem(kept.path(segment), 0, str(error))
    for first_sequence in segments:
        segment_path = directory.segment_path(first_sequence)
        if first_sequence != expected:
            yield DumpProblem(
                segment_path, 0, f"entries {expected} to {first_sequence - 1} are missing before this file"
            )
        expected = yield from _dump_segment(filesystem, segment_path)


def _dump_segment(filesystem: Filesystem, path: str) -> Generator[DumpedEntry | DumpProblem, None, int]:
    """Yield the content of one segment. Returns the first sequence expected in the next segment."""
    first_sequence = segment_first_sequence(path.rpartition("/")[2])
    assert first_sequence is not None, path
    try:
        file = filesystem.open(path)
    except OSError as error:
        raise storage_error(error, "open", path) from error
    try:
        try:
            salt = read_segment_header(file, path, first_sequence).salt
        except CorruptionError as error:
            yield DumpProblem(path, 0, str(error))
            first = parse_frame_header(file.pread(FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES))
            salt = first.salt if first else b""
        return (yield from _dump_frames(file, path, salt, first_sequence))
    except OSError as error:
        raise storage_error(error, "read", path) from error
    finally:
        file.close()


def _dump_frames(file: File, path: str, salt: bytes, expected: int) -> Generator[DumpedEntry | DumpProblem, None, int]:
    position = SEGMENT_HEADER_BYTES
    while True:
        for frame in read_frames(file, salt, expected, position=position):
            for entry in entries_of(frame.header, frame.data):
                yield DumpedEntry(path, frame.position, entry.sequence, entry.kind, bytes(entry.payload))
            position, expected = frame.end_position, frame.header.last_sequence + 1
        later = find_frame_after_damage(file, salt, position, expected)
        if later is None:
            break
        missing = later.header.first_sequence - 1
        yield DumpProblem(
            path, position, f"entries {expected} to {missing} cannot be read: damaged after they were acknowledged"
        )
        position, expected = later.position, later.header.first_sequence
    rest = file.size() - position
    if rest > 0 and file.pread(4, position).strip(b"\0"):
        yield DumpProblem(
            path, position, f"{rest} bytes after the last commit: a torn commit, or old content of a reused file"
        )
    return expected


def read_committed(filesystem: Filesystem, path: str) -> Iterator[tuple[str, Sequence[Buffer]]]:
    """Read a journal for a backup, also while another process commits to it.

    Yields the name of each segment with the next parts of its content. Together, they are a journal.

    It contains every entry that was durable at the time of the call. The other process must not trim the journal until
    the end. Raises CorruptionError with file and position if an entry is damaged."""
    for name, part in _committed_parts(filesystem, path):
        if isinstance(part, StoredFrame):
            yield name, [part.data, bytes(part.end_position - part.position - len(part.data))]
        else:
            yield name, [part]


def committed_kinds(filesystem: Filesystem, path: str) -> set[int]:
    """Returns the kinds of all entries. Raises CorruptionError like `read_committed`."""
    frames = (part for _, part in _committed_parts(filesystem, path) if isinstance(part, StoredFrame))
    return {entry.kind for frame in frames for entry in entries_of(frame.header, frame.data)}


def _committed_parts(filesystem: Filesystem, path: str) -> Iterator[tuple[str, bytes | StoredFrame]]:
    """Yields the name of each segment with its header, and then with each of its frames. Kept files come first."""
    directory = JournalDirectory(filesystem, path)
    segments, kept = directory.segments(), KeptEntries(filesystem, path)
    for segment in kept.segments:
        next(kept.read(segment), None)  # verifies the checksum
        yield kept.path(segment).rpartition("/")[2], read_atomic(filesystem, kept.path(segment)) or b""
    expected = 0
    for first_sequence, next_start in pairwise([*segments, 0]):
        segment_path = directory.segment_path(first_sequence)
        if expected and first_sequence != expected:
            raise CorruptionError(f"{segment_path} does not continue the segment before it, which is damaged")
        name = segment_path.rpartition("/")[2]
        file = directory.open_segment(first_sequence)
        try:
            header = read_segment_header(file, segment_path, first_sequence)
            yield name, header.encode()
            position, expected = SEGMENT_HEADER_BYTES, first_sequence
            for frame in read_frames(file, header.salt, first_sequence):
                yield name, frame
                position, expected = frame.end_position, frame.header.last_sequence + 1
            if expected != next_start:
                _check_end(file, segment_path, header.salt, position, expected)
        except OSError as error:
            raise storage_error(error, "read", segment_path) from error
        finally:
            file.close()


def _check_end(file: File, path: str, salt: bytes, position: int, expected: int) -> None:
    """Raise CorruptionError if the frame at `position` was synced, but is not intact.

    The frame at `position` is read again after the search. A running node may have written both frames meanwhile, and
    since it writes them in order, that must not count as damage."""
    later = find_frame_after_damage(file, salt, position, expected)
    if later is not None and next(read_frames(file, salt, expected, position=position), None) is None:
        raise CorruptionError(
            f"{path} is damaged at byte {position}: entry {expected} cannot be read; restore the file from a copy, or "
            "inspect it with `millstream log dump`"
        )
