"""Kafka settings that this broker does not have: ignored with a warning, or refused."""

from __future__ import annotations

import pytest

from millstream.broker.config import BROKER_DEFINITIONS, BrokerConfig, ConfigError
from millstream.broker.config.dynamic_broker_config import check_broker_changes
from millstream.broker.config.kafka_compat_settings import is_kafka_only, kafka_only_names
from millstream.protocol import KafkaError

# The server.properties that Kafka ships for a single node, without comments.
KAFKAS_SERVER_PROPERTIES = {
    "process.roles": "broker,controller",
    "node.id": "1",
    "controller.quorum.bootstrap.servers": "localhost:9093",
    "listeners": "PLAINTEXT://:9092,CONTROLLER://:9093",
    "inter.broker.listener.name": "PLAINTEXT",
    "advertised.listeners": "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
    "controller.listener.names": "CONTROLLER",
    "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL",
    "num.network.threads": "3",
    "num.io.threads": "8",
    "socket.send.buffer.bytes": "102400",
    "socket.receive.buffer.bytes": "102400",
    "socket.request.max.bytes": "104857600",
    "log.dirs": "kraft-combined-logs",
    "num.partitions": "1",
    "num.recovery.threads.per.data.dir": "1",
    "offsets.topic.replication.factor": "1",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "log.retention.hours": "168",
    "log.segment.bytes": "1073741824",
    "log.retention.check.interval.ms": "300000",
}


def test_server_properties_shipped_with_kafka_are_accepted() -> None:
    config = BrokerConfig.from_properties(KAFKAS_SERVER_PROPERTIES)

    assert [str(listener) for listener in config.listeners] == ["PLAINTEXT://:9092"]
    assert config.advertised_endpoints({}) == {"PLAINTEXT": ("localhost", 9092)}
    warnings = "\n".join(config.warnings)
    assert "num.io.threads" in warnings
    assert config.share_coordinator_state_topic_min_isr == 1
    assert config.transaction_state_log_replication_factor == 1
    assert [str(listener) for listener in config.controller_listeners] == ["CONTROLLER://:9093"]


def test_ignored_settings_cause_a_single_warning() -> None:
    config = BrokerConfig.from_properties(
        {"num.io.threads": "8", "zookeeper.connect": "zoo:2181", "background.threads": "4"}
    )

    assert config.warnings == (
        "these settings do not apply to Millstream and are ignored: "
        "background.threads, num.io.threads, zookeeper.connect",
    )


def test_dead_letter_queue_of_groups_is_refused_in_the_configuration_of_a_broker() -> None:
    """If it were ignored, groups would give up records without a dead letter."""
    with pytest.raises(ConfigError, match="is not a broker setting"):
        BrokerConfig.from_properties({"errors.deadletterqueue.topic.name": "dlq.jobs"})
    config = BrokerConfig.from_properties({"errors.deadletterqueue.topic.name.prefix": "failed."})
    assert config.errors_deadletterqueue_topic_name_prefix == "failed."


@pytest.mark.parametrize(
    ("key", "value", "feature"),
    [
        ("ssl.engine.factory.class", "com.example.Engine", "custom TLS engines"),
    ],
)
def test_setting_is_refused_when_it_enables_a_missing_feature(key: str, value: str, feature: str) -> None:
    with pytest.raises(ConfigError, match="there is no support for") as refusal:
        BrokerConfig.from_properties({key: value})
    assert refusal.value.key == key
    assert key in str(refusal.value)
    assert feature in str(refusal.value)


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("authorizer.class.name", ""),
        ("ssl.client.auth", "none"),
        ("security.inter.broker.protocol", "PLAINTEXT"),
        ("controller.quorum.voters", "1@localhost:9093"),
        ("remote.log.storage.system.enable", "false"),
        ("remote.log.storage.system.enable", "FALSE"),
        ("log.preallocate", "False"),
        ("security.inter.broker.protocol", "plaintext"),
    ],
)
def test_setting_of_a_missing_feature_is_accepted_when_it_disables_the_feature(key: str, value: str) -> None:
    BrokerConfig.from_properties({key: value})


def test_error_hides_the_value_when_a_secret_is_refused() -> None:
    with pytest.raises(ConfigError) as refusal:
        BrokerConfig.from_properties({"listener.name.plaintext.plain.sasl.jaas.config": "tr0ub4dor"})
    assert "tr0ub4dor" not in str(refusal.value)


def test_kafka_only_settings_do_not_include_settings_of_this_broker() -> None:
    assert not [name for name in BROKER_DEFINITIONS if name in kafka_only_names()]
    assert not [name for name in BROKER_DEFINITIONS if is_kafka_only(name)]


SECURED = {
    "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_SSL",
    "sasl.enabled.mechanisms": "OAUTHBEARER",
    "sasl.oauthbearer.jwks.endpoint.url": "file:///keys.json",
    "sasl.oauthbearer.expected.issuer": "https://id",
}


@pytest.mark.parametrize(
    ("name", "usual"),
    [
        ("sasl.oauthbearer.jwt.validator.class", "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator"),
        ("security.providers", ""),
        ("ssl.provider", "SunJSSE"),
        ("ssl.trustmanager.algorithm", "PKIX"),
    ],
)
def test_custom_protection_is_refused_even_if_another_listener_has_the_usual_one(name: str, usual: str) -> None:
    plain = KAFKAS_SERVER_PROPERTIES | {f"listener.name.controller.{name}": usual}
    secured = plain | SECURED
    BrokerConfig.from_properties(secured | {name: usual})
    for prefix in ("", "listener.name.plaintext.", "listener.name.plaintext.oauthbearer."):
        custom = {prefix + name: "com.example.Strict"}
        with pytest.raises(ConfigError, match=f"is refused.*ignore.unsupported.settings={name}"):
            BrokerConfig.from_properties(secured | custom)
        for accepted in (plain, secured | {"ignore.unsupported.settings": name}):
            assert name in "".join(BrokerConfig.from_properties(accepted | custom).warnings)


@pytest.mark.parametrize(("name", "value"), [("ssl.provider", "Conscrypt"), ("ssl.trustmanager.algorithm", "Spiffe")])
def test_fast_provider_and_unused_trust_manager_are_ignored_with_a_warning(name, value):
    assert name in "".join(BrokerConfig.from_properties({name: value, "listeners": "SSL://127.0.0.1:0"}).warnings)


def test_provider_is_refused_at_run_time_only_when_a_listener_would_use_it():
    change = {"ssl.provider": "OpenSSL-FIPS"}
    for accepted in ({}, SECURED | {"ignore.unsupported.settings": "ssl.provider"}):
        config = BrokerConfig.from_properties(KAFKAS_SERVER_PROPERTIES | accepted)
        assert check_broker_changes(config, {}, change) == change
    with pytest.raises(KafkaError, match="is refused"):
        check_broker_changes(BrokerConfig.from_properties(KAFKAS_SERVER_PROPERTIES | SECURED), {}, change)


def test_limit_with_another_name_lowers_the_defaults_of_the_settings_that_enforce_it() -> None:
    limits = {
        "log.message.timestamp.difference.max.ms": "7200000",
        "log.flush.start.offset.checkpoint.interval.ms": "9",
    }
    config = BrokerConfig.from_properties(limits)
    assert (config.log_message_timestamp_before_max_ms, config.log_message_timestamp_after_max_ms) == (7200000, 3600000)
    assert config.log_flush_offset_checkpoint_interval_ms == 9
    assert "ignored" not in "".join(config.warnings)
