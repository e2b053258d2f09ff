"""Gives the turns of a benchmark the same free memory.

A virtual machine may return free memory to its host. Getting a page back can take ten times as long as writing to it.
A broker would then be fast as long as its files grow into the pages that the turn before it has freed, and slow
afterwards. So its figure would depend on which side came before it.
"""

from __future__ import annotations

import mmap
import os

# More than any turn of the usual length writes.
WARM_BYTES_MAX = 4 << 30


def warm_free_memory() -> None:
    """Touch free pages and free them again. The kernel hands these out first. Takes at most half of the free memory."""
    free_bytes = os.sysconf("SC_AVPHYS_PAGES") * mmap.PAGESIZE
    flags = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | mmap.MAP_POPULATE
    mmap.mmap(-1, min(WARM_BYTES_MAX, free_bytes // 2), flags=flags).close()
