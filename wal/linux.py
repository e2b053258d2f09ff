"""System calls that only Linux has or needs."""

from __future__ import annotations

import ctypes
import errno
import mmap
import os
import sys
import weakref
from functools import cache

IS_LINUX = sys.platform == "linux"

# The values of `f_type` in statfs(2). ext2 and ext3 have that of ext4.
_FILESYSTEM_TYPES = {0xEF53: "ext4", 0x58465342: "xfs", 0x9123683E: "btrfs", 0x01021994: "tmpfs"}
# More than the size of `struct statfs` on any architecture.
_STATFS_WORDS = 64

# A process may have 65,530 mappings by default (vm.max_map_count). The rest is for memory, threads and libraries.
MAPPED_FILES_MAX = 50_000
_PROT_NONE = 0
_MS_SYNC = 4
_WRITE_AND_WAIT = 7
_NOT_SUPPORTED = frozenset({errno.ENOSYS, errno.EINVAL, errno.ESPIPE, errno.EOPNOTSUPP, errno.EPERM})
_MAP_FAILED = ctypes.c_void_p(-1).value
_mapped_addresses: set[int] = set()


def filesystem_type(fd: int) -> str:
    """Returns "ext4", "xfs", "btrfs" or "tmpfs". Empty for any other file system, and on other operating systems."""
    fields = (ctypes.c_ulong * _STATFS_WORDS)()
    if not IS_LINUX or _libc().fstatfs(fd, fields):
        return ""
    return _FILESYSTEM_TYPES.get(fields[0], "")


def sync_filesystem(fd: int) -> None:
    """Sync the whole file system that contains this file. Raises OSError."""
    if _libc().syncfs(fd):
        raise _last_error()


def write_range(fd: int, position: int, length: int) -> None:
    """Write a part of a file to the disk, and wait for that. It is not durable, because no metadata is written.

    Does nothing where that is impossible. Raises OSError for a lost write, which a later sync then does not report."""
    if IS_LINUX and _libc().sync_file_range(fd, position, length, _WRITE_AND_WAIT):
        error = _last_error()
        # A lost write can have the same numbers, as on NFS. Without flags, the call fails only where it is impossible.
        if error.errno not in _NOT_SUPPORTED or not _libc().sync_file_range(fd, position, length, 0):
            raise error


def drop_cached_pages(fd: int) -> None:
    """Remove the synced pages of a file from the page cache. Does nothing on other systems. Raises OSError."""
    if sys.platform == "linux":
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)


class MappedFile:
    """Keeps a file open without a descriptor, until this object is garbage collected. Implements `WriteWatch`.

    A shared mapping refers to the open file from which it was made. So `msync` reports the same write-back errors as a
    sync of that descriptor would. The mapping is never accessed. `mmap.mmap` is of no use: it keeps a descriptor."""

    __slots__ = ("__weakref__", "_address")

    def __init__(self, fd: int) -> None:
        """`fd` must be open for writing. Raises OSError."""
        if len(_mapped_addresses) >= MAPPED_FILES_MAX:
            raise OSError(errno.ENOMEM, "too many files are mapped")
        self._address: int = _libc().mmap(None, mmap.PAGESIZE, _PROT_NONE, mmap.MAP_SHARED, fd, 0)
        if self._address == _MAP_FAILED:
            raise _last_error()
        _mapped_addresses.add(self._address)
        weakref.finalize(self, _unmap, self._address)

    def check(self) -> None:
        if _libc().msync(self._address, mmap.PAGESIZE, _MS_SYNC):
            raise _last_error()


def _unmap(address: int) -> None:
    _mapped_addresses.discard(address)
    _libc().munmap(address, mmap.PAGESIZE)


def _last_error() -> OSError:
    number = ctypes.get_errno()
    return OSError(number, os.strerror(number))


@cache
def _libc() -> ctypes.CDLL:
    libc = ctypes.CDLL(None, use_errno=True)
    libc.mmap.restype = ctypes.c_void_p
    libc.mmap.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int, ctypes.c_int, ctypes.c_int, ctypes.c_long)
    libc.msync.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)
    libc.munmap.argtypes = (ctypes.c_void_p, ctypes.c_size_t)
    libc.sync_file_range.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)
    return libc
