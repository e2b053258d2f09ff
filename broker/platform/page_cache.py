"""Asks the operating system whether a part of a file is in the page cache, without reading it.

Linux and macOS both answer this with `mincore` for a mapping of the file. The mapped pages are never touched.

systemd's `SystemCallFilter=@system-service` forbids that call, and by default kills the process that makes it. A
process cannot read its own seccomp filter. So if it has one, a child process makes the first call.
"""

from __future__ import annotations

import ctypes
import logging
import mmap
import os
import subprocess
import sys
import time
from collections.abc import Hashable
from contextlib import suppress
from functools import cache

from millstream.broker.platform.disk_estimate import REQUEST_BYTES

logger = logging.getLogger(__name__)

_MAP_FAILED = ctypes.c_void_p(-1).value
# `mincore` returns a byte for each page. Only its lowest bit says that the page is present.
_LOWEST_BIT = bytes([0, 1] * 128)

# A question costs about as much for a whole region as for one page. So the answers for regions are kept for a moment.
REGION_BYTES = 4 * 1024 * 1024
REGIONS_KEPT_S = 0.1

PROBE_TIMEOUT_S = 30.0
# 4 is PR_SET_DUMPABLE: a killed probe leaves no core dump.
_PROBE = "import ctypes, sys; libc = ctypes.CDLL(None); libc.prctl(4, 0, 0, 0, 0); sys.exit(libc.mincore(0, 0, 0))"


class CachedRegions:
    """Remembers the answers of `is_cached` for a moment, so that fast readers need fewer system calls."""

    def __init__(self) -> None:
        self._regions: dict[tuple[Hashable, int], bool] = {}
        self._expires_s = 0.0

    def has(self, file: Hashable, descriptor: int, file_bytes: int, position: int, length: int) -> bool:
        """Like `is_cached`. `file` identifies the file, whose descriptor may change."""
        if (now_s := time.monotonic()) > self._expires_s:
            self._regions, self._expires_s = {}, now_s + REGIONS_KEPT_S
        for start in range(position - position % REGION_BYTES, position + length, REGION_BYTES):
            is_whole = self._regions.get((file, start))
            if is_whole is None:
                size = min(REGION_BYTES, file_bytes - start)
                is_whole = self._regions[file, start] = size > 0 and is_cached(descriptor, start, size)
            if not is_whole:
                return is_cached(descriptor, position, length)
        return True


def is_cached(descriptor: int, position: int, length: int) -> bool:
    """Whether all `length` bytes from `position` on are in memory. False if the system cannot tell."""
    if not allows_mincore():
        return False
    libc, skipped = _libc(), position % mmap.PAGESIZE
    length += skipped
    address = libc.mmap(None, length, mmap.PROT_READ, mmap.MAP_SHARED, descriptor, position - skipped)
    if address == _MAP_FAILED:
        return False
    pages = bytearray(-(-length // mmap.PAGESIZE))
    has_failed = libc.mincore(address, length, ctypes.byref(ctypes.c_char.from_buffer(pages)))
    libc.munmap(address, length)
    return not has_failed and 0 not in pages.translate(_LOWEST_BIT)


def begin_loading(descriptor: int, position: int, length: int) -> None:
    """Hand all requests for these bytes to the disk. The system's read-ahead has only one or two in flight."""
    if sys.platform == "linux":
        with suppress(OSError):
            for start in range(0, length, REQUEST_BYTES):  # Linux shortens a longer range
                os.posix_fadvise(
                    descriptor, position + start, min(REQUEST_BYTES, length - start), os.POSIX_FADV_WILLNEED
                )


def load_without_copy(descriptor: int, position: int, length: int) -> int:
    """Wait until bytes of a file are in the page cache. Returns how many: 0 where that needs a read, as on macOS."""
    if sys.platform == "linux":
        with suppress(OSError), open(os.devnull, "wb", buffering=0) as nowhere:
            return os.sendfile(nowhere.fileno(), descriptor, position, length)
    return 0


@cache
def allows_mincore() -> bool:
    """Whether this process may call `mincore`. Under a seccomp filter, the first call waits for a child process."""
    if not _may_have_seccomp_filter():
        return True
    with suppress(OSError, subprocess.SubprocessError):
        subprocess.run([sys.executable, "-ISc", _PROBE], capture_output=True, timeout=PROBE_TIMEOUT_S, check=True)
        return True
    logger.warning(
        "cannot use the system call mincore, so reads of stored records are slower: allow it in the seccomp filter, "
        "for systemd with SystemCallFilter=mincore"
    )
    return False


def _may_have_seccomp_filter() -> bool:
    try:
        with open("/proc/self/status", "rb") as status:
            return b"Seccomp:\t2\n" in status
    except OSError:
        return sys.platform == "linux"


@cache
def _libc() -> ctypes.CDLL:
    # These calls are short, so they keep the interpreter's lock. Python's own `mmap` would release it several times.
    libc, address, size, number = ctypes.PyDLL(None), ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int
    libc.mmap.argtypes, libc.mmap.restype = (address, size, number, number, number, ctypes.c_long), address
    libc.mincore.argtypes = (address, size, address)
    libc.munmap.argtypes = (address, size)
    return libc
