"""Checks the transaction index of a segment before its first use.

A wrong entry shows aborted records or hides committed ones, and compaction makes that final.

| entries | are compared with |
|---|---|
| that the segment's summary covers | its checksum |
| after those, or of a small segment without a summary | the abort markers in the batches |
| of a large segment without a summary | each other: reading all such segments would take too long |
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from itertools import pairwise

from millstream.broker.log.segments.batch_files import unless_damaged
from millstream.broker.log.segments.indexes import AbortedTransaction, aborted_crc
from millstream.broker.log.segments.segment import SCANNED_BYTES_MAX, Segment
from millstream.protocol.records import ControlType, read_control_type

logger = logging.getLogger(__name__)


def check_transaction_index(segment: Segment, end_offset: int, derive: Callable[[], list[AbortedTransaction]]) -> None:
    """Make the index right for the batches before `end_offset`, from which `derive` builds it. Raises StorageError."""
    index, summary = segment.transaction_index, segment.summary()
    if summary is not None and aborted_crc(index.entries()[: summary.aborted_count]) != summary.aborted_crc:
        _rebuild(segment, end_offset, derive)
    else:
        with unless_damaged():
            if not _fits_batches(segment, end_offset):
                _rebuild(segment, end_offset, derive)
    index.truncate_to(end_offset)
    index.is_checked = True


def _rebuild(segment: Segment, end_offset: int, derive: Callable[[], list[AbortedTransaction]]) -> None:
    entries = derive() if _abort_markers(segment, 0, end_offset) else []
    if entries != segment.transaction_index.below(end_offset):
        logger.warning("%s did not agree with its segment, and was built again", segment.transaction_index.path)
        segment.replace_aborted(entries, end_offset)


def _fits_batches(segment: Segment, end_offset: int) -> bool:
    index, summary = segment.transaction_index, segment.summary()
    markers = [(each.producer_id, each.last_offset) for each in index.below(end_offset)]
    if summary is not None:
        later = [] if summary.end_offset >= end_offset else _abort_markers(segment, summary.size_bytes, end_offset)
        return markers[summary.aborted_count :] == later
    has_indexes = all(segment.disk.exists(each.path) for each in (segment.offset_index, segment.time_index))
    if segment.size_bytes <= SCANNED_BYTES_MAX or not has_indexes:
        # An entry without a marker stays: a repair may have given the marker up.
        return set(markers).issuperset(_abort_markers(segment, 0, end_offset))
    entries = index.entries()
    is_rising = all(first.last_offset < second.last_offset for first, second in pairwise(entries))
    return is_rising and all(0 <= each.first_offset < each.last_offset for each in entries)


def _abort_markers(segment: Segment, start: int, end_offset: int) -> list[tuple[int, int]]:
    """Returns producer id and offset of the markers from position `start` on. Raises CorruptionError."""
    return [
        (header.producer_id, header.base_offset)
        for position, header in segment.scan_below(end_offset, start)
        if header.is_control and header.record_count
        if read_control_type(segment.read_verified(position, header), 0, header) is ControlType.ABORT
    ]
