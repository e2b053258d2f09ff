"""Rate limit for warnings that clients can cause any number of times."""

from __future__ import annotations

import logging

from millstream.broker.platform.clock import Clock

LINES_MAX = 20
# How many of them may be identical, so that one client which keeps retrying does not hide the mistakes of others.
REPEATS_MAX = 3
PERIOD_MS = 60_000


class LimitedWarnings:
    """Logs at most `LINES_MAX` warnings in each `PERIOD_MS`. The next period first logs how many were omitted."""

    def __init__(self, logger: logging.Logger, clock: Clock) -> None:
        self._logger = logger
        self._clock = clock
        self._written: list[str] = []
        self._left_out = 0
        self._period_ends_ms = 0

    def write(self, message: str, *values: object) -> None:
        now_ms = self._clock.monotonic_ms()
        if now_ms >= self._period_ends_ms:
            if self._left_out:
                self._logger.warning("omitted %d similar warnings", self._left_out)
            self._written, self._left_out = [], 0
            self._period_ends_ms = now_ms + PERIOD_MS
        if len(self._written) < LINES_MAX and self._written.count(line := repr((message, values))) < REPEATS_MAX:
            self._written.append(line)
            self._logger.warning(message, *values)
        else:
            self._left_out += 1
