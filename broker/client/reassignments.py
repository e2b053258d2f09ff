"""Requests that move replicas between nodes, show how far they are, elect leaders, and unregister nodes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from millstream.broker.client.client import Client
from millstream.broker.client.errors import check, check_all, error_of
from millstream.protocol import ApiKey, ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.cluster import DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse
from millstream.protocol.messages.controller import UnregisterBrokerRequest, UnregisterBrokerResponse
from millstream.protocol.messages.replicas import (
    THROTTLE_TAG,
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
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
            if not one.error_code:
                elected.append((result.topic, one.partition_id))
            elif one.error_code != ErrorCode.ELECTION_NOT_NEEDED:
                failures.append(error_of(one.error_code, one.error_message, about=f"{result.topic}-{one.partition_id}"))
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
