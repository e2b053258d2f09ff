"""Decides whether the backlog of an outgoing mirror threatens to fill the disk of this node.

Health warns when the backlog has taken half of the room that it has, which is its own size plus the free space. That
leaves as much time again to repair the link. A backlog that shrinks is no threat, and neither is one that
`retention.bytes` stops in time.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator
from typing import NamedTuple

from millstream.broker.health.disk import DiskState, nearly_full_bytes
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.log import PartitionLog

# The time over which a backlog is compared with its former size.
TREND_MS = 15_000
# A backlog below this share of the limit for a nearly full disk is not what fills the disk.
SMALL_SHARE = 0.1


class Held(NamedTuple):
    """The size of unsent records, and by how much their logs can still grow."""

    size_bytes: int = 0
    growth_bytes_max: float = 0

    def plus(self, other: Held) -> Held:
        return Held(self.size_bytes + other.size_bytes, self.growth_bytes_max + other.growth_bytes_max)


def held_by(log: PartitionLog, unsent_offset: int) -> Held:
    """An estimate that reads no file: it assumes that the records of a segment have equal sizes."""
    size_bytes = 0
    for index in reversed(range(len(log.segments))):
        segment, end_offset = log.segments[index], log.segment_end_offset(index)
        if end_offset <= unsent_offset:
            break
        count = end_offset - segment.base_offset
        size_bytes += segment.size_bytes * min(count, end_offset - unsent_offset) // max(1, count)
    if not size_bytes:
        return Held()
    if not log.config.delete or log.config.retention_bytes < 0:
        return Held(size_bytes, math.inf)
    # Retention deletes whole segments, so a log exceeds its limit by up to one of them.
    largest_bytes = max(segment.size_bytes for segment in log.segments)
    return Held(size_bytes, max(0, log.config.retention_bytes + largest_bytes - log.size_bytes))


class DiskUse:
    """The recent sizes of one mirror's backlog on this node."""

    def __init__(self) -> None:
        # Times and sizes. Only the first one can be older than TREND_MS.
        self._sizes: deque[tuple[int, int]] = deque()
        self._is_threat = False

    def measured(self, held: Held, disk: DiskState, now_ms: int) -> None:
        self._sizes.append((now_ms, held.size_bytes))
        while len(self._sizes) > 1 and self._sizes[1][0] <= now_ms - TREND_MS:
            self._sizes.popleft()
        former_ms, former_bytes = self._sizes[0]
        is_short = disk.is_full or disk.is_nearly_full
        stands_still = held.size_bytes == former_bytes and (is_short or now_ms - former_ms >= TREND_MS)
        is_large = held.size_bytes >= max(disk.free_bytes, SMALL_SHARE * nearly_full_bytes(disk.size_bytes))
        can_fill = is_short or held.growth_bytes_max >= disk.free_bytes - nearly_full_bytes(disk.size_bytes)
        is_known = disk.size_bytes > 0
        self._is_threat = is_known and is_large and can_fill and (held.size_bytes > former_bytes or stands_still)

    def findings(self, mirror: str, node_id: int) -> Iterator[Finding]:
        if self._is_threat:
            yield Finding(
                Kind.MIRROR_BACKLOG,
                Severity.WARNING,
                f"The records that mirror {mirror} has not sent take more of the disk of node {node_id} than is free",
                "They do not expire, so the disk can fill up. Let the mirror catch up, or set retention.bytes to give "
                f"up the oldest ones. `millstream mirrors status {mirror}` shows why they wait.",
                node_id,
            )
