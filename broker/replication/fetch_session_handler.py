"""The follower's side of a fetch session (KIP-227): builds the next request."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass

from millstream.broker.partition import Partition
from millstream.protocol import TopicIdPartition, replica_window
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import (
    EPOCH_MAX,
    INITIAL_EPOCH,
    NO_SESSION,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    ForgottenTopic,
    ReplicaState,
)


@dataclass(frozen=True, slots=True)
class FetchBounds:
    """Limits of one fetch request."""

    max_wait_ms: int
    max_bytes: int
    partition_max_bytes: int
    # Whether to ask for records while up to `max_bytes` of earlier ones are unacknowledged.
    wants_window: bool = False


class FetchSessionHandler:
    """Tracks the id, epoch and partitions of one fetch session. After an error, the fetcher creates a new handler."""

    def __init__(self, node_id: int, broker_epoch: int) -> None:
        self._replica = ReplicaState(replica_id=node_id, replica_epoch=broker_epoch)
        self.session_id = NO_SESSION
        # Whether the leader has answered the first request.
        self.is_open = False
        self._epoch = INITIAL_EPOCH
        # Whether the leader has agreed to a window, see protocol/replica_window.py.
        self.has_window = False
        self._leader_s = -math.inf
        self._answered_count = 0
        self._fetched: set[TopicIdPartition] = set()
        # Removed partitions that the leader still takes for followed.
        self.forgotten: dict[TopicIdPartition, None] = {}

    def forget(self, key: TopicIdPartition) -> None:
        if key in self._fetched:
            self._fetched.discard(key)
            self.forgotten[key] = None

    def received(self, response: FetchResponse) -> tuple[int, Iterable[replica_window.HighWatermark]]:
        """Returns how many requests after the answered one the leader had applied, and the packed high watermarks.

        Raises KafkaError if the session has failed."""
        if response.error_code:
            raise KafkaError(ErrorCode(response.error_code))
        self.session_id, self.is_open = response.session_id, response.session_id != NO_SESSION
        self._answered_count += 1
        window = replica_window.read_response(response)
        if window is None:
            return 0, ()
        self.has_window = True
        request_count, self._leader_s, high_watermarks = window
        return request_count - self._answered_count, high_watermarks

    def request(
        self,
        fetch_offsets: Iterable[tuple[Partition, int]],
        acknowledgements: Iterable[replica_window.Acknowledgement],
        bounds: FetchBounds,
    ) -> FetchRequest:
        """Build the next request, with the new `fetch_offsets`. The leader remembers the others."""
        request = FetchRequest()  # keyword arguments would cost as much again
        request.replica_state, request.session_id, request.session_epoch = self._replica, self.session_id, self._epoch
        # The first request must return at once. Its response has the session id, without which no second request can be
        # sent.
        request.max_wait_ms = bounds.max_wait_ms if self.is_open else 0
        request.min_bytes, request.max_bytes = 1, bounds.max_bytes
        for topic_id, index in self.forgotten:
            request.forgotten_topics_data.append(ForgottenTopic(topic_id=topic_id, partitions=[index]))
        if self.has_window:
            replica_window.add_to_request(request, self._leader_s, acknowledgements)
        elif bounds.wants_window and not self.is_open:
            replica_window.offer(request)
        topics: dict[bytes, FetchTopic] = {}
        for partition, offset in fetch_offsets:
            topic = topics.get(partition.topic_id)
            if topic is None:
                topic = topics[partition.topic_id] = FetchTopic(topic_id=partition.topic_id)
                request.topics.append(topic)
            topic.partitions.append(position_of(partition, offset, bounds.partition_max_bytes))
            self._fetched.add(partition.key)
        self.forgotten.clear()
        self._epoch = 1 if self._epoch == EPOCH_MAX else self._epoch + 1
        return request


def position_of(partition: Partition, offset: int, partition_max_bytes: int) -> FetchPartition:
    """The entry for `partition` in a fetch request. Its fetch offset also acknowledges all records before it."""
    log = partition.log
    return FetchPartition(
        partition=log.partition,
        current_leader_epoch=partition.leader_epoch,
        fetch_offset=offset,
        last_fetched_epoch=log.leader_epochs.epoch_of(offset - 1),
        log_start_offset=partition.durable_start_offset(),
        partition_max_bytes=partition_max_bytes,
        high_watermark=partition.high_watermark,
    )
