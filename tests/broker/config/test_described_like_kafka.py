"""Compare DescribeConfigs with recorded responses of Apache Kafka 4.4 (`scripts/record_kafka_configs.py`)."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from millstream.broker.config import (
    BROKER_DEFINITIONS,
    BrokerConfig,
    DescribedConfig,
    describe_broker,
    describe_cluster_default,
    describe_topic,
    validate_topic_configs,
)
from millstream.broker.config.describe import with_default_min_isr
from millstream.broker.config.dynamic_broker_config import check_broker_changes
from millstream.broker.config.group_configs import describe_group
from millstream.protocol.errors import KafkaError
from reference.configuration import DIFFERENCES

RECORDING = json.loads((Path(__file__).parent / "kafka_configs.json").read_text())
GIVEN = RECORDING["given"]

NO_DEFAULT = "Kafka has no default"
OTHER_DEFAULT = "docs/reference/configuration.md explains the different default"
ONLY_RESTART = "listeners cannot change while the broker runs"
GROUP_DIFFERENCES = {
    "consumer.assignment.interval.ms": OTHER_DEFAULT,
    "consumer.heartbeat.interval.ms": OTHER_DEFAULT,
    "share.assignment.interval.ms": OTHER_DEFAULT,
    "share.heartbeat.interval.ms": OTHER_DEFAULT,
    "streams.assignment.interval.ms": OTHER_DEFAULT,
    "streams.assignor.name": "with only one assignor, no broker setting provides the default",
    "streams.heartbeat.interval.ms": OTHER_DEFAULT,
}
BROKER_DIFFERENCES = {
    "broker.heartbeat.interval.ms": OTHER_DEFAULT,
    "broker.session.timeout.ms": OTHER_DEFAULT,
    "default.replication.factor": OTHER_DEFAULT,
    "group.consumer.assignment.interval.ms": OTHER_DEFAULT,
    "group.consumer.heartbeat.interval.ms": OTHER_DEFAULT,
    "group.consumer.min.heartbeat.interval.ms": OTHER_DEFAULT,
    "group.initial.rebalance.delay.ms": OTHER_DEFAULT,
    "group.share.assignment.interval.ms": OTHER_DEFAULT,
    "group.share.heartbeat.interval.ms": OTHER_DEFAULT,
    "group.share.max.delivery.count.limit": OTHER_DEFAULT,
    "group.share.max.record.lock.duration.ms": OTHER_DEFAULT,
    "group.share.min.heartbeat.interval.ms": OTHER_DEFAULT,
    "group.streams.assignment.interval.ms": OTHER_DEFAULT,
    "group.streams.heartbeat.interval.ms": OTHER_DEFAULT,
    "group.streams.min.heartbeat.interval.ms": OTHER_DEFAULT,
    "listener.security.protocol.map": ONLY_RESTART,
    "listeners": ONLY_RESTART,
    "log.dir": OTHER_DEFAULT,
    "node.id": NO_DEFAULT,
    "offsets.topic.replication.factor": OTHER_DEFAULT,
    "process.roles": NO_DEFAULT,
    "remote.log.index.file.cache.total.size.bytes": OTHER_DEFAULT,
    "share.coordinator.state.topic.replication.factor": OTHER_DEFAULT,
    "transaction.state.log.replication.factor": OTHER_DEFAULT,
}
ALTERED_BROKER_DIFFERENCES = {
    **BROKER_DIFFERENCES,
    "log.retention.hours": "Kafka shows the default in place of the value after any alteration",
}


def entries(configs: Sequence[DescribedConfig]) -> dict[str, list[Any]]:
    """The configs in the format of the recording."""
    return {
        config.name: [
            config.value,
            config.source,
            config.definition.type,
            config.definition.sensitive,
            config.read_only,
            [[synonym.name, synonym.value, synonym.source] for synonym in config.synonyms],
        ]
        for config in configs
    }


def described(config: BrokerConfig) -> dict[str, dict[str, list[Any]]]:
    config = with_default_min_isr(config, 1)
    return {
        "plain topic": entries(describe_topic(config, {})),
        "typed topic": entries(describe_topic(config, validate_topic_configs(GIVEN["topic"]))),
        "plain group": entries(describe_group(config, {})),
        "typed group": entries(describe_group(config, GIVEN["group"])),
        "broker": entries(describe_broker(config)),
        "all brokers": entries(describe_cluster_default(config)),
    }


def differing(ours: Mapping[str, list[Any]], kafkas: Mapping[str, list[Any]]) -> set[str]:
    """The names of settings that both have, with different entries."""
    return {name for name, entry in ours.items() if name in kafkas and entry != kafkas[name]}


@pytest.fixture(scope="module")
def started() -> BrokerConfig:
    return BrokerConfig.from_properties(GIVEN["properties"])


def test_static_settings_are_described_like_kafka(started: BrokerConfig) -> None:
    ours, kafkas = described(started), RECORDING["static"]

    for resource in ("plain topic", "typed topic"):
        assert ours[resource].keys() == kafkas[resource].keys()
        assert not differing(ours[resource], kafkas[resource])
    for resource in ("plain group", "typed group"):
        assert ours[resource].keys() >= kafkas[resource].keys()
        assert differing(ours[resource], kafkas[resource]) == set(GROUP_DIFFERENCES)
    assert differing(ours["broker"], kafkas["broker"]) == set(BROKER_DIFFERENCES)
    assert ours["all brokers"] == kafkas["all brokers"]


def test_dynamic_settings_are_described_like_kafka(started: BrokerConfig) -> None:
    altered = started.with_dynamic(default=GIVEN["all brokers"], broker=GIVEN["one broker"])

    ours = described(altered)

    kafkas = {resource: RECORDING["static"][resource] | RECORDING["altered"][resource] for resource in ours}
    for resource in ("plain topic", "typed topic"):
        assert not differing(ours[resource], kafkas[resource])
    assert differing(ours["broker"], kafkas["broker"]) == set(ALTERED_BROKER_DIFFERENCES)
    assert ours["all brokers"] == kafkas["all brokers"]


def test_describe_returns_all_of_kafkas_dynamic_settings(started: BrokerConfig) -> None:
    """Kafka's read-only settings may be missing."""
    ours = entries(describe_broker(started))
    missing = {name: entry for name, entry in RECORDING["static"]["broker"].items() if name not in ours}
    assert all(read_only for _, _, _, _, read_only, _ in missing.values())


@pytest.mark.parametrize("name", [name for name, entry in RECORDING["static"]["broker"].items() if not entry[4]])
def test_kafkas_dynamic_settings_can_be_altered(started: BrokerConfig, name: str) -> None:
    changes = {name: RECORDING["static"]["broker"][name][0] or ""}
    if name in BROKER_DEFINITIONS and BROKER_DIFFERENCES.get(name) == ONLY_RESTART:
        with pytest.raises(KafkaError, match="cannot be changed at run time"):
            check_broker_changes(started, {}, changes)
    else:
        if name in ("log.flush.interval.ms", "log.retention.ms", "log.roll.jitter.ms", "log.roll.ms"):
            changes = {name: "5"}
        assert check_broker_changes(started, {}, changes) == changes


def test_reference_explains_every_default_that_differs() -> None:
    assert {name for name, reason in BROKER_DIFFERENCES.items() if reason == OTHER_DEFAULT} <= set(DIFFERENCES)
