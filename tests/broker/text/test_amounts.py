"""Settings with a unit, as people write them. The error says which number to type."""

from __future__ import annotations

import pytest

from millstream.broker.config import validate_topic_configs
from millstream.broker.text.amounts import plain_duration, plain_number
from millstream.protocol.errors import KafkaError


@pytest.mark.parametrize(
    ("text", "unit", "number"),
    [
        ("7d", "ms", 604_800_000),
        ("1 day", "ms", 86_400_000),
        ("1.5 hours", "ms", 5_400_000),
        ("5m", "ms", 300_000),
        ("5MIN", "ms", 300_000),
        ("1M", "ms", None),
        ("1M", "bytes", 1 << 20),
        ("250 ms", "ms", 250),
        ("2 weeks", "hours", 336),
        ("90 min", "hours", None),
        ("1GB", "bytes", 1_000_000_000),
        ("1GiB", "bytes", 1_073_741_824),
        ("512k", "bytes", 524_288),
        ("100 bytes", "bytes", 100),
        ("604,800,000", "ms", 604_800_000),
        ("1 000 000", "", 1_000_000),
        ("1e9", "ms", None),
        ("7d", "bytes", None),
        ("1GB", "ms", None),
        ("ten", "ms", None),
        ("-1d", "ms", None),
    ],
)
def test_amount_is_converted_to_the_unit_of_the_setting(text: str, unit: str, number: int | None) -> None:
    assert plain_number(text, unit) == number


@pytest.mark.parametrize(
    ("name", "text", "hint"),
    [
        ("retention.ms", "7d", "; for 7d, type 604800000"),
        ("segment.bytes", "1 GiB", "; for 1 GiB, type 1073741824"),
        ("segment.bytes", "1 KB", ", at least 1048576"),
        ("retention.ms", "long", ", at least -1"),
    ],
)
def test_refusal_of_a_unit_names_the_number(name: str, text: str, hint: str) -> None:
    with pytest.raises(KafkaError) as refusal:
        validate_topic_configs({name: text})
    assert refusal.value.message.endswith(hint)


@pytest.mark.parametrize(
    ("name", "text", "number"),
    [("retention.ms", "1.5h", "5400000"), ("flush.ms", "1m500ms", "60500"), ("log.retention.hours", "2 days", "48")],
)
def test_duration_becomes_a_number_in_the_unit_of_its_setting(name, text, number):
    assert plain_duration(name, text) == number


@pytest.mark.parametrize("text", ["-1", "1000", "", "1M", "1mo", "1y", "1,500s", "-7d", "7d!", "1h30", "0.1ms", "1GB"])
def test_text_that_is_no_clear_duration_stays_as_it_is(text):
    assert plain_duration("retention.ms", text) == text


@pytest.mark.parametrize("name", ["retention.bytes", "ssl.key.password", "log.retention.hours"])
def test_duration_stays_as_it_is_if_the_setting_cannot_hold_it(name):
    assert plain_duration(name, "90m") == "90m"


def test_very_long_text_is_no_amount():
    assert (plain_duration("retention.ms", "1s" * 50), plain_duration("retention.ms", "1s" * 51)) == (
        "50000",
        "1s" * 51,
    )
    assert plain_number("9" * 5_000, "ms") is None
