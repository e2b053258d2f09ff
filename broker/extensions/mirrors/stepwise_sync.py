"""Writes copied records to the disk in small steps, before their segments are synced.

A producer's commit waits for all earlier writes to the disk, so one large sync would delay it for long. Each step syncs
only a small range, and then leaves the disk idle for as long as the step took.

Durability does not depend on the steps: a sync of the whole segment follows, and writes whatever is left.
"""

from __future__ import annotations

import ctypes
import mmap
import os
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from functools import partial

from millstream.broker.partition import UnsyncedRange
from millstream.wal import File, StorageError

# The bytes that one step syncs. It is a multiple of every page size, because a mapping must begin at a page boundary.
STEP_BYTES = 256 * 1024
# Steps are only used on Linux, because `msync` on other systems may sync more than the given range of a file.
IS_SUPPORTED = sys.platform == "linux"

_MS_SYNC = 4
# Call libc's `msync` directly, because `mmap.flush` holds the GIL while it waits for the disk.
_msync = ctypes.CDLL(None, use_errno=True).msync
_msync.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)


def sync_in_steps(ranges: Iterable[UnsyncedRange], duration_s_max: float) -> None:
    """Sync these ranges in small steps.

    Call it on a worker thread. Ends early if the time is up or a step fails. `SegmentSync` reports a failure."""
    ends_at_s = time.monotonic() + duration_s_max
    with suppress(StorageError):
        for sync, path, start, end in ranges:
            for position in range(start - start % STEP_BYTES, end, STEP_BYTES):
                began_s = time.monotonic()
                if began_s >= ends_at_s:
                    return
                sync.run_part(path, partial(sync_range, position=position, size_bytes=min(STEP_BYTES, end - position)))
                now_s = time.monotonic()
                time.sleep(max(0.0, min(now_s - began_s, ends_at_s - now_s)))


def sync_range(file: File, *, position: int, size_bytes: int) -> None:
    """Sync a part of the file. Does nothing if it cannot be mapped into memory. Raises OSError if the sync fails."""
    descriptor = file.descriptor()
    if descriptor is None:
        return
    try:
        # The mapping is only passed to `msync`, never accessed. So a concurrent truncation cannot cause SIGBUS.
        mapped = mmap.mmap(descriptor, size_bytes, offset=position)
    except (OSError, ValueError):  # the file system has no mappings, or the file was truncated
        return
    with mapped:
        if _msync(ctypes.addressof(ctypes.c_char.from_buffer(mapped)), size_bytes, _MS_SYNC):
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number))
