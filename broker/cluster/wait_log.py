"""Logs the progress of a wait of unknown length: a line at its start, more at growing intervals, and one at its end."""

from __future__ import annotations

from logging import Logger

# The pauses between the log lines about one wait. The pause doubles after each line, up to the longest.
FIRST_PAUSE_S = 1.0
LONGEST_PAUSE_S = 60.0


class WaitLog:
    """Logs that the node is waiting for something, and when the wait has ended.

    `what` names the awaited thing in the log lines, for example "a controller"."""

    def __init__(self, logger: Logger, what: str) -> None:
        self._logger = logger
        self._what = what
        self._since_s: float | None = None
        self._next_line_s = 0.0
        self._pause_s = 0.0

    def still_waiting(self, now_s: float, why: str) -> None:
        """Log that an attempt has failed because of `why`, unless the last line is too recent."""
        if self._since_s is None:
            self._since_s, self._pause_s = now_s, FIRST_PAUSE_S
            self._logger.info("waiting for %s: %s", self._what, why)
        elif now_s >= self._next_line_s:
            self._logger.info("waiting for %s, for %.0f s now: %s", self._what, now_s - self._since_s, why)
            self._pause_s = min(2 * self._pause_s, LONGEST_PAUSE_S)
        else:
            return
        self._next_line_s = now_s + self._pause_s

    def finished(self, now_s: float) -> None:
        """End the wait, and log how long it took. Logs nothing if there was no wait."""
        if self._since_s is not None:
            self._logger.info("%s is available, after %.1f s", self._what, now_s - self._since_s)
            self._since_s = None
