"""A broker that expects others through ZooKeeper says that it is alone."""

import pytest

from millstream.broker.config import load_config

SINGLE = {"KAFKA_ZOOKEEPER_CONNECT": "zoo:2181", "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092"}


def is_warned(environ):
    return any("is alone" in warning for warning in load_config(environ=environ).warnings)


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
        ({"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://k1:9092"}, True),
        ({"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://k1:9092", "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1"}, False),
    ],
)
def test_broker_warns_only_when_its_settings_suggest_other_brokers(changes, expects_others):
    assert is_warned(SINGLE | changes) == expects_others


@pytest.mark.parametrize(("prefix", "first_id"), [("KAFKA_", 1), ("KAFKA_CFG_", 0), ("KAFKA_", 101)])
def test_printed_variables_give_all_brokers_the_same_voters(prefix, first_id):
    hosts = dict(enumerate(["kafka-1", "kafka-2", "kafka-3"], first_id))
    for node_id, host in hosts.items():
        environ = {
            f"{prefix}BROKER_ID": str(node_id),
            f"{prefix}ZOOKEEPER_CONNECT": "zoo:2181",
            f"{prefix}LISTENERS": f"PLAINTEXT://{host}:9092",
            f"{prefix}AUTHORIZER_CLASS_NAME": "kafka.security.authorizer.AclAuthorizer",
        }

        environ |= dict(line.strip().split("=") for line in load_config(environ=environ).warnings if line[0] == " ")

        voters = load_config(environ=environ).controller_quorum_voters
        assert {voter.node_id: voter.address.host for voter in voters} == hosts
        assert not is_warned(environ)
