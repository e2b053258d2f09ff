"""Snapshot of a local cluster's state: nodes, controller, and the leader, ISR and end offset of each partition."""

from __future__ import annotations

from dataclasses import dataclass, field

from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import end_offsets
from millstream.broker.tools.cli.cluster.local_cluster import LocalCluster
from millstream.protocol import KafkaError, ProtocolError, TopicPartition
from millstream.protocol.messages.metadata import MetadataResponseTopic

REQUEST_TIMEOUT_S = 1.0


@dataclass(frozen=True, slots=True)
class PartitionState:
    topic: str
    index: int
    leader: int
    leader_epoch: int
    isr: tuple[int, ...]
    replica_count: int
    end_offset: int | None  # None if the leader did not respond

    @property
    def is_fully_replicated(self) -> bool:
        return self.leader >= 0 and len(self.isr) == self.replica_count


@dataclass(frozen=True, slots=True)
class ClusterState:
    """The nodes and partitions of a local cluster at one moment.

    `problem` is the reason if no broker could be queried; then only `nodes` is filled in.

    `internal` are the partitions of topics such as __consumer_offsets, and `partitions` all others."""

    nodes: dict[int, str]
    controller: int = -1
    partitions: list[PartitionState] = field(default_factory=list)
    problem: str = ""
    internal: list[PartitionState] = field(default_factory=list)


def observe(cluster: LocalCluster) -> ClusterState:
    """Query the running nodes. Blocks for up to `REQUEST_TIMEOUT_S` if a node does not respond."""
    nodes = {node_id: cluster.state_of(node_id) for node_id in cluster.node_ids}
    addresses = parse_addresses(cluster.bootstrap)
    running = [
        address for address, node_id in zip(addresses, cluster.node_ids, strict=True) if cluster.is_serving(node_id)
    ]
    if not running:
        return ClusterState(nodes, problem="no node is running")
    security = None
    if cluster.security is not None:
        from millstream.broker.security.client_config import read_client_config

        security = read_client_config(str(cluster.security.client_settings))
    client = Client(Bootstrap(running, REQUEST_TIMEOUT_S, security))
    try:
        metadata = client.metadata(None)
        of_users = [topic for topic in metadata.topics if not topic.is_internal]
        internal = [topic for topic in metadata.topics if topic.is_internal]
        partitions = _partitions(of_users, _end_offsets(client, of_users))
        return ClusterState(nodes, metadata.controller_id, partitions, internal=_partitions(internal, {}))
    except (ClientError, KafkaError, ProtocolError) as error:
        return ClusterState(nodes, problem=f"no broker responds: {error}")
    finally:
        client.close()


def _end_offsets(client: Client, topics: list[MetadataResponseTopic]) -> dict[TopicPartition, int]:
    led = [
        (topic.name or "", partition.partition_index)
        for topic in topics
        for partition in topic.partitions
        if partition.leader_id >= 0
    ]
    try:
        return end_offsets(client, led)
    except (ClientError, KafkaError, ProtocolError):
        return {}  # a leader has just stopped; the next refresh finds the new one


def _partitions(topics: list[MetadataResponseTopic], ends: dict[TopicPartition, int]) -> list[PartitionState]:
    """The state of each partition of these topics, sorted by topic."""
    return [
        PartitionState(
            topic.name or "",
            partition.partition_index,
            partition.leader_id,
            partition.leader_epoch,
            tuple(sorted(partition.isr_nodes)),
            len(partition.replica_nodes),
            ends.get((topic.name or "", partition.partition_index)),
        )
        for topic in sorted(topics, key=lambda topic: topic.name or "")
        for partition in sorted(topic.partitions, key=lambda partition: partition.partition_index)
    ]
