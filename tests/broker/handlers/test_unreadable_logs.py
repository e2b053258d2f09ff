"""If a log cannot be read, its partition gets an error in the response."""

from __future__ import annotations

import errno

from support.log import batch
from support.processes.data_node import DataNode, data_node
from support.processes.raw_client import produce_request

from millstream.broker.handlers import fetch, list_offsets, offset_for_leader_epoch, produce
from millstream.broker.log.segments.leader_epochs import StoredEpochs
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from millstream.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)


def with_a_record(node: DataNode) -> None:
    node.create("orders")
    node.begin(produce.handle, produce_request("orders", batch(b"x"), acks=1), version=8)
    node.commit()


def test_list_offsets_returns_storage_error_when_the_log_is_unreadable() -> None:
    """Closing the connection instead would make the client retry forever."""
    with data_node() as node:
        with_a_record(node)
        node.disk.fail("read", errno.EIO, times=-1)
        requested = ListOffsetsPartition(partition_index=0, timestamp=0)
        request = ListOffsetsRequest(topics=[ListOffsetsTopic(name="orders", partitions=[requested])])
        response = node.begin(list_offsets.handle, request, version=7)
        assert response.topics[0].partitions[0].error_code == ErrorCode.KAFKA_STORAGE_ERROR


def test_offset_for_leader_epoch_returns_storage_error_when_the_epochs_are_unreadable() -> None:
    with data_node() as node:
        partition = node.create("orders")
        partition.log.disk.write_atomically(partition.log.leader_epochs_path, partition.log.leader_epochs.encode())
        partition.log._leader_epochs = StoredEpochs(0, 0)
        node.disk.fail("read", errno.EIO, times=-1)
        requested = OffsetForLeaderPartition(partition=0, leader_epoch=0)
        request = OffsetForLeaderEpochRequest(topics=[OffsetForLeaderTopic(topic="orders", partitions=[requested])])
        response = node.begin(offset_for_leader_epoch.handle, request, version=3)
        assert response.topics[0].partitions[0].error_code == ErrorCode.KAFKA_STORAGE_ERROR


def test_fetch_returns_storage_error_when_the_aborted_transactions_are_unreadable() -> None:
    """An exception would leave a waiting fetch unanswered, because it resumes during a commit."""
    with data_node() as node:
        with_a_record(node)
        partition = node.partitions.find("orders", 0)
        assert partition is not None
        index = partition.log.active.transaction_index
        node.disk.open(index.path, create=True)
        index._entries = None
        node.disk.fail("read", errno.EIO, path_part=index.path, times=-1)
        topics = [FetchTopic(topic="orders", partitions=[FetchPartition(partition=0, partition_max_bytes=1000)])]
        request = FetchRequest(max_wait_ms=0, min_bytes=0, isolation_level=1, topics=topics)
        response = node.begin(fetch.handle, request, version=11)
        assert response.responses[0].partitions[0].error_code == ErrorCode.KAFKA_STORAGE_ERROR
