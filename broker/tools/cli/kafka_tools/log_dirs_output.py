"""The standard output of kafka-log-dirs. It has brokers and partitions in the order of Java's HashMap."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import TypeVar

from millstream.broker.client.client import Client
from millstream.broker.client.sizes import log_directories
from millstream.broker.text.printing import java_string_hash
from millstream.broker.tools.cli.output import show
from millstream.protocol import ErrorCode
from millstream.protocol.messages.replicas import DescribeLogDirsPartition, DescribeLogDirsResult

T = TypeVar("T")

_ERRORS: dict[int, str | None] = {
    ErrorCode.NONE: None,
    ErrorCode.KAFKA_STORAGE_ERROR: "org.apache.kafka.common.errors.KafkaStorageException",
}
_OTHER_ERROR = "org.apache.kafka.common.errors.UnknownServerException"


def show_log_dirs(client: Client, nodes: Sequence[int], topics: Collection[str]) -> None:
    """Without `topics`, show all. Like Kafka's tool, this fails if one of the nodes does not answer."""
    show("Querying brokers for log directories information")
    found = {node: client.retry(partial(log_directories, client, node)) for node in _hash_order(nodes, int)}
    show(f"Received log directory information from brokers {','.join(map(str, found))}")
    brokers = [
        {"broker": node, "logDirs": [_directory(each, topics) for each in directories]}
        for node, directories in found.items()
    ]
    show(json.dumps({"brokers": brokers, "version": 1}, separators=(",", ":"), ensure_ascii=False))


def _directory(directory: DescribeLogDirsResult, topics: Collection[str]) -> dict[str, object]:
    replicas = _hash_order([(one.name, each) for one in directory.topics for each in one.partitions], _partition_hash)
    partitions = [
        {
            "partition": f"{topic}-{replica.partition_index}",
            "size": replica.partition_size,
            "offsetLag": replica.offset_lag,
            "isFuture": replica.is_future_key,
        }
        for topic, replica in _hash_order(
            [each for each in replicas if not topics or each[0] in topics], _partition_hash
        )
    ]
    error = _ERRORS.get(directory.error_code, _OTHER_ERROR)
    return {"partitions": partitions, "error": error, "logDir": directory.log_dir}


def _partition_hash(replica: tuple[str, DescribeLogDirsPartition]) -> int:
    """Java's `TopicPartition.hashCode`, without a sign."""
    return (31 * (31 + replica[1].partition_index) + java_string_hash(replica[0])) & 0xFFFF_FFFF


def _hash_order(items: Sequence[T], hash_of: Callable[[T], int]) -> list[T]:
    """The order of a HashMap into which `items` were put one after the other."""
    buckets = 16
    while len(items) > buckets * 3 // 4:
        buckets *= 2
    return sorted(items, key=lambda item: ((code := hash_of(item)) ^ (code >> 16)) % buckets)
