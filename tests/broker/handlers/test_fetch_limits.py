"""The size limit of a partition in each version of Fetch, and the memory of a response."""

from __future__ import annotations

import pytest
from support.log import batch
from support.processes.data_node import DataNode, data_node
from support.processes.raw_client import produce_request

from millstream.broker.fetching.collector import LONG_RESPONSE_BYTES
from millstream.broker.handlers import fetch, produce
from millstream.broker.log import StoredSlice
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic


def fetched(node: DataNode, version: int, *, partition_max_bytes: int) -> bytes:
    requested = FetchPartition(partition=0, partition_max_bytes=partition_max_bytes)
    request = FetchRequest(max_wait_ms=0, min_bytes=0, topics=[FetchTopic(topic="orders", partitions=[requested])])
    response = node.begin(fetch.handle, request, version=version)
    return bytes(response.responses[0].partitions[0].records)


def with_records(node: DataNode, *values: bytes) -> None:
    node.create("orders")
    node.begin(produce.handle, produce_request("orders", batch(*values), acks=1), version=8)
    node.commit()


@pytest.mark.parametrize("version", [0, 1, 2])
def test_old_version_returns_a_truncated_message_when_the_first_one_exceeds_the_limit(version: int) -> None:
    """The truncated message shows the consumer that its limit is too small. Otherwise it would retry forever."""
    with data_node() as node:
        with_records(node, bytes(1000))
        found = fetched(node, version, partition_max_bytes=100)
        assert len(found) == 100
        assert int.from_bytes(found[8:12], "big") > 1000


@pytest.mark.parametrize("version", [0, 1, 2])
def test_old_version_returns_complete_messages_first_when_a_batch_exceeds_the_limit(version: int) -> None:
    with data_node() as node:
        with_records(node, bytes(10), bytes(10), bytes(1000))
        found = fetched(node, version, partition_max_bytes=100)
        assert 12 + int.from_bytes(found[8:12], "big") < len(found) <= 100


@pytest.mark.parametrize("version", [3, 4, 11])
def test_first_batch_is_returned_completely_since_v3(version: int) -> None:
    """KIP-74."""
    with data_node() as node:
        with_records(node, bytes(1000))
        found = fetched(node, version, partition_max_bytes=100)
        assert 12 + int.from_bytes(found[8:12], "big") == len(found) > 1000


def test_long_response_leaves_most_records_in_their_files_when_each_partition_has_few() -> None:
    names = [f"orders-{number}" for number in range(20)]
    with data_node() as node:
        for name in names:
            node.create(name)
            for _ in range(4):
                node.begin(produce.handle, produce_request(name, batch(bytes(50_000)), acks=1), version=8)
        node.commit()
        requested = [FetchPartition(partition=0, partition_max_bytes=1 << 20)]
        request = FetchRequest(
            max_bytes=50 << 20, topics=[FetchTopic(topic=name, partitions=requested) for name in names]
        )
        found = [topic.partitions[0].records for topic in node.begin(fetch.handle, request, version=11).responses]
        assert len(found) == len(names)
        assert all(len(records) > 200_000 for records in found)
        in_memory_bytes = sum(len(records) for records in found if not isinstance(records, StoredSlice))
        assert LONG_RESPONSE_BYTES <= in_memory_bytes < LONG_RESPONSE_BYTES + len(found[0])
