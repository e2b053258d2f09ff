"""The log of administrative changes. Every line of it is written here.

    user="User:alice" host="10.0.0.7" client_id="millstream-cli" action="delete-topic" topic="invoices" result="ok"

Each value is JSON, so text that a client chooses cannot pass for another field or line. Callers pass no secrets.

The node that a client talks to writes the line, because only that node always knows the user.
"""

from __future__ import annotations

import json
import logging
from collections import Counter
from itertools import islice
from typing import NamedTuple

from millstream.broker.network.request import Session
from millstream.broker.platform.clock import Clock
from millstream.broker.text.printing import without_middle
from millstream.protocol.errors import ErrorCode

logger = logging.getLogger("millstream.changes")

# The user of the changes that a node makes itself, such as those of its set-up file. No principal lacks a colon.
OWN_USER = "node"

# A change that has not succeeded is logged once in each period. The limits are for one period.
PERIOD_MS = 60_000
FAILURES_MAX = 100
# For one user at one host, so that it cannot hide the failures of others.
FAILURES_OF_SENDER_MAX = 20
# Only permitted changes have an unknown result.
UNKNOWN_RESULTS_MAX = 10_000

# The change may still happen after these errors.
_UNCERTAIN = (ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_CONTROLLER, ErrorCode.UNKNOWN_SERVER_ERROR)


class Result(NamedTuple):
    """`kind` is ok, partial, unknown or failed. `reason` is the name of an error: its message could quote a secret."""

    kind: str
    reason: str = ""

    @classmethod
    def of(cls, code: int) -> Result:
        if not code:
            return OK
        return cls("unknown" if code in _UNCERTAIN else "failed", ErrorCode(code).name)


OK = Result("ok")
PARTIAL = Result("partial")
INTERRUPTED = Result("unknown", "INTERRUPTED")


class _Size(NamedTuple):
    """The limits of one value in a line."""

    entries_max: int
    characters_max: int


_SIZE = _Size(1000, 20_000)
_SIZE_OF_FAILURE = _Size(20, 300)


class ChangeLog:
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._period_ends_ms = 0
        # About the changes of this period that have not succeeded.
        self._line_hashes: set[int] = set()
        self._failures: Counter[tuple[str, str]] = Counter()
        self._unknown_count = 0
        self._omitted = 0

    @property
    def is_enabled(self) -> bool:
        return logger.isEnabledFor(logging.INFO)

    def write(self, session: Session, action: str, result: Result, /, **details: object) -> None:
        """Log a change. `details` say what has changed, and are left out if they are None."""
        if not self.is_enabled:
            return
        self._end_period_if_due()
        sender = session.principal, session.client_host
        if not self._has_room(sender, result):
            self._omitted += 1
            return
        line = _line(session, action, result, details)
        if result.kind in ("failed", "unknown"):
            if hash(line) in self._line_hashes:
                self._omitted += 1
                return
            self._line_hashes.add(hash(line))
            if result.kind == "failed":
                self._failures[sender] += 1
            else:
                self._unknown_count += 1
        logger.info("%s", line)

    def _end_period_if_due(self) -> None:
        now_ms = self._clock.monotonic_ms()
        if now_ms < self._period_ends_ms:
            return
        if self._omitted:
            logger.info("omitted %d lines about changes that did not succeed", self._omitted)
        self._line_hashes.clear()
        self._failures.clear()
        self._unknown_count = self._omitted = 0
        self._period_ends_ms = now_ms + PERIOD_MS

    def _has_room(self, sender: tuple[str, str], result: Result) -> bool:
        if result.kind == "failed":
            return self._failures[sender] < FAILURES_OF_SENDER_MAX and self._failures.total() < FAILURES_MAX
        return result.kind != "unknown" or self._unknown_count < UNKNOWN_RESULTS_MAX


def _line(session: Session, action: str, result: Result, details: dict[str, object]) -> str:
    fields = [
        ("user", OWN_USER if session.is_internal else session.principal),
        ("host", session.client_host),
        ("client_id", session.client_id),
        ("action", action),
        *details.items(),
        ("result", result.kind),
        ("error", result.reason or None),
    ]
    size = _SIZE_OF_FAILURE if result.kind == "failed" else _SIZE
    return " ".join(f"{name}={_value(value, size)}" for name, value in fields if value is not None)


def _value(value: object, size: _Size) -> str:
    """The value as JSON. A long one is shortened, and a collection then becomes a string."""
    if isinstance(value, str):
        return _json(without_middle(value, size.characters_max))
    if isinstance(value, dict | list) and (left_out := len(value) - size.entries_max) > 0:
        if isinstance(value, dict):
            value = {**dict(islice(value.items(), size.entries_max)), "…": f"{left_out} more"}
        else:
            value = [*value[: size.entries_max], f"… {left_out} more"]
    text = _json(value)
    return text if len(text) <= size.characters_max else _value(text, size)


def _json(value: object) -> str:
    """With escapes for all characters that do not print."""
    text = json.dumps(value, ensure_ascii=False, separators=(",", ":"))
    return text if text.isprintable() else json.dumps(value, separators=(",", ":"))
