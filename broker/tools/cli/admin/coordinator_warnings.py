"""Warnings about the internal topics of coordinators: lists that are incomplete, and changes that lose state."""

from __future__ import annotations

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.state_topics import STATE_OF, WATCHED_SETTINGS, settings_warning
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


def warn_of_settings(client: Client, topic: str) -> None:
    """Warn if the settings of an internal topic lose its state, and the user may read them."""
    if topic in STATE_OF:
        described = describe_topics_configs(client, [topic], keys=list(WATCHED_SETTINGS), refused={}).get(topic, {})
        if warning := settings_warning(topic, {key: each.value for key, each in described.items() if each.value}):
            warn(warning)
