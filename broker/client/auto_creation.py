"""Tells a topic that the brokers will not create from one whose creation is slow.

Kafka answers UNKNOWN_TOPIC_OR_PARTITION in both cases, so only the broker's setting shows the difference.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from contextlib import suppress

from millstream.broker.client.client import RETRY_BACKOFF_S, Client
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.platform.real_time import monotonic_s
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.config_numbers import ResourceType

AUTO_CREATE = "auto.create.topics.enable"
# How long a producer waits for a topic that the brokers will not create. Another program may be creating it.
TOPIC_WAIT_S = 3.0


def stays_missing(
    client: Client, topic: str, brokers: Callable[[], Collection[int]], *, wait_s: float = TOPIC_WAIT_S
) -> bool:
    """Request the topic's creation. True if it does not appear soon, and one of `brokers` says that it creates none."""
    deadline = monotonic_s() + wait_s
    while is_missing(client, topic, create=True):
        if monotonic_s() > deadline:
            return any(_creates_no_topics(client, node_id) for node_id in sorted(brokers())[:1])
        time.sleep(RETRY_BACKOFF_S)
    return False


def is_missing(client: Client, topic: str, *, create: bool = False) -> bool:
    [found] = client.retry(lambda: client.metadata([topic], create=create)).topics
    return found.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def _creates_no_topics(client: Client, node_id: int) -> bool:
    with suppress(KafkaError, ClientError):  # the user may lack the permission, or this broker may be down
        found = describe_configs(client, ResourceType.BROKER, str(node_id), keys=[AUTO_CREATE])
        return any((each.name, each.value) == (AUTO_CREATE, "false") for each in found)
    return False
