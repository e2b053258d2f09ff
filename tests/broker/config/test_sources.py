"""Tests of configuration sources and their precedence."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from millstream.broker.config import BROKER_DEFINITIONS, ConfigError, load_config
from millstream.broker.config.startup_sources import key_of_variable, variable_of_key
from millstream.broker.text.files import FILE_BYTES_MAX
from millstream.broker.tools.cli.app import exit_code_of

SASL = ["sasl.enabled.mechanisms=SCRAM-SHA-256"]


@pytest.fixture
def properties(tmp_path: Path) -> str:
    path = tmp_path / "server.properties"
    path.write_text("num.partitions=2\nmessage.max.bytes=2\nfetch.max.bytes=2000\n")
    return str(path)


def test_command_line_overrides_environment_and_environment_overrides_file(properties: str) -> None:
    environ = {"KAFKA_NUM_PARTITIONS": "3", "KAFKA_MESSAGE_MAX_BYTES": "3", "PATH": "/bin"}

    config = load_config(config_file=properties, environ=environ, settings=["num.partitions=4"])

    assert (config.num_partitions, config.message_max_bytes, config.fetch_max_bytes) == (4, 3, 2000)


def test_argument_value_may_contain_an_equals_sign() -> None:
    assert load_config(settings=["broker.rack=a=b"]).broker_rack == "a=b"


@pytest.mark.parametrize("argument", ["num.partitions", "=8", ""])
def test_argument_is_refused_when_it_is_not_key_equals_value(argument: str) -> None:
    with pytest.raises(ConfigError, match="must be key=value"):
        load_config(settings=[argument])


@pytest.mark.parametrize(
    ("variable", "key"),
    [
        ("KAFKA_LOG_RETENTION_MS", "log.retention.ms"),
        ("KAFKA_MY__KEY___WITH_ALL", "my_key-with.all"),
        ("KAFKA_FLUSH", "flush"),
    ],
)
def test_variable_names_map_to_keys_as_in_kafkas_images(variable: str, key: str) -> None:
    assert key_of_variable(variable) == key
    assert variable_of_key(key) == variable


def test_every_setting_has_an_environment_variable() -> None:
    assert all(key_of_variable(variable_of_key(key)) == key for key in BROKER_DEFINITIONS)


def test_bitnami_variable_wins_when_both_prefixes_are_used() -> None:
    environ = {"KAFKA_CFG_NUM_PARTITIONS": "8", "KAFKA_NUM_PARTITIONS": "4", "KAFKA_CFG_BROKER_RACK": "a"}

    config = load_config(environ=environ)

    assert (config.num_partitions, config.broker_rack) == (8, "a")
    assert config.warnings == (
        "KAFKA_CFG_NUM_PARTITIONS and KAFKA_NUM_PARTITIONS have different values: KAFKA_CFG_NUM_PARTITIONS is used",
    )


def test_error_uses_bitnamis_prefix_when_the_variable_has_it() -> None:
    with pytest.raises(ConfigError, match=r"KAFKA_CFG_NUM_PARTITION .*did you mean KAFKA_CFG_NUM_PARTITIONS"):
        load_config(environ={"KAFKA_CFG_NUM_PARTITION": "8"})
    with pytest.raises(ConfigError, match=r"^the environment variable KAFKA_CFG_NUM_PARTITIONS: num\.partitions=x"):
        load_config(environ={"KAFKA_CFG_NUM_PARTITIONS": "x"})


@pytest.mark.parametrize("prefix", ["KAFKA_", "KAFKA_CFG_"])
def test_listeners_are_derived_from_advertised_listeners_when_only_those_are_in_the_environment(prefix: str) -> None:
    environ = {
        f"{prefix}ADVERTISED_LISTENERS": "PLAINTEXT://kafka:29092,PLAINTEXT_HOST://[::1]:9092",
        f"{prefix}LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
        f"{prefix}LISTENERS": "",
    }

    config = load_config(environ=environ)

    assert [str(listener) for listener in config.listeners] == [
        "PLAINTEXT://0.0.0.0:29092",
        "PLAINTEXT_HOST://0.0.0.0:9092",
    ]
    assert config.advertised_endpoints({}) == {"PLAINTEXT": ("kafka", 29092), "PLAINTEXT_HOST": ("::1", 9092)}


def test_listeners_are_not_derived_when_a_file_sets_them(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text("listeners=PLAINTEXT://127.0.0.1:9093\n")
    environ = {"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://proxy:443"}

    config = load_config(config_file=str(file), environ=environ)

    assert [str(listener) for listener in config.listeners] == ["PLAINTEXT://127.0.0.1:9093"]


def test_error_names_the_replacement_when_advertised_host_name_of_kafka_2_is_set() -> None:
    removed_setting = {"KAFKA_ADVERTISED_HOST_NAME": "10.0.0.1"}
    with pytest.raises(ConfigError, match=r"KAFKA_ADVERTISED_HOST_NAME.* set advertised\.listeners="):
        load_config(environ=removed_setting)

    both = load_config(environ=removed_setting | {"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://10.0.0.1:9092"})
    assert both.advertised_endpoints({}) == {"PLAINTEXT": ("10.0.0.1", 9092)}


def test_error_suggests_a_variable_when_one_is_mistyped() -> None:
    with pytest.raises(ConfigError, match=r"KAFKA_NUM_PARTITION .*did you mean KAFKA_NUM_PARTITIONS"):
        load_config(environ={"KAFKA_NUM_PARTITION": "8"})


def test_unrelated_kafka_variables_are_ignored_with_a_warning() -> None:
    others = {
        "KAFKA_BOOTSTRAP_SERVERS": "kafka:9092",
        "KAFKA_HEAP_OPTS": "-Xmx1g",
        "KAFKA_PORT_9092_TCP_ADDR": "10.0.0.1",
        "KAFKA_SERVICE_HOST": "10.0.0.1",
    }

    (warning,) = load_config(environ=others).warnings

    assert all(name in warning for name in others)


def test_error_names_the_file_when_it_cannot_be_read(tmp_path: Path) -> None:
    missing = str(tmp_path / "missing.properties")
    with pytest.raises(ConfigError, match=r"missing\.properties cannot be read: No such file"):
        load_config(config_file=missing)

    log = tmp_path / "server.log"
    with log.open("wb") as file:
        file.truncate(FILE_BYTES_MAX + 1)
    with pytest.raises(ConfigError, match=r"server\.log is larger than 16 MiB"):
        load_config(config_file=str(log))


def test_error_names_the_source_when_a_setting_is_invalid(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text("num.partition=8\n")
    with pytest.raises(
        ConfigError, match=rf"^the configuration file {re.escape(str(file))}: num\.partition is not a broker setting"
    ):
        load_config(config_file=str(file))
    with pytest.raises(ConfigError, match=r"^the environment variable KAFKA_NUM_PARTITIONS: num\.partitions=x is not"):
        load_config(environ={"KAFKA_NUM_PARTITIONS": "x"})
    with pytest.raises(ConfigError, match=r"^num\.partitions=y is not valid"):
        load_config(environ={"KAFKA_NUM_PARTITIONS": "x"}, settings=["num.partitions=y"])


def test_error_has_the_key_when_a_setting_is_invalid() -> None:
    for source in ({"environ": {"KAFKA_NUM_PARTITIONS": "x"}}, {"settings": ["num.partitions=x"]}):
        with pytest.raises(ConfigError) as refusal:
            load_config(**source)
        assert refusal.value.key == "num.partitions"


def test_error_has_no_key_when_it_does_not_concern_one_setting() -> None:
    with pytest.raises(ConfigError) as refusal:
        load_config(settings=["num.partitions"])
    assert refusal.value.key is None


@pytest.mark.parametrize(
    ("variable", "value"),
    [
        ("one\\\\two", "one\\two"),
        ("one\\ntwo", "one\ntwo"),
        ("Z\\u00fcrich", "Zürich"),
        ("one\\\n   two", "onetwo"),
        (r"RULE:(.*@EXAMPLE\.COM)", r"RULE:(.*@EXAMPLE\.COM)"),
    ],
)
def test_environment_has_the_escapes_of_a_properties_file(variable: str, value: str) -> None:
    """Kafka's images write the variables into such a file."""
    assert load_config(environ={"KAFKA_BROKER_RACK": variable}).broker_rack == value


