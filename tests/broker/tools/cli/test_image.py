"""What the Docker image does with the environment variables of other images."""

import re

import pytest
import yaml
from style.source_files import ROOT

from millstream.broker.cluster import read_first_users
from millstream.broker.config import ConfigError, load_config
from millstream.broker.tools.cli.image.defaults import plan_start
from millstream.broker.tools.cli.serve import console_text, registry_text
from millstream.protocol.config_numbers import ConfigSource
from millstream.wal import OsFilesystem

OPEN_CONSOLE = ["admin.host=0.0.0.0", "admin.console.remote.enable=true"]
AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
# As in the compose files of Bitnami's README.
BITNAMI = {
    "KAFKA_CFG_PROCESS_ROLES": "controller,broker",
    "KAFKA_CFG_NODE_ID": "0",
    "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS": "0@localhost:9093",
    "KAFKA_CFG_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CFG_INTER_BROKER_LISTENER_NAME": "CLIENT",
    "KAFKA_CFG_LISTENERS": "CLIENT://:9092,CONTROLLER://:9093",
    "KAFKA_CFG_ADVERTISED_LISTENERS": "CLIENT://localhost:9092",
    "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
    "KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL": "PLAIN",
    "KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL": "PLAIN",
    "KAFKA_CLIENT_USERS": "alice,bob",
    "KAFKA_CLIENT_PASSWORDS": 'a"\\,b',
    "KAFKA_CONTROLLER_USER": "nodes",
    "KAFKA_CONTROLLER_PASSWORD": "n",
}


def config_of(environ, tmp_path):
    (tmp_path / "proc/sys/net/core").mkdir(parents=True, exist_ok=True)  # as in a network namespace
    return plan_start(environ=environ, root=tmp_path).prepare()


def settings_of(environ, tmp_path):
    return config_of(environ, tmp_path).layers[ConfigSource.STATIC_BROKER]


def test_bitnamis_users_can_log_in_with_every_mechanism(tmp_path):
    config = config_of(BITNAMI, tmp_path)
    modules = config.security_of("CLIENT").login_modules
    assert modules["PLAIN"].users == {"alice": 'a"\\', "bob": "b"}
    records = read_first_users(OsFilesystem(), str(tmp_path / "data"))
    assert {record.name for record in records} == {"alice", "bob", "nodes"}
    assert config.security_of_controllers().login_modules["PLAIN"].login == ("nodes", "n")


def test_bitnamis_users_stay_as_they_are_when_the_cluster_exists(tmp_path):
    (tmp_path / "data" / "metadata").mkdir(parents=True)
    config_of(BITNAMI, tmp_path)
    assert not read_first_users(OsFilesystem(), str(tmp_path / "data"))


def test_only_the_jaas_file_that_bitnami_generates_may_be_missing(tmp_path):
    option = "-Djava.security.auth.login.config={}/kafka_jaas.conf"
    config = config_of({**BITNAMI, "KAFKA_OPTS": option.format("/opt/bitnami/kafka/config")}, tmp_path)
    assert set(config.security_of("CLIENT").login_modules["PLAIN"].users) == {"alice", "bob"}
    with pytest.raises(ConfigError, match="cannot be read"):
        config_of({**BITNAMI, "KAFKA_OPTS": option.format(tmp_path)}, tmp_path)


def test_bitnamis_passwords_can_be_in_a_file(tmp_path):
    (tmp_path / "secret").write_text("x,y\n")
    environ = {**BITNAMI, "KAFKA_CLIENT_PASSWORDS_FILE": str(tmp_path / "secret")}
    modules = config_of(environ, tmp_path).security_of("CLIENT").login_modules
    assert modules["PLAIN"].users == {"alice": "x", "bob": "y"}


def test_start_is_refused_without_showing_passwords_when_one_is_missing(tmp_path):
    with pytest.raises(ConfigError, match=r"KAFKA_CLIENT_USERS has 2 names, but KAFKA_CLIENT_PASSWORDS 1 passwords"):
        config_of({**BITNAMI, "KAFKA_CLIENT_PASSWORDS": "secret"}, tmp_path)


def test_files_and_credentials_of_apaches_image_become_settings(tmp_path):
    (tmp_path / "credentials").write_text("secret\n")
    environ = {
        # A relative name means a file in /etc/kafka/secrets.
        "KAFKA_SSL_KEYSTORE_FILENAME": "broker.jks",
        "KAFKA_SSL_KEYSTORE_CREDENTIALS": str(tmp_path / "credentials"),
        "KAFKA_SSL_KEY_CREDENTIALS": str(tmp_path / "credentials"),
    }
    assert {key: value for key, value in settings_of(environ, tmp_path).items() if "ssl" in key} == {
        "ssl.keystore.location": "/etc/kafka/secrets/broker.jks",
        "ssl.keystore.password": "secret",
        "ssl.key.password": "secret",
    }


