"""Settings of the C library's allocator, for processes that move many records."""

from __future__ import annotations

import ctypes
import os

# Parameter numbers for mallopt(3), from glibc's <malloc.h>.
_M_TRIM_THRESHOLD, _M_TOP_PAD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -2, -3, -8
# How much freed memory the process keeps.
FREED_BYTES_KEPT = 64 * 1024 * 1024
HEAP_GROWS_BY_BYTES = 4 * 1024 * 1024
# Larger blocks are returned to the system when they are freed. This is the highest limit that glibc accepts.
LARGEST_BLOCK_KEPT_BYTES = 32 * 1024 * 1024


def keep_freed_memory(kept_bytes: int = FREED_BYTES_KEPT) -> None:
    """Let glibc reuse large freed blocks.

    By default glibc returns blocks of the size of a large request to the system. Most of the CPU time of bulk produce
    requests would then go into page faults. Does nothing with other C libraries, or if glibc is configured with
    environment variables such as MALLOC_TRIM_THRESHOLD_.
    """
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is None or any(name.startswith("MALLOC_") for name in os.environ):
        return
    mallopt(_M_TRIM_THRESHOLD, kept_bytes)
    mallopt(_M_TOP_PAD, HEAP_GROWS_BY_BYTES)
    mallopt(_M_MMAP_THRESHOLD, min(LARGEST_BLOCK_KEPT_BYTES, kept_bytes // 2))
    if kept_bytes < FREED_BYTES_KEPT:
        mallopt(_M_ARENA_MAX, 1)  # otherwise the heap of each thread keeps that much
