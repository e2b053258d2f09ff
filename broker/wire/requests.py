"""Builds the requests that the client, the console and the broker itself send. It needs no connection."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from millstream.protocol import TopicPartition
from millstream.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.messages.topics import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from millstream.protocol.primitives import ZERO_UUID

CONSUMER_REPLICA = -1
# With this replica id, ListOffsets is answered by any replica, and includes uncommitted records.
DEBUGGING_REPLICA = -2

COMMAND_CLIENT_ID = "millstream-cli"


def produce_request(
    batches: Mapping[TopicPartition, bytes],
    *,
    acks: int,
    timeout_ms: int,
    transactional_id: str | None = None,
    topic_ids: Mapping[str, bytes] | None = None,
) -> ProduceRequest:
    """Build a Produce request from the encoded records of each partition.

    `topic_ids` is required if the request is sent in version 13 or later."""
    topics: dict[str, TopicProduceData] = {}
    for (topic, index), records in batches.items():
        if topic not in topics:
            topics[topic] = TopicProduceData(name=topic, topic_id=topic_ids[topic] if topic_ids else ZERO_UUID)
        topics[topic].partition_data.append(PartitionProduceData(index=index, records=records))
    return ProduceRequest(
        transactional_id=transactional_id, acks=acks, timeout_ms=timeout_ms, topic_data=list(topics.values())
    )


def list_offsets_request(
    partitions: Iterable[TopicPartition], timestamp: int, isolation_level: int
) -> ListOffsetsRequest:
    topics: dict[str, ListOffsetsTopic] = {}
    for topic, index in partitions:
        entry = topics.setdefault(topic, ListOffsetsTopic(name=topic))
        entry.partitions.append(ListOffsetsPartition(partition_index=index, timestamp=timestamp))
    return ListOffsetsRequest(
        replica_id=CONSUMER_REPLICA, isolation_level=isolation_level, topics=list(topics.values())
    )


def delete_records_request(offsets: Mapping[TopicPartition, int], *, timeout_ms: int) -> DeleteRecordsRequest:
    """Deletes the records before these offsets, by topic and partition."""
    topics: dict[str, DeleteRecordsTopic] = {}
    for (topic, index), offset in offsets.items():
        entry = topics.setdefault(topic, DeleteRecordsTopic(name=topic))
        entry.partitions.append(DeleteRecordsPartition(partition_index=index, offset=offset))
    return DeleteRecordsRequest(topics=list(topics.values()), timeout_ms=timeout_ms)
