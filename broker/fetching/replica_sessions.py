"""Fetch sessions of followers. Responses contain only partitions with new records or offsets.

As for consumers, only the partitions with news are read (news.py). For a follower, records are news once they are
written, before they are committed.

A fetch request is also an acknowledgement: everything below the fetch offset is durable on the follower. After a
response about a partition, the session does not return it again until the follower has requested it again.

Partitions are served in the order in which they got records. While responses are full, every second response begins
with the partitions for which the follower is in sync. Producers wait until those partitions are replicated, and must
not be delayed by other partitions that are catching up.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Protocol, cast

from millstream.broker.fetching.news import News
from millstream.broker.fetching.replica_loads import ReplicaLoads
from millstream.broker.log import ColdRead, NotCached
from millstream.broker.partition import Partition
from millstream.broker.partition.truncation import diverging_epoch, replica_divergence
from millstream.broker.request import Deferred
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import (
    EPOCH_MAX,
    INITIAL_EPOCH,
    NO_SESSION,
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    PartitionData,
)

# KIP-1166: a follower's waiting fetch is answered this long after the high watermark moved. The follower needs the high
# watermark soon, to serve consumers or to be elected. The delay lets new records go into the same response. Without it,
# each commit would need a response of its own, which doubles the number of fetches under light load.
HIGH_WATERMARK_DELAY_S = 0.02
UNKNOWN_HIGH_WATERMARK = 2**63 - 1
# A session counts as in use for this long after a response. A healthy follower fetches again immediately.
REQUESTS_APART_S_MAX = 2.0
# While producers keep appending, the response to a follower's waiting fetch is delayed, so that it carries more
# records. This is the longest delay, in event-loop iterations.
ITERATIONS_GATHERED_MAX = 3
# A batch of this size that exceeds the limit of a fetch is sent from its file, so that each follower needs no copy.
STORED_BATCH_BYTES_MIN = 4 * 1024 * 1024

FindPartition = Callable[[bytes, int], Partition]


@dataclass(frozen=True, slots=True)
class Follower:
    """The follower that fetches: a broker, and the epoch of its current run."""

    node_id: int
    broker_epoch: int


class ReplicaTarget:
    """One partition of a session. It implements `ReplicaReader`, so the partition notifies it."""

    __slots__ = ("awaits_request", "cold", "has_stale_role", "key", "partition", "request", "sent_offsets", "session")

    def __init__(self, session: ReplicaSession, key: TopicIdPartition, partition: Partition) -> None:
        self.session = session
        self.key = key
        self.partition = partition
        self.request = FetchPartition()
        self.awaits_request = False
        # True if this node's leadership ended after the follower's last request for this partition. Reads then fail
        # until the follower requests it again.
        self.has_stale_role = False
        # High watermark and log start offset that the follower already knows.
        self.sent_offsets = (-1, -1)
        # Set while the next records are not in the page cache.
        self.cold: ColdRead | None = None

    @property
    def has_unsent_records(self) -> bool:
        return not self.awaits_request and self.request.fetch_offset < self.partition.log.journalled_end_offset

    def log_grew(self) -> None:
        if not self.awaits_request:
            self.session.has_records(self)

    def offsets_moved(self) -> None:
        if not self.awaits_request:
            self.session.offsets_moved(self)

    def role_ended(self) -> None:
        self.awaits_request = False
        self.has_stale_role = True
        self.session.has_records(self)

    def requested(self, request: FetchPartition, follower: Follower) -> None:
        """Store the follower's new request for this partition.

        A valid fetch offset acknowledges all records below it. Raises KafkaError."""
        if request.current_leader_epoch != self.request.current_leader_epoch:
            self.session.version += 1
        self.request = request
        self.awaits_request = self.has_stale_role = False
        if request.high_watermark != UNKNOWN_HIGH_WATERMARK:
            self.sent_offsets = (request.high_watermark, request.log_start_offset)
        partition = self.partition
        if not self._is_consistent():
            return
        if request.fetch_offset <= partition.log.journalled_end_offset:
            partition.replica_fetched(
                follower.node_id,
                request.fetch_offset,
                log_start_offset=request.log_start_offset,
                broker_epoch=follower.broker_epoch,
                session=self.session,
            )
        elif request.last_fetched_epoch >= 0:
            # This node was elected while it was writing fetched records. The follower must keep its copy, and retry.
            raise KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE)

    def _is_consistent(self) -> bool:
        """Whether the follower's log is a prefix of this one. Only then is its fetch offset an acknowledgement."""
        request = self.request
        if self.partition.check_leader(request.current_leader_epoch) is not ErrorCode.NONE:
            return False
        return diverging_epoch(self.partition, request.last_fetched_epoch, request.fetch_offset).epoch == -1

    def read(self, max_bytes: int, *, at_least_one_batch: bool) -> PartitionData | None:
        """Return the partition's part of the response, or None if there is nothing new. Raises NotCached."""
        partition, request = self.partition, self.request
        data = PartitionData(partition_index=request.partition, high_watermark=-1, records=b"")
        try:
            error = partition.check_leader(request.current_leader_epoch)
            if error is not ErrorCode.NONE or self.has_stale_role:
                raise KafkaError(error or ErrorCode.NOT_LEADER_OR_FOLLOWER)
            data.log_start_offset = partition.log.log_start_offset
            data.high_watermark = partition.high_watermark
            data.diverging_epoch = replica_divergence(partition, request.last_fetched_epoch, request.fetch_offset)
            if data.diverging_epoch.end_offset == -1:
                data.records = self._read_log(min(max_bytes, request.partition_max_bytes), at_least_one_batch)
        except KafkaError as failure:
            data.error_code = failure.code
            if failure.code is ErrorCode.OFFSET_OUT_OF_RANGE and _is_tiered(partition, request.fetch_offset):
                data.error_code = ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE
        if data.records or data.error_code != ErrorCode.NONE or data.diverging_epoch.end_offset != -1:
            self.awaits_request = True
        elif (data.high_watermark, data.log_start_offset) == self.sent_offsets:
            return None
        self.sent_offsets = (data.high_watermark, data.log_start_offset)
        return data

    def _read_log(self, max_bytes: int, at_least_one_batch: bool) -> bytes | memoryview:
        log, offset, read = self.partition.log, self.request.fetch_offset, self.partition.read_as_replica
        end_offset = log.journalled_end_offset
        newest = b"" if offset == end_offset else log.read_newest(offset, end_offset, max_bytes)
        if newest is not None:
            return newest
        cold = self.cold = self.cold or ColdRead()
        stored_min = max(STORED_BATCH_BYTES_MIN, max_bytes + 1)
        found = cold.attempt(
            log.disk,
            partial(
                read, offset, max_bytes=max_bytes, at_least_one_batch=at_least_one_batch, stored_bytes_min=stored_min
            ),
        )
        self.cold = None
        return found.records if found.stored is None else cast("memoryview", found.stored)


