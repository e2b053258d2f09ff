"""Settings of nodes that run for tests: they save time, or make tests independent of each other."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

# A subdirectory of a test cluster's directory. It holds the rules for injected faults, and for each node a file
# `node-ID` with the address of its HTTP server for tests.
CONTROL_DIRECTORY = "test-control"

# A restored backup may be older than the retention of its topics and groups. Records then expire only when a test calls
# `apply_retention`, and committed offsets never.
SETTINGS_FOR_OLD_DATA = {
    "log.retention.check.interval.ms": str(366 * 24 * 3_600_000),
    "offsets.retention.minutes": str(2**31 - 1),
}


def settings_for_tests(directory: Path) -> dict[str, str]:
    """The settings of all nodes of the cluster in `directory`."""
    return {
        "flush": "os",  # a test does not pay for surviving a power failure
        "group.initial.rebalance.delay.ms": "0",
        "group.min.session.timeout.ms": "100",
        "offsets.topic.num.partitions": "1",
        "transaction.state.log.num.partitions": "1",
        "test.control.port": "0",
        "test.control.directory": str(directory.absolute() / CONTROL_DIRECTORY),
    }
