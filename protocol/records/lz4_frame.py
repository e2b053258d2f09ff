"""LZ4 frames in the form that Java's client and librdkafka write.

    0   4  magic 04 22 4D 18
    4   1  FLG 60: version 1, independent blocks, no content size, no checksums but the header's
    5   1  BD 40: blocks have at most 64 KiB decompressed
    6   1  header checksum: second byte of xxHash32 of FLG and BD
    7   …  blocks: size uint32, little-endian (bit 31: the block is not compressed), bytes
    …   4  0

These frames are read and written here block by block, because initializing liblz4's frame reader takes longer than
decompressing a typical batch.

Other frames are left to liblz4 if `require_java_frame` accepts them. liblz4 reads more than Java's consumers do, and
consumers cannot get past a batch that they cannot read.
"""

from __future__ import annotations

from struct import Struct, error

import cramjam

from millstream.protocol.primitives import Buffer
from millstream.protocol.records.varint import invalid_record

_HEAD = b"\x04\x22\x4d\x18\x60\x40\x82"
_BLOCK_BYTES = 64 * 1024
_UNCOMPRESSED_BIT = 1 << 31
_SIZE = Struct("<I")
_END = _SIZE.pack(0)
_SIZE_MASK = _UNCOMPRESSED_BIT - 1
_FIRST_BLOCK_START = len(_HEAD) + 4
_unpack_size = _SIZE.unpack_from
_unpack_block = Struct("<II").unpack_from  # the size of a block, and its first four bytes
_unpack_first_block = Struct("<7sII").unpack_from  # the frame header, then the fields of `_unpack_block`
_decompress_block_into = cramjam.lz4.decompress_block_into

# FLG: version (2 bits), independent blocks, block checksums, content size, content checksum, 0, dictionary id.
_BLOCK_CHECKSUMS, _CONTENT_SIZE, _CONTENT_CHECKSUM = 0x10, 0x08, 0x04
_FIXED_FLAGS, _FIXED_FLAGS_OF_JAVA = 0xE3, 0x60


def write_plain_frame(data: bytes, level: int | None) -> bytes:
    """Compress `data` into a frame. `level` is that of the high-compression mode; None means the fast mode."""
    view = memoryview(data)
    parts = [_HEAD]
    for start in range(0, len(data), _BLOCK_BYTES):
        block = bytes(view[start : start + _BLOCK_BYTES])
        if level is None:
            packed = bytes(cramjam.lz4.compress_block(block, store_size=False))
        else:
            packed = bytes(
                cramjam.lz4.compress_block(block, mode="high_compression", compression=level, store_size=False)
            )
        if len(packed) < len(block):
            parts += (_SIZE.pack(len(packed)), packed)
        else:
            parts += (_SIZE.pack(len(block) | _UNCOMPRESSED_BIT), block)
    parts.append(_END)
    return b"".join(parts)


def read_plain_frame(data: Buffer, output: memoryview) -> int | None:
    """Decompress an LZ4 frame as Java's client and librdkafka write it into `output`. Returns the size.

    Returns None for any other frame, and for one that is empty, malformed or too large. The caller then uses the
    general reader, which decompresses the frame or reports the error.
    """
    # Hot path: once per batch, which usually has one block.
    start, end_of_blocks, written = _FIRST_BLOCK_START, len(data) - 4, 0
    size: int
    try:
        head, size, first_word = _unpack_first_block(data)
        if head != _HEAD or _unpack_size(data, end_of_blocks)[0]:
            return None
        while (end := start + (size & _SIZE_MASK)) <= end_of_blocks:
            room = output[written : written + _BLOCK_BYTES]
            if size >= _UNCOMPRESSED_BIT:
                size = end - start
                if size > len(room):
                    return None
                room[:size] = data[start:end]
            elif first_word <= _BLOCK_BYTES or not size:
                # The compression library, cramjam, could mistake the block's first four bytes for a size prefix.
                # Consumers do not read blocks that way, so leave this frame to liblz4's frame reader.
                return None
            else:
                size = _decompress_block_into(data[start:end], room)
            if not size:
                return None
            written += size
            if end == end_of_blocks:
                return written
            size, first_word = _unpack_block(data, end)
            start = end + 4
    except (error, cramjam.DecompressionError):
        pass
    return None


def require_java_frame(data: Buffer) -> None:
    """Raise INVALID_RECORD for frames that liblz4 reads, but Java's reader refuses or truncates.

    Java reads one frame with independent blocks and no dictionary, and treats an empty block as the end.
    """
    view = memoryview(data)
    if view[:4] != _HEAD[:4] or len(view) < 7:
        raise invalid_record("lz4 data does not begin with a frame")
    flags = view[4]
    if flags & _FIXED_FLAGS != _FIXED_FLAGS_OF_JAVA:
        raise invalid_record(
            f"an lz4 frame has the flags {flags:#04x}: Java's consumers need independent blocks and no dictionary"
        )
    position = 15 if flags & _CONTENT_SIZE else 7
    checksum_bytes = 4 if flags & _BLOCK_CHECKSUMS else 0
    try:
        while (size := _SIZE.unpack_from(view, position)[0]) != 0:
            # An empty block has size 1 if it is compressed, and size 0 with the uncompressed bit if it is not.
            if size in (1, _UNCOMPRESSED_BIT):
                raise invalid_record("an lz4 frame has an empty block, which Java's consumers treat as its end")
            position += 4 + (size & ~_UNCOMPRESSED_BIT) + checksum_bytes
    except error:
        raise invalid_record("an lz4 frame is truncated") from None
    end = position + (8 if flags & _CONTENT_CHECKSUM else 4)
    if end != len(view):
        raise invalid_record("an lz4 frame is truncated" if end > len(view) else "other data follows an lz4 frame")
