"""Texts on the pages about topics."""

from __future__ import annotations

import pytest

from millstream.broker.extensions.console.topics.retention import Retention
from millstream.broker.extensions.console.topics.topic_pages import retention_text

DAY_MS = 86_400_000
LONG_MAX = 2**63 - 1


@pytest.mark.parametrize(
    ("retention", "partitions", "text"),
    [
        (Retention("delete", 7 * DAY_MS, -1), 3, "7 days"),
        (Retention("delete", 7 * DAY_MS, 10**9), 1, "7 days or 1.0 GB"),
        (Retention("delete", 7 * DAY_MS, 10**9), 3, "7 days or 1.0 GB per partition"),
        (Retention("delete", -1, 5 * 10**6), 1, "5.0 MB"),
        (Retention("delete", -1, -1), 1, "for ever"),
        (Retention("delete", LONG_MAX, LONG_MAX), 1, "for ever"),
        (Retention("compact", 7 * DAY_MS, 10**9), 1, "compacted"),
        (Retention("compact,delete", 7 * DAY_MS, -1), 1, "compacted, 7 days"),
        (Retention("compact,delete", -1, -1), 1, "compacted"),
        (Retention("", 7 * DAY_MS, -1), 1, "for ever"),
        (None, 1, "unknown"),
    ],
)
def test_retention_is_written_in_plain_words(retention: Retention | None, partitions: int, text: str) -> None:
    assert retention_text(retention, partitions) == text
