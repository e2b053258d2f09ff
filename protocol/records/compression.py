"""Kafka's compression codecs, with a limit on the decompressed size.

All codecs write into a given buffer: first a reused one, then larger ones up to `decompressed_bytes_max`. Data beyond
the limit raises BatchTooLarge. A malformed stream raises INVALID_RECORD, which is not retriable: the batch's
checksum was right, so the producer would send the same bytes again.

Only streams that Kafka's Java consumers can read are accepted, because consumers cannot get past a stored batch that
they cannot read. tests/protocol/records/java_codecs.json records how Java reads the streams of many libraries.

snappy is written in the format of Java's SnappyOutputStream (xerial), which every client reads. It is read in that
format or as one raw block (old librdkafka, Go clients). The xerial format:

    0   8  \\x82 S N A P P Y \\0
    8   4  version (1)
    12  4  lowest compatible version (1)
    16  …  blocks: length int32, raw snappy of at most 32 KiB decompressed
"""

from __future__ import annotations

from enum import IntEnum
from io import BytesIO
from mmap import MADV_DONTNEED, MAP_PRIVATE, mmap
from struct import Struct

import cramjam

from millstream.protocol.primitives import Buffer
from millstream.protocol.records.limits import BatchTooLarge
from millstream.protocol.records.lz4_frame import read_plain_frame, require_java_frame, write_plain_frame
from millstream.protocol.records.varint import invalid_record


class Compression(IntEnum):
    """The codec numbers in the low three bits of the attributes."""

    NONE = 0
    GZIP = 1
    SNAPPY = 2
    LZ4 = 3
    ZSTD = 4


_BY_ID = tuple(Compression)
_LZ4 = Compression.LZ4  # for the hot path: an attribute of an enum is slow to read
_STREAM_READERS = {
    Compression.LZ4: cramjam.lz4.decompress_into,
    Compression.ZSTD: cramjam.zstd.decompress_into,
}

# The defaults of Kafka's compression.*.level settings. The lz4 default, 9, means the fast compressor and not level 9
# of the high-compression one.
_GZIP_DEFAULT_LEVEL = 6
_LZ4_DEFAULT_LEVEL = 9
_ZSTD_DEFAULT_LEVEL = 3

# The size of the reused output buffers for decompression. Only pages that have been written to take up memory.
REUSED_BYTES = 1024 * 1024
# The pool of free output buffers. It grows to the highest number of threads that have decompressed at the same time.
_reused: list[memoryview] = []
# A buffer that was too small is followed by one this many times as large.
_GROWTH = 8
# Copying holds the interpreter lock, which the event loop may need. Larger results are therefore copied in pieces.
_PIECE_BYTES = 1024 * 1024
_OUTPUT_FULL = "failed to write whole buffer"  # cramjam's error if the output buffer is too small

_GZIP_FORMAT = 16 + 15  # zlib's `wbits`: a gzip header, and the largest window
# zlib copies the input that a call has left over, such as further members. So it gets the input in pieces.
_GZIP_INPUT_BYTES = 128 * 1024

_XERIAL_MAGIC = b"\x82SNAPPY\0"
_XERIAL_HEADER = _XERIAL_MAGIC + b"\0\0\0\x01" * 2
_XERIAL_BLOCK_BYTES = 32 * 1024
_LENGTH = Struct(">i")


def compression_of(attributes: int) -> Compression:
    """The codec in `attributes`. Raises INVALID_RECORD for an unknown one."""
    codec = attributes & 7
    if codec > Compression.ZSTD:
        raise invalid_record(f"compression type {codec} does not exist")
    return _BY_ID[codec]


def compress(codec: Compression, data: Buffer, level: int | None = None) -> bytes:
    """Compress `data`. `level` has the meaning of Kafka's compression.<codec>.level; None is Kafka's default."""
    if codec is Compression.NONE:
        return bytes(data)
    if codec is Compression.GZIP:
        # In compression.gzip.level, -1 means the default.
        return bytes(cramjam.gzip.compress(data, _GZIP_DEFAULT_LEVEL if level in (None, -1) else level))
    if codec is Compression.SNAPPY:
        return _compress_snappy(data)
    if codec is Compression.LZ4:
        return write_plain_frame(bytes(data), None if level == _LZ4_DEFAULT_LEVEL else level)
    return bytes(cramjam.zstd.compress(data, _ZSTD_DEFAULT_LEVEL if level is None else level))


def decompress(codec: Compression, data: Buffer, *, decompressed_bytes_max: int) -> bytes:
    """Decompress `data`.

    Raises INVALID_RECORD for a malformed stream, and BatchTooLarge if the result exceeds the limit.
    """
    if codec is Compression.NONE:
        return bytes(data)
    if len(data) < REUSED_BYTES or decompressed_bytes_max <= REUSED_BYTES:
        output = borrow_buffer()
        try:
            return bytes(output[: decompress_into(codec, data, output[:decompressed_bytes_max])])
        except BatchTooLarge:
            if decompressed_bytes_max <= REUSED_BYTES:
                raise
        finally:
            return_buffer(output)
    size = max(len(data), REUSED_BYTES)
    while True:
        size = min(size * _GROWTH, decompressed_bytes_max)
        pages = mmap(-1, size, MAP_PRIVATE)
        try:
            return _move_in_pieces(pages, decompress_into(codec, data, memoryview(pages)))
        except BatchTooLarge:
            if size == decompressed_bytes_max:
                raise


