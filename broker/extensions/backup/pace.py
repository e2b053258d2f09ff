"""How fast a backup copies: slowly while clients write, or at the rate of `--throttle`.

The backup and the node compete for the disk and the processor. While clients write, the backup therefore pauses after
each piece, for PAUSE_FACTOR times as long as the piece took. So it uses the same share of a fast and of a slow disk.
When nobody writes, it does not pause.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable

# The progress callback of a backup. It gets the number of bytes that were just copied.
OnCopied = Callable[[int], None]

# How much longer a pause is than the work before it. With 9, the backup works a tenth of the time.
PAUSE_FACTOR = 9
# The shortest work before a pause. Shorter work is added up, so that small files do not cause many short pauses.
WORK_S_MIN = 0.002


class Timer:
    """The real clock and `sleep`, in an object that tests can replace."""

    def now_s(self) -> float:
        return time.monotonic()

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)


def yielding_to_clients(on_copied: OnCopied, journal: str, timer: Timer | None = None) -> OnCopied:
    """Wrap the progress callback `on_copied`, so that it pauses the backup while clients write.

    Writes of clients are detected by the modification times of the files in the directory `journal`."""
    timer = timer or Timer()
    began_s, last_write = timer.now_s(), _last_write(journal)

    def call(size: int) -> None:
        nonlocal began_s, last_write
        on_copied(size)
        work_s = timer.now_s() - began_s
        if work_s < WORK_S_MIN:
            return
        before, last_write = last_write, _last_write(journal)
        if last_write != before:
            timer.sleep(PAUSE_FACTOR * work_s)
        began_s = timer.now_s()

    return call


def _last_write(directory: str) -> int:
    """The latest modification time of the files in `directory`, in nanoseconds.

    Returns 0 if there is no file. For example, a node with the setting flush=os may have no journal files."""
    try:
        return max((entry.stat().st_mtime_ns for entry in os.scandir(directory)), default=0)
    except FileNotFoundError:  # the node may delete a file at this moment
        return 0


def at_most(bytes_per_second: int, on_copied: OnCopied, timer: Timer | None = None) -> OnCopied:
    """Returns `on_copied` with pauses that limit the backup to this rate."""
    timer = timer or Timer()
    began_s, total = timer.now_s(), 0

    def call(size: int) -> None:
        nonlocal total
        total += size
        on_copied(size)
        ahead_s = began_s + total / bytes_per_second - timer.now_s()
        if ahead_s > 0:
            timer.sleep(ahead_s)

    return call
