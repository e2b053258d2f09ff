"""In a cluster, a change is logged once: by the node that its client talks to. The nodes here share one log."""

import json
import logging
from contextlib import ExitStack

import pytest
from support.change_log import fields_of
from support.processes.ports import free_ports
from support.thread_node import ThreadNode, controller_and_brokers

from millstream.broker.client.registry import RegistryClient
from millstream.broker.client.topics import delete_topic

SET_UP = """
topics:
  declared: {partitions: 2}
schemas:
  declared-value: number.avsc
"""


@pytest.fixture(scope="module")
def brokers(tmp_path_factory):
    controller, *brokers = controller_and_brokers(tmp_path_factory.mktemp("cluster"))
    for broker, port in zip(brokers, free_ports(2), strict=True):
        broker.settings |= {"schema.registry.enable": "true", "schema.registry.port": str(port)}
    with ExitStack() as running:
        for node in (controller, *brokers):
            running.enter_context(node)
        yield brokers


@pytest.fixture
def changes(caplog):
    caplog.set_level(logging.INFO, "millstream.changes")

    def read(*names):
        lines = [fields_of(record.message) for record in caplog.records if record.name == "millstream.changes"]
        return [tuple(line.get(name) for name in names) for line in lines if line["result"] == "ok"]

    return read


def test_forwarded_changes_are_logged_once_and_the_work_of_nodes_never(brokers, changes):
    broker = brokers[0]
    broker.create("orders", "ab", partitions=2, replication_factor=1)
    broker.commit("orders", broker.begin("orders", "c"))
    broker.client.partitions("automatic", create=True)
    delete_topic(broker.client, "orders")

    assert changes("action", "topic", "user") == [
        ("create-topic", "orders", "User:ANONYMOUS"),
        ("auto-create-topic", "automatic", "User:ANONYMOUS"),
        ("delete-topic", "orders", "User:ANONYMOUS"),
    ]


def test_schema_is_logged_once_whichever_node_leads_the_registry(brokers, changes):
    for index, broker in enumerate(brokers):
        registry = RegistryClient(f"127.0.0.1:{broker.settings['schema.registry.port']}", timeout_s=60, tls=None)
        for _ in range(2):
            registry.ask("POST", f"/subjects/s{index}/versions", {"schema": json.dumps("long")})

    assert changes("path") == [("/subjects/s0/versions",), ("/subjects/s1/versions",)]


def test_changes_of_a_set_up_file_are_logged_as_those_of_the_node(tmp_path, changes):
    (tmp_path / "setup.yaml").write_text(SET_UP)
    (tmp_path / "number.avsc").write_text('"int"')
    registry = {"schema.registry.enable": "true", "schema.registry.port": str(free_ports(1)[0])}

    with ThreadNode(tmp_path, registry | {"setup.file": str(tmp_path / "setup.yaml")}) as node:
        node.set_up()

    assert sorted(changes("action", "user", "client_id")) == [
        ("create-topic", "node", "setup"),
        ("register-schema", "node", "setup"),
    ]
