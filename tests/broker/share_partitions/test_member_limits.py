"""How many records a member may hold, with locks of 30 s."""

import pytest

from millstream.broker.config import BrokerConfig
from millstream.broker.config.group_configs import group_config
from millstream.broker.network.client_quirks import ClientSoftware
from millstream.broker.share_partitions.member_limits import MemberLimits, fetch_wait_ms

BROKER = BrokerConfig.from_properties({"node.id": "1"})
CONFIG = group_config(BROKER, {})


def limits_after(*durations_ms):
    """A new member of confluent-kafka gets all that it may hold, and needs so long for it."""
    limits, found = MemberLimits(), []
    limits.joined("g", "m", CONFIG, ClientSoftware("confluent-kafka-python"))
    for duration_ms in durations_ms:
        limits.filled("g", "m", limits.of("g", "m", CONFIG), 0)
        limits.emptied("g", "m", CONFIG, duration_ms)
        found.append(limits.of("g", "m", CONFIG))
    return found


def test_fast_member_loses_its_limit():
    assert limits_after(*[5] * 8) == [20, 40, 80, 160, 320, 640, 1280, None]


def test_member_gets_what_it_finishes_in_half_of_the_lock_duration():
    assert limits_after(10_000, 15_000, 100, 25_000, 29_000, 29_000) == [15, 15, 30, 18, 10, 10]


@pytest.mark.parametrize(
    ("software", "settings", "limit"),
    [
        ("apache-kafka-java", {}, None),
        ("librdkafka", {}, 10),
        ("karafka v2.4.0-rdkafka-ruby-v0.15-librdkafka-v2.3", {}, 10),
        ("librdkafka", {"share.member.max.record.locks": "99"}, 99),
    ],
)
def test_first_limit_is_only_for_librdkafka_in_a_group_without_its_own(software, settings, limit):
    limits, config = MemberLimits(), group_config(BROKER, settings)

    limits.joined("g", "m", config, ClientSoftware(*software.split()))

    assert limits.of("g", "m", config) == limit


def test_first_expiry_of_a_new_member_is_logged(caplog):
    limits = MemberLimits()
    limits.joined("g", "m", CONFIG, ClientSoftware("librdkafka"))

    for count in (10, 2):
        limits.expired("g", "m", count)

    assert (limits.of("g", "m", CONFIG), len(caplog.messages)) == (1, 1)


@pytest.mark.parametrize(
    ("software", "limit", "brokers", "sessions", "wait_ms"),
    [
        ("librdkafka", "1", 3, 3, 25),
        ("librdkafka", "1", 3, 20, 100),
        ("librdkafka", "1", 3, 200, 500),
        ("librdkafka", "1", 1, 3, 500),
        ("librdkafka", "0", 3, 3, 500),
        ("apache-kafka-java", "1", 3, 3, 500),
    ],
)
def test_member_that_asks_brokers_in_turn_waits_briefly_at_each(software, limit, brokers, sessions, wait_ms):
    config = group_config(BROKER, {"share.member.max.record.locks": limit})

    assert fetch_wait_ms(500, config, ClientSoftware(software), brokers=brokers, sessions=sessions) == wait_ms
