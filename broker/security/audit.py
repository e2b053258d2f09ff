"""The log of denied and allowed requests, on the levels INFO and DEBUG as in Kafka.

It has Kafka's name, `kafka.authorizer.logger`, so that existing filters work.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial

from millstream.broker.platform.clock import Clock

logger = logging.getLogger("kafka.authorizer.logger")

# Clients repeat requests, so each distinct line is logged once per period, and at most LINES_MAX lines per period.
PERIOD_MS = 60_000
LINES_MAX = 100
# Longer names of resources are cut in the log, because clients choose them.
NAME_LENGTH_MAX = 249


class AuditLog:
    def __init__(self, clock: Clock) -> None:
        self.denied = Decisions(clock, "denied", logging.INFO)
        self.allowed = Decisions(clock, "allowed", logging.DEBUG)


class Decisions:
    """Logs the requests that were denied, or those that were allowed."""

    def __init__(self, clock: Clock, outcome: str, level: int) -> None:
        self._clock = clock
        self._outcome = outcome
        self._level = level
        # Hot path: called for each produce request.
        self.are_logged: Callable[[], bool] = partial(logger.isEnabledFor, level)
        self._logged: set[tuple[str, ...]] = set()
        self._omitted = 0
        self._period_ends_ms = 0

    def log(
        self, principal: str, host: str, operation: str, resource: str, name: str, *, api: str, rule: Callable[[], str]
    ) -> None:
        """Log a decision, unless the same line was already logged in the current period of `PERIOD_MS`.

        `rule` returns the reason, and is only called if a line is written."""
        now_ms = self._clock.monotonic_ms()
        if now_ms >= self._period_ends_ms:
            if self._omitted:
                logger.log(self._level, "omitted %d lines about %s requests", self._omitted, self._outcome)
            self._logged.clear()
            self._omitted = 0
            self._period_ends_ms = now_ms + PERIOD_MS
        name = name[:NAME_LENGTH_MAX]
        decision = (principal, host, operation, resource, name, api)
        if decision in self._logged:
            return
        if len(self._logged) >= LINES_MAX:
            self._omitted += 1
            return
        self._logged.add(decision)
        what = f"{operation} on {resource} {name!r} for {api}"
        logger.log(self._level, "%s at %s is %s %s: %s", principal, host, self._outcome, what, rule())