def test_jaas_file_of_kafka_opts_has_the_users_of_each_sasl_listener(tmp_path):
    module = "org.apache.kafka.common.security.plain.PlainLoginModule required user_{}='{}';"
    file = tmp_path / "jaas.conf"
    file.write_text(f"KafkaServer {{ {module.format('a', 1)} }};\next.KafkaServer {{ {module.format('b', 2)} }};")
    environ = {
        "KAFKA_LISTENERS": "INT://127.0.0.1:9092,EXT://127.0.0.1:9093",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "INT:SASL_PLAINTEXT,EXT:SASL_PLAINTEXT",
        "KAFKA_INTER_BROKER_LISTENER_NAME": "INT",
        "KAFKA_SASL_ENABLED_MECHANISMS": "PLAIN",
        "KAFKA_OPTS": f"-Xmx1g -Djava.security.auth.login.config={file}",
    }
    settings = settings_of(environ, tmp_path)
    assert settings["listener.name.int.plain.sasl.jaas.config"] == module.format("a", 1)
    assert settings["listener.name.ext.plain.sasl.jaas.config"] == module.format("b", 2)


@pytest.mark.parametrize(
    ("environ", "is_public"),
    [
        ({"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:9092"}, True),
        ({"KAFKA_LISTENERS": "PLAINTEXT://127.0.0.1:9092"}, False),
        ({"KAFKA_LISTENERS": "PLAINTEXT://:9092", "KAFKA_ADMIN_HOST": "127.0.0.1"}, False),
        ({**BITNAMI}, False),
    ],
)
def test_console_is_public_only_if_the_kafka_port_gives_the_same_rights_without_a_login(environ, is_public, tmp_path):
    settings = settings_of(environ, tmp_path)
    assert (settings.get("admin.host") == "0.0.0.0") == is_public


@pytest.mark.parametrize(
    ("settings", "in_container", "text"),
    [
        ([], False, "http://127.0.0.1:9644"),
        (OPEN_CONSOLE, True, "http://127.0.0.1:9644  (if port 9644 is published)"),
        ([], True, "only from inside of this container"),
        ([AUTHORIZER], False, "http://127.0.0.1:9644  (log in as a user of this cluster)"),
        ([AUTHORIZER], True, "only from inside of this container"),
        ([AUTHORIZER, "admin.host=0.0.0.0"], True, "http://127.0.0.1:9644  (if port 9644 is published; log in as a"),
    ],
)
def test_start_prints_a_console_address_that_opens(settings, in_container, text):
    config = load_config(config_file=None, environ={}, settings=settings)
    assert console_text(config, "http://127.0.0.1:9644", in_container=in_container).startswith(text)


@pytest.mark.parametrize(
    ("settings", "in_container", "advice"),
    [
        ([], False, "--set admin.port=9644"),
        ([], True, "KAFKA_ADMIN_PORT=9644"),
        (["admin.port=9644", "admin.host=0.0.0.0"], False, "Set admin.ssl.enable=true or admin.host=127.0.0.1"),
    ],
)
def test_start_without_a_console_says_how_to_get_one(settings, in_container, advice):
    assert advice in console_text(load_config(settings=settings), "", in_container=in_container)


@pytest.mark.parametrize(
    ("host", "note"), [("127.0.0.1", "KAFKA_SCHEMA_REGISTRY_HOST=0.0.0.0"), ("0.0.0.0", "if port 8081 is published")]
)
def test_container_says_what_its_registry_needs_to_be_reached(host, note):
    config = load_config(settings=["schema.registry.enable=true", f"schema.registry.host={host}"])
    assert note in registry_text(config, f"http://{host}:8081", in_container=True)


@pytest.mark.parametrize("name", ["docker/compose.yaml", "docker/compose-cluster.yaml", "examples/setup/compose.yaml"])
def test_compose_file_gives_its_nodes_the_time_to_stop_and_keeps_them_off_the_network(name):
    for service in yaml.safe_load((ROOT / name).read_text())["services"].values():
        assert int(service["stop_grace_period"].removesuffix("s")) >= 30
        assert all(port.startswith("127.0.0.1:") for port in service["ports"])


def test_guide_gives_brokers_the_time_to_stop_and_keeps_them_off_the_network():
    guide = (ROOT / "docs/guides/docker.md").read_text()
    assert {each.rpartition(":")[0].rpartition(":")[0] for each in re.findall(r'(?:-p |\[")(\d[\d.:-]+)', guide)} == {
        "127.0.0.1"
    }
    assert "localhost:" not in guide  # it can be ::1, on which nothing is published
    assert all("--stop-timeout" in line for line in re.findall("docker run .* -p .*", guide))


@pytest.mark.parametrize("name", ["compose.yaml", "compose-cluster.yaml"])
def test_compose_file_publishes_the_ports_that_its_nodes_print(name):
    for service in yaml.safe_load((ROOT / "docker" / name).read_text())["services"].values():
        environment, published = service["environment"], service["ports"]
        console = environment.get("KAFKA_ADMIN_PORT", "9644")
        assert f"127.0.0.1:{console}:{console}" in published
        assert f"{environment['KAFKA_ADVERTISED_LISTENERS'].rpartition('://')[2]}:9092" in published
