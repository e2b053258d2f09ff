"""Formats of the checkpoint files: text with one number for each partition.

Kafka's format has one table:

    0                          format version
    2                          number of lines that follow
    orders 0 1200              topic, partition, offset
    orders 1 77

A last line `crc32c: 1a2b3c4d` with the checksum of the others may follow. A file of several tables always has it. That
file begins with the format version, and each table follows a line `[name]`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from millstream.broker.log.files.disk import Disk
from millstream.checksum import crc32c
from millstream.protocol import TopicIdPartition, TopicPartition
from millstream.wal import CorruptionError

FORMAT_VERSION = 0

Table = dict[TopicPartition, int]

_CHECKSUM_LINE = b"crc32c: %08x\n"
_CHECKSUM_BYTES = len(_CHECKSUM_LINE % 0)
_TABLE_NAME = re.compile(rb"\[([a-z-]+)\]\n")


def write_checkpoint(disk: Disk, path: str, offsets: Mapping[TopicPartition, int]) -> None:
    disk.write_atomically(path, encode_checkpoint(offsets))


def read_checkpoint(disk: Disk, path: str) -> Table:
    """Returns the offsets in the file, or none if it does not exist. Raises CorruptionError if it is damaged."""
    return decode_checkpoint(disk.read_all(path), path) if disk.exists(path) else {}


def write_by_topic_id(
    disk: Disk, path: str, values: Mapping[TopicIdPartition, int], *, has_checksum: bool = False
) -> None:
    """Write a checkpoint file with topic ids (hex) instead of names.

    A topic that is created again does not get the values of its predecessor."""
    data = encode_checkpoint(by_hex_id(values))
    disk.write_atomically(path, _with_checksum(data) if has_checksum else data)


def read_by_topic_id(disk: Disk, path: str) -> dict[TopicIdPartition, int]:
    """Returns the values in a file of `write_by_topic_id`. Raises CorruptionError."""
    return by_topic_id(read_checkpoint(disk, path), path)


def by_hex_id(values: Mapping[TopicIdPartition, int]) -> Table:
    return {(topic_id.hex(), partition): value for (topic_id, partition), value in values.items()}


def by_topic_id(table: Table, path: str) -> dict[TopicIdPartition, int]:
    """Raises CorruptionError if the table has topic names instead of topic ids."""
    try:
        return {(bytes.fromhex(topic_id), partition): value for (topic_id, partition), value in table.items()}
    except ValueError as error:
        raise CorruptionError(f"{path} has no topic ids: {error}") from error


def encode_tables(tables: Mapping[str, Table]) -> bytes:
    parts = [f"[{name}]\n".encode() + encode_checkpoint(table) for name, table in tables.items()]
    return _with_checksum(b"%d\n" % FORMAT_VERSION + b"".join(parts))


def decode_tables(data: bytes, path: str) -> dict[str, Table]:
    """Raises CorruptionError."""
    _, *parts = _TABLE_NAME.split(_verified(data, path))
    return {name.decode(): decode_checkpoint(table, path) for name, table in zip(parts[::2], parts[1::2], strict=True)}


def decode_checkpoint(data: bytes, path: str) -> Table:
    """Returns the offsets in a file with one table. Raises CorruptionError."""
    if data[-_CHECKSUM_BYTES:].startswith(b"crc32c: "):
        data = _verified(data, path)
    try:
        lines = data.decode().splitlines()
        version, count = int(lines[0]), int(lines[1])
        entries = [line.split(" ") for line in lines[2:]]
        offsets = {(topic, int(partition)): int(offset) for topic, partition, offset in entries}
    except (ValueError, IndexError) as error:
        raise CorruptionError(f"{path} is not a checkpoint file: {error}") from error
    if version != FORMAT_VERSION or count != len(offsets):
        raise CorruptionError(f"{path} says version {version}, {count} lines; it has {len(offsets)}")
    return offsets


def encode_checkpoint(offsets: Mapping[TopicPartition, int]) -> bytes:
    lines = [f"{topic} {partition} {offset}\n" for (topic, partition), offset in offsets.items()]
    return (f"{FORMAT_VERSION}\n{len(offsets)}\n" + "".join(lines)).encode()


def _with_checksum(data: bytes) -> bytes:
    return data + _CHECKSUM_LINE % crc32c(data)


def has_valid_checksum(data: bytes) -> bool:
    return _with_checksum(data[:-_CHECKSUM_BYTES]) == data


def _verified(data: bytes, path: str) -> bytes:
    if not has_valid_checksum(data):
        raise CorruptionError(f"{path} has a wrong checksum")
    return data[:-_CHECKSUM_BYTES]
