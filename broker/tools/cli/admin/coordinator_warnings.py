"""Warnings about the internal topics of coordinators: lists that are incomplete."""

from __future__ import annotations

from millstream.broker.client.client import Client
from millstream.broker.tools.cli.output import counted, warn


def warn_if_incomplete(client: Client, topic: str, result: str) -> bool:
    """Warn of the `result` if partitions of a coordinator's internal topic have no leader. Returns whether it did."""
    found = client.retry(lambda: client.metadata([topic])).topics
    if offline := sum(partition.leader_id < 0 for each in found for partition in each.partitions):
        warn(
            f"{result}, because {topic} has {counted(offline, 'partition')} without a leader. See "
            "`millstream cluster health`"
        )
    return bool(offline)
