"""Settings of nodes that run for tests: they save time, or make tests independent of each other."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

# A subdirectory of a test cluster's directory. It holds the rules for injected faults, and for each node a file
# `node-ID` with the address of its HTTP server for tests.
CONTROL_DIRECTORY = "test-control"
# Another subdirectory, if the cluster has logins. It holds the client settings of each user.
USERS_DIRECTORY = "security/users"

# A restored backup may be older than the retention of its topics and groups. Records then expire only when a test calls
# `apply_retention`, and committed offsets never. The backup has no login for the test, so ACLs turn on no authorizer.
SETTINGS_FOR_OLD_DATA = {
    "authorizer.class.name": "",
    "log.retention.check.interval.ms": str(366 * 24 * 3_600_000),
    "offsets.retention.minutes": str(2**31 - 1),
}


def user_file_name(user: str) -> str:
    """The name of a user's files in `USERS_DIRECTORY`, without the extension."""
    return user.replace("%", "%25").replace("/", "%2F")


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
