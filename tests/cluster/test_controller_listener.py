"""Admin clients at the listener of a controller (KIP-919), and controllers beside a broker with ACLs."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.cluster_process import ClusterProcess
from support.processes.ports import free_ports
from support.processes.raw_client import RawClient
from support.waiting import pause

from millstream.protocol import ApiKey, ErrorCode
from millstream.protocol.config_numbers import AlterOperation, ResourceType
from millstream.protocol.messages import configs
from millstream.protocol.messages.api_versions import ApiVersionsRequest
from millstream.protocol.messages.cluster import DescribeClusterRequest
from millstream.protocol.messages.quorum import DescribeQuorumRequest

CONTROLLERS = DescribeClusterRequest(endpoint_type=2)
LOGIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


@pytest.fixture(scope="module")
def controllers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[int, str]]:
    """The addresses of three controllers. No broker runs."""
    cluster = ClusterProcess(tmp_path_factory.mktemp("controllers"))
    addresses = {node_id: f"127.0.0.1:{port}" for node_id, port in cluster.controller_ports.items()}
    try:
        for node_id, node in cluster.nodes.items():
            node.settings |= {"process.roles": "controller", "listeners": f"CONTROLLER://{addresses[node_id]}"}
            start_controller(node)
        for address in addresses.values():
            with RawClient(address) as client:
                while client.call(DescribeQuorumRequest(topics=[]), version=0).error_code:
                    pause()  # each request waits for a leader
        yield addresses
    finally:
        cluster.__exit__()


def start_controller(node: BrokerProcess) -> None:
    assert node.begin().stdout.readline(), node.log_text()


def change_of(kind: ResourceType, name: str, key: str, value: str) -> configs.IncrementalAlterConfigsRequest:
    change = configs.AlterableConfig(name=key, config_operation=AlterOperation.SET, value=value)
    resource = configs.AlterConfigsResource(resource_type=kind, resource_name=name, configs=[change])
    return configs.IncrementalAlterConfigsRequest(resources=[resource])


def set_config(client: RawClient, kind: ResourceType, name: str, key: str, value: str) -> ErrorCode:
    return ErrorCode(client.call(change_of(kind, name, key, value), version=1).responses[0].error_code)


def get_config(client: RawClient, kind: ResourceType, name: str, key: str) -> str:
    resource = configs.DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=[key])
    return client.call(configs.DescribeConfigsRequest(resources=[resource]), version=4).results[0].configs[0].value


def test_every_controller_lists_all_controllers_and_the_active_one(controllers: dict[int, str]) -> None:
    described = []
    for address in controllers.values():
        with RawClient(address) as client:
            described.append(client.call(CONTROLLERS, version=2))

    first = described[0]
    assert described == [first] * 3
    assert {each.broker_id: f"{each.host}:{each.port}" for each in first.brokers} == controllers
    assert first.controller_id in controllers
    assert (first.error_code, first.endpoint_type, len(first.cluster_id)) == (ErrorCode.NONE, 2, 22)


def test_settings_and_log_levels_of_each_controller_can_be_changed(controllers: dict[int, str]) -> None:
    for node_id, address in controllers.items():
        with RawClient(address) as client:
            for change in (
                (ResourceType.BROKER, str(node_id), "max.connections", f"100{node_id}"),
                (ResourceType.BROKER_LOGGER, str(node_id), "millstream.broker.controller.brokers", "ERROR"),
            ):
                assert set_config(client, *change) is ErrorCode.NONE
                assert get_config(client, *change[:3]) == change[3]
            assert set_config(client, ResourceType.BROKER, "7", "max.connections", "1") is ErrorCode.INVALID_REQUEST


def test_request_of_an_admin_client_sees_the_change_that_it_has_sent_before(controllers: dict[int, str]) -> None:
    key = "max.connections.per.ip"
    resource = configs.DescribeConfigsResource(resource_type=ResourceType.BROKER, configuration_keys=[key])
    for node_id, address in controllers.items():
        with RawClient(address) as client:
            client.send(change_of(ResourceType.BROKER, "", key, f"100{node_id}"), version=1)
            client.send(configs.DescribeConfigsRequest(resources=[resource]), version=4)
            (_, changed), (_, described) = client.receive(), client.receive()

        assert changed.responses[0].error_code == ErrorCode.NONE
        assert [each.value for each in described.results[0].configs] == [f"100{node_id}"]


def test_controller_does_not_pass_for_a_broker(controllers: dict[int, str]) -> None:
    with RawClient(controllers[1]) as client:
        served = {api.api_key for api in client.call(ApiVersionsRequest(), version=0).api_keys}
        codes = [client.call(DescribeClusterRequest(), version=version).error_code for version in (0, 1)]

    assert served.isdisjoint({ApiKey.METADATA, ApiKey.PRODUCE, ApiKey.FETCH})
    assert codes == [ErrorCode.INVALID_REQUEST, ErrorCode.MISMATCHED_ENDPOINT_TYPE]


@pytest.mark.exhaustive
def test_single_node_without_configured_voters_lists_itself(start_broker: StartBroker) -> None:
    port, controller_port = free_ports(2)
    listeners = f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}"
    start_broker({"listeners": listeners, "controller.listener.names": "CONTROLLER"})

    with RawClient(f"127.0.0.1:{controller_port}") as client:
        described = client.call(CONTROLLERS, version=1)

    assert [(each.broker_id, each.port) for each in described.brokers] == [(described.controller_id, controller_port)]


class SeparateRoles:
    """A controller without an authorizer, and a broker with one. Only User:node is a super user."""

    def __init__(self, directory: Path) -> None:
        port, controller_port = free_ports(2)
        common = {
            "controller.quorum.voters": f"9@127.0.0.1:{controller_port}",
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "CLIENTS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "sasl.enabled.mechanisms": "PLAIN",
        }
        of_controller = {"node.id": "9", "process.roles": "controller"}
        of_broker = {
            "process.roles": "broker",
            "listeners": f"CLIENTS://127.0.0.1:{port}",
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "listener.name.clients.plain.sasl.jaas.config": f"{LOGIN} username=node password=a user_node=a;",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:node",
        }
        self.controller = BrokerProcess(directory / "controller", common | of_controller)
        self.controller.settings["listeners"] = f"CONTROLLER://127.0.0.1:{controller_port}"
        self.broker = BrokerProcess(directory / "broker", common | of_broker, port=port)

    def log_in_at_controllers(self, *, controller: str, broker: str) -> None:
        for node, user in ((self.controller, controller), (self.broker, broker)):
            node.settings |= {
                "listener.security.protocol.map": "CLIENTS:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
                "sasl.mechanism.controller.protocol": "PLAIN",
                "listener.name.controller.plain.sasl.jaas.config": f"{LOGIN} username={user} password=a "
                f"user_one=a user_other=a;",
            }
        self.controller.settings["super.users"] = f"User:{broker}"


@pytest.fixture
def roles(tmp_path: Path) -> Iterator[SeparateRoles]:
    nodes = SeparateRoles(tmp_path)
    yield nodes
    for node in (nodes.broker, nodes.controller):
        if node.is_running:
            node.kill()


@pytest.mark.exhaustive
def test_controllers_need_no_permission_at_a_broker(roles: SeparateRoles) -> None:
    roles.log_in_at_controllers(controller="other", broker="one")
    start_controller(roles.controller)

    roles.broker.start()

    assert "super.users" not in roles.broker.log_text()
