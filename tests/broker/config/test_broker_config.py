"""Tests of parsing and validating broker settings."""

from __future__ import annotations

import dataclasses
import typing

import pytest

from millstream.broker.config import BROKER_DEFINITIONS, BrokerConfig, ConfigError, UpdateMode, parse_super_users
from millstream.broker.config.definition import LONG_MAX
from millstream.protocol.config_numbers import ConfigType


def config(**settings: str) -> BrokerConfig:
    return BrokerConfig.from_properties({key.replace("_", "."): value for key, value in settings.items()})


def test_config_has_default_values_when_nothing_is_set() -> None:
    assert config().num_partitions == 1
    assert config().auto_create_topics_enable is True
    assert config().log_cleanup_policy == ("delete",)
    assert config().log_cleaner_min_cleanable_ratio == 0.5
    assert config().broker_rack is None
    assert config().data_directory == "data"
    assert config().warnings == ()


def test_definition_types_match_the_attribute_annotations() -> None:
    hints = typing.get_type_hints(BrokerConfig)
    kinds = {
        ConfigType.BOOLEAN: bool,
        ConfigType.SHORT: int,
        ConfigType.INT: int,
        ConfigType.LONG: int,
        ConfigType.DOUBLE: float,
        ConfigType.STRING: str,
        ConfigType.PASSWORD: str,
        ConfigType.LIST: tuple,
    }
    for definition in BROKER_DEFINITIONS.values():
        hint = hints[definition.attribute]
        accepted = typing.get_args(hint) if type(None) in typing.get_args(hint) else (hint,)
        wanted = kinds[definition.type]
        assert any((typing.get_origin(one) or one) is wanted for one in accepted), definition.name


def test_config_has_one_attribute_per_setting() -> None:
    others = {
        "layers",
        "warnings",
        "controller_listeners",
        "advertised_controller_listeners",
        "security_protocols",
    }
    attributes = {field.name for field in dataclasses.fields(BrokerConfig)} - others
    assert attributes == {definition.attribute for definition in BROKER_DEFINITIONS.values()}


def test_defaults_are_valid_values() -> None:
    for definition in BROKER_DEFINITIONS.values():
        if definition.default is not None:
            definition.parse(definition.default)


@pytest.mark.parametrize(
    ("settings", "milliseconds"),
    [
        ({}, 168 * 3_600_000),
        ({"log.retention.hours": "2"}, 7_200_000),
        ({"log.retention.hours": "2", "log.retention.minutes": "3"}, 180_000),
        ({"log.retention.hours": "2", "log.retention.minutes": "3", "log.retention.ms": "4"}, 4),
        ({"log.retention.hours": "-1"}, -1),
    ],
)
def test_retention_uses_the_smallest_unit_that_is_set(settings: dict[str, str], milliseconds: int) -> None:
    assert BrokerConfig.from_properties(settings).log_retention_ms == milliseconds


def test_roll_and_flush_times_are_derived_from_other_settings_when_not_set() -> None:
    assert config(log_roll_hours="1").log_roll_ms == 3_600_000
    assert config(log_roll_jitter_hours="2").log_roll_jitter_ms == 7_200_000
    assert config().log_flush_interval_ms == LONG_MAX
    assert config(log_flush_scheduler_interval_ms="9").log_flush_interval_ms == 9


def test_node_id_is_taken_from_broker_id_when_not_set() -> None:
    assert config(broker_id="7").node_id == 7
    assert config(node_id="7", broker_id="7").node_id == 7
    assert config(node_id="7", broker_id="-1").node_id == 7
    with pytest.raises(ConfigError, match=r"broker\.id=8 differ"):
        config(node_id="7", broker_id="8")


@pytest.mark.parametrize(
    ("key", "value", "sentence"),
    [
        ("num.partitions", "0", "num.partitions=0 is not valid: it must be a whole number of partitions, at least 1"),
        ("num.partitions", "many", "must be a whole number"),
        ("num.partitions", "1_000", "must be a whole number"),
        ("num.partitions", "2147483648", "must be a whole number"),
        ("log.cleaner.min.cleanable.ratio", "1.5", "from 0 to 1"),
        ("log.cleaner.min.cleanable.ratio", "nan", "from 0 to 1"),
        ("auto.create.topics.enable", "yes", "must be true or false"),
        ("compression.type", "brotli", "must be one of uncompressed, zstd, lz4, snappy, gzip, producer"),
        ("log.cleanup.policy", "delete,squeeze", "must be a list of delete, compact"),
        ("log.cleanup.policy", "delete,delete", "contains the same value twice"),
        ("log.segment.bytes", "1024", "whole number of bytes, at least 1048576"),
        ("flush", "sometimes", "must be one of commit, interval, os"),
        ("log.preallocate", "true", "no support for preallocated segments"),
        ("log.dirs", "one,two", "Only one is supported so far"),
        ("log.dirs", " , ", "must name one data directory"),
        ("log.dirs", '"/data"', "without quotation marks"),
        ("log.dirs", "~/data", "without quotation marks, ~"),
        ("process.roles", "broker,observer", "must be a list of broker, controller"),
        ("process.roles", "broker", "needs controller.quorum.voters"),
        ("controller.quorum.voters", "1@localhost", "must be id@host:port"),
        ("controller.quorum.voters", "1@one..example:9093", "is not a host name"),
        ("controller.quorum.voters", "2@localhost:9093", "does not contain this controller, node 1"),
        ("controller.quorum.voters", "1@a:9093,2@b:9093", "has no controller listener"),
        ("controller.quorum.bootstrap.servers", "localhost", "must be host:port"),
        ("broker.session.timeout.ms", "400", "at least twice broker.heartbeat.interval.ms"),
    ],
)
def test_config_error_names_the_valid_values_when_a_value_is_invalid(key: str, value: str, sentence: str) -> None:
    with pytest.raises(ConfigError) as refusal:
        BrokerConfig.from_properties({key: value})
    assert refusal.value.key == key
    assert key in str(refusal.value)
    assert sentence in str(refusal.value)


