"""Zigzag varints of the record format, and the error for malformed records.

A varint has 32 bits in at most 5 bytes, a varlong 64 bits in at most 10. Each byte has seven bits, low bits first,
and bit 0 is the sign (0, -1, 1, -2 are encoded as 0, 1, 2, 3). A longer encoding is INVALID_RECORD. As in Kafka,
additional bits are dropped, and a padded encoding (80 00) is valid.
"""

from __future__ import annotations

from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.primitives import Buffer

INT64_MAX = 2**63 - 1
INT64_MIN = -(2**63)

# The number of precomputed varint encodings in `VARINTS`. The table is small because each is a Python bytes object.
VARINTS_KNOWN = 1024

_VARINT_BYTES_MAX = 5

NULL_LENGTH = b"\x01"  # -1


def invalid_record(message: str) -> KafkaError:
    """The error for a malformed record in a batch whose checksum is right.

    Unlike CORRUPT_MESSAGE it is not retriable, because the producer would send the same bytes again.
    """
    return KafkaError(ErrorCode.INVALID_RECORD, message)


def encode_varint(value: int) -> bytes:
    """Encode a number of up to 64 bits. The result is the same for varint and varlong."""
    zigzag = (value << 1) ^ (value >> 63)
    if 127 < zigzag < 16384:
        return bytes((zigzag & 127 | 128, zigzag >> 7))
    out = bytearray()
    while zigzag > 127:
        out.append(zigzag & 127 | 128)
        zigzag >>= 7
    out.append(zigzag)
    return bytes(out)


VARINTS: list[bytes] = [encode_varint(value) for value in range(VARINTS_KNOWN)]


def read_varint(data: Buffer, position: int) -> tuple[int, int]:
    """Read a varint. Returns its value and the next position. Raises IndexError if the data ends inside the number."""
    zigzag = 0
    for index in range(_VARINT_BYTES_MAX):
        byte = data[position + index]
        zigzag |= (byte & 127) << 7 * index
        if byte < 128:
            zigzag &= 0xFFFF_FFFF
            return (zigzag >> 1) ^ -(zigzag & 1), position + index + 1
    raise invalid_record(f"a varint is longer than its {_VARINT_BYTES_MAX} bytes")
