"""Tests of the values, sources and synonyms that DescribeConfigs returns."""

from __future__ import annotations

import pytest

from millstream.broker.config import (
    BROKER_DEFINITIONS,
    TOPIC_DEFINITIONS,
    BrokerConfig,
    DescribedConfig,
    describe_broker,
    describe_cluster_default,
    describe_topic,
)
from millstream.broker.config.describe import with_default_min_isr
from millstream.protocol.config_numbers import ConfigSource

NO_LAYER: dict[str, str] = {}


def find(configs: list[DescribedConfig], name: str) -> DescribedConfig:
    return next(config for config in configs if config.name == name)


def synonyms(config: DescribedConfig) -> list[tuple[str, str | None, ConfigSource]]:
    return [(synonym.name, synonym.value, synonym.source) for synonym in config.synonyms]


def test_describe_returns_all_settings() -> None:
    broker = BrokerConfig.from_properties({})
    assert [config.name for config in describe_topic(broker, {})] == sorted(TOPIC_DEFINITIONS)
    missing = set(BROKER_DEFINITIONS) - {config.name for config in describe_broker(broker)}
    assert missing == {"leader.replication.throttled.rate", "follower.replication.throttled.rate"}, "they are not set"


def test_topic_setting_lists_synonyms_in_order_of_precedence() -> None:
    broker = BrokerConfig.from_properties({"log.retention.hours": "1"}).with_dynamic(
        default={"log.retention.ms": "6"}, broker={"log.retention.ms": "5"}
    )

    config = find(describe_topic(broker, {"retention.ms": "4"}), "retention.ms")

    assert (config.value, config.source) == ("4", ConfigSource.TOPIC)
    assert synonyms(config) == [
        ("retention.ms", "4", ConfigSource.TOPIC),
        ("log.retention.ms", "5", ConfigSource.DYNAMIC_BROKER),
        ("log.retention.ms", "6", ConfigSource.DYNAMIC_DEFAULT_BROKER),
        ("log.retention.hours", "1", ConfigSource.STATIC_BROKER),
        ("log.retention.hours", "168", ConfigSource.DEFAULT),
    ]


def test_topic_is_described_with_the_present_settings_after_others_were_described() -> None:
    before = BrokerConfig.from_properties({})
    after = before.with_dynamic(default={"log.retention.ms": "6"}, broker={})

    described = [describe_topic(*each) for each in [(before, {"retention.ms": "4"}), (before, {}), (after, {})]]

    assert [find(each, "retention.ms").value for each in described] == ["4", "604800000", "6"]


def test_topic_default_is_converted_when_the_broker_sets_hours() -> None:
    config = find(describe_topic(BrokerConfig.from_properties({"log.retention.hours": "1"}), {}), "retention.ms")
    assert (config.value, config.source) == ("3600000", ConfigSource.DEFAULT)


def test_broker_setting_has_no_value_when_only_a_larger_unit_is_set() -> None:
    configs = describe_broker(BrokerConfig.from_properties({"log.retention.hours": "1"}))

    assert find(configs, "log.retention.ms").value is None
    assert find(configs, "log.retention.ms").source is ConfigSource.DEFAULT
    assert find(configs, "log.retention.hours").value == "1"
    assert find(configs, "num.partitions").source is ConfigSource.DEFAULT
    assert find(configs, "num.partitions").read_only
    assert not find(configs, "log.retention.ms").read_only


def test_cluster_default_contains_altered_settings_and_min_insync_replicas() -> None:
    broker = BrokerConfig.from_properties({"message.max.bytes": "7"})
    assert [config.name for config in describe_cluster_default(with_default_min_isr(broker, 1))] == [
        "min.insync.replicas"
    ]

    altered = broker.with_dynamic(default={"log.retention.ms": "6"}, broker=NO_LAYER)
    config, _ = describe_cluster_default(with_default_min_isr(altered, 1))

    assert (config.name, config.value) == ("log.retention.ms", "6")
    assert config.source is ConfigSource.DYNAMIC_DEFAULT_BROKER


@pytest.mark.parametrize("properties", [{"node.id": "7"}, {"broker.id": "7"}, {"node.id": "7", "broker.id": "7"}])
def test_node_id_and_broker_id_are_equal_whichever_is_set(properties: dict[str, str]) -> None:
    """Some tools identify the node by broker.id."""
    configs = describe_broker(BrokerConfig.from_properties(properties))
    assert (find(configs, "node.id").value, find(configs, "broker.id").value) == ("7", "7")
