"""Message sets of magic 0 and 1, the record formats before Kafka 0.11.

    0   8  offset
    8   4  message size (bytes after this field)
    12  4  CRC-32 of everything from the magic on
    16  1  magic (0 or 1)
    17  1  attributes: bits 0-2 codec (0 none, 1 gzip, 2 snappy, 3 lz4), bit 3 timestamp type (magic 1)
    18  8  timestamp in ms (magic 1 only)
    …   4  key length (-1: null), key
    …   4  value length (-1: null), value

Compressed messages are a message set in the value of a wrapper message. In magic 1 the wrapper has the
offset of its last message, and the inner offsets start at 0 (KIP-31). In magic 0 the inner offsets are absolute.
With LogAppendTime, the wrapper's timestamp applies to all inner messages. Size and checksum errors are
CORRUPT_MESSAGE. Errors in a message whose checksum is right are INVALID_RECORD.
"""

from __future__ import annotations

import zlib
from struct import Struct, error
from typing import NamedTuple

from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.primitives import Buffer
from millstream.protocol.records.batch import COMPRESSION_MASK, LOG_APPEND_TIME_BIT, LOG_OVERHEAD, MAGIC_POSITION
from millstream.protocol.records.compression import Compression, compress, compression_of, decompress
from millstream.protocol.records.limits import MESSAGES_MAX, BatchTooLarge
from millstream.protocol.records.record import Record
from millstream.protocol.records.varint import INT64_MAX, INT64_MIN, invalid_record

_HEADER = Struct(">qiIbb")
_CRC = Struct(">I")
_INT32 = Struct(">i")
_INT64 = Struct(">q")
_MESSAGE_BYTES_MIN = (14, 22)  # The size of a message with null key and value, by magic.
NO_TIMESTAMP = -1


class MessageSet(NamedTuple):
    """A decoded message set.

    `compression` is the codec of the last wrapper. `is_log_append_time` is true if all messages have LogAppendTime."""

    records: list[Record]
    compression: Compression
    is_log_append_time: bool


class _Message(NamedTuple):
    offset: int
    magic: int
    attributes: int
    timestamp: int
    key: bytes | None
    value: bytes | None


def is_legacy(buf: Buffer, position: int = 0) -> bool:
    """Whether the batch or message at `position` has magic 0 or 1. The magic has the same position in all formats."""
    if len(buf) <= position + MAGIC_POSITION:
        raise _corrupt(f"{len(buf) - position} bytes are too short to contain a magic")
    return buf[position + MAGIC_POSITION] in (0, 1)


def read_message_set(buf: Buffer, *, decompressed_bytes_max: int, messages_max: int = MESSAGES_MAX) -> MessageSet:
    """Decode all messages, including those in wrappers, with absolute offsets. In magic 0 the timestamp is -1.

    Each limit applies to all wrappers together. Raises BatchTooLarge beyond it.
    """
    records: list[Record] = []
    compression = Compression.NONE
    log_append_time = True
    for message in _read_messages(bytes(buf), messages_max):
        codec = compression_of(message.attributes)
        if codec is Compression.NONE:
            records.append(_record(message, message.offset, message.timestamp))
        else:
            compression = codec
            decompressed_bytes_max -= _read_wrapper(
                message, codec, decompressed_bytes_max, messages_max - len(records), records
            )
        log_append_time = log_append_time and bool(message.attributes & LOG_APPEND_TIME_BIT)
    return MessageSet(records, compression, log_append_time and bool(records))


def _read_messages(data: bytes, messages_max: int) -> list[_Message]:
    messages: list[_Message] = []
    position = 0
    while position < len(data):
        if len(messages) >= messages_max:
            raise BatchTooLarge(f"a message set has more than {messages_max} messages")
        message, position = _read_message(data, position)
        messages.append(message)
    return messages