def test_two_values_for_one_setting_cause_a_warning(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text("num.partitions=2\nbroker.rack=a\n\nnum.partitions=3\nbroker.rack=a\n")

    config = load_config(config_file=str(file), settings=["fetch.max.bytes=2000", "fetch.max.bytes=3000"])

    assert (config.num_partitions, config.fetch_max_bytes) == (3, 3000)
    assert config.warnings == (
        f"{file} sets num.partitions in line 1 and in line 4: the last value is used",
        "fetch.max.bytes is set twice on the command line: the last value is used",
    )


def test_port_replaces_that_of_the_only_listener() -> None:
    assert str(load_config(port=9093).listeners[0]) == "PLAINTEXT://127.0.0.1:9093"
    secured = load_config(environ={"KAFKA_LISTENERS": "SASL_SSL://[::1]:9092"}, settings=SASL, port=9093)
    assert str(secured.listeners[0]) == "SASL_SSL://[::1]:9093"
    with pytest.raises(ConfigError, match="several listeners"):
        load_config(settings=["listeners=PLAINTEXT://:9092,CONTROLLER://:9093"], port=9094)


def test_settings_of_confluent_platform_are_ignored_with_one_warning(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text("confluent.license.topic.replication.factor=1\nconfluent.balancer.enable=true\nnum.partitions=2\n")

    config = load_config(config_file=str(file))

    assert config.num_partitions == 2
    assert [each for each in config.warnings if "confluent" in each] == [
        "these settings are for Confluent Platform, and are ignored: confluent.license.topic.replication.factor, "
        "confluent.balancer.enable"
    ]


def test_error_names_all_unknown_settings_with_their_sources(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text("num.partition=8\nconfluent.balancer.enable=true\n")

    with pytest.raises(ConfigError) as refused:
        load_config(config_file=str(file), settings=["qqqqqqqq=1"])

    assert str(refused.value).splitlines() == [
        f"the configuration file {file}: num.partition is not a broker setting; did you mean num.partitions?",
        "qqqqqqqq is not a broker setting",
    ]


def test_settings_of_confluents_rest_api_and_cluster_links_are_ignored() -> None:
    config = load_config(settings=["kafka.rest.enable=false", "password.encoder.secret=hidden"])

    said = " ".join(config.warnings)
    assert "kafka.rest.enable" in said
    assert "password.encoder.secret" in said
    assert "hidden" not in said


def test_command_prints_a_line_for_each_misspelled_variable(capsys: pytest.CaptureFixture[str]) -> None:
    def load() -> None:
        load_config(environ={"KAFKA_NUM_PARTITONS": "3", "KAFKA_LOG_RETENTION_HOUR": "1"})

    assert exit_code_of(load) == 2

    first, second = capsys.readouterr().err.splitlines()
    assert "KAFKA_LOG_RETENTION_HOUR " in first
    assert "KAFKA_NUM_PARTITONS " in second


@pytest.mark.parametrize("key", ["log.dirs", "log.dir"])
def test_directory_is_refused_when_the_unit_of_systemd_would_override_it(tmp_path, key):
    state, link, file = tmp_path / "state", tmp_path / "link", tmp_path / "server.properties"
    link.symlink_to(state)

    def load(configured, argument=link, **environ):
        file.write_text(f"{key}={configured}")
        return load_config(config_file=str(file), environ=environ, settings=[f"log.dirs={argument}"]).data_directory

    with pytest.raises(ConfigError, match=f"{key}=/mnt/disk would be ignored"):
        load("/mnt/disk", STATE_DIRECTORY=str(link))
    assert load(f"{state}/", STATE_DIRECTORY=str(link)) == load("/mnt/disk") == str(link)
    assert load(link, "/mnt/disk", STATE_DIRECTORY=str(link)) == "/mnt/disk"
