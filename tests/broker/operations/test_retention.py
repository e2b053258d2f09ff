"""Which timestamps a new record may have."""

import pytest

from millstream.broker.operations.retention import oldest_writable_ms


@pytest.mark.parametrize(
    ("settings", "oldest"),
    [
        ({"retention.ms": "300"}, 700),
        ({"retention.ms": "0", "cleanup.policy": "compact,delete"}, 1000),
        ({"retention.ms": "5000"}, 0),
        ({"retention.ms": "-1"}, 0),
        ({"retention.ms": "300", "cleanup.policy": "compact"}, 0),
        ({"retention.ms": "300", "cleanup.policy": ""}, 0),
        ({"retention.ms": "300", "message.timestamp.type": "LogAppendTime"}, 0),
    ],
)
def test_only_timestamps_that_retention_deletes_are_too_old(settings, oldest):
    assert oldest_writable_ms(settings, 1000) == oldest
