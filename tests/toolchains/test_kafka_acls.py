"""The tool kafka-acls: adding, listing and removing ACLs; and kafka-configs for the log of decisions."""

from __future__ import annotations

import pytest
from support.processes.broker_process import StartBroker
from support.processes.confluent import deliver, producer
from support.toolchains.kafka_tools import KafkaTools

pytestmark = pytest.mark.toolchain


AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}


def test_acls_are_added_listed_and_removed(kafka_tools: KafkaTools, start_broker: StartBroker) -> None:
    broker = start_broker(AUTHORIZER)

    def acls(*arguments: str) -> str:
        return kafka_tools.run("kafka-acls", "--bootstrap-server", broker.bootstrap, *arguments).output

    acls("--add", "--allow-principal", "User:alice", "--producer", "--topic", "orders", "--transactional-id", "tx")
    acls(
        *("--add", "--deny-principal", "User:eve", "--deny-host", "10.0.0.1", "--operation", "Read"),
        *("--topic", "ord", "--resource-pattern-type", "prefixed"),
    )
    found = acls("--list", "--topic", "orders", "--resource-pattern-type", "match")
    assert "(principal=User:alice, host=*, operation=WRITE, permissionType=ALLOW)" in found
    assert "(principal=User:eve, host=10.0.0.1, operation=READ, permissionType=DENY)" in found

    acls("--remove", "--force", "--topic", "orders")
    left = acls("--list")
    assert "name=orders" not in left
    assert "name=ord," in left
    assert "name=tx," in left


def test_allowed_requests_are_logged_on_the_level_debug(kafka_tools: KafkaTools, start_broker: StartBroker) -> None:
    broker = start_broker(AUTHORIZER)
    deliver(producer(broker.bootstrap), "before", [{"value": b"x"}])
    entity = ("--entity-type", "broker-loggers", "--entity-name", "1")
    level = ("--alter", "--add-config", "kafka.authorizer.logger=DEBUG")
    kafka_tools.run("kafka-configs", "--bootstrap-server", broker.bootstrap, *entity, *level)
    deliver(producer(broker.bootstrap), "after", [{"value": b"x"}])
    log = broker.log_text()
    assert "User:ANONYMOUS at 127.0.0.1 is allowed WRITE on TOPIC 'after' for PRODUCE: super user" in log
    assert "TOPIC 'before'" not in log
