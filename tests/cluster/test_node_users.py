"""Users that pretend to be nodes, on a broker without an authorizer."""

from __future__ import annotations

from support.processes.broker_process import StartBroker
from support.processes.ports import free_ports
from support.processes.raw_client import RawClient

from millstream.broker.network.peer_versions import api_versions_request, identity_in
from millstream.broker.security import PlainClient
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchRequest, ReplicaState
from millstream.protocol.messages.share_group_state import (
    ReadShareGroupStateRequest,
    ReadShareGroupStateRequestPartitionData,
    ReadStateData,
)

PASSWORD = "secret"
LOGINS = "org.apache.kafka.common.security.plain.PlainLoginModule required username=node password=secret " + " ".join(
    f"user_{name}={PASSWORD}" for name in ("node", "operator", "alice")
)


def replica_fetch_error(address: str, user: str) -> ErrorCode:
    """The answer to a fetch request of a follower, which has the wrong epoch."""
    with RawClient(address) as client:
        client.log_in(PlainClient(user, PASSWORD))
        request = FetchRequest(replica_state=ReplicaState(replica_id=7, replica_epoch=1))
        return ErrorCode(client.call(request, version=18).error_code)


def test_only_the_user_of_the_nodes_and_super_users_may_act_as_a_node(start_broker: StartBroker) -> None:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    broker = start_broker(
        {
            "listeners": f"SASL_PLAINTEXT://{address}",
            "inter.broker.listener.name": "SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "PLAIN",
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config": f"{LOGINS};",
            "super.users": "User:operator",
        }
    )
    assert replica_fetch_error(address, "alice") is ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    for user in ("node", "operator"):
        assert replica_fetch_error(address, user) is ErrorCode.BROKER_ID_NOT_REGISTERED
    assert "User:alice at 127.0.0.1 is denied CLUSTER_ACTION on CLUSTER 'kafka-cluster' for FETCH" in broker.log_text()


def test_clients_of_another_listener_with_logins_may_not_act_as_a_node(start_broker: StartBroker) -> None:
    """Only nodes read the state of share groups."""
    between_nodes, for_clients = (f"127.0.0.1:{port}" for port in free_ports(2))
    start_broker(
        {
            "listeners": f"NODES://{between_nodes},CLIENTS://{for_clients}",
            "listener.security.protocol.map": "NODES:PLAINTEXT,CLIENTS:SASL_PLAINTEXT",
            "inter.broker.listener.name": "NODES",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.clients.plain.sasl.jaas.config": f"{LOGINS};",
            "super.users": "User:operator",
        }
    )
    for user, is_refused in (("alice", True), ("operator", False)):
        with RawClient(for_clients) as client:
            assert identity_in(client.call(api_versions_request(), version=4))[1] == "", "the cluster id needs a login"
            client.log_in(PlainClient(user, PASSWORD))
            assert identity_in(client.call(api_versions_request(), version=4))[1]
            partition = ReadShareGroupStateRequestPartitionData(partition=0)
            topic = ReadStateData(topic_id=b"t" * 16, partitions=[partition])
            answer = client.call(ReadShareGroupStateRequest(group_id="group", topics=[topic]), version=0)
            code = answer.results[0].partitions[0].error_code
            assert (code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED) is is_refused
