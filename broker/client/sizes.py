"""How much disk space replicas, partitions and topics take, for the commands and the console.

A partition has the size of one in-sync replica, without indexes and without what is only in tiered storage. A topic has
the sum of its partitions. A size that no node has reported is unknown, and so is a sum that lacks it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, Unreachable, check
from millstream.protocol import ErrorCode, TopicPartition
from millstream.protocol.messages.metadata import MetadataResponseTopic
from millstream.protocol.messages.replicas import DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult

# The size in bytes of each replica, by (node id, topic, partition).
ReplicaSizes = dict[tuple[int, str, int], int]
Directories = Sequence[DescribeLogDirsResult]


def sizes_in(directories: Directories) -> dict[TopicPartition, int]:
    """The bytes of each replica of one node. A copy that Kafka is making in another directory does not count."""
    return {
        (topic.name, partition.partition_index): partition.partition_size
        for directory in directories
        for topic in directory.topics
        for partition in topic.partitions
        if not partition.is_future_key
    }


def topic_size(partition_sizes: Sequence[int | None]) -> int | None:
    """None means unknown."""
    return None if None in partition_sizes else sum(filter(None, partition_sizes))


def log_directories(client: Client, node_id: int) -> Directories:
    """The data directories of a node with their replicas. Sends one request, and does not retry."""
    response = client.broker(node_id).send(DescribeLogDirsRequest(topics=None), DescribeLogDirsResponse)
    # Before v3, a response without directories means that the request was denied.
    code = response.error_code or (ErrorCode.NONE if response.results else ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    why = (
        "this needs the DESCRIBE permission for the cluster" if code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED else None
    )
    check(code, why, about=f"cannot read the sizes of the partitions on node {node_id}")
    return response.results


def answered_directories(client: Client, nodes: Iterable[int], warn: Callable[[str], None]) -> dict[int, Directories]:
    """The directories of those `nodes` that answer. `warn` gets a sentence about each of the others."""
    available, found = client.retry(client.brokers), {}
    for node_id in sorted(nodes):
        try:
            if node_id not in available:
                raise Unreachable("it is not available")
            found[node_id] = log_directories(client, node_id)
        except Unreachable as error:
            warn(f"The sizes on node {node_id} are unknown: {error}")
    return found


def partition_sizes(
    client: Client, topics: Iterable[MetadataResponseTopic], warn: Callable[[str], None]
) -> dict[TopicPartition, int]:
    """The bytes of each partition on the disk of its leader. Lacks those whose size is unknown."""
    leaders = {(one.name or "", each.partition_index): each.leader_id for one in topics for each in one.partitions}
    answered = answered_directories(client, {node_id for node_id in leaders.values() if node_id >= 0}, warn)
    return {
        key: size
        for node_id, directories in answered.items()
        for key, size in sizes_in(directories).items()
        if leaders.get(key) == node_id
    }


def replica_sizes(client: Client) -> ReplicaSizes:
    """The bytes of each replica on the available nodes. All of them must answer."""
    return {
        (node_id, *key): size
        for node_id in client.brokers()
        for key, size in sizes_in(client.retry(partial(log_directories, client, node_id))).items()
    }


def check_directories(client: Client, expected: Mapping[int, set[str]]) -> None:
    """Raise ClientError if a node lacks a log directory that is `expected` of it.

    This is only checked, because replicas cannot be moved between directories."""
    for node_id, directories in sorted(expected.items()):
        present = [each.log_dir for each in client.retry(partial(log_directories, client, node_id))]
        if missing := sorted(directories.difference(present)):
            raise ClientError(f"node {node_id} has its data in {', '.join(present)}, and no directory {missing[0]}")
