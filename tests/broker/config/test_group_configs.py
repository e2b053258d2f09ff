"""Settings of single groups: limits, and values in force."""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from millstream.broker.config import BrokerConfig
from millstream.broker.config.group_configs import GroupConfigs, check_group_changes, describe_group, group_config
from millstream.protocol.errors import ErrorCode, KafkaError

SESSION, HEARTBEAT = "consumer.session.timeout.ms", "consumer.heartbeat.interval.ms"


def broker(**settings: str) -> BrokerConfig:
    return BrokerConfig.from_properties({key.replace("_", "."): value for key, value in settings.items()})


def test_group_has_the_brokers_value_until_it_sets_its_own() -> None:
    config = group_config(broker(group_consumer_heartbeat_interval_ms="3000"), {SESSION: "50000"})

    assert (config.consumer_session_timeout_ms, config.consumer_heartbeat_interval_ms) == (50000, 3000)


def test_value_is_limited_when_the_broker_has_lowered_the_maximum() -> None:
    config = group_config(broker(group_consumer_max_session_timeout_ms="48000"), {SESSION: "50000"})

    assert config.consumer_session_timeout_ms == 48000


def test_default_is_limited_when_the_broker_has_lowered_the_maximum() -> None:
    config = group_config(broker(group_share_max_release_backoff_ms="1000"), {})

    assert (config.share_release_backoff_ms, config.share_release_backoff_max_ms) == (1000, 1000)


def test_groups_follow_changes_of_the_broker_and_of_their_own() -> None:
    brokers = [broker()]
    overrides: dict[str, Mapping[str, str]] = {}
    configs = GroupConfigs(lambda: brokers[-1], lambda group_id: overrides.get(group_id, {}))
    assert configs("billing").consumer_assignment_interval_ms == 0

    brokers.append(broker(group_consumer_assignment_interval_ms="500"))
    overrides["billing"] = {"consumer.assignment.interval.ms": "700"}

    assert configs("billing").consumer_assignment_interval_ms == 700
    assert configs("shipping").consumer_assignment_interval_ms == 500


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({SESSION: "44999"}, "45000 to 60000"),
        ({SESSION: "60001"}, "45000 to 60000"),
        ({HEARTBEAT: "999"}, "1000 to 15000"),
        ({SESSION: "0"}, "at least 1"),
        ({"streams.task.offset.interval.ms": "14999"}, "allows at least 15000"),
        ({"streams.assignor.name": "range"}, "one of sticky"),
        ({"streams.rack.aware.assignment.tags": "zone,,rack"}, "an item is empty"),
        ({"streams.rack.aware.assignment.tags": "zone,zone"}, "twice"),
        ({"streams.num.warmup.replicas": "-1"}, "at least 0"),
        ({"consumer.sesion.timeout.ms": "50000"}, f"did you mean {SESSION}"),
    ],
)
def test_value_is_refused_when_it_is_outside_the_limits_of_the_broker(changes: dict[str, str], problem: str) -> None:
    with pytest.raises(KafkaError, match=problem) as refused:
        check_group_changes(broker(), {}, dict(changes))
    assert refused.value.code is ErrorCode.INVALID_CONFIG


def test_session_timeout_is_refused_when_it_is_not_longer_than_the_heartbeat_interval() -> None:
    settings = broker(group_consumer_min_session_timeout_ms="1000")

    with pytest.raises(KafkaError, match="must be greater than"):
        check_group_changes(settings, {HEARTBEAT: "5000"}, {SESSION: "5000"})

    assert check_group_changes(settings, {HEARTBEAT: "5000"}, {HEARTBEAT: None, SESSION: "5000"})


@pytest.mark.parametrize(
    ("name", "value", "is_always_described"),
    [
        ("streams.assignor.name", "sticky", True),
        ("streams.rack.aware.assignment.tags", "zone,rack", True),
        ("streams.rack.aware.assignment.tags", "", True),
        ("streams.task.offset.interval.ms", "30000", False),
        ("streams.acceptable.recovery.lag", "1000", False),
        ("streams.num.warmup.replicas", "1", False),
        ("streams.assignor.offload.enable", "false", False),
        ("share.assignor.offload.enable", "false", False),
        ("consumer.assignor.offload.enable", "false", False),
    ],
)
def test_setting_of_kafka_is_accepted_and_read_back(name, value, is_always_described) -> None:
    assert check_group_changes(broker(), {}, {name: value}) == {name: value}

    assert {each.name: each.value for each in describe_group(broker(), {name: value})}[name] == value
    assert (name in [each.name for each in describe_group(broker(), {})]) is is_always_described
