"""Binary format of a commit: one frame with all entries that one write and one sync made durable.

    frame header                               all integers big-endian
    0       4       8      12      16         24      32         40        44
    +-------+-------+-------+-------+----------+-------+----------+---------+------ ... --+-- ... -+
    | magic |  crc  | body  | entry | first    | salt  | durable  | padding | body: the   | zeros  |
    | "MSWS"|       | bytes | count | sequence |       | sequence | bytes   | entries     |        |
    +-------+-------+-------+-------+----------+-------+----------+---------+------ ... --+-- ... -+
                    |<----------------------------- CRC-32C ----------------------------->|

    entries follow each other in the body; sequence = sequence of the frame + index in the frame
    0       4    5
    +-------+----+------ ... ---+
    | bytes |kind| payload      |
    +-------+----+------ ... ---+

The checksum and the sequence belong to the frame, not to each entry, because a commit becomes durable as a whole.

- The salt is that of the segment. Clients do not know it, so no payload can pass for a frame.
- The durable sequence is the last entry that was synced when the frame was written. Recovery needs it to tell damage
  from a torn commit.
- The padding ends on a sector boundary. While syncs overlap, it fills the block, so that frames share none.

A frame of an unsalted segment has the magic "MSWF", and its header ends at byte 24. It was written after all earlier
entries were synced, and is padded to the next sector.
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from millstream.checksum import crc32c
from millstream.wal.errors import CorruptionError
from millstream.wal.filesystem import BLOCK_BYTES, Buffer

# Frames start on sector boundaries. A write therefore never changes a sector with acknowledged entries, and a search
# for frames after damage only checks the start of each sector.
SECTOR_BYTES = 512
FRAME_MAGIC = b"MSWS"
UNSALTED_FRAME_MAGIC = b"MSWF"
SALT_BYTES = 8
KIND_MAX = 255
# More than any padding.
ZEROS = bytes(BLOCK_BYTES)
BODY_BYTES_MAX = (1 << 32) - 1

_MAGIC_AND_CRC = struct.Struct(">4sI")
_FIELDS = struct.Struct(">IIQ8sQI")
_UNSALTED_FIELDS = struct.Struct(">IIQ")
_ENTRY_HEADER = struct.Struct(">IB")
_pack_entry_header = _ENTRY_HEADER.pack

CHECKED_FROM = _MAGIC_AND_CRC.size
FRAME_HEADER_BYTES = CHECKED_FROM + _FIELDS.size
_UNSALTED_HEADER_BYTES = CHECKED_FROM + _UNSALTED_FIELDS.size
ENTRY_HEADER_BYTES = _ENTRY_HEADER.size

# Bodies below this size are joined into one buffer. For small bodies this is faster than writing and checksumming many
# buffers; for large bodies the copy costs more.
_JOIN_BYTES_MAX = 512 * 1024
# Copying a shorter frame costs less than a second call of the checksum.
_SHORT_FRAME_BYTES_MAX = 16 * 1024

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
class FrameBody:
    """The encoded entries of one commit."""

    buffers: list[Buffer]
    size_bytes: int
    entry_count: int


@dataclass(slots=True)
class FrameHeader:
    crc: int
    body_bytes: int
    entry_count: int
    first_sequence: int
    salt: bytes  # empty in an unsalted segment
    durable_sequence: int
    padding_bytes: int

    @property
    def length(self) -> int:
        """Size of header and body in bytes, without the padding."""
        return (FRAME_HEADER_BYTES if self.salt else _UNSALTED_HEADER_BYTES) + self.body_bytes

    @property
    def last_sequence(self) -> int:
        return self.first_sequence + self.entry_count - 1


def take_entries(queue: deque[QueuedEntry], *, bytes_max: int, entries_max: int) -> FrameBody:
    """Remove the entries of one frame from the left of `queue`, which must not be empty.

    Stops after the entry that reaches `bytes_max` or `entries_max`. Other threads may append to `queue` meanwhile, but
    only one thread may remove entries.
    """
    pieces: list[Buffer] = []
    body_bytes = count = 0
    # Hot path: once for each partition of a commit.
    while True:
        kind, parts = queue.popleft()
        length = 0
        for part in parts:
            length += len(part)
        pieces.append(_pack_entry_header(length, kind))
        pieces += parts
        body_bytes += ENTRY_HEADER_BYTES + length
        count += 1
        if body_bytes >= bytes_max or count >= entries_max or not queue:
            break
    assert body_bytes <= BODY_BYTES_MAX, f"a commit of {body_bytes} bytes does not fit into a frame"
    if body_bytes < _JOIN_BYTES_MAX:
        pieces = [b"".join(pieces)]
    return FrameBody(pieces, body_bytes, count)


def encode_frame(
    body: FrameBody, first_sequence: int, salt: bytes, durable_sequence: int, size_bytes: int = 0
) -> tuple[list[Buffer], int]:
    """Return the buffers of a frame with its padding, and their size. A salted frame can be padded to `size_bytes`."""
    length = (FRAME_HEADER_BYTES if salt else _UNSALTED_HEADER_BYTES) + body.size_bytes
    padding = size_bytes - length if size_bytes else -length % SECTOR_BYTES
    if salt:
        fields = _FIELDS.pack(body.size_bytes, body.entry_count, first_sequence, salt, durable_sequence, padding)
    else:
        assert durable_sequence == first_sequence - 1, "an unsalted frame must follow a durable one"
        fields = _UNSALTED_FIELDS.pack(body.size_bytes, body.entry_count, first_sequence)
    if length < _SHORT_FRAME_BYTES_MAX:
        crc = crc32c(fields + body.buffers[0])
    else:
        crc = crc32c(fields)
        for piece in body.buffers:
            # Keep the GIL: taking it back from a busy event loop costs more than the checksum.
            crc = crc32c(piece, crc, gil_release_mode=0)
    header = _MAGIC_AND_CRC.pack(FRAME_MAGIC if salt else UNSALTED_FRAME_MAGIC, crc) + fields
    return [header, *body.buffers, ZEROS[:padding]], length + padding


def parse_frame_header(data: Buffer) -> FrameHeader | None:
    """Parse the frame header at the start of `data`. The CRC and the salt are not checked here.

    Returns None if the magic is wrong or the data is too short.
    """
    if len(data) < _UNSALTED_HEADER_BYTES:
        return None
    magic, crc = _MAGIC_AND_CRC.unpack_from(data)
    if magic == FRAME_MAGIC and len(data) >= FRAME_HEADER_BYTES:
        header = FrameHeader(crc, *_FIELDS.unpack_from(data, CHECKED_FROM))
    elif magic == UNSALTED_FRAME_MAGIC:
        body_bytes, count, first_sequence = _UNSALTED_FIELDS.unpack_from(data, CHECKED_FROM)
        padding = -(_UNSALTED_HEADER_BYTES + body_bytes) % SECTOR_BYTES
        header = FrameHeader(crc, body_bytes, count, first_sequence, b"", first_sequence - 1, padding)
    else:
        return None
    return header if header.entry_count else None


def frame_is_intact(header: FrameHeader, frame: Buffer) -> bool:
    """Check the CRC of a frame. `frame` holds header and body, and may be followed by padding."""
    if len(frame) < header.length:
        return False
    return crc32c(memoryview(frame)[CHECKED_FROM : header.length]) == header.crc


def entries_of(header: FrameHeader, frame: Buffer) -> Iterator[Entry]:
    """Yield the entries of an intact frame in order."""
    view = memoryview(frame).toreadonly()
    end = header.length
    position = end - header.body_bytes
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
