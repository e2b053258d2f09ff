"""The hash with which Kafka's Java client chooses the partition of a key: 32-bit murmur2.

This module is compiled if possible, with the types in partitioner.pxd.
"""

from __future__ import annotations

_MASK = 0xFFFFFFFF
_SEED = 0x9747B28C
_MULTIPLIER = 0x5BD1E995


def partition_of(key: bytes, partition_count: int) -> int:
    return (murmur2(key) & 0x7FFFFFFF) % partition_count


def murmur2(data: bytes) -> int:
    length = len(data)
    value = (_SEED ^ length) & _MASK
    for at in range(0, length - length % 4, 4):
        word = data[at + 3]
        word = (word << 24 | data[at + 2] << 16 | data[at + 1] << 8 | data[at]) * _MULTIPLIER & _MASK
        word = (word ^ word >> 24) * _MULTIPLIER & _MASK
        value = (value * _MULTIPLIER & _MASK) ^ word
    if length % 4:
        for at in range(length % 4):
            value ^= data[length - length % 4 + at] << 8 * at
        value = value * _MULTIPLIER & _MASK
    value = (value ^ value >> 13) * _MULTIPLIER & _MASK
    return value ^ value >> 15
