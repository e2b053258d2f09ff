"""What each client has to send: the union of all subscriptions that match it."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from millstream.broker.config.client_metrics import SUBSCRIPTION_DEFINITIONS, match_patterns
from millstream.broker.metadata import MetadataImage
from millstream.broker.metadata_log import uuid_text
from millstream.broker.network.request import Session
from millstream.broker.text.patterns import EVENT_LOOP_S_MAX, MatchingTime
from millstream.checksum import crc32c
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.errors import KafkaError

if TYPE_CHECKING:
    from regex import Pattern

logger = logging.getLogger(__name__)

ALL_METRICS = "*"


@dataclass(slots=True)
class Subscription:
    """A subscription to the metrics of matching clients.

    `metrics` are prefixes of names. `interval_ms` is the time between two pushes."""

    name: str
    metrics: tuple[str, ...]
    interval_ms: int
    patterns: Mapping[str, Pattern[str]]
    has_warned: bool = False

    def matches(self, properties: Mapping[str, str], matching: MatchingTime) -> bool:
        """False also if the time for this client is used up."""
        try:
            return all(matching.run(pattern.fullmatch, properties[name]) for name, pattern in self.patterns.items())
        except TimeoutError:
            if not self.has_warned:
                logger.warning(
                    "the client metrics subscription %s leaves out a client, because matching takes too long", self.name
                )
            self.has_warned = True
            return False


@dataclass(frozen=True, slots=True)
class Wanted:
    """The metrics that one client has to push, and how often. `subscription_id` changes when either changes."""

    metrics: tuple[str, ...]
    interval_ms: int
    subscription_id: int


def subscriptions_of(image: MetadataImage) -> list[Subscription]:
    subscriptions = []
    for (kind, name), values in image.configs.items():
        if kind == ResourceType.CLIENT_METRICS:
            try:
                subscriptions.append(_subscription(name, values))
            except KafkaError as error:  # a stored pattern may be above the limit
                logger.warning("the client metrics subscription %s is ignored: %s", name, error.message)
    return subscriptions


def _subscription(name: str, values: Mapping[str, str]) -> Subscription:
    metrics, interval_ms = (
        SUBSCRIPTION_DEFINITIONS[key].read(values.get(key, SUBSCRIPTION_DEFINITIONS[key].default or ""))
        for key in ("metrics", "interval.ms")
    )
    assert isinstance(metrics, tuple)
    assert isinstance(interval_ms, int)
    return Subscription(name, metrics, interval_ms, match_patterns(values.get("match", "")))


def wanted_of(subscriptions: list[Subscription], instance_id: bytes, session: Session) -> Wanted:
    properties = dict(client_properties(instance_id, session))
    time_left = MatchingTime(EVENT_LOOP_S_MAX)
    matching = [each for each in subscriptions if each.matches(properties, time_left)]
    metrics = tuple(sorted({metric for each in matching for metric in each.metrics}))
    if ALL_METRICS in metrics:
        metrics = (ALL_METRICS,)
    default_ms = int(SUBSCRIPTION_DEFINITIONS["interval.ms"].default or "")
    interval_ms = min([default_ms, *(each.interval_ms for each in matching)])
    checksum: int = crc32c(f"{metrics}{interval_ms}".encode() + instance_id)
    return Wanted(metrics, interval_ms, checksum - 2**31)


def client_properties(instance_id: bytes, session: Session) -> Iterator[tuple[str, str]]:
    yield "client_instance_id", uuid_text(instance_id)
    yield "client_id", session.client_id
    yield "client_software_name", session.software.name
    yield "client_software_version", session.software.version
    yield "client_source_address", session.client_host
    yield "client_source_port", str(session.client_port)
