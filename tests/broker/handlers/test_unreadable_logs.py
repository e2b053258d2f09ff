"""If a log cannot be read, its partition gets an error in the response."""

from __future__ import annotations

import errno

from support.log import batch

from millstream.broker.log.segments.leader_epochs import StoredEpochs
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from millstream.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)


def with_a_record(node) -> None:
    assert not node.create("orders", replicas=[1], min_isr=1).produce(batch(b"x")).error


def test_list_offsets_returns_storage_error_when_the_log_is_unreadable(scripted_node) -> None:
    """Closing the connection instead would make the client retry forever."""
    node = scripted_node(peers=())
    with_a_record(node)
    node.disk.fail("read", errno.EIO, times=-1)
    requested = ListOffsetsPartition(partition_index=0, timestamp=0)
    request = ListOffsetsRequest(topics=[ListOffsetsTopic(name="orders", partitions=[requested])])
    response = node.call(request, version=7)
    assert response.topics[0].partitions[0].error_code == ErrorCode.KAFKA_STORAGE_ERROR


def test_offset_for_leader_epoch_returns_storage_error_when_the_epochs_are_unreadable(scripted_node) -> None:
    node = scripted_node(peers=())
    node.create("orders", replicas=[1], min_isr=1)
    log = node.log("orders")
    log.disk.write_atomically(log.leader_epochs_path, log.leader_epochs.encode())
    log._leader_epochs = StoredEpochs(0, 0)
    node.disk.fail("read", errno.EIO, times=-1)
    requested = OffsetForLeaderPartition(partition=0, leader_epoch=0)
    request = OffsetForLeaderEpochRequest(topics=[OffsetForLeaderTopic(topic="orders", partitions=[requested])])
    response = node.call(request, version=3)
    assert response.topics[0].partitions[0].error_code == ErrorCode.KAFKA_STORAGE_ERROR


def test_fetch_returns_storage_error_when_the_aborted_transactions_are_unreadable(scripted_node) -> None:
    """An exception would leave a waiting fetch unanswered, because it resumes during a commit."""
    node = scripted_node(peers=())
    with_a_record(node)
    index = node.log("orders").active.transaction_index
    node.disk.open(index.path, create=True)
    index._entries = None
    node.disk.fail("read", errno.EIO, path_part=index.path, times=-1)
    topics = [FetchTopic(topic="orders", partitions=[FetchPartition(partition=0, partition_max_bytes=1000)])]
    request = FetchRequest(max_wait_ms=0, min_bytes=0, isolation_level=1, topics=topics)
    response = node.call(request, version=11)
    assert response.responses[0].partitions[0].error_code == ErrorCode.KAFKA_STORAGE_ERROR
