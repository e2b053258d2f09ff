"""Decides which records a commit copies into the journal. It has no clock and does no I/O.

Records that are copied into the journal are written twice. Syncing their segment writes them once, but costs further
requests to the disk. That pays for fewer bytes if the disk is saturated, which makes commits much slower than they can
be. Slow commits have more records each, so more of these are written once, until the disk keeps up. A busy processor
also makes commits slow, so this does not apply while the steps of other work show that the disk is fast.
"""

from __future__ import annotations

import math

from millstream.broker.durability.sync_overlap import SyncOverlap

# The time of a larger commit shows the bandwidth of the disk, which overlapping syncs do not raise.
MEASURED_BYTES_MAX = 256 * 1024

# If a log has this many bytes in a commit, its segment is synced, and the journal only refers to the records.
SEGMENT_ONLY_BYTES_MIN = 256 * 1000
# The same on a saturated disk. On a cloud volume, a request costs as much as 40 KB, and a copy writes its bytes twice.
SATURATED_SEGMENT_ONLY_BYTES_MIN = 24 * 1000
# The disk is saturated if a commit takes this many times as long as the quickest one, and this much more.
SATURATED_FACTOR = 3
SATURATED_EXTRA_S = 0.002
# It stays so for this many commits, because a small, quick one often follows each large one.
SATURATED_COMMITS = 4


class CommitWay:
    """A commit below `commit_bytes_min` copies all its records."""

    def __init__(self) -> None:
        self.overlap = SyncOverlap()
        # If smaller commits are slow, bandwidth is not the cause, and further syncs would make them slower.
        self.commit_bytes_min = SEGMENT_ONLY_BYTES_MIN
        self._quickest_s = math.inf
        self._saturated_commits = 0

    @property
    def segment_only_bytes_min(self) -> int:
        """With this many bytes in the next commit, a log syncs its segment."""
        return SATURATED_SEGMENT_ONLY_BYTES_MIN if self._saturated_commits else SEGMENT_ONLY_BYTES_MIN

    def commit_ended(
        self, took_s: float, frame_bytes: int, is_plain: bool, began_alone: bool, is_disk_fast: bool
    ) -> None:
        """A commit `is_plain` if it has only written one frame. One that only syncs segments has no `frame_bytes`."""
        if is_plain and (frame_bytes < MEASURED_BYTES_MAX or not began_alone):
            self.overlap.sync_ended(took_s, began_alone)
        if frame_bytes and took_s < self._quickest_s:
            self._quickest_s = took_s
        if took_s > SATURATED_FACTOR * self._quickest_s + SATURATED_EXTRA_S and not is_disk_fast:
            self._saturated_commits = SATURATED_COMMITS
        elif self._saturated_commits:
            self._saturated_commits -= 1
