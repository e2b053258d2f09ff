"""Requests that move replicas between nodes, show how far they are, elect leaders, and unregister nodes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, check, check_all
from millstream.protocol import ApiKey, ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.cluster import DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse
from millstream.protocol.messages.controller import UnregisterBrokerRequest, UnregisterBrokerResponse
from millstream.protocol.messages.replicas import (
    THROTTLE_TAG,
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    ElectLeadersRequest,
    ElectLeadersResponse,
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment,
    ReassignablePartition,
    ReassignableTopic,
    TopicPartitions,
)

PREFERRED, UNCLEAN = 0, 1
FENCED_BROKERS_MIN_VERSION = 2

# The size in bytes of each replica, by (node id, topic, partition).
ReplicaSizes = dict[tuple[int, str, int], int]


def running_moves(client: Client) -> dict[TopicPartition, Sequence[int]]:
    """The partitions that are moving, each with the nodes that get new replicas."""
    return {key: one.adding_replicas for key, one in reassignments(client).items()}


def reassignments(client: Client) -> dict[TopicPartition, OngoingPartitionReassignment]:
    """The partitions that are moving."""
    response = client.send_to_any(ListPartitionReassignmentsRequest(topics=None), ListPartitionReassignmentsResponse)
    check(response.error_code, response.error_message, about="cannot list the moves")
    return {
        (topic.name, partition.partition_index): partition
        for topic in response.topics
        for partition in topic.partitions
    }


def controller_ends_throttles(client: Client) -> bool:
    """Whether `reassign` may have a `throttle`. Other clusters would ignore it."""
    request = ListPartitionReassignmentsRequest(topics=[], unknown_tagged_fields=[(THROTTLE_TAG, b"")])
    response = client.send_to_any(request, ListPartitionReassignmentsResponse)
    check(response.error_code, response.error_message, about="cannot list the moves")
    return THROTTLE_TAG in dict(response.unknown_tagged_fields or ())


def reassign(
    client: Client,
    replicas: Mapping[TopicPartition, Sequence[int] | None],
    *,
    throttle: int | None = None,
    keep_number: bool = False,
) -> None:
    """Start moving partitions to new replicas. None cancels a move. Raises the first KafkaError, if there is one.

    `THROTTLE_TAG` explains `throttle`. `keep_number` refuses a move that changes the replication factor."""
    topics: dict[str, ReassignableTopic] = {}
    for (topic, index), wanted in replicas.items():
        partition = ReassignablePartition(partition_index=index, replicas=None if wanted is None else list(wanted))
        topics.setdefault(topic, ReassignableTopic(name=topic)).partitions.append(partition)
    request = AlterPartitionReassignmentsRequest(
        topics=list(topics.values()), allow_replication_factor_change=not keep_number
    )
    if throttle is not None:
        request.unknown_tagged_fields = [(THROTTLE_TAG, min(throttle, 2**63 - 1).to_bytes(8))]
    response = client.send_to_any(request, AlterPartitionReassignmentsResponse)
    check(response.error_code, response.error_message, about="cannot move partitions")
    check_all(
        [
            (each.error_code, each.error_message, f"{result.name}-{each.partition_index}")
            for result in response.responses
            for each in result.partitions
        ]
    )


def replica_sizes(client: Client) -> ReplicaSizes:
    """Bytes of each replica on the available nodes."""
    sizes: ReplicaSizes = {}
    for node_id in client.brokers():
        response = client.retry(partial(_describe_log_dirs, client, node_id))
        check(response.error_code, None, about=f"cannot read the sizes of the partitions on node {node_id}")
        for directory in response.results:
            for topic in directory.topics:
                for partition in topic.partitions:
                    if not partition.is_future_key:
                        sizes[node_id, topic.name, partition.partition_index] = partition.partition_size
    return sizes


def check_directories(client: Client, expected: Mapping[int, set[str]]) -> None:
    """Raise ClientError if a node lacks a log directory that is `expected` of it.

    This is only checked, because replicas cannot be moved between directories."""
    for node_id, directories in sorted(expected.items()):
        response = client.retry(partial(_describe_log_dirs, client, node_id))
        check(response.error_code, None, about=f"cannot read the data directory of node {node_id}")
        present = [result.log_dir for result in response.results]
        if missing := sorted(directories.difference(present)):
            raise ClientError(f"node {node_id} has its data in {', '.join(present)}, and no directory {missing[0]}")


def leader_sizes(client: Client, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
    """The bytes of each partition on the disk of its leader."""
    found: dict[TopicPartition, int] = {}
    for connection, led in client.by_leader(partitions):
        response = connection.send(DescribeLogDirsRequest(topics=None), DescribeLogDirsResponse)
        topics = [topic for result in response.results for topic in result.topics]
        sizes = {(one.name, each.partition_index): each.partition_size for one in topics for each in one.partitions}
        found |= {one: sizes[one] for one in led if one in sizes}
    return found


def _describe_log_dirs(client: Client, node_id: int) -> DescribeLogDirsResponse:
    return client.broker(node_id).send(DescribeLogDirsRequest(topics=None), DescribeLogDirsResponse)


def elect_leaders(
    client: Client, partitions: Sequence[TopicPartition] | None, *, unclean: bool
) -> tuple[list[TopicPartition], list[KafkaError]]:
    """Elect the preferred leaders, or with `unclean` any available replicas. None means all partitions.

    Returns the partitions with a new leader, and an error for each one without. No election is needed if the preferred
    replica leads already."""
    topics: dict[str, TopicPartitions] = {}
    for topic, index in partitions or ():
        topics.setdefault(topic, TopicPartitions(topic=topic)).partitions.append(index)
    request = ElectLeadersRequest(
        election_type=UNCLEAN if unclean else PREFERRED,
        topic_partitions=None if partitions is None else list(topics.values()),
    )
    response = client.send_to_any(request, ElectLeadersResponse)
    check(response.error_code, None, about="cannot elect leaders")
    elected: list[TopicPartition] = []
    failures: list[KafkaError] = []
    for result in response.replica_election_results:
        for one in result.partition_result:
            try:
                check(one.error_code, one.error_message, about=f"{result.topic}-{one.partition_id}")
                elected.append((result.topic, one.partition_id))
            except KafkaError as error:
                if error.code is not ErrorCode.ELECTION_NOT_NEEDED:
                    failures.append(error)
    return sorted(elected), failures


def registered_brokers(client: Client) -> Sequence[DescribeClusterBroker]:
    """All brokers, also the fenced ones. Empty before Kafka 4.0, which does not list those."""
    if client.any().api_versions.get(ApiKey.DESCRIBE_CLUSTER, (0, 0))[1] < FENCED_BROKERS_MIN_VERSION:
        return []
    response = client.send_to_any(DescribeClusterRequest(include_fenced_brokers=True), DescribeClusterResponse)
    check(response.error_code, response.error_message, about="cannot describe the cluster")
    return response.brokers


def fenced_brokers(client: Client) -> set[int]:
    """Registered brokers that do not serve clients."""
    return {each.broker_id for each in registered_brokers(client) if each.is_fenced}


def unregister_broker(client: Client, node: int) -> None:
    response = client.send_to_any(UnregisterBrokerRequest(broker_id=node), UnregisterBrokerResponse)
    check(response.error_code, response.error_message, about=f"node {node}")