def _read_message(data: bytes, position: int) -> tuple[_Message, int]:
    """Read the message at `position`. Returns it and the next position."""
    try:
        offset, size, crc, magic, attributes = _HEADER.unpack_from(data, position)
    except error:
        raise _corrupt("a message set ends inside a message header") from None
    if magic not in (0, 1):
        raise _corrupt(f"a message has magic {magic}")
    end = position + LOG_OVERHEAD + size
    if size < _MESSAGE_BYTES_MIN[magic] or end > len(data):
        raise _corrupt(f"a message of {size} bytes does not fit the {len(data) - position} bytes left")
    if zlib.crc32(memoryview(data)[position + MAGIC_POSITION : end]) != crc:
        raise _corrupt(f"the checksum of the message at offset {offset} is not {crc:#010x}")
    position += _HEADER.size
    timestamp = NO_TIMESTAMP
    if magic == 1:
        (timestamp,) = _INT64.unpack_from(data, position)
        position += 8
    key, position = _read_field(data, position, end - 4)
    value, position = _read_field(data, position, end)
    if position != end:
        raise invalid_record(f"{end - position} bytes follow the value of a message")
    return _Message(offset, magic, attributes, timestamp, key, value), end


def _read_field(data: bytes, position: int, end: int) -> tuple[bytes | None, int]:
    (size,) = _INT32.unpack_from(data, position)
    position += 4
    if size == -1:
        return None, position
    if size < 0 or position + size > end:
        raise invalid_record(f"a field of {size} bytes does not fit its message")
    return data[position : position + size], position + size


def _read_wrapper(
    wrapper: _Message, codec: Compression, bytes_max: int, messages_max: int, records: list[Record]
) -> int:
    """Append the inner messages to `records`. Returns their decompressed size."""
    if wrapper.value is None:
        raise invalid_record("a compressed message has no value")
    data = wrapper.value
    if codec is Compression.ZSTD:
        raise _unsupported(wrapper.magic)
    if codec is Compression.LZ4 and wrapper.magic == 0:
        data = with_standard_checksum(data)
    data = decompress(codec, data, decompressed_bytes_max=bytes_max)
    messages = _read_messages(data, messages_max)
    if not messages:
        raise invalid_record("a compressed message is empty")
    base = wrapper.offset - messages[-1].offset if wrapper.magic == 1 else 0
    log_append_time = wrapper.attributes & LOG_APPEND_TIME_BIT
    for message in messages:
        if message.attributes & COMPRESSION_MASK:
            raise invalid_record("a compressed message contains another one")
        if message.magic != wrapper.magic:
            raise invalid_record(f"a wrapper of magic {wrapper.magic} contains a message of magic {message.magic}")
        timestamp = wrapper.timestamp if log_append_time else message.timestamp
        records.append(_record(message, base + message.offset, timestamp))
    return len(data)


def _record(message: _Message, offset: int, timestamp: int) -> Record:
    if not INT64_MIN <= offset <= INT64_MAX:
        raise invalid_record(f"offset {offset} has more than 64 bits")
    return Record(offset, timestamp, message.key, message.value)


def write_message_set(
    records: list[Record], magic: int, compression: Compression, *, log_append_time: bool = False
) -> bytes:
    """Encode `records` as messages of magic 0 or 1 with their offsets, in one wrapper if there is a codec.

    Record headers do not exist in these formats and are dropped. Raises UNSUPPORTED_COMPRESSION_TYPE for zstd.
    """
    attributes = LOG_APPEND_TIME_BIT if log_append_time and magic == 1 else 0
    if compression is Compression.ZSTD:
        raise _unsupported(magic)
    if compression is Compression.NONE or not records:
        return b"".join([_encode_message(magic, attributes, record, record.offset) for record in records])
    base = records[0].offset if magic == 1 else 0
    inner = b"".join([_encode_message(magic, attributes, record, record.offset - base) for record in records])
    packed = compress(compression, inner)
    if compression is Compression.LZ4 and magic == 0:
        packed = with_kafka_0_8_checksum(packed)
    timestamp = max([record.timestamp for record in records])
    wrapper = Record(records[-1].offset, timestamp, None, packed)
    return _encode_message(magic, attributes | compression, wrapper, wrapper.offset)