def test_config_is_refused_when_settings_contradict_each_other() -> None:
    with pytest.raises(ConfigError, match=r"group\.min\.session\.timeout\.ms is greater"):
        config(group_min_session_timeout_ms="10", group_max_session_timeout_ms="5")
    with pytest.raises(ConfigError, match=r"min\.compaction\.lag\.ms is greater"):
        config(log_cleaner_min_compaction_lag_ms="10", log_cleaner_max_compaction_lag_ms="5")
    with pytest.raises(ConfigError, match="flush=interval needs"):
        config(flush="interval")
    assert config(flush="interval", log_flush_interval_ms="100").log_flush_interval_ms == 100


def test_config_error_suggests_a_similar_name_when_a_setting_is_unknown() -> None:
    with pytest.raises(ConfigError, match=r"num\.partition is not a broker setting; did you mean num\.partitions\?"):
        config(num_partition="8")
    with pytest.raises(ConfigError, match=r"is not a broker setting$"):
        config(qqqqqqqq="8")


def test_dynamic_settings_override_static_ones() -> None:
    static = config(log_retention_hours="1", message_max_bytes="1000")

    altered = static.with_dynamic(default={"log.retention.ms": "5", "message.max.bytes": "7"}, broker={})
    assert (altered.log_retention_ms, altered.message_max_bytes) == (5, 7)

    own = altered.with_dynamic(default={"log.retention.ms": "5"}, broker={"log.retention.ms": "6"})
    assert (own.log_retention_ms, own.message_max_bytes) == (6, 1000)

    assert own.with_dynamic(default={}, broker={}).log_retention_ms == 3_600_000


def test_settings_have_kafkas_update_mode() -> None:
    assert BROKER_DEFINITIONS["log.retention.ms"].update is UpdateMode.CLUSTER_WIDE
    assert BROKER_DEFINITIONS["log.retention.hours"].update is UpdateMode.READ_ONLY
    assert BROKER_DEFINITIONS["num.partitions"].update is UpdateMode.READ_ONLY
    assert BROKER_DEFINITIONS["listeners"].update is UpdateMode.READ_ONLY


def test_unknown_authorizer_is_refused_with_the_name_of_the_one_that_exists() -> None:
    with pytest.raises(ConfigError, match="StandardAuthorizer") as refusal:
        BrokerConfig.from_properties({"authorizer.class.name": "org.example.AclAuthorizer"})
    assert refusal.value.key == "authorizer.class.name"


@pytest.mark.parametrize("name", ["kafka.security.authorizer.AclAuthorizer", "kafka.security.auth.SimpleAclAuthorizer"])
def test_older_name_of_the_authorizer_means_the_standard_one(name: str) -> None:
    config = BrokerConfig.from_properties({"authorizer.class.name": name})
    assert config.authorizer_class_name == "org.apache.kafka.metadata.authorizer.StandardAuthorizer"


def test_super_users_are_separated_by_semicolons_and_need_a_type() -> None:
    configured = BrokerConfig.from_properties({"super.users": "User:admin; User:CN=node1,O=example;"})
    assert parse_super_users(configured.super_users) == {"User:admin", "User:CN=node1,O=example"}
    with pytest.raises(ConfigError, match="User:admin"):
        BrokerConfig.from_properties({"super.users": "admin"})


def test_authorizer_of_a_cluster_needs_the_nodes_as_super_users() -> None:
    cluster = {
        "controller.quorum.bootstrap.servers": "127.0.0.1:9093",
        "process.roles": "broker",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    }
    with pytest.raises(ConfigError, match="refuse each other"):
        BrokerConfig.from_properties(cluster)
    BrokerConfig.from_properties({**cluster, "super.users": "User:node"})
