"""Notices that the program which reads our output has ended early, as `head` does.

Such a program discards lines that it has already received, so a group must not commit the last records.
"""

from __future__ import annotations

import os
import select
import stat
import sys
from contextlib import suppress

from millstream.broker.tools.cli.output import say

# How long the reader gets to close the pipe after the last line. A small output fits into the pipe, so no write fails.
CLOSE_WAIT_MS = 250


class OutputPipe:
    """Standard output. If it is a file or a terminal, every line counts as read."""

    def __init__(self) -> None:
        self._poller = select.poll()
        self._is_pipe = self._is_closed = self._has_said = False
        with suppress(OSError):  # a program that calls the command can have replaced the stream
            mode = os.fstat(sys.stdout.fileno()).st_mode
            self._is_pipe = stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)
            self._poller.register(sys.stdout.fileno(), select.POLLHUP)

    def wait_for_close(self, wait_ms: int = CLOSE_WAIT_MS) -> None:
        self._is_closed = self._is_closed or (self._is_pipe and bool(self._poller.poll(wait_ms)))

    def accept_all(self) -> None:
        """Count all lines as read, because the user has chosen their number."""
        self._is_pipe = self._is_closed = False

    def may_commit(self) -> bool:
        self.wait_for_close(0)
        if self._is_closed and not self._has_said:
            self._has_said = True
            say("The output was closed, so the last records are not committed. To read a few, use --max-messages.")
        return not self._is_closed
