"""DescribeQuorum requests: the voters and observers of the metadata log."""

from __future__ import annotations

import base64
from dataclasses import dataclass

from millstream.broker.client.client import Client
from millstream.broker.client.errors import check
from millstream.broker.text.hosts import host_and_port
from millstream.protocol.messages.quorum import (
    DescribeQuorumRequest,
    DescribeQuorumRequestPartitionData,
    DescribeQuorumRequestTopicData,
    DescribeQuorumResponse,
    DescribeQuorumResponsePartitionData,
    ReplicaState,
)

METADATA_TOPIC = "__cluster_metadata"


@dataclass(frozen=True, slots=True)
class Quorum:
    """The state of the controller quorum.

    `listeners` has the controller listener of each voter, as far as the cluster knows it: `NAME://HOST:PORT`."""

    state: DescribeQuorumResponsePartitionData
    listeners: dict[int, str]

    def lag(self, replica: ReplicaState) -> int:
        """How many committed entries the replica lacks."""
        return max(0, self.state.high_watermark - replica.log_end_offset)


def describe_quorum(client: Client) -> Quorum:
    """Request the state of the quorum. Raises KafkaError or TimedOut if no controller answers. Does not retry."""
    partition = DescribeQuorumRequestPartitionData(partition_index=0)
    topic = DescribeQuorumRequestTopicData(topic_name=METADATA_TOPIC, partitions=[partition])
    response = client.any().send(DescribeQuorumRequest(topics=[topic]), DescribeQuorumResponse)
    check(response.error_code, response.error_message, about="cannot describe the metadata quorum")
    (state,) = response.topics[0].partitions
    check(state.error_code, state.error_message, about="cannot describe the metadata quorum")
    listeners = {
        node.node_id: f"{listener.name}://{host_and_port(listener.host, listener.port)}"
        for node in response.nodes
        for listener in node.listeners
    }
    return Quorum(state, listeners)


def find_replica(replicas: list[ReplicaState], node_id: int) -> ReplicaState | None:
    return next((replica for replica in replicas if replica.replica_id == node_id), None)


def directory_id_of(replica: ReplicaState) -> str:
    """As Kafka's tools print it."""
    return base64.urlsafe_b64encode(replica.replica_directory_id).decode().rstrip("=")
