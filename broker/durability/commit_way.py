"""Decides which records a commit copies into the journal. It has no state and does no I/O.

Records that are copied are written twice. Syncing their segment writes them once, but costs requests and round trips.
A commit takes the way that costs less by the `DiskEstimate`, and in doubt the journal: needless copies cost half of the
bandwidth at most, while needless syncs can cost nearly all of it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import TypeVar

from millstream.broker.platform.disk_estimate import CONCURRENT_SYNCS, REQUEST_BYTES_MIN, DiskEstimate

Log = TypeVar("Log")

# A log with this many bytes in a commit syncs its segment on any disk, because a copy would need a request, too.
SEGMENT_ONLY_BYTES_MIN = 256 * 1000


def may_sync(commit_bytes: int) -> bool:
    """Whether to ask `logs_to_sync`. A smaller commit is a single request if it copies all its records."""
    return commit_bytes >= SEGMENT_ONLY_BYTES_MIN


def logs_to_sync(sizes: Mapping[Log, int], unwritten_bytes: Callable[[Log], int], disk: DiskEstimate) -> list[Log]:
    """The logs whose records the journal should only refer to.

    `sizes` has the bytes of each log in the commit. `unwritten_bytes` returns all that its sync would write."""
    large = [log for log, size in sizes.items() if size >= SEGMENT_ONLY_BYTES_MIN]
    if not disk.lacks_bandwidth:
        return large
    # Round trips are shared by a whole round of syncs, because commits that wait for them become larger.
    byte_s, round_trips_s = disk.byte_s, disk.round_trips_s(1) / CONCURRENT_SYNCS
    sync_bytes = max(disk.sync_s / byte_s, REQUEST_BYTES_MIN) + round_trips_s / byte_s
    further = [log for log, size in sizes.items() if sync_bytes < size < SEGMENT_ONLY_BYTES_MIN]
    commit_bytes = sum(sizes.values())
    if 2 * sum(sizes[log] for log in large + further) < commit_bytes:
        return large  # all producers would wait for syncs that save little
    further.sort(key=sizes.__getitem__, reverse=True)
    del further[disk.measured_syncs + CONCURRENT_SYNCS :]  # this limits the harm of a wrong estimate
    return [*large, *_within_backlog({log: unwritten_bytes(log) - sizes[log] for log in further}, commit_bytes)]


def _within_backlog(backlogs: Mapping[Log, int], bytes_max: int) -> Iterator[Log]:
    """A sync also writes what write-back has left. All of that in one commit would stall the producers."""
    for log in sorted(backlogs, key=backlogs.__getitem__):
        yield log
        bytes_max -= backlogs[log]
        if bytes_max < 0:
            return