def _is_tiered(partition: Partition, offset: int) -> bool:
    """Whether the partition has older records only in object storage, and `offset` is below the local log's start."""
    return partition.log_start_offset < partition.log.log_start_offset > offset


class ReplicaSession:
    """The session of one fetcher of one follower. Its requests arrive in order, over one connection."""

    def __init__(
        self, session_id: int, follower: Follower, throttle: Throttle, loop: asyncio.AbstractEventLoop
    ) -> None:
        self.session_id = session_id
        self._throttle = throttle
        self.follower = follower
        self.epoch = INITIAL_EPOCH
        # Grows when the follower adds or forgets a partition, or names another leader epoch.
        self.version = 0
        self._loop = loop
        self._targets: dict[TopicIdPartition, ReplicaTarget] = {}
        # Partitions with new records, in the order in which they got them. Those that did not fit into a response come
        # first in the next one.
        self._with_records: News[ReplicaTarget] = News()
        self._with_records.on_added = self._wake
        self.has_records = self._with_records.add
        self._loads = ReplicaLoads(self.has_records)
        self._with_moved_offsets: dict[ReplicaTarget, None] = {}
        self._refused: list[tuple[bytes, PartitionData]] = []
        self._max_bytes = 0
        # Whether the next response begins with the partitions for which the follower is in sync. This alternates while
        # responses are full, so that partitions which are catching up do not delay producers.
        self._in_sync_first = False
        self._waiting: ReplicaFetchWait | None = None
        self._answered_s = loop.time()
        # A time after which the follower sent its last request: that of the response before it. The time of arrival
        # proves nothing, because a request may wait in the network or in the socket for long.
        self.requested_after_s = -math.inf

    @property
    def is_in_use(self) -> bool:
        """Whether a fetch of this session is waiting for records, or was answered a moment ago."""
        return self._waiting is not None or self._loop.time() - self._answered_s <= REQUESTS_APART_S_MAX

    def follows(self, key: TopicIdPartition, leader_epoch: int, since_s: float) -> bool:
        """Whether the follower took this node for the partition's leader in this epoch at a time after `since_s`."""
        target = self._targets.get(key)
        is_current = target is not None and target.request.current_leader_epoch == leader_epoch
        return is_current and self.requested_after_s >= since_s

    def fetch(self, request: FetchRequest, find: FindPartition) -> FetchResponse | Deferred:
        if self.epoch != INITIAL_EPOCH:
            self.requested_after_s = self._answered_s
        if self._waiting is not None:
            self._waiting.end()
        self.epoch = 1 if self.epoch == EPOCH_MAX else self.epoch + 1
        self._max_bytes = max(1, request.max_bytes)  # the first batch is always returned (KIP-74)
        for forgotten in request.forgotten_topics_data:
            for index in forgotten.partitions:
                self._forget((forgotten.topic_id, index))
        for topic in request.topics:
            for partition in topic.partitions:
                self._requested((topic.topic_id, partition.partition), partition, find)
        is_appending = request.max_wait_ms > 0 and self.is_appending
        if not is_appending:
            response = self._answer()
            if response.responses or request.max_wait_ms <= 0:
                return response
        self._waiting = ReplicaFetchWait(self, request.max_wait_ms / 1000, self._loop)
        if is_appending:
            self._waiting.end_soon()
        return self._waiting

    def _requested(self, key: TopicIdPartition, request: FetchPartition, find: FindPartition) -> None:
        try:
            target = self._targets.get(key)
            partition = find(*key)
            if target is None or target.partition is not partition:
                self._forget(key)
                target = self._targets[key] = ReplicaTarget(self, key, partition)
                partition.readers.add_replica(target)
            target.requested(request, self.follower)
        except KafkaError as error:
            self._forget(key)
            refusal = PartitionData(partition_index=key[1], error_code=error.code, high_watermark=-1, records=b"")
            self._refused.append((key[0], refusal))
            return
        self._with_records[target] = None

    def _forget(self, key: TopicIdPartition) -> None:
        target = self._targets.pop(key, None)
        if target is not None:
            self.version += 1
            target.partition.readers.remove_replica(target)
            self._loads.forget(target)
            self._unqueue(target)

    # --- notifications -------------------------------------------------------------------------------------------

    def _wake(self, target: ReplicaTarget) -> None:
        if self._waiting is not None and not self._is_held_back(target):
            self._waiting.end_soon()

    def offsets_moved(self, target: ReplicaTarget) -> None:
        self._with_moved_offsets[target] = None
        if self._waiting is not None:
            self._waiting.end_in(HIGH_WATERMARK_DELAY_S)

    # --- responses -----------------------------------------------------------------------------------------------

    @property
    def is_appending(self) -> bool:
        """Whether a partition of this session has records that are appended, but not yet written and readable."""
        return any(target.partition.log.has_pending for target in self._with_records)

    def answer_waiting(self) -> FetchResponse:
        self._waiting = None
        return self._answer()

    def stop_waiting(self) -> None:
        self._waiting = None

    def _answer(self) -> FetchResponse:
        self._answered_s = self._loop.time()
        response = FetchResponse(session_id=self.session_id)
        topics: dict[bytes, FetchableTopicResponse] = {}
        refused, self._refused = self._refused, []
        for topic_id, refusal in refused:
            _add(response, topics, topic_id, refusal)
        targets = [*self._with_records, *self._with_moved_offsets]
        if self._in_sync_first:
            targets.sort(key=self._is_catching_up)
        is_full = self._read(targets, response, topics)
        self._in_sync_first = is_full and not self._in_sync_first
        return response

    def _is_catching_up(self, target: ReplicaTarget) -> bool:
        leading = target.partition.leading
        return leading is not None and self.follower.node_id not in leading.isr

    def _read(
        self, targets: list[ReplicaTarget], response: FetchResponse, topics: dict[bytes, FetchableTopicResponse]
    ) -> bool:
        """Read `targets` into the response. Returns True if it is full, so that some must wait for the next one."""
        remaining = self._max_bytes
        for target in targets:
            if remaining <= 0:
                return True
            if target.awaits_request:
                self._unqueue(target)
                continue
            must_wait, is_first = self._is_held_back(target), remaining == self._max_bytes
            try:
                data = target.read(0 if must_wait else remaining, at_least_one_batch=is_first and not must_wait)
            except NotCached:
                assert target.cold is not None, "its attempt has failed"
                self._loads.add(target, target.cold)
                self._unqueue(target)
                continue
            if data is not None:
                if data.records:
                    remaining -= len(data.records)
                    sent(self._throttle, target.partition, len(data.records))
                _add(response, topics, target.key[0], data)
            if target.has_unsent_records and not must_wait and not is_first:
                # The partition's next batch exceeds the space left in the response, or the limit per partition. Only
                # the first batch of a response may exceed these limits. So keep the partition in the queue for the next
                # response.
                self._with_records[target] = None
                return True
            self._unqueue(target)
            if must_wait and not target.awaits_request:
                # The replication throttle holds back the partition's records. Queue it again for the next request.
                self._with_records[target] = None
        return False

    def _unqueue(self, target: ReplicaTarget) -> None:
        self._with_records.pop(target, None)
        self._with_moved_offsets.pop(target, None)

    def _is_held_back(self, target: ReplicaTarget) -> bool:
        return is_held_back(self._throttle, target.partition, self.follower.node_id)

    def close(self) -> None:
        if self._waiting is not None:
            self._waiting.end()
        for key in list(self._targets):
            self._forget(key)


