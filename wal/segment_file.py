"""One segment file of the journal: a header sector, followed by frames that start on sector boundaries.

    segment header
    0               8       12      16              24                 512
    +---------------+-------+-------+---------------+------- ... -------+-------- ...
    | magic         | crc   | format| sequence of   | zeros             | frames
    | "MSJOURNL"    |       | version| first entry  |                   |
    +---------------+-------+-------+---------------+------- ... -------+-------- ...
                            |<----- CRC-32C ------->|

The file may be longer than its frames. A reused file still has old frames after the new ones. Their sequences are lower
than the next expected sequence, so they are never mistaken for new frames.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import dataclass

from millstream.checksum import crc32c
from millstream.wal.entry_format import (
    FRAME_HEADER_BYTES,
    FRAME_MAGIC,
    SECTOR_BYTES,
    Frame,
    FrameHeader,
    frame_is_intact,
    parse_frame_header,
    round_up_to_sector,
)
from millstream.wal.errors import CorruptionError
from millstream.wal.filesystem import BLOCK_BYTES, File

SEGMENT_MAGIC = b"MSJOURNL"
FORMAT_VERSION = 1
# The format version of a segment in which some entries describe data in other files (`Journal.enqueue_reference`). The
# layout is the same.
REFERENCES_VERSION = 2
SEGMENT_HEADER_BYTES = SECTOR_BYTES

_HEADER = struct.Struct(">8sIIQ")
_CHECKED = struct.Struct(">IQ")

# Segments are read in blocks of this size. A larger frame is read as a whole.
_READ_BYTES = 1 << 20


def encode_segment_header(first_sequence: int, version: int = FORMAT_VERSION) -> bytes:
    crc = crc32c(_CHECKED.pack(version, first_sequence))
    header = _HEADER.pack(SEGMENT_MAGIC, crc, version, first_sequence)
    return header.ljust(SEGMENT_HEADER_BYTES, b"\0")


def check_segment_header(file: File, path: str, first_sequence: int) -> int:
    """Return the format version. Raises CorruptionError unless the segment header is valid and matches the sequence in
    the file name."""
    data = file.pread(_HEADER.size, 0)
    if len(data) < _HEADER.size:
        raise CorruptionError(f"{path} is truncated inside its header ({len(data)} bytes); restore it from a copy")
    magic, crc, version, sequence = _HEADER.unpack(data)
    if magic != SEGMENT_MAGIC or crc != crc32c(_CHECKED.pack(version, sequence)):
        raise CorruptionError(f"{path} does not begin with a journal header; restore it from a copy")
    if version not in (FORMAT_VERSION, REFERENCES_VERSION):
        raise CorruptionError(
            f"{path} has journal format {version}, but this version reads only up to {REFERENCES_VERSION}; "
            "use the version that wrote it"
        )
    if sequence != first_sequence:
        raise CorruptionError(
            f"{path} contains the segment that starts at sequence {sequence}; the file was renamed: restore its name"
        )
    return int(version)


class SegmentFile:
    """The segment being written. Only one thread may write."""

    __slots__ = ("_allocated_bytes", "_file", "first_sequence", "path", "position", "referenced_bytes", "version")

    def __init__(
        self,
        file: File,
        path: str,
        first_sequence: int,
        position: int = SEGMENT_HEADER_BYTES,
        version: int = FORMAT_VERSION,
    ) -> None:
        self._file = file
        self.path = path
        self.first_sequence = first_sequence
        self.position = position
        self.version = version
        # Size of the data in other files that entries refer to, since the segment was created or opened.
        self.referenced_bytes = 0
        # Blocks up to this size already exist on disk, so writing frames to them changes no file system metadata.
        self._allocated_bytes = file.size()

    @property
    def grown_bytes(self) -> int:
        """Bytes by which frames have extended the file since it was created or opened."""
        return max(self.position - self._allocated_bytes, 0)

    @property
    def is_empty(self) -> bool:
        return self.position == SEGMENT_HEADER_BYTES

    def write_frame(self, frame: Frame) -> None:
        """Write a frame durably. Raises OSError, after which the segment must not be written again."""
        buffers, end = frame.buffers, self.position + frame.size_bytes
        rest = -end % BLOCK_BYTES
        if rest and end + rest <= self._allocated_bytes:
            # Fill the last block with zeros. For a part of a block that is not cached, the system would first read
            # the old content, and the commit would wait behind the reads of consumers.
            buffers = [*buffers, bytes(rest)]
        self._file.write_durably(buffers, self.position)
        self.position = end

    def truncate_unused(self) -> None:
        """Truncate the file after the last frame, so that recovery has less to search. May raise OSError."""
        if self._file.size() > self.position:
            self._file.truncate(self.position)

    def close(self) -> None:
        self._file.close()


@dataclass(slots=True)
class StoredFrame:
    """An intact frame and its position in the file. `data` is header and body."""

    position: int
    header: FrameHeader
    data: memoryview

    @property
    def end_position(self) -> int:
        """Position of the next frame."""
        return round_up_to_sector(self.position + self.header.length)


class _ReadAhead:
    """Reads slices of a file through a large buffer."""

    __slots__ = ("_data", "_end", "_file", "_start")

    def __init__(self, file: File, end: int) -> None:
        self._file = file
        self._end = end
        self._start = 0
        self._data = memoryview(b"")

    def slice(self, position: int, length: int) -> memoryview:
        """Return `length` bytes at `position`, or fewer at the end of the file."""
        offset = position - self._start
        if offset < 0 or offset + length > len(self._data):
            wanted = min(max(length, _READ_BYTES), max(self._end - position, 0))
            self._data = memoryview(self._file.pread(wanted, position))
            self._start = position
            offset = 0
        return self._data[offset : offset + length]


def read_frames(
    file: File, first_sequence: int, *, position: int = SEGMENT_HEADER_BYTES, end: int | None = None
) -> Iterator[StoredFrame]:
    """Yield consecutive frames from `position`, up to `end` or the first position without a valid next frame."""
    size = file.size() if end is None else end
    source = _ReadAhead(file, size)
    expected = first_sequence
    while True:
        header = parse_frame_header(source.slice(position, FRAME_HEADER_BYTES))
        if header is None or header.first_sequence != expected or position + header.length > size:
            return
        data = source.slice(position, header.length)
        if not frame_is_intact(header, data):
            return
        frame = StoredFrame(position, header, data)
        yield frame
        position, expected = frame.end_position, header.last_sequence + 1


def find_later_frame(file: File, position: int, expected_sequence: int) -> StoredFrame | None:
    """Return the first intact frame at or after `position` with a sequence above `expected_sequence`."""
    size = file.size()
    candidates = _ReadAhead(file, size)
    for start in range(position, size, SECTOR_BYTES):
        if candidates.slice(start, 4) != FRAME_MAGIC:
            continue
        header = parse_frame_header(candidates.slice(start, FRAME_HEADER_BYTES))
        if header is None or header.first_sequence <= expected_sequence or start + header.length > size:
            continue
        # Read the frame separately, so that the search buffer keeps its position.
        data = memoryview(file.pread(header.length, start))
        if frame_is_intact(header, data):
            return StoredFrame(start, header, data)
    return None
