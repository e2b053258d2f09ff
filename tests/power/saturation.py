"""The load that saturates a volume before a power cut, and the evidence that it has done so."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from laboratory.cloud_volume import VolumeLimits
from laboratory.loop_disk import LoopDisk
from millstream.broker.log import journal_entries
from millstream.wal import OsFilesystem
from millstream.wal.entry_format import entries_of
from millstream.wal.segment_file import read_frames, read_segment_header

SATURATED, SEGMENTS_SYNCED = "volume saturated", "last commits synced several segments"

# Slow enough that producers in Python saturate it.
VOLUME_LIMITS = VolumeLimits(bytes_per_s=30e6, iops=3000, latency_s=0.0007)
# The record sizes of each producer. Commits sync the segments of the first kind. They copy the records of the second
# kind into the journal, which leaves their segments to write-back.
RECORD_SIZES = 8 * [(50_000, 70_000)] + 4 * [(10_000, 15_000)]
MEASURED_S = 0.5
SATURATED_SHARE_MIN = 0.8
LAST_FRAMES = 20
SYNCED_SEGMENTS_MIN = 3


def is_saturated(disks: Sequence[LoopDisk]) -> bool:
    """Whether one of the disks writes about as much as it can. Takes MEASURED_S."""
    began_s, before = time.monotonic(), [disk.written_bytes() for disk in disks]
    time.sleep(MEASURED_S)  # the load runs
    written_bytes = max(disk.written_bytes() - first for disk, first in zip(disks, before, strict=True))
    return written_bytes / (time.monotonic() - began_s) >= SATURATED_SHARE_MIN * VOLUME_LIMITS.bytes_per_s


def has_synced_segments(data_directory: Path) -> bool:
    """Whether one of the journal's last frames refers to several segments, instead of containing their records."""
    path = max((data_directory / "journal").glob("*.wal"))
    with closing(OsFilesystem().open(str(path))) as file:
        salt = read_segment_header(file, str(path), int(path.stem)).salt
        counts = (
            sum(entry.kind == journal_entries.SYNCED for entry in entries_of(frame.header, frame.data))
            for frame in read_frames(file, salt, int(path.stem))
        )
        return max(deque(counts, LAST_FRAMES), default=0) >= SYNCED_SEGMENTS_MIN
