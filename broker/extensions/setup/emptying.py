"""Empties the topics of a test's cluster, for a reset that keeps them.

The start of each log moves to its end, also in compacted and tiered topics. Topic ids, leaders, offsets and the states
of producers stay valid. So open clients and the checkpoints of stream processors notice nothing but deleted records.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection

from millstream.broker.client.client import Client
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.locating import find_by_name
from millstream.broker.metadata import MetadataImage
from millstream.broker.partition import Partition
from millstream.protocol import ErrorCode, KafkaError, TopicPartition

# How long a leader waits until its followers have deleted their records.
FOLLOWERS_MS_MAX = 15_000
# More deletions at once would block the event loop for too long.
PARTITIONS_AT_ONCE = 100


async def empty_led_partitions(services: Services, topics: Collection[str]) -> None:
    """Delete all records of the partitions that this node leads, on all replicas. Raises KafkaError."""
    leaders = _leaders(services.metadata.image, topics)
    led = [find_by_name(services, *key) for key, leader in leaders.items() if leader == services.node_id]
    used = [each for each in led if each.log.log_end_offset]
    for start in range(0, len(used), PARTITIONS_AT_ONCE):
        await asyncio.gather(*(_empty(services, each) for each in used[start : start + PARTITIONS_AT_ONCE]))


async def _empty(services: Services, partition: Partition) -> None:
    end_offset = partition.log.log_end_offset
    if partition.high_watermark < end_offset:
        raise KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE, f"the followers of {partition.log} are behind")
    if partition.log_start_offset == end_offset:
        return
    if services.tiering is None or not await services.tiering.delete_records_before(partition, end_offset):
        await partition.delete_records_before(end_offset, timeout_ms=FOLLOWERS_MS_MAX)


def require_empty(client: Client, image: MetadataImage, topics: Collection[str]) -> None:
    """Raises a retriable KafkaError if a partition has records, for example because its leader has changed."""
    keys = list(_leaders(image, topics))
    firsts, ends = first_offsets(client, keys), end_offsets(client, keys)
    for key in keys:
        if firsts[key] < ends[key]:
            raise KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE, f"{key[0]}-{key[1]} still has records")


def _leaders(image: MetadataImage, topics: Collection[str]) -> dict[TopicPartition, int]:
    found = [image.topics_by_name[name] for name in topics]
    return {(topic.name, index): each.leader for topic in found for index, each in enumerate(topic.partitions)}