def _add(
    response: FetchResponse, topics: dict[bytes, FetchableTopicResponse], topic_id: bytes, data: PartitionData
) -> None:
    topic = topics.get(topic_id)
    if topic is None:
        topic = topics[topic_id] = FetchableTopicResponse(topic_id=topic_id)
        response.responses.append(topic)
    topic.partitions.append(data)


class ReplicaFetchWait(Deferred):
    """A fetch of a follower that waits for records.

    The fetch is answered after the event-loop iteration in which a log grew, or at its deadline. If producers keep
    appending, the response is delayed by up to `ITERATIONS_GATHERED_MAX` more iterations.
    """

    __slots__ = ("_ends_early", "_ends_soon", "_loop", "_session", "_timer")

    def __init__(self, session: ReplicaSession, max_wait_s: float, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__()
        self._session = session
        self._loop = loop
        self._timer: asyncio.Handle = loop.call_later(max_wait_s, self.end)
        self._ends_early = False
        self._ends_soon = False

    def end_soon(self) -> None:
        """Answer the fetch after this event-loop iteration, to include records that other partitions get until then."""
        if not self._ends_soon:
            self._ends_soon = True
            self._timer.cancel()
            self._timer = self._loop.call_soon(self._end_unless_appending, ITERATIONS_GATHERED_MAX)

    def _end_unless_appending(self, iterations_left: int) -> None:
        if iterations_left and self._session.is_appending:
            self._timer = self._loop.call_soon(self._end_unless_appending, iterations_left - 1)
        else:
            self.end()

    def end_in(self, delay_s: float) -> None:
        if not self._ends_early and not self._ends_soon:
            self._ends_early = True
            self._timer.cancel()
            self._timer = self._loop.call_later(delay_s, self.end)

    def end(self) -> None:
        if not self.resolved:
            self._timer.cancel()
            self.resolve(self._session.answer_waiting())

    def next_request_arrived(self) -> None:
        """Stop waiting, so that the follower's next request is not delayed. That request adds partitions to fetch."""
        self.end_soon()

    def node_is_stopping(self) -> None:
        self.end()

    def abandon(self) -> None:
        if not self.resolved:
            self._timer.cancel()
            self._session.stop_waiting()
            self.resolve(None)


class ReplicaSessions:
    """The fetch sessions of all followers.

    Each fetcher, identified by the follower's node id and a client id, has one session. A new session replaces the
    fetcher's previous session."""

    def __init__(
        self, *, choose_id: Callable[[], int], loop: asyncio.AbstractEventLoop, throttle: Throttle | None = None
    ) -> None:
        self._throttle = throttle or NoThrottle()
        self._choose_id = choose_id
        self._loop = loop
        self._by_fetcher: dict[tuple[int, str], ReplicaSession] = {}

    def __len__(self) -> int:
        return len(self._by_fetcher)

    def followers_of(self, key: TopicIdPartition, leader_epoch: int, since_s: float) -> set[int]:
        """The brokers that have fetched this partition in this leader epoch after `since_s`."""
        return {each.follower.node_id for each in self._by_fetcher.values() if each.follows(key, leader_epoch, since_s)}

    def versions(self, since_s: float) -> dict[int, int]:
        """The version of each session that was used after `since_s`."""
        return {
            each.session_id: each.version for each in self._by_fetcher.values() if each.requested_after_s >= since_s
        }

    def open(self, request: FetchRequest, follower: Follower, client_id: str) -> ReplicaSession:
        """Return the session of this request, or create it.

        Raises KafkaError FETCH_SESSION_ID_NOT_FOUND or INVALID_FETCH_SESSION_EPOCH.
        """
        key = (follower.node_id, client_id)
        session = self._by_fetcher.get(key)
        if request.session_epoch == INITIAL_EPOCH:
            if session is not None:
                session.close()
            session_id = NO_SESSION
            while session_id == NO_SESSION:
                session_id = self._choose_id()
            session = self._by_fetcher[key] = ReplicaSession(session_id, follower, self._throttle, self._loop)
            return session
        if session is None or session.session_id != request.session_id:
            raise KafkaError(ErrorCode.FETCH_SESSION_ID_NOT_FOUND, f"no session of broker {follower.node_id}")
        if session.epoch != request.session_epoch:
            raise KafkaError(ErrorCode.INVALID_FETCH_SESSION_EPOCH, f"expected {session.epoch}")
        if session.follower != follower:
            raise KafkaError(ErrorCode.FETCH_SESSION_ID_NOT_FOUND, "the session is of a previous run of that broker")
        return session


class Throttle(Protocol):
    """Limits the rate at which replicas that are not in sync get records. `broker.replication.ReplicationThrottle`
    implements it."""

    def covers(self, topic: str, partition: int) -> bool: ...

    @property
    def is_exceeded(self) -> bool: ...

    def record(self, size_bytes: int) -> None: ...


class NoThrottle:
    is_exceeded = False

    def covers(self, topic: str, partition: int) -> bool:
        return False

    def record(self, size_bytes: int) -> None:
        raise AssertionError("nothing is covered")


def is_held_back(throttle: Throttle, partition: Partition, node_id: int) -> bool:
    """Whether the replication throttle holds back this partition's records for follower `node_id`.

    It never does for an in-sync replica, because producers wait for it."""
    leading = partition.leading
    return (
        throttle.covers(partition.topic, partition.index)
        and leading is not None
        and node_id not in leading.isr
        and throttle.is_exceeded
    )


def sent(throttle: Throttle, partition: Partition, size_bytes: int) -> None:
    if throttle.covers(partition.topic, partition.index):
        throttle.record(size_bytes)
