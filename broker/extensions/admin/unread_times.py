"""The lag of consumer groups in time: the age of the oldest record that a group has not committed.

The time of a record is read from the replica on this node. If there is none, the batch is requested from the leader.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from functools import partial

from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.extensions.admin.group_lag import GroupOffsets
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.end_offsets import TIMEOUT_MS, Connect
from millstream.broker.log import time_in_batch
from millstream.broker.metadata import NO_LEADER, MetadataImage
from millstream.broker.network import PeerConnection, PeerUnreachable
from millstream.broker.partition import Partition
from millstream.broker.wire.requests import CONSUMER_REPLICA
from millstream.protocol import TopicPartition
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE, peek_batch_header

logger = logging.getLogger(__name__)

# The last version that identifies topics by name.
FETCH_VERSION = 12
# How many batches and bytes one scrape fetches from other nodes to learn timestamps. The timestamps are cached, so the
# next scrape goes on with the rest.
BATCHES_MAX = 200
BYTES_MAX = 32 * 1024 * 1024

# An offset in a partition, from which the lag of a group counts.
Position = tuple[TopicPartition, int]


class UnreadTimes:
    def __init__(self, services: Services, connect: Connect, slices: Slices) -> None:
        self._services = services
        self._connect = connect
        self._slices = slices
        # Times that other nodes have sent.
        self._received: dict[Position, int] = {}

    async def since(self, groups: Sequence[GroupOffsets], ends: Mapping[TopicPartition, int]) -> dict[Position, int]:
        """The timestamp in milliseconds of each group's next record, by partition and offset.

        `ends` are the end offsets. A group that has reached the end of a partition has no next record there."""
        times, elsewhere = await self._slices.run(self._here(groups, ends))
        batches_left, bytes_left = BATCHES_MAX, BYTES_MAX
        for leader, positions in elsewhere.items():
            peer = self._connect(leader, f"broker-{self._services.node_id}-metrics")
            try:
                for position in positions:
                    if not batches_left or bytes_left <= 0:
                        break
                    records = await _first_batch(peer, position)
                    batches_left -= 1
                    bytes_left -= len(records)
                    if len(records) >= RECORD_BATCH_HEADER_SIZE:
                        times[position] = time_in_batch(
                            peek_batch_header(records), position[1], partial(bytes, records)
                        )
            except PeerUnreachable as error:
                logger.info("the lag in seconds of partitions that broker %d leads is unknown: %s", leader, error)
            finally:
                peer.close()
        received = set(self._received).union(*elsewhere.values())
        self._received = {position: times[position] for position in received if position in times}
        return times

    def _here(
        self, groups: Sequence[GroupOffsets], ends: Mapping[TopicPartition, int]
    ) -> Steps[tuple[dict[Position, int], dict[int, set[Position]]]]:
        """Returns the timestamps that this node knows by position, and the positions to ask each leader for."""
        partitions, image = self._services.partitions, self._services.metadata.image
        times: dict[Position, int] = {}
        elsewhere: dict[int, set[Position]] = {}
        for group in groups:
            for key, offset in group.positions():
                yield
                position = key, offset
                if position in times or offset >= ends.get(key, 0):
                    continue
                replica = partitions.of_topic(key[0]).get(key[1])
                time = (
                    self._received.get(position) if replica is None else (yield from _time_here(image, replica, offset))
                )
                assigned = image.partition(*key)
                if time is not None:
                    times[position] = time
                elif assigned is not None and assigned.leader not in (NO_LEADER, partitions.node_id):
                    elsewhere.setdefault(assigned.leader, set()).add(position)
        return times, elsewhere


def _time_here(image: MetadataImage, replica: Partition, offset: int) -> Steps[int | None]:
    """The timestamp of the record at `offset`, from the replica on this node.

    With tiered storage, the record may not be on this disk. Then this is the time of the newest record in its remote
    segment."""
    if offset < replica.log.log_start_offset:
        copies = image.remote_logs.get((replica.topic_id, replica.index))
        copy = None if copies is None else copies.find(offset)
        if copy is not None:
            return copy.age_timestamp
    return (yield from replica.log.without_blocking(lambda: replica.log.timestamp_at(offset)))


async def _first_batch(peer: PeerConnection, position: Position) -> bytes | memoryview:
    """The batch at `position`. Empty if the leader cannot return it."""
    (topic, index), offset = position
    # A limit of 1 byte is enough, because a leader always returns at least one whole batch.
    partition = FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=1)
    request = FetchRequest(
        replica_id=CONSUMER_REPLICA, max_bytes=1, topics=[FetchTopic(topic=topic, partitions=[partition])]
    )
    response = await peer.send(request, FetchResponse, version=FETCH_VERSION, timeout_ms=TIMEOUT_MS)
    for answered in response.responses:
        for found in answered.partitions:
            return found.records or b""
    return b""
