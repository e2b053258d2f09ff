"""A broker that expects others through ZooKeeper refuses to start alone."""

import pytest

from millstream.broker.config import ConfigError, load_config

SINGLE = {"KAFKA_ZOOKEEPER_CONNECT": "zoo:2181", "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092"}
ONE_REPLICA = {"KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1"}
ENSEMBLE = {"KAFKA_ZOOKEEPER_CONNECT": "zoo1:2181,zoo2:2181,zoo3:2181/kafka"}


def refusal_of(environ):
    try:
        load_config(environ=environ)
    except ConfigError as error:
        return str(error)
    return ""


@pytest.mark.parametrize(
    ("changes", "expects_others"),
    [
        ({}, False),
        ({"KAFKA_BROKER_ID": "0"}, False),
        ({"KAFKA_BROKER_ID": "1001"}, False),
        ({"KAFKA_BROKER_ID": "2"}, True),
        ({"KAFKA_BROKER_ID": "2", "KAFKA_ZOOKEEPER_CONNECT": ""}, False),
        ({"KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "3"}, True),
        ({"KAFKA_MIN_INSYNC_REPLICAS": "2"}, True),
        ({"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://127.0.0.2:9092"}, False),
        *[({"KAFKA_BROKER_ID": first} | ONE_REPLICA, False) for first in ("0", "1", "1001")],
        *[({"KAFKA_BROKER_ID": other} | ONE_REPLICA, True) for other in ("10", "20", "100", "101", "1002")],
        ({"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://k0:9092"}, True),
        ({"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://k0:9092"} | ONE_REPLICA, False),
        ({"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://k1:9092"}, False),
        ({"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://k2:9092"} | ONE_REPLICA, True),
        (ENSEMBLE, True),
        (ENSEMBLE | {"KAFKA_BROKER_ID": "-1"}, True),
        (ENSEMBLE | {"KAFKA_BROKER_ID": "1"}, False),
        (ENSEMBLE | ONE_REPLICA, False),
    ],
)
def test_broker_is_refused_only_when_its_settings_suggest_other_brokers(changes, expects_others):
    refusal = refusal_of(SINGLE | changes)
    assert "only broker, remove KAFKA_ZOOKEEPER_CONNECT" in refusal if expects_others else not refusal


def test_secured_broker_is_not_advised_to_open_a_listener_without_a_login():
    secured = {"KAFKA_BROKER_ID": "2", "KAFKA_AUTHORIZER_CLASS_NAME": "kafka.security.authorizer.AclAuthorizer"}
    assert refusal_of(SINGLE | secured).endswith("cluster-security.md")


@pytest.mark.parametrize(("prefix", "first_id"), [("KAFKA_", 1), ("KAFKA_CFG_", 0), ("KAFKA_", 101)])
def test_printed_variables_give_all_brokers_the_same_voters(prefix, first_id):
    hosts = dict(enumerate(["kafka-1", "kafka-2", "kafka-3"], first_id))
    for node_id, host in hosts.items():
        environ = {
            f"{prefix}BROKER_ID": str(node_id),
            f"{prefix}ZOOKEEPER_CONNECT": "zoo:2181",
            f"{prefix}DEFAULT_REPLICATION_FACTOR": "3",
            f"{prefix}LISTENERS": f"PLAINTEXT://{host}:9092",
        }

        environ |= dict(line.strip().split("=") for line in refusal_of(environ).splitlines()[1:])

        voters = load_config(environ=environ).controller_quorum_voters
        assert {voter.node_id: voter.address.host for voter in voters} == hosts