def _encode_message(magic: int, attributes: int, record: Record, offset: int) -> bytes:
    key, value = record.key, record.value
    body = b"".join(
        (
            bytes((magic, attributes)),
            _INT64.pack(record.timestamp) if magic == 1 else b"",
            _INT32.pack(-1 if key is None else len(key)),
            key or b"",
            _INT32.pack(-1 if value is None else len(value)),
            value or b"",
        )
    )
    return b"".join((_INT64.pack(offset), _INT32.pack(len(body) + 4), _CRC.pack(zlib.crc32(body)), body))


def _corrupt(message: str) -> KafkaError:
    return KafkaError(ErrorCode.CORRUPT_MESSAGE, message)


def _unsupported(magic: int) -> KafkaError:
    return KafkaError(ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, f"messages of magic {magic} do not support zstd")


# --- the wrong lz4 header checksum of Kafka 0.8 and 0.9 (KAFKA-3160), which message sets of magic 0 still use ---
#
#     0   4  magic 04 22 4D 18
#     4   1  FLG (bit 3: content size follows, bit 0: dictionary id follows)
#     5   1  BD
#     6   …  content size int64, dictionary id int32, each if flagged
#     …   1  header checksum: second byte of xxHash32
#
# The standard header checksum covers the bytes between the magic and the checksum. Kafka's first versions wrongly
# included the magic. Standard LZ4 readers therefore refuse frames from those versions, and vice versa.

_MAGIC = b"\x04\x22\x4d\x18"
_CONTENT_SIZE_FLAG = 0x08
_DICTIONARY_FLAG = 0x01
_PRIME_1 = 2654435761
_PRIME_2 = 2246822519
_PRIME_3 = 3266489917
_PRIME_4 = 668265263
_PRIME_5 = 374761393
_MASK = 0xFFFF_FFFF


def with_standard_checksum(frame: Buffer) -> bytes:
    """The frame with the standard header checksum. Data that is not a frame is returned unchanged."""
    return _with_checksum_from(frame, 4)


def with_kafka_0_8_checksum(frame: Buffer) -> bytes:
    """The frame with the header checksum that readers of magic 0 expect."""
    return _with_checksum_from(frame, 0)


def _with_checksum_from(frame: Buffer, start: int) -> bytes:
    data = bytes(frame)
    if len(data) < 7 or not data.startswith(_MAGIC):
        return data
    at = 6 + 8 * bool(data[4] & _CONTENT_SIZE_FLAG) + 4 * bool(data[4] & _DICTIONARY_FLAG)
    # `xxhash32_short` supports up to 15 bytes. Only headers with a dictionary id are longer, and no Kafka client
    # writes them.
    if at >= len(data) or at - start > 15:
        return data
    return data[:at] + bytes([xxhash32_short(data[start:at]) >> 8 & 0xFF]) + data[at + 1 :]


def xxhash32_short(data: bytes) -> int:
    """Return the xxHash32 (seed 0) of `data`, which must be shorter than 16 bytes."""
    assert len(data) < 16, "the short form"
    value = _PRIME_5 + len(data)
    whole = len(data) & ~3
    for at in range(0, whole, 4):
        value = value + int.from_bytes(data[at : at + 4], "little") * _PRIME_3 & _MASK
        value = _rotate_left(value, 17) * _PRIME_4 & _MASK
    for byte in data[whole:]:
        value = value + byte * _PRIME_5 & _MASK
        value = _rotate_left(value, 11) * _PRIME_1 & _MASK
    value = (value ^ value >> 15) * _PRIME_2 & _MASK
    value = (value ^ value >> 13) * _PRIME_3 & _MASK
    return value ^ value >> 16


def _rotate_left(value: int, bits: int) -> int:
    return (value << bits | value >> 32 - bits) & _MASK
