"""Times that people type."""

from __future__ import annotations

import pytest

from millstream.broker.text.times import check_milliseconds, iso_milliseconds


@pytest.mark.parametrize("time_ms", [0, 8000, 1_700_000_000_000, 4_102_444_800_000])
def test_milliseconds_are_accepted(time_ms):
    assert check_milliseconds(time_ms) == time_ms


@pytest.mark.parametrize(
    ("time_ms", "reason"),
    [
        (1_700_000_000, "in seconds, and milliseconds are expected, such as 1700000000000"),
        (1_700_000_000_000_000, "not microseconds"),
        (10**30, "not microseconds"),
    ],
)
def test_other_units_are_refused(time_ms, reason):
    with pytest.raises(ValueError, match=reason):
        check_milliseconds(time_ms)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "01/02/2024",
        "1700000000",
        "20260131123",
        "2026-01-31+12:00",  # midnight in New Zealand, not noon
        "2026-01-31112:00",
        "2026-01-31T12.5",
        "1969-12-31T23:59:59.999",
        "0001-01-01",
    ],
)
def test_text_that_could_be_misread_is_refused(text):
    with pytest.raises(ValueError, match=r"ISO 8601|before 1970"):
        iso_milliseconds(text)


@pytest.mark.parametrize(
    "text", ["2026-01-31T12:00:00Z", " 2026-01-31 13:00 +01:00\r", "20260131t120000,000z", "2026-W05-6T12"]
)
def test_forms_of_one_time_are_equal(text):
    assert iso_milliseconds(text) == 1_769_860_800_000
