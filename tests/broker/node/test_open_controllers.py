"""A controller listener without authentication is no way around the authentication of clients."""

import pytest
from support.processes.ports import free_ports
from support.processes.raw_client import RawClient

from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.node.open_controllers import has_open_controller_listener, refuse_open_cluster
from millstream.protocol import ApiKey, ErrorCode
from millstream.protocol.messages.api_versions import ApiVersionsRequest
from millstream.protocol.messages.cluster import DescribeClusterRequest
from millstream.protocol.messages.internal import ForwardRequest

SECURED = {
    "listeners": "SASL_PLAINTEXT://:9092,CONTROLLER://:9093",
    "controller.listener.names": "CONTROLLER",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
}
CLUSTER = SECURED | {"controller.quorum.voters": "1@kafka-1:9093,2@kafka-2:9093"}
BROKER = {"node.id": "3", "process.roles": "broker", "listeners": "SASL_PLAINTEXT://:9092"}
WITH_TLS = {"listener.security.protocol.map": "SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SSL"}


@pytest.mark.parametrize(
    "changes",
    [
        {},
        BROKER,
        BROKER | {"controller.quorum.voters": "", "controller.quorum.bootstrap.servers": "kafka-1:9093"},
        WITH_TLS,
        {"listeners": "SSL://:9092,CONTROLLER://:9093", "ssl.client.auth": "required"},
        {"listeners": "SASL_PLAINTEXT://:9092,PLAINTEXT://127.0.0.1:9094,CONTROLLER://:9093"},
    ],
)
def test_cluster_is_refused_unless_anonymous_nodes_are_chosen(changes):
    with pytest.raises(ConfigError, match="CONTROLLER has no authentication"):
        refuse_open_cluster(BrokerConfig.from_properties(CLUSTER | changes))
    refuse_open_cluster(BrokerConfig.from_properties(CLUSTER | changes | {"super.users": "User:ANONYMOUS"}))


@pytest.mark.parametrize(
    ("changes", "is_open"),
    [
        ({"controller.quorum.voters": "1@kafka-1:9093"}, True),
        ({"listeners": "SASL_PLAINTEXT://:9092,CONTROLLER://127.0.0.1:9093"}, True),
        ({"authorizer.class.name": "kafka.security.authorizer.AclAuthorizer", "super.users": "User:a"}, True),
        (BROKER | {"controller.quorum.voters": "1@localhost:9093"}, False),
        ({"listeners": "SASL_PLAINTEXT://:9092,PLAINTEXT://:9094,CONTROLLER://:9093"}, False),
        ({"listeners": "SSL://:9092,CONTROLLER://:9093"}, False),
        ({"listeners": "CONTROLLER://:9093", "process.roles": "controller"}, False),
        (WITH_TLS | {"ssl.client.auth": "required"}, False),
    ],
)
def test_node_starts_when_it_needs_no_strangers_or_its_clients_are_strangers_too(changes, is_open):
    config = BrokerConfig.from_properties(CLUSTER | changes)
    refuse_open_cluster(config)
    assert has_open_controller_listener(config) == is_open


@pytest.mark.slow
@pytest.mark.own_network
@pytest.mark.parametrize("super_users", ["", "User:ANONYMOUS"])
def test_listener_serves_no_admin_client_and_only_chosen_nodes(start_broker, super_users):
    port, controller_port = free_ports(2)
    listeners = f"SASL_PLAINTEXT://127.0.0.1:{port},CONTROLLER://:{controller_port}"
    start_broker(SECURED | {"listeners": listeners, "super.users": super_users})

    with RawClient(f"127.0.0.1:{controller_port}") as client:
        served = {api.api_key for api in client.call(ApiVersionsRequest(), version=0).api_keys}
        described = client.call(DescribeClusterRequest(endpoint_type=2), version=1)
        forwarded = client.call(ForwardRequest(api_key=ApiKey.CREATE_ACLS), version=0)

    assert served.isdisjoint({ApiKey.ALTER_USER_SCRAM_CREDENTIALS, ApiKey.CREATE_ACLS, ApiKey.DELETE_TOPICS})
    assert described.error_message.endswith("use --bootstrap-server")
    assert (forwarded.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED) == (not super_users)
