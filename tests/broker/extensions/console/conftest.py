"""A cluster with a console, for all tests in this folder."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from support.processes.console_client import ConsoleClient, console_url

import millstream

SETTINGS = {
    "admin.port": 0,
    "offsets.topic.num.partitions": 3,
    # Some tests write records with timestamps of 1970.
    "log.retention.check.interval.ms": 24 * 3_600_000,
}


@pytest.fixture(scope="session")
def cluster() -> Iterator[millstream.Cluster]:
    with millstream.Cluster(nodes=3, settings=SETTINGS) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def console(cluster: millstream.Cluster) -> ConsoleClient:
    return ConsoleClient(console_url(cluster.directory / "node-1" / "node.log"))
