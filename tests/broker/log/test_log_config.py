"""Log configs: sharing between topics, and changes of topic and broker settings."""

from __future__ import annotations

from millstream.broker.config import BrokerConfig, load_config
from millstream.broker.log import LogConfig, LogConfigs


class Cluster:
    """The configs in a cluster's metadata."""

    def __init__(self) -> None:
        self.config = broker_config()
        self.overrides: dict[str, dict[str, str]] = {}
        self.log_configs = LogConfigs(
            config=lambda: self.config, overrides_of=lambda topic: self.overrides.get(topic, {})
        )


def broker_config(*settings: str) -> BrokerConfig:
    return load_config(config_file=None, environ={}, settings=settings)


def test_defaults_are_those_of_a_topic_without_settings() -> None:
    assert LogConfig() == Cluster().log_configs.of("orders")


def test_default_settings_allow_the_fast_path() -> None:
    assert LogConfig().plain_batch_bytes_max > 0, "does a new field of LogConfig lack `fast_path=`?"


def test_topics_share_a_config_when_their_settings_are_equal() -> None:
    """One config object for each of 10,000 partitions made the startup a third longer."""
    cluster = Cluster()
    cluster.overrides = {"a": {"retention.ms": "5"}, "b": {"retention.ms": "5"}}

    assert cluster.log_configs.of("a") is cluster.log_configs.of("b")
    assert cluster.log_configs.of("a").retention_ms == 5


def test_topic_settings_do_not_affect_other_topics() -> None:
    cluster = Cluster()
    cluster.overrides = {"short": {"retention.ms": "5"}}

    kept = [cluster.log_configs.of(topic).retention_ms for topic in ("long", "short", "long")]

    assert kept == [604_800_000, 5, 604_800_000]


def test_config_changes_when_a_topic_setting_changes() -> None:
    cluster = Cluster()
    before = cluster.log_configs.of("orders")

    cluster.overrides = {"orders": {"retention.ms": "5"}}

    assert before.retention_ms == 604_800_000
    assert cluster.log_configs.of("orders").retention_ms == 5


def test_config_changes_when_a_broker_setting_changes() -> None:
    cluster = Cluster()
    cluster.log_configs.of("orders")

    cluster.config = broker_config("log.retention.ms=7")

    assert cluster.log_configs.of("orders").retention_ms == 7
