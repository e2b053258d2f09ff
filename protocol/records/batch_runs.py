"""Verifies a run of stored batches with one checksum.

A call of `crc32c` costs more than the checksum of a small batch. So in a copy of the run, each batch is followed by its
stored checksum and by `_BRIDGE`, in the place of the next batch's first 21 bytes:

    checked bytes of batch 1 | its checksum, little-endian | _BRIDGE | checked bytes of batch 2 | its checksum | …

Any bytes that are followed by their own CRC have the same CRC, and `_BRIDGE` turns that into 0, with which a CRC
begins. So the whole has the CRC 0 if all batches are intact. One wrong checksum always changes the result. Several
cancel each other as rarely as one CRC misses a damage.

This module is compiled if possible, with the types in batch_runs.pxd.
"""

from __future__ import annotations

from struct import Struct

from millstream.checksum import crc32c
from millstream.protocol.records.batch import CHECKED_FROM, LOG_OVERHEAD, RECORD_BATCH_HEADER_SIZE

_BRIDGE = bytes(13) + bytes.fromhex("42380d41")
# Base offset, length, leader epoch, magic, checksum and last offset delta.
_unpack = Struct(">qiiBI2xi").unpack_from
_UINT32_COUNT = 1 << 32
# Compiled code reads and writes faster byte by byte, and the interpreter with `struct` and slices.
_IS_COMPILED = not __file__.endswith((".py", ".pyc"))


def verify_run(
    data: bytes, offset: int, end_offset: int, leader_epoch: int, batches_max: int
) -> tuple[int, int, int] | None:
    """Returns size, end offset and number of the ordinary batches with which `data` begins, or None if one of them has
    a wrong checksum.

    An ordinary batch has `leader_epoch`, lies within [offset, end_offset), and does not overlap its neighbours. The
    header of the next batch must be in `data`, too. Hot path: the loop runs for every batch that a fetch verifies."""
    at, count, last_at = 0, 0, len(data) - RECORD_BATCH_HEADER_SIZE
    if last_at < 0:
        return 0, offset, 0
    chained = bytearray(data)
    following = _read_header(data, 0)
    while count < batches_max:
        base_offset, length, epoch, magic, crc, last_offset_delta = following
        end = at + LOG_OVERHEAD + length
        if magic != 2 or epoch != leader_epoch or not at + RECORD_BATCH_HEADER_SIZE <= end <= last_at:
            break
        if base_offset < offset or not 0 <= last_offset_delta < end_offset - base_offset:
            break
        following = _read_header(data, end)
        if following[0] <= base_offset + last_offset_delta:
            break
        _write_link(chained, end, crc, _BRIDGE)
        at, offset, count = end, base_offset + last_offset_delta + 1, count + 1
    return None if crc32c(memoryview(chained)[CHECKED_FROM : at + CHECKED_FROM]) else (at, offset, count)


def _read_header(data: bytes, at: int) -> tuple[int, int, int, int, int, int]:
    if not _IS_COMPILED:
        return _unpack(data, at)
    return (
        _int32(data, at) * _UINT32_COUNT + _uint32(data, at + 4), _int32(data, at + 8), _int32(data, at + 12),
        data[at + 16], _uint32(data, at + 17), _int32(data, at + 23),
    )  # fmt: skip


def _uint32(data: bytes, at: int) -> int:
    first = data[at]
    return ((first * 256 + data[at + 1]) * 256 + data[at + 2]) * 256 + data[at + 3]


def _int32(data: bytes, at: int) -> int:
    number = _uint32(data, at)
    return number - (number >> 31) * _UINT32_COUNT


def _write_link(chained: bytearray, at: int, crc: int, bridge: bytes) -> None:
    if _IS_COMPILED:
        for index in range(4):
            chained[at + index] = crc >> 8 * index & 255
        for index in range(len(bridge)):
            chained[at + 4 + index] = bridge[index]
    else:
        chained[at : at + CHECKED_FROM] = crc.to_bytes(4, "little") + bridge
