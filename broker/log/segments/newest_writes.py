"""Keeps the newest writes of each log in memory, for the consumers and followers at its end.

These readers then need no system call, and no answer to whether the records are still in the page cache. A log without
such a reader keeps nothing.

Invariant: the kept writes of a log equal the end of its segments, without a gap.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from millstream.broker.log.files.disk import Buffer

# The memory for all logs of a node. The oldest writes are dropped first.
KEPT_BYTES_MAX = 8 * 1024 * 1024
# The size of Python's objects for one kept write.
OVERHEAD_BYTES = 320
# A reader that lags by more than this reads the segments. A log stops keeping its writes when all its readers do.
BEHIND_BYTES_MAX = 512 * 1024

# (end offset, batches) by the log's end offset before the write.
_Writes = dict[int, tuple[int, bytes]]


class WriteMemory:
    """Limits the kept writes of all logs that share it."""

    __slots__ = ("_free_bytes", "_oldest_first")

    def __init__(self, size_bytes: int = KEPT_BYTES_MAX) -> None:
        self._free_bytes = size_bytes
        self._oldest_first: deque[tuple[_Writes, int, int]] = deque()

    def keep(self, writes: _Writes, start_offset: int, end_offset: int, batches: bytes) -> None:
        size_bytes = len(batches) + OVERHEAD_BYTES
        writes[start_offset] = end_offset, batches
        self._oldest_first.append((writes, start_offset, size_bytes))
        self._free_bytes -= size_bytes
        while self._free_bytes < 0:
            writes, start_offset, size_bytes = self._oldest_first.popleft()
            self._free_bytes += size_bytes
            if len(writes) > 1:
                del writes[start_offset]
            else:
                writes.clear()  # only this frees the table of a dictionary


class NewestWrites:
    """The kept writes of one log. While `wanted_bytes` is not 0, the log must pass each write to `add`."""

    __slots__ = ("_memory", "_writes", "wanted_bytes")

    def __init__(self) -> None:
        self._memory: WriteMemory | None = None
        self._writes: _Writes = {}
        self.wanted_bytes = 0

    def share(self, memory: WriteMemory) -> None:
        self._memory = memory

    def reader_caught_up(self) -> None:
        self.wanted_bytes = BEHIND_BYTES_MAX

    def add(self, start_offset: int, end_offset: int, buffers: Sequence[Buffer], size_bytes: int) -> None:
        self.wanted_bytes -= size_bytes
        if self.wanted_bytes > 0 and self._memory is not None:
            # `join` copies views, which would keep whole requests in memory.
            self._memory.keep(self._writes, start_offset, end_offset, b"".join(buffers))
        else:
            self.clear()

    def read(self, offset: int, end_offset: int, max_bytes: int) -> bytes | None:
        """Returns the batches in [offset, end_offset), or None unless they are whole kept writes within `max_bytes`."""
        parts, free_bytes = [], max_bytes if max_bytes < BEHIND_BYTES_MAX else BEHIND_BYTES_MAX
        while offset in self._writes:
            offset, batches = self._writes[offset]
            free_bytes -= len(batches)
            if offset > end_offset or free_bytes < 0:
                break
            parts.append(batches)
            if offset == end_offset:
                self.wanted_bytes = BEHIND_BYTES_MAX
                return b"".join(parts)
        return None

    def clear(self) -> None:
        self._writes.clear()
        # A new dictionary, because `WriteMemory` still lists the offsets of the former one.
        self._writes, self.wanted_bytes = {}, 0
