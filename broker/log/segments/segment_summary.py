"""`<base offset>.summary`: what decides about a segment, with a checksum. Kafka's indexes have none.

Big-endian:

    int8 version (0)
    int64 size, int64 end offset of the described batches, which begin at the start of the segment
    int64 position of the last one, uint32 CRC-32C of its header
    int64 largest timestamp, int64 last offset of its batch, int8 whether checked batches have confirmed it
    int32 number of entries in the transaction index, uint32 their CRC-32C
    uint32 CRC-32C of all this

A checkpoint writes the file without a sync. An old version describes fewer batches, or a last batch that the segment no
longer has. So a file that is outdated, damaged or missing only costs reads.

The batches of a compacted segment no longer show which entries its transaction index must have. So its summary is
synced, and swapped in with it.
"""

from __future__ import annotations

import logging
from contextlib import closing
from struct import Struct
from typing import NamedTuple

from millstream.broker.log.files.disk import Disk
from millstream.checksum import crc32c

logger = logging.getLogger(__name__)

SUMMARY_SUFFIX = ".summary"
FORMAT_VERSION = 0

_FIELDS = Struct(">bqqqIqq?iI")


class SegmentSummary(NamedTuple):
    size_bytes: int
    end_offset: int
    last_position: int
    last_header_crc: int
    max_timestamp: int
    offset_of_max_timestamp: int
    is_age_confirmed: bool
    aborted_count: int
    aborted_crc: int


def decode_summary(data: bytes) -> SegmentSummary | None:
    """Returns None if the file is damaged or has another format."""
    fields = data[: _FIELDS.size]
    if data[_FIELDS.size :] != crc32c(fields).to_bytes(4) or fields[0] != FORMAT_VERSION:
        return None
    return SegmentSummary(*_FIELDS.unpack(fields)[1:])


def encode_summary(summary: SegmentSummary) -> bytes:
    fields = _FIELDS.pack(FORMAT_VERSION, *summary)
    return fields + crc32c(fields).to_bytes(4)


def write_summary(disk: Disk, path: str, summary: SegmentSummary) -> None:
    """Overwrite the file in place: ext4 starts to write a file that was truncated as soon as it is closed."""
    try:
        with closing(disk.filesystem.open(path, create=True)) as file:
            file.pwrite(encode_summary(summary), 0)
    except OSError as error:
        logger.info("could not write %s: %s", path, error)
