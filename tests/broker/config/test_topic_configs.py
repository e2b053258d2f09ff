"""Tests of topic settings and their effective values."""

from __future__ import annotations

import pytest

from millstream.broker.config import (
    TOPIC_DEFINITIONS,
    BrokerConfig,
    effective_topic_configs,
    validate_topic_configs,
)
from millstream.broker.config.definition import render
from millstream.broker.config.describe import with_default_min_isr
from millstream.protocol.errors import ErrorCode, KafkaError

# From Kafka's LogConfig, trunk of August 2026.
KAFKAS_DEFAULTS = {
    "cleanup.policy": "delete",
    "compression.gzip.level": "-1",
    "compression.lz4.level": "9",
    "compression.type": "producer",
    "compression.zstd.level": "3",
    "delete.retention.ms": "86400000",
    "errors.deadletterqueue.group.enable": "false",
    "file.delete.delay.ms": "60000",
    "flush.messages": "9223372036854775807",
    "flush.ms": "9223372036854775807",
    "follower.replication.throttled.replicas": "",
    "index.interval.bytes": "4096",
    "leader.replication.throttled.replicas": "",
    "local.retention.bytes": "-2",
    "local.retention.ms": "-2",
    "max.compaction.lag.ms": "9223372036854775807",
    "max.decompressed.message.bytes": "2147483639",
    "max.message.bytes": "1048588",
    "message.timestamp.after.max.ms": "3600000",
    "message.timestamp.before.max.ms": "9223372036854775807",
    "message.timestamp.type": "CreateTime",
    "min.cleanable.dirty.ratio": "0.5",
    "min.compaction.lag.ms": "0",
    "min.insync.replicas": "1",
    "preallocate": "false",
    "remote.copy.lag.bytes": "-1",
    "remote.copy.lag.ms": "0",
    "remote.log.copy.disable": "false",
    "remote.log.delete.on.disable": "false",
    "remote.storage.enable": "false",
    "retention.bytes": "-1",
    "retention.ms": "604800000",
    "segment.bytes": "1073741824",
    "segment.index.bytes": "10485760",
    "segment.jitter.ms": "0",
    "segment.ms": "604800000",
    "unclean.leader.election.enable": "false",
}


def test_topic_has_kafkas_defaults_when_nothing_is_set() -> None:
    effective = effective_topic_configs(with_default_min_isr(BrokerConfig.from_properties({}), 1), {})
    assert {name: render(value) for name, value in effective.items()} == KAFKAS_DEFAULTS


def test_topic_setting_overrides_the_brokers() -> None:
    broker = BrokerConfig.from_properties({"log.retention.hours": "1", "log.segment.bytes": "2000000"})

    assert effective_topic_configs(broker, {})["retention.ms"] == 3600000
    effective = effective_topic_configs(broker, {"retention.ms": "-1"})
    assert (effective["retention.ms"], effective["segment.bytes"]) == (-1, 2000000)


def test_internal_segment_bytes_allows_small_segments() -> None:
    configs = validate_topic_configs({"internal.segment.bytes": "100"})

    effective = effective_topic_configs(BrokerConfig.from_properties({}), configs)

    assert effective["segment.bytes"] == 100
    assert "internal.segment.bytes" not in TOPIC_DEFINITIONS


def test_validation_trims_values() -> None:
    given = {"retention.ms": " 5 ", "cleanup.policy": "compact,delete", "compression.type": "zstd"}
    assert validate_topic_configs(given) == {
        "retention.ms": "5",
        "cleanup.policy": "compact,delete",
        "compression.type": "zstd",
    }


def test_cleanup_policy_may_be_empty() -> None:
    assert validate_topic_configs({"cleanup.policy": ""}) == {"cleanup.policy": ""}


def test_settings_removed_in_kafka_4_are_accepted_and_ignored() -> None:
    old = {"message.format.version": "2.8", "message.downconversion.enable": "false", "retention.ms": "1"}
    assert validate_topic_configs(old) == {"retention.ms": "1"}


@pytest.mark.parametrize(
    ("name", "value", "sentence"),
    [
        ("retention.mss", "1", "did you mean retention.ms?"),
        ("retention.ms", "-2", "a whole number of ms, at least -1"),
        ("retention.ms", None, "has no value"),
        ("segment.bytes", "1000", "at least 1048576"),
        ("min.insync.replicas", "0", "at least 1"),
        ("compression.type", "none", "must be one of uncompressed"),
        ("compression.lz4.level", "18", "from 1 to 17"),
        ("message.timestamp.type", "Now", "must be one of CreateTime, LogAppendTime"),
        ("unclean.leader.election.enable", "maybe", "true or false"),
        ("remote.storage.enable", "true", "this cluster has no tiered storage"),
        ("leader.replication.throttled.replicas", "0", "must be * for all replicas, or a list of partition:broker"),
        ("follower.replication.throttled.replicas", "0:1;1:2", "must be * for all replicas, or a list of"),
        ("leader.replication.throttled.replicas", "*,0:1", "must be * for all replicas, or a list of"),
        ("preallocate", "true", "no support for preallocated segments"),
        ("num.partitions", "3", "is not a topic setting"),
    ],
)
def test_validation_fails_when_a_setting_is_invalid(name: str, value: str | None, sentence: str) -> None:
    with pytest.raises(KafkaError) as refusal:
        validate_topic_configs({name: value})
    assert refusal.value.code is ErrorCode.INVALID_CONFIG
    assert name in refusal.value.message
    assert sentence in refusal.value.message


def test_validation_fails_when_min_compaction_lag_exceeds_the_max() -> None:
    with pytest.raises(KafkaError, match="is greater than"):
        validate_topic_configs({"min.compaction.lag.ms": "5", "max.compaction.lag.ms": "4"})
