"""Binary format of a commit: one frame with all entries that one write and one sync made durable.

    frame header                               all integers big-endian
    0       4       8      12      16                      24
    +-------+-------+-------+-------+-----------------------+----------- ... ---+---- ... -+
    | magic |  crc  | body  | entry | sequence of the first | body: the entries | zeros to |
    | "MSWF"|       | bytes | count | entry                 |                   | 512      |
    +-------+-------+-------+-------+-----------------------+----------- ... ---+---- ... -+
                    |<------------------ CRC-32C ------------------------------>|

    entries follow each other in the body; sequence = sequence of the frame + index in the frame
    0       4    5
    +-------+----+------ ... ---+
    | bytes |kind| payload      |
    +-------+----+------ ... ---+

The checksum and the sequence belong to the frame, not to each entry, because a commit becomes durable as a whole. A
valid frame after an invalid one proves that the invalid one had been acknowledged.
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from millstream.checksum import crc32c
from millstream.wal.errors import CorruptionError
from millstream.wal.filesystem import Buffer

# Frames start on sector boundaries. A write therefore never changes a sector with acknowledged entries, and a search
# for frames after damage only checks the start of each sector.
SECTOR_BYTES = 512
FRAME_MAGIC = b"MSWF"
KIND_MAX = 255
BODY_BYTES_MAX = (1 << 32) - 1

_FRAME_HEADER = struct.Struct(">4sIIIQ")
_CHECKED_HEADER = struct.Struct(">IIQ")
_ENTRY_HEADER = struct.Struct(">IB")
_pack_entry_header = _ENTRY_HEADER.pack

FRAME_HEADER_BYTES = _FRAME_HEADER.size
CHECKED_FROM = FRAME_HEADER_BYTES - _CHECKED_HEADER.size
ENTRY_HEADER_BYTES = _ENTRY_HEADER.size

# Bodies below this size are joined into one buffer. For small bodies this is faster than writing and checksumming many
# buffers; for large bodies the copy costs more.
_JOIN_BYTES_MAX = 512 * 1024

QueuedEntry = tuple[int, Sequence[Buffer]]


@dataclass(slots=True)
class Entry:
    """One entry read from the journal.

    `payload` is a view of the frame's buffer. Copy it to keep it longer than the frame.
    """

    sequence: int
    kind: int
    payload: memoryview


@dataclass(slots=True)
class Frame:
    """A frame ready to be written. `buffers` includes the padding."""

    buffers: list[Buffer]
    size_bytes: int
    entry_count: int


@dataclass(slots=True)
class FrameHeader:
    crc: int
    body_bytes: int
    entry_count: int
    first_sequence: int

    @property
    def length(self) -> int:
        """Size of header and body in bytes, without the padding."""
        return FRAME_HEADER_BYTES + self.body_bytes

    @property
    def last_sequence(self) -> int:
        return self.first_sequence + self.entry_count - 1


def round_up_to_sector(position: int) -> int:
    return -(-position // SECTOR_BYTES) * SECTOR_BYTES


def build_frame(queue: deque[QueuedEntry], first_sequence: int, *, bytes_max: int, entries_max: int) -> Frame:
    """Remove entries from the left of `queue` and build one frame from them. `queue` must not be empty.

    Stops after the entry that reaches `bytes_max` or `entries_max`. Other threads may append to `queue` meanwhile, but
    only one thread may remove entries.
    """
    pieces: list[Buffer] = []
    body_bytes = count = 0
    # Hot path: keep this loop short. It runs on the committer thread and holds the GIL, which stalls the event loop.
    while True:
        kind, parts = queue.popleft()
        length = sum(map(len, parts))
        pieces.append(_pack_entry_header(length, kind))
        pieces += parts
        body_bytes += ENTRY_HEADER_BYTES + length
        count += 1
        if body_bytes >= bytes_max or count >= entries_max or not queue:
            break
    assert body_bytes <= BODY_BYTES_MAX, f"a commit of {body_bytes} bytes does not fit into a frame"
    if body_bytes < _JOIN_BYTES_MAX:
        pieces = [b"".join(pieces)]
    return _seal(pieces, body_bytes, count, first_sequence)


def _seal(pieces: list[Buffer], body_bytes: int, count: int, first_sequence: int) -> Frame:
    crc = crc32c(_CHECKED_HEADER.pack(body_bytes, count, first_sequence))
    for piece in pieces:
        # Keep the GIL: taking it back from a busy event loop costs more than the checksum.
        crc = crc32c(piece, crc, gil_release_mode=0)
    length = FRAME_HEADER_BYTES + body_bytes
    size_bytes = round_up_to_sector(length)
    header = _FRAME_HEADER.pack(FRAME_MAGIC, crc, body_bytes, count, first_sequence)
    return Frame([header, *pieces, bytes(size_bytes - length)], size_bytes, count)


def parse_frame_header(data: Buffer, position: int = 0) -> FrameHeader | None:
    """Parse the frame header at `position`. The CRC is not checked here.

    Returns None if the magic is wrong or the data is too short.
    """
    if len(data) - position < FRAME_HEADER_BYTES:
        return None
    magic, crc, body_bytes, count, first_sequence = _FRAME_HEADER.unpack_from(data, position)
    if magic != FRAME_MAGIC or count == 0:
        return None
    return FrameHeader(crc, body_bytes, count, first_sequence)


def frame_is_intact(header: FrameHeader, frame: Buffer) -> bool:
    """Check the CRC of a frame. `frame` holds header and body, and may be followed by padding."""
    if len(frame) < header.length:
        return False
    return crc32c(memoryview(frame)[CHECKED_FROM : header.length]) == header.crc


def entries_of(header: FrameHeader, frame: Buffer) -> Iterator[Entry]:
    """Yield the entries of an intact frame in order."""
    view = memoryview(frame).toreadonly()
    position, end = FRAME_HEADER_BYTES, header.length
    for sequence in range(header.first_sequence, header.first_sequence + header.entry_count):
        start = position + ENTRY_HEADER_BYTES
        if start > end:
            break
        length, kind = _ENTRY_HEADER.unpack_from(view, position)
        position = start + length
        if position > end:
            break
        yield Entry(sequence, kind, view[start:position])
    else:
        if position == end:
            return
    # The CRC is correct, so the frame was written like this. This is a bug in the writer, not damage on disk.
    raise CorruptionError(f"the entries of the frame at sequence {header.first_sequence} overrun its body")
