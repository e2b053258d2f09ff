"""Divides the process's file descriptors between storage and connections.

If the journal cannot open its next segment, the whole node stops. Connections are therefore refused long before the
descriptors run out. If they run out all the same, `DescriptorWatch` logs it once. The event loop's own logging is of no
use: uvloop logs nothing, and asyncio logs every refused connection.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
import resource
from dataclasses import dataclass
from typing import Any

logger = logging.getLogger(__name__)

# The limit of open segment and index files. Active files should stay open: a write to a closed file needs three more
# system calls.
OPEN_FILES_MAX = 4096
# Reserved for the journals, checkpoints, the event loop and the standard streams.
OTHER_DESCRIPTORS = 64
# OPEN_MAX in <sys/syslimits.h> of macOS. Its hard limit is "unlimited", but a process cannot set that for itself.
MACOS_DESCRIPTORS_MAX = 10_240

_NONE_LEFT = frozenset({errno.EMFILE, errno.ENFILE})


@dataclass(frozen=True, slots=True)
class DescriptorShares:
    files_max: int
    connections_max: int


def share_descriptors() -> DescriptorShares:
    """Raise the limit of open files if possible, and divide it."""
    return shares_of(raise_descriptor_limit())


def raise_descriptor_limit() -> int:
    """Raise the soft limit of open files (`ulimit -n`) as far as the system permits. Returns the new limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for limit in (hard, MACOS_DESCRIPTORS_MAX):
        if limit == hard or soft < limit:
            with contextlib.suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
                return limit
    return soft


def shares_of(limit: int) -> DescriptorShares:
    if limit == resource.RLIM_INFINITY:
        return DescriptorShares(OPEN_FILES_MAX, 2**31 - 1)
    files_max = max(1, min(OPEN_FILES_MAX, limit // 4))
    kept = min(files_max + OTHER_DESCRIPTORS, limit * 3 // 4)
    return DescriptorShares(files_max, max(1, limit - kept))


class DescriptorWatch:
    """Logs once when no file descriptor is left, and once when there are free ones again."""

    def __init__(self) -> None:
        self._none_left = False

    def check(self) -> None:
        none_left = _is_none_left()
        if none_left and not self._none_left:
            limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
            logger.error(
                "no file descriptor is left (ulimit -n is %d): new connections are closed, and files that are not open "
                "cannot be read. Existing connections are served. Raise the limit, or lower max.connections",
                limit,
            )
        elif self._none_left and not none_left:
            logger.warning("file descriptors are available again; new connections are accepted")
        self._none_left = none_left


def _is_none_left() -> bool:
    try:
        os.close(os.open(os.devnull, os.O_RDONLY))
    except OSError as error:
        return error.errno in _NONE_LEFT
    return False


def ignore_failed_accepts(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Exception handler of the event loop. `DescriptorWatch` reports missing descriptors once; asyncio would report
    every connection that it cannot accept."""
    error = context.get("exception")
    if isinstance(error, OSError) and error.errno in _NONE_LEFT and "accept" in context.get("message", ""):
        return
    loop.default_exception_handler(context)
