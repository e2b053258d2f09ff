"""Gives the turns of a benchmark the same free memory, without disturbing the disk.

A virtual machine may return free memory to its host. That distorts a measurement in two ways:

- Getting a page back can take ten times as long as writing to it. A broker would be fast while its files grow into the
  pages that the turn before it has freed, and slow afterwards.
- While pages are being returned, fsyncs stall for up to 250 ms. Only a durable broker waits for them.

Linux returns only whole free blocks of 2 MiB or more. So the suite touches much memory once, and frees all but one page
of each MiB. The kernel hands these small pieces out first, and never returns them, also after a file is deleted.
"""

from __future__ import annotations

import mmap
import os
from collections.abc import Iterator
from contextlib import contextmanager

# More than the brokers, a modelled volume and the files of one turn need together.
WARM_BYTES_MAX = 8 << 30
PIECE_BYTES = 1 << 20


@contextmanager
def warm_free_memory(bytes_max: int = WARM_BYTES_MAX) -> Iterator[mmap.mmap]:
    """Touch at most half of the free memory, and keep the host from taking it back. Yields the pages that it holds."""
    page = mmap.PAGESIZE
    size = max(min(bytes_max, os.sysconf("SC_AVPHYS_PAGES") * page // 2) // PIECE_BYTES, 1) * PIECE_BYTES
    with mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS) as memory:
        memory[::page] = b"\1" * (size // page)
        for start in range(0, size, PIECE_BYTES):
            memory.madvise(mmap.MADV_DONTNEED, start + page, PIECE_BYTES - page)
        yield memory
