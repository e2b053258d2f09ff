"""Counts the written and the committed bytes of a partition."""

from __future__ import annotations

from collections import deque


class CommittedBytes:
    """Counts the committed bytes of a partition. A fetch that waits for `min_bytes` compares two readings of `count`.

    Sizes are kept for each write to the journal, not for each batch. If the high watermark is inside a write, its bytes
    are counted in proportion to its records.
    """

    __slots__ = ("_forgotten", "_uncommitted", "count")

    def __init__(self) -> None:
        self.count = 0
        self._forgotten = 0
        # (start offset, end offset, bytes) of each write that is not fully committed.
        self._uncommitted: deque[tuple[int, int, int]] = deque()

    def written(self, start_offset: int, end_offset: int, size_bytes: int) -> None:
        self._uncommitted.append((start_offset, end_offset, size_bytes))

    def committed(self, end_offset: int) -> None:
        uncommitted = self._uncommitted
        while uncommitted and uncommitted[0][1] <= end_offset:
            self.count += uncommitted.popleft()[2]
        if uncommitted and uncommitted[0][0] < end_offset:
            start, end, size_bytes = uncommitted[0]
            share = max(1, size_bytes * (end_offset - start) // (end - start))
            uncommitted[0] = end_offset, end, size_bytes - share
            self.count += share

    def forget(self) -> None:
        """Discard the uncommitted writes: they were truncated, or failed."""
        self._forgotten += self._uncommitted_bytes
        self._uncommitted.clear()

    @property
    def written_bytes(self) -> int:
        """The bytes of all writes. Never decreases."""
        return self.count + self._forgotten + self._uncommitted_bytes

    @property
    def _uncommitted_bytes(self) -> int:
        return sum([size_bytes for _, _, size_bytes in self._uncommitted])
