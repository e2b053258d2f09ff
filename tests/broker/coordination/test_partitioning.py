"""Groups are mapped to the same partitions as in Kafka."""

from __future__ import annotations

import pytest

from millstream.broker.coordination import partition_for
from millstream.broker.text.printing import java_string_hash


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("", 0),
        ("a", 97),
        ("hello", 99162322),
        ("console-consumer-12345", 158455506),
        ("polygenelubricants", -0x8000_0000),
        ("é", 233),
        ("\U0001f600", 1772899),
    ],
)
def test_string_hash_equals_javas(text: str, value: int) -> None:
    assert java_string_hash(text) == value


def test_partition_is_0_when_the_hash_has_no_absolute_value() -> None:
    assert partition_for("polygenelubricants", 50) == 0


def test_partition_uses_the_absolute_value_of_a_negative_hash() -> None:
    assert java_string_hash("my-group") == -1906497762
    assert partition_for("my-group", 50) == 1906497762 % 50
