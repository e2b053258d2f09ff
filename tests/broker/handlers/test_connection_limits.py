"""Connection limits that change while the broker runs."""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive
from support.processes.broker_process import StartBroker
from support.processes.ports import free_ports
from support.processes.raw_client import RawClient

from millstream.protocol.config_numbers import AlterOperation, ResourceType
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from millstream.protocol.messages.metadata import MetadataRequest

pytestmark = pytest.mark.slow


def alter(client: RawClient, name: str, value: str) -> None:
    change = AlterableConfig(name=name, config_operation=AlterOperation.SET, value=value)
    resource = AlterConfigsResource(resource_type=ResourceType.BROKER, resource_name="", configs=[change])
    answer = client.call(IncrementalAlterConfigsRequest(resources=[resource]), version=1)
    assert answer.responses[0].error_code == ErrorCode.NONE


def connect_and_request_metadata(bootstrap: str) -> None:
    with RawClient(bootstrap) as client:
        client.call(MetadataRequest(topics=[]), version=9)


@pytest.mark.parametrize(
    "limit", mostly_exhaustive(["max.connections", "max.connections.per.ip", "listener.name.plaintext.max.connections"])
)
def test_connection_limit_applies_immediately_when_it_is_changed(start_broker: StartBroker, limit: str) -> None:
    broker = start_broker()
    with RawClient(broker.bootstrap) as first:
        alter(first, limit, "1")
        with pytest.raises(ConnectionError):
            connect_and_request_metadata(broker.bootstrap)
        alter(first, limit, "2")
        connect_and_request_metadata(broker.bootstrap)


def test_limit_of_one_listener_leaves_the_others_open(start_broker: StartBroker) -> None:
    inside, outside = (f"127.0.0.1:{port}" for port in free_ports(2))
    start_broker(
        {
            "listeners": f"INSIDE://{inside},OUTSIDE://{outside}",
            "listener.security.protocol.map": "INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT",
            "listener.name.outside.max.connections": "1",
        }
    )
    with RawClient(inside), RawClient(outside) as first:
        first.call(MetadataRequest(topics=[]), version=9)
        with pytest.raises(ConnectionError):
            connect_and_request_metadata(outside)
        connect_and_request_metadata(inside)


def test_override_replaces_the_connection_limit_of_an_address(start_broker: StartBroker) -> None:
    broker = start_broker({"max.connections.per.ip.overrides": "localhost:1"})
    with RawClient(broker.bootstrap) as first:
        with pytest.raises(ConnectionError):
            connect_and_request_metadata(broker.bootstrap)
        alter(first, "max.connections.per.ip.overrides", "127.0.0.9:1, [::ffff:127.0.0.1]:2")
        connect_and_request_metadata(broker.bootstrap)


def test_connection_limit_counts_all_listeners_and_leaves_some_for_other_nodes(start_broker: StartBroker) -> None:
    """Otherwise clients that never log in could use up the file descriptors, and the node would stop."""
    nodes, one, two = (f"127.0.0.1:{port}" for port in free_ports(3))
    settings = {
        "listeners": f"NODES://{nodes},ONE://{one},TWO://{two}",
        "listener.security.protocol.map": "NODES:PLAINTEXT,ONE:PLAINTEXT,TWO:PLAINTEXT",
        "inter.broker.listener.name": "NODES",
        "max.connections": "1",
    }
    start_broker(settings)
    with RawClient(one) as first:
        first.call(MetadataRequest(topics=[]), version=9)
        with pytest.raises(ConnectionError):
            connect_and_request_metadata(two)
        connect_and_request_metadata(nodes)
