"""Describes the segments of a partition, so that a plan can say what a retention would delete."""

from __future__ import annotations

from itertools import islice

from millstream.broker.log import dated_segment
from millstream.broker.partition import Partition
from millstream.broker.platform.clock import ExpiryClock
from millstream.broker.wire.segment_reports import ReportedSegment, SegmentReport


def segment_report(partition: Partition, clock: ExpiryClock) -> SegmentReport:
    """Raises StorageError. It reads timestamps, and may run in `log.without_blocking`."""
    log, remote, now_ms = partition.log, partition.whole.remote, clock.now_ms()
    found = [(each.end_offset, each.size_bytes, each.age_timestamp) for each in remote.segments]
    for index, each in enumerate(log.segments):
        end_offset = min(log.segment_end_offset(index), log.written_end_offset)
        if each.size_bytes and end_offset > max(log.log_start_offset, remote.end_offset):
            found.append((end_offset, each.size_bytes, each.age_timestamp))
    times = [timestamp for _, _, timestamp in found]
    segments = [
        ReportedSegment(end, size_bytes, now_ms - dated_segment(timestamp, islice(times, index + 1, None), clock.dated))
        for index, (end, size_bytes, timestamp) in enumerate(found)
    ]
    return SegmentReport(
        partition.log_start_offset, segments, log.log_start_offset, partition.unsent_offset, bool(partition.mirror)
    )
