"""When a client may send metrics, and which ones."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import count

import pytest

from millstream.broker.extensions.telemetry.clients import CLIENTS_MAX, TelemetryClients
from millstream.broker.extensions.telemetry.subscriptions import subscriptions_of
from millstream.broker.metadata import MetadataImage
from millstream.broker.network.client_quirks import ClientSoftware
from millstream.broker.network.request import Session
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.telemetry import PushTelemetryRequest

INTERVAL_MS = 1000
JAVA = Session(
    "PLAINTEXT", "10.0.0.1", client_id="billing", software=ClientSoftware("apache-kafka-java"), client_port=5000
)
ALL = {"metrics": "*", "interval.ms": str(INTERVAL_MS)}


class World:
    def __init__(self, *subscriptions: Mapping[str, str]) -> None:
        self.now_ms = 1_000_000
        ids = count(100)
        self.clients = TelemetryClients(
            new_id=lambda: next(ids).to_bytes(16, "big"), now_ms=lambda: self.now_ms, bytes_max=1000
        )
        self.subscribe(*subscriptions)

    def subscribe(self, *subscriptions: Mapping[str, str]) -> None:
        configs = {(ResourceType.CLIENT_METRICS.value, str(index)): each for index, each in enumerate(subscriptions)}
        self.clients.subscribe(subscriptions_of(MetadataImage(configs=configs)))

    def begin(self, session: Session = JAVA) -> None:
        """Ask for the subscription."""
        self.instance_id, self.wanted = self.clients.subscription(bytes(16), session)

    def push(self, *, size: int = 10, codec: int = 0, terminating: bool = False) -> ErrorCode:
        request = PushTelemetryRequest(
            client_instance_id=self.instance_id,
            subscription_id=self.wanted.subscription_id,
            terminating=terminating,
            compression_type=codec,
            metrics=bytes(size),
        )
        try:
            self.clients.check_push(request, JAVA)
        except KafkaError as error:
            return error.code
        return ErrorCode.NONE


@pytest.mark.parametrize(
    ("match", "is_subscribed"),
    [
        ("", True),
        ("client_id=bill.*", True),
        ("client_id=bill", False),
        ("client_software_name=apache-kafka-java,client_source_address=10[.]0.*", True),
        ("client_source_port=5000,client_id=other", False),
    ],
)
def test_client_gets_the_subscriptions_whose_patterns_all_match(match: str, is_subscribed: bool) -> None:
    world = World({"metrics": "org.apache.kafka.producer.,x", "interval.ms": "5000", "match": match})
    world.begin()
    assert world.wanted.metrics == (("org.apache.kafka.producer.", "x") if is_subscribed else ())
    assert world.wanted.interval_ms == (5000 if is_subscribed else 300_000)


def test_subscriptions_are_merged_with_the_shortest_interval() -> None:
    world = World({"metrics": "a,b", "interval.ms": "200"}, {"metrics": "b,c", "interval.ms": "100"})
    world.begin()
    assert (world.wanted.metrics, world.wanted.interval_ms) == (("a", "b", "c"), 100)
    world.subscribe({"metrics": "a"}, {"metrics": "*"})
    world.begin()
    assert world.wanted.metrics == ("*",)


def test_pushes_and_questions_before_the_end_of_the_interval_are_refused() -> None:
    world = World(ALL)
    world.begin()
    assert world.push() is ErrorCode.NONE  # the first one may come at any time
    world.now_ms += INTERVAL_MS - 1
    assert world.push() is ErrorCode.THROTTLING_QUOTA_EXCEEDED
    with pytest.raises(KafkaError) as error:
        world.clients.subscription(world.instance_id, JAVA)
    assert error.value.code is ErrorCode.THROTTLING_QUOTA_EXCEEDED
    world.now_ms += 1
    assert world.push() is ErrorCode.NONE


def test_client_with_an_old_subscription_may_ask_for_the_new_one_at_once() -> None:
    world = World(ALL)
    world.begin()
    world.subscribe({"metrics": "other"})
    assert world.push() is ErrorCode.UNKNOWN_SUBSCRIPTION_ID
    _, world.wanted = world.clients.subscription(world.instance_id, JAVA)
    assert world.push() is ErrorCode.NONE


def test_last_push_is_accepted_early_and_ends_the_client() -> None:
    world = World(ALL)
    world.begin()
    world.push()
    assert world.push(terminating=True) is ErrorCode.NONE
    world.now_ms += INTERVAL_MS
    assert world.push() is ErrorCode.INVALID_REQUEST


def test_large_and_unreadable_pushes_are_refused() -> None:
    world = World(ALL)
    world.begin()
    assert world.push(size=1001) is ErrorCode.TELEMETRY_TOO_LARGE
    world.now_ms += INTERVAL_MS
    assert world.push(codec=9) is ErrorCode.UNSUPPORTED_COMPRESSION_TYPE
    world.instance_id = bytes(16)
    assert world.push() is ErrorCode.INVALID_REQUEST


def test_number_of_known_clients_is_limited() -> None:
    world = World(ALL)
    world.begin()
    world.push()
    first = world.instance_id, world.wanted
    for _ in range(CLIENTS_MAX):
        world.begin()
    world.instance_id, world.wanted = first
    assert world.push() is ErrorCode.NONE  # forgotten, so it is not too early
