"""The bytes of a segment that were checked so recently that a read need not check them again.

The system may drop a page from its cache at any time, and the disk may then return other bytes. A node cannot tell that
this has happened, because any other reader can load the page again. So only time limits the trust in a check.
"""

from __future__ import annotations

from millstream.broker.log.log_config import LONG_MAX

# For how long a check counts, at most. Readers of the same records then share one check.
TRUSTED_S = 2.0
# How many separate ranges are remembered. Each reader at another position adds one.
RANGES_MAX = 64


class TrustedRanges:
    """Ranges of whole batches, which all expire together.

    An append verifies its batches. So the bytes after `size_bytes`, the segment's size at `now_s`, are trusted, too."""

    __slots__ = ("_ranges", "expires_s")

    def __init__(self, now_s: float, size_bytes: int) -> None:
        self.expires_s = now_s + TRUSTED_S
        # (start position, end position, end offset)
        self._ranges = [(size_bytes, LONG_MAX, LONG_MAX)]

    def end_from(self, position: int) -> tuple[int, int] | None:
        """Returns end position and end offset of the range with `position`. Both are LONG_MAX for the last one."""
        for start, end, end_offset in self._ranges:
            if start <= position < end:
                return end, end_offset
        return None

    def add(self, start: int, end: int, end_offset: int) -> None:
        apart = []
        for other in self._ranges:
            if other[0] <= end and start <= other[1]:
                start, (end, end_offset) = min(start, other[0]), max((end, end_offset), other[1:])
            else:
                apart.append(other)
        self._ranges = [*apart, (start, end, end_offset)][-RANGES_MAX:]