def borrow_buffer() -> memoryview:
    """A buffer of REUSED_BYTES with any contents. Pass it to `return_buffer` when nothing refers to it any more."""
    try:
        return _reused.pop()
    except IndexError:
        return memoryview(mmap(-1, REUSED_BYTES, MAP_PRIVATE))


return_buffer = _reused.append


def decompress_into(codec: Compression, data: Buffer, output: memoryview) -> int:
    """Decompress `data` to the start of `output`. Returns the size of the result.

    Raises INVALID_RECORD for a malformed stream, and BatchTooLarge if the result does not fit.
    """
    if codec is _LZ4:
        size = read_plain_frame(data, output)
        if size is not None:
            return size
        require_java_frame(data)
    elif codec is Compression.SNAPPY:
        return _decompress_snappy(memoryview(data), output)
    elif codec is Compression.GZIP:
        return _decompress_gzip(memoryview(data), output)
    try:
        return int(_STREAM_READERS[codec](data, output))
    except cramjam.DecompressionError as error:
        if _OUTPUT_FULL in str(error):
            raise _too_large(codec, len(output)) from None
        raise invalid_record(f"malformed {codec.name.lower()} stream: {error}") from None


def _move_in_pieces(pages: mmap, size: int) -> bytes:
    """The first `size` bytes of `pages`. Each piece is freed when it is copied, so the data is in memory only once."""
    result = BytesIO(bytes(size))
    for start in range(0, size, _PIECE_BYTES):
        result.write(memoryview(pages)[start : min(size, start + _PIECE_BYTES)])
        pages.madvise(MADV_DONTNEED, start, _PIECE_BYTES)
    return result.getvalue()


def _too_large(codec: Compression, bytes_max: int) -> BatchTooLarge:
    return BatchTooLarge(f"a {codec.name.lower()} stream decompresses to more than {bytes_max} bytes")


def _decompress_gzip(view: memoryview, output: memoryview) -> int:
    """Decompress one member, or several that follow each other."""
    from zlib_ng import zlib_ng  # loaded at first use: most commands and nodes never see gzip

    member = zlib_ng.decompressobj(_GZIP_FORMAT)
    position = written = 0
    while position < len(view):
        if member.eof:
            member = zlib_ng.decompressobj(_GZIP_FORMAT)
        packed = view[position : position + _GZIP_INPUT_BYTES]
        room = len(output) - written
        try:
            piece = member.decompress(packed, min(room + 1, _PIECE_BYTES))
        except zlib_ng.error as error:  # type: ignore[misc]  # its stub declares an instance
            raise invalid_record(f"malformed gzip stream: {error}") from None
        if len(piece) > room:
            raise _too_large(Compression.GZIP, len(output))
        output[written : written + len(piece)] = piece
        written += len(piece)
        position += len(packed) - len(member.unused_data if member.eof else member.unconsumed_tail)
    if not member.eof:
        raise invalid_record("a gzip stream is truncated")
    return written


def _compress_snappy(data: Buffer) -> bytes:
    view = memoryview(data)
    parts: list[bytes] = [_XERIAL_HEADER]
    for start in range(0, len(view), _XERIAL_BLOCK_BYTES):
        block = bytes(cramjam.snappy.compress_raw(view[start : start + _XERIAL_BLOCK_BYTES]))
        parts += (_LENGTH.pack(len(block)), block)
    return b"".join(parts)


def _decompress_snappy(view: memoryview, output: memoryview) -> int:
    if view[: len(_XERIAL_MAGIC)] != _XERIAL_MAGIC:
        return _decompress_snappy_block(view, output, 0)
    written = 0
    position = len(_XERIAL_HEADER)
    while position < len(view):
        # Several streams may follow each other, each with its header. Like Java, check their versions.
        if view[position : position + len(_XERIAL_MAGIC)] == _XERIAL_MAGIC:
            version_at = position + len(_XERIAL_MAGIC)
            position += len(_XERIAL_HEADER)
            if position <= len(view) and _LENGTH.unpack_from(view, version_at)[0] < 1:
                raise invalid_record("a snappy stream has an unknown version")
            continue
        end = position + 4
        if end <= len(view):
            (length,) = _LENGTH.unpack_from(view, position)
            end = end + length if length >= 0 else len(view) + 1
        if end > len(view):
            raise invalid_record("a snappy stream ends inside a block")
        written = _decompress_snappy_block(view[position + 4 : end], output, written)
        position = end
    if position > len(view):
        raise invalid_record("a snappy stream ends inside its header")
    return written


def _decompress_snappy_block(block: memoryview, output: memoryview, start: int) -> int:
    """Decompress one raw block into `output` from `start` on. Returns the end of the result."""
    try:
        end: int = start + cramjam.snappy.decompress_raw_len(block)
        if end > len(output):
            raise _too_large(Compression.SNAPPY, len(output))
        cramjam.snappy.decompress_raw_into(block, output[start:end])
        return end
    except cramjam.DecompressionError as error:
        raise invalid_record(f"malformed snappy block: {error}") from error
