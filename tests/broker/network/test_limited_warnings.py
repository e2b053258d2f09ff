"""The rate limit for warnings that clients cause."""

from __future__ import annotations

import logging

import pytest

from millstream.broker.network.limited_warnings import LINES_MAX, PERIOD_MS, REPEATS_MAX, LimitedWarnings


class ManualClock:
    def __init__(self) -> None:
        self.ms = 0

    def now_ms(self) -> int:
        return self.ms

    def monotonic_ms(self) -> int:
        return self.ms


def test_warnings_above_the_limit_are_counted_and_reported_in_the_next_period(caplog: pytest.LogCaptureFixture) -> None:
    clock = ManualClock()
    warnings = LimitedWarnings(logging.getLogger("test"), clock)
    for number in range(LINES_MAX + 5):
        warnings.write("request %d is malformed", number)
    assert caplog.messages == [f"request {number} is malformed" for number in range(LINES_MAX)]

    caplog.clear()
    clock.ms = PERIOD_MS
    warnings.write("request %d is malformed", 100)
    assert caplog.messages == ["omitted 5 similar warnings", "request 100 is malformed"]


def test_client_that_keeps_retrying_does_not_hide_another_warning(caplog: pytest.LogCaptureFixture) -> None:
    warnings = LimitedWarnings(logging.getLogger("test"), ManualClock())
    for _ in range(LINES_MAX):
        warnings.write("client: %s", ValueError("no SASL"))
    warnings.write("client: %s", ValueError("wrong password"))

    assert caplog.messages == ["client: no SASL"] * REPEATS_MAX + ["client: wrong password"]
