"""Incremental fetch sessions (KIP-227): a client sends its partitions once, and later only the changes.

A session keeps its partitions in reading order. A partition whose records were sent moves to the end, so that a busy
partition does not starve the others.

There are at most `max.incremental.fetch.session.cache.slots` sessions. When all are in use, a new one replaces the
oldest if that was unused for `EVICTABLE_AFTER_MS`. Otherwise the client is served without a session.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field

from millstream.broker.event_loop.slices import Steps
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import (
    EPOCH_MAX,
    FINAL_EPOCH,
    INITIAL_EPOCH,
    NO_SESSION,
    FetchPartition,
    FetchRequest,
    PartitionData,
)

EVICTABLE_AFTER_MS = 120_000
# The most partitions in all sessions together, which bounds their memory. The size of the cluster is no bound, because
# clients can also name partitions that do not exist.
PARTITIONS_MAX = 1_000_000
# Sessions with up to this many partitions are exempt from PARTITIONS_MAX.
PARTITIONS_FREE = 1000
TOPIC_ID_MIN_VERSION = 13

# (topic, partition index). The topic is its name below v13, and its id from v13 on.
PartitionKey = tuple[str | bytes, int]


@dataclass(slots=True)
class FetchTarget:
    """One partition of a fetch, and the offsets that the client already knows."""

    topic: str | bytes
    request: FetchPartition
    sent_high_watermark: int = -1
    sent_last_stable_offset: int = -1
    sent_log_start_offset: int = -1

    def has_changed(self, data: PartitionData) -> bool:
        """Whether an incremental response must contain this partition: it has records, an error, or moved offsets."""
        return bool(
            data.records
            or data.error_code != ErrorCode.NONE
            or data.high_watermark != self.sent_high_watermark
            or data.last_stable_offset != self.sent_last_stable_offset
            or data.log_start_offset != self.sent_log_start_offset
            or data.diverging_epoch.epoch != -1
            or data.preferred_read_replica >= 0
        )

    def sent(self, data: PartitionData) -> None:
        # After an error, forget the sent high watermark. The first response without the error then counts as a change,
        # so the client gets the offsets again.
        failed = data.error_code != ErrorCode.NONE
        self.sent_high_watermark = -1 if failed else data.high_watermark
        self.sent_last_stable_offset = data.last_stable_offset
        self.sent_log_start_offset = data.log_start_offset


@dataclass(slots=True)
class FetchSession:
    session_id: int
    uses_topic_ids: bool
    principal: str
    epoch: int = 1
    last_used_ms: int = 0
    targets: OrderedDict[PartitionKey, FetchTarget] = field(default_factory=OrderedDict)

    def update(self, request: FetchRequest) -> Steps[bool]:
        """Apply the added, changed and forgotten partitions of a request. Returns whether there are new ones."""
        has_new = False
        for topic in request.topics:
            topic_key = topic.topic_id if self.uses_topic_ids else topic.topic
            for partition in topic.partitions:
                known = self.targets.get((topic_key, partition.partition))
                if known is None:
                    self.targets[topic_key, partition.partition] = FetchTarget(topic_key, partition)
                    has_new = True
                else:
                    known.request = partition
                yield
        for forgotten in request.forgotten_topics_data:
            topic_key = forgotten.topic_id if self.uses_topic_ids else forgotten.topic
            for index in forgotten.partitions:
                self.targets.pop((topic_key, index), None)
                yield
        return has_new

    def sent_records(self, target: FetchTarget) -> None:
        self.targets.move_to_end((target.topic, target.request.partition))


class FetchSessions:
    """All fetch sessions of clients. `choose_id` returns random positive int32s.

    Only the user who created a session may use it. Otherwise, another user could guess the session id, and learn which
    topics the session reads."""

    def __init__(self, slots: int, *, choose_id: Callable[[], int]) -> None:
        self._slots = slots
        self._choose_id = choose_id
        self._sessions: OrderedDict[int, FetchSession] = OrderedDict()

    def __len__(self) -> int:
        return len(self._sessions)

    def partition_count(self, request: FetchRequest) -> int:
        """Return the maximum number of partitions that the request reads."""
        session = self._sessions.get(request.session_id)
        count = 0 if session is None else len(session.targets)
        for topic in request.topics:
            count += len(topic.partitions)
        for forgotten in request.forgotten_topics_data:
            count += len(forgotten.partitions)
        return count

    def open(
        self, request: FetchRequest, version: int, now_ms: int, principal: str
    ) -> Steps[tuple[FetchSession | None, list[FetchTarget]]]:
        """Return the session of this request, or None to serve it without one, and its partitions in reading order.

        Raises KafkaError: FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH, FETCH_SESSION_TOPIC_ID_ERROR.
        """
        uses_topic_ids = version >= TOPIC_ID_MIN_VERSION
        known = self._sessions.get(request.session_id)
        if known is not None and known.principal != principal:
            known = None
        if request.session_epoch in (INITIAL_EPOCH, FINAL_EPOCH):
            if known is not None:
                del self._sessions[known.session_id]
            session = None
            if request.session_epoch == INITIAL_EPOCH and version >= 7:
                session = self._create(uses_topic_ids, principal, now_ms, self.partition_count(request))
            # As in Kafka, a partition that is listed several times is read once.
            named = session or FetchSession(NO_SESSION, uses_topic_ids, principal)
            yield from named.update(request)
            return session, list(named.targets.values())
        session = self._resume(known, request, uses_topic_ids)
        session.last_used_ms = now_ms
        has_new = yield from session.update(request)
        if has_new and len(session.targets) > PARTITIONS_FREE and self._partitions_left() < 0:
            # Drop the session. The client then sends a full fetch, which is served without a session.
            self._sessions.pop(session.session_id, None)
            raise KafkaError(ErrorCode.FETCH_SESSION_ID_NOT_FOUND, "the fetch sessions have too many partitions")
        return session, list(session.targets.values())

    def throttled(self, session: FetchSession | None) -> int:
        """Returns the session id for a throttled response, which has no partitions.

        If the throttled request has just created the session, the session is removed and NO_SESSION is returned, as in
        Kafka. The client's next fetch is then a full fetch again."""
        if session is None:
            return NO_SESSION
        if session.epoch == 1:
            self._sessions.pop(session.session_id, None)
            return NO_SESSION
        return session.session_id

    def _resume(self, session: FetchSession | None, request: FetchRequest, uses_topic_ids: bool) -> FetchSession:
        if session is None:
            raise KafkaError(ErrorCode.FETCH_SESSION_ID_NOT_FOUND, f"no fetch session {request.session_id}")
        if session.uses_topic_ids != uses_topic_ids:
            raise KafkaError(
                ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
                "a session uses either topic ids or topic names, not both",
            )
        if session.epoch != request.session_epoch:
            raise KafkaError(
                ErrorCode.INVALID_FETCH_SESSION_EPOCH,
                f"expected {session.epoch}, not {request.session_epoch}",
            )
        session.epoch = 1 if session.epoch == EPOCH_MAX else session.epoch + 1
        self._sessions.move_to_end(session.session_id)
        return session

    def _create(self, uses_topic_ids: bool, principal: str, now_ms: int, partition_count: int) -> FetchSession | None:
        if len(self._sessions) >= self._slots and not self._evict(now_ms):
            return None
        if partition_count > PARTITIONS_FREE and partition_count > self._partitions_left():
            return None
        session_id = self._choose_id()
        while session_id in self._sessions or session_id == NO_SESSION:
            session_id = self._choose_id()
        session = FetchSession(session_id, uses_topic_ids, principal, last_used_ms=now_ms)
        self._sessions[session_id] = session
        return session

    def _partitions_left(self) -> int:
        return PARTITIONS_MAX - sum([len(session.targets) for session in self._sessions.values()])

    def _evict(self, now_ms: int) -> bool:
        oldest = next(iter(self._sessions.values()), None)
        if oldest is None or now_ms - oldest.last_used_ms < EVICTABLE_AFTER_MS:
            return False
        del self._sessions[oldest.session_id]
        return True
