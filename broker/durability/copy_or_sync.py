"""Decides which records a commit copies into the journal, and when waiting for more is useless. It does no I/O.

Records that are copied are written twice. Syncing their segment writes them once, but costs requests and round trips.
A commit takes the way that costs less by the `DiskEstimate`, and in doubt the journal: needless copies cost half of the
bandwidth at most, while needless syncs can cost nearly all of it.

A commit is full when its logs have enough bytes for a sync each. Further records would save little, so it begins at
once, and the event loop reads the next requests while the disk works. A commit that began earlier would have to copy.
On a network volume no commit is full, because each further commit would wait for the round trips of its syncs.

With many partitions, or few requests in flight, a commit becomes full only when all requests wait for it, or never. It
then begins early, so that the event loop and the disk need not take turns (`EarlyCommits`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import TypeVar

from millstream.broker.platform.disk_estimate import CONCURRENT_SYNCS, REQUEST_BYTES_MIN, SHORT_DELAY_S, DiskEstimate

Log = TypeVar("Log")

# A log with this many bytes in a commit syncs its segment on any disk, because a copy would need a request, too.
# A network volume that keeps up has no lower threshold: a sync needs several round trips there, and a copy needs one.
SEGMENT_ONLY_BYTES_MIN = 256 * 1000
# A full commit has at least these bytes, in all and on average for each log. A lower average is no faster, and
# needs more CPU time.
FULL_COMMIT_BYTES_MIN = 1000 * 1000
FULL_LOG_BYTES_MIN = 100 * 1000
# A smaller commit never begins early, because its sync costs more than its bytes.
EARLY_COMMIT_BYTES_MIN = 100 * 1000
# Commits begin early after so many checks in a row have shown that waiting saves no copy.
USELESS_WAITS_MIN = 32


class EarlyCommits:
    """Finds out whether too few bytes are in flight for commits that sync their segments.

    Early commits are small, so their sizes cannot show that. The bytes in flight can: the records that have arrived and
    are not durable yet. If producers limit their requests in flight, early commits do not lower the peak."""

    def __init__(self, disk: DiskEstimate) -> None:
        self._disk = disk
        self._useless_waits = 0

    def should_begin(self, in_flight_bytes: int, log_count: int) -> bool:
        """Call it when more records have arrived for a commit of at least `EARLY_COMMIT_BYTES_MIN`."""
        # Small syncs pay only if the event loop can read one half of the requests while the disk syncs the other.
        if in_flight_bytes >= log_count * _copied_bytes_max(in_flight_bytes // 2, log_count, self._disk):
            self._useless_waits = 0
        else:
            self._useless_waits += 1
        return self._useless_waits >= USELESS_WAITS_MIN


def is_full(commit_bytes: int, log_count: int, disk: DiskEstimate) -> bool:
    """Whether a commit should begin although more records arrive. Hot path."""
    return commit_bytes >= FULL_COMMIT_BYTES_MIN and _pays_for_syncs(commit_bytes, log_count, disk)


def may_sync(commit_bytes: int) -> bool:
    """Whether to ask `logs_to_sync`. A smaller commit is a single request if it copies all its records."""
    return commit_bytes >= SEGMENT_ONLY_BYTES_MIN


def logs_to_sync(sizes: Mapping[Log, int], unwritten_bytes: Callable[[Log], int], disk: DiskEstimate) -> list[Log]:
    """The logs whose records the journal should only refer to.

    `sizes` has the bytes of each log in the commit. `unwritten_bytes` returns all that its sync would write."""
    large = [log for log, size in sizes.items() if size >= SEGMENT_ONLY_BYTES_MIN]
    commit_bytes = sum(sizes.values())
    copied_bytes_max = _copied_bytes_max(commit_bytes, len(sizes), disk)
    further = [log for log, size in sizes.items() if copied_bytes_max < size < SEGMENT_ONLY_BYTES_MIN]
    if 2 * sum(sizes[log] for log in large + further) < commit_bytes:
        return large  # all producers would wait for syncs that save little
    further.sort(key=sizes.__getitem__, reverse=True)
    del further[disk.measured_syncs + CONCURRENT_SYNCS :]  # this limits the harm of a wrong estimate
    return [*large, *_within_backlog({log: unwritten_bytes(log) - sizes[log] for log in further}, commit_bytes)]


def _pays_for_syncs(commit_bytes: int, log_count: int, disk: DiskEstimate) -> bool:
    """Whether the logs have enough bytes for a sync each, on a disk with short round trips and enough IOPS.

    The latency is 0 until a commit has copied records. If that counted as short, no commit might ever measure it."""
    return (
        commit_bytes >= log_count * max(FULL_LOG_BYTES_MIN, disk.sync_s * disk.bytes_per_s)
        and 0 < disk.round_trips_s(log_count) < SHORT_DELAY_S
    )


def _copied_bytes_max(commit_bytes: int, log_count: int, disk: DiskEstimate) -> float:
    """The size of a log's records above which a sync costs less than a copy."""
    # Logs below the average sync, too, because one copy would make all producers wait for the journal's own sync.
    bytes_max = FULL_LOG_BYTES_MIN / 2 if _pays_for_syncs(commit_bytes, log_count, disk) else SEGMENT_ONLY_BYTES_MIN
    if not disk.lacks_bandwidth:
        return bytes_max
    # Round trips are shared by a whole round of syncs, because commits that wait for them become larger.
    byte_s, round_trips_s = disk.byte_s, disk.round_trips_s(1) / CONCURRENT_SYNCS
    return min(max(disk.sync_s / byte_s, REQUEST_BYTES_MIN) + round_trips_s / byte_s, bytes_max)


def _within_backlog(backlogs: Mapping[Log, int], bytes_max: int) -> Iterator[Log]:
    """A sync also writes what write-back has left. All of that in one commit would stall the producers."""
    for log in sorted(backlogs, key=backlogs.__getitem__):
        yield log
        bytes_max -= backlogs[log]
        if bytes_max < 0:
            return
