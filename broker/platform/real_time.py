"""A monotonic clock for code that runs in the tests of other projects, where freezegun stops `time.monotonic`."""

from __future__ import annotations

import sys
import time


def monotonic_s() -> float:
    """What `time.monotonic` returns if nothing has replaced it."""
    if sys.platform == "win32":
        return time.monotonic()
    return time.clock_gettime(getattr(time, "CLOCK_UPTIME_RAW", time.CLOCK_MONOTONIC))  # the first is for macOS
