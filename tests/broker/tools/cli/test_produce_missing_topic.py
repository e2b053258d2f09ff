"""`millstream produce` to a topic that does not exist."""

import pytest
from support.thread_node import ThreadNode

from millstream.broker.client.acls import create_acls
from millstream.broker.client.auto_creation import stays_missing
from millstream.broker.security import Acl, AclEffect, Operation, PatternType, Resource
from millstream.broker.tools.cli.app import run

SETTINGS = {
    "auto.create.topics.enable": "false",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}


@pytest.fixture
def node(tmp_path):
    with ThreadNode(tmp_path, SETTINGS) as started:
        started.create("orders")
        yield started


@pytest.fixture
def command(node, tmp_path):
    (tmp_path / "lines").write_text("one\n")
    return ["produce", "oders", "-f", str(tmp_path / "lines"), "-b", node.bootstrap]


@pytest.mark.exhaustive
def test_produce_suggests_the_nearest_name_after_its_timeout(command, capfd):
    assert run([*command, "--timeout", "8"]) == 1
    assert "has not created it: see `millstream topics create`. Did you mean orders?" in capfd.readouterr().err


def test_missing_topic_may_still_be_created_unless_a_broker_says_otherwise(node):
    assert stays_missing(node.client, "oders", node.client.brokers, wait_s=0)
    assert not stays_missing(node.client, "orders", node.client.brokers, wait_s=0)

    place = Resource.CLUSTER, PatternType.LITERAL, "kafka-cluster"
    create_acls(node.client, [Acl(*place, "User:*", "*", Operation.DESCRIBE_CONFIGS, AclEffect.DENY)])
    assert not stays_missing(node.client, "oders", node.client.brokers, wait_s=0)
