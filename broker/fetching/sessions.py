"""The fetch sessions of all consumers. Every fetch has one of three kinds:

| kind | for | ends |
|---|---|---|
| incremental (KIP-227) | clients that send their partitions once, and later only the changes | when closed or evicted |
| of a connection | other clients, see connection_session.py | with the connection |
| of one request | unusual requests, and those beyond the limits | with the response |

There are at most `max.incremental.fetch.session.cache.slots` incremental sessions. When all are in use, a new one
replaces the oldest if that was unused for `EVICTABLE_AFTER_MS`. Otherwise the client must go on sending full requests.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from itertools import count

from millstream.broker.event_loop.slices import Steps
from millstream.broker.fetching.collector import COPIED_BYTES_MAX
from millstream.broker.fetching.connection_session import ConnectionSession
from millstream.broker.fetching.session import FetchSession, target_bytes
from millstream.broker.network.request import Session
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.fetch_bytes import SESSIONS_MIN_VERSION, TOPIC_ID_MIN_VERSION, SplitFetch
from millstream.protocol.messages.fetch import EPOCH_MAX, FINAL_EPOCH, INITIAL_EPOCH, NO_SESSION, FetchRequest

EVICTABLE_AFTER_MS = 120_000
# The memory of all incremental sessions together. The size of the cluster is no bound, because clients can also name
# partitions that do not exist.
INCREMENTAL_BYTES_MAX = 1024 * 1024 * 1024
# Sessions up to this size are exempt from INCREMENTAL_BYTES_MAX. The limit on the number of sessions still applies.
EXEMPT_BYTES_MAX = 1024 * 1024
# The memory of the sessions of all connections together.
CONNECTION_BYTES_MAX = 256 * 1024 * 1024
# A session takes at most this much memory itself, and for each byte of its request.
KEPT_BYTES_MIN = 4096
KEPT_PER_REQUEST_BYTE = 50
# A response may hold this many bytes of records in memory, however many consumers there are.
COPIED_BYTES_MIN = 32 * 1024


class FetchSessions:
    """All fetch sessions of clients. `choose_id` returns random positive int32s.

    Only the user who created a session may use it. Otherwise, another user could guess the session id, and learn which
    topics the session reads."""

    def __init__(self, slots: int, *, choose_id: Callable[[], int], response_bytes: int | None = None) -> None:
        """`response_bytes` is the memory for the records of all responses together. None if it has no limit."""
        self._response_bytes = response_bytes
        self._slots = slots
        self._choose_id = choose_id
        self._sessions: OrderedDict[int, FetchSession] = OrderedDict()
        # The session of each connection and its memory in bytes, by `Session.fetch_key`.
        self._of_connections: dict[int, tuple[ConnectionSession, int]] = {}
        self._keys = count(1)
        self.connection_bytes = 0

    def __len__(self) -> int:
        return len(self._sessions)

    def was_any_used(self, since_ms: float) -> bool:
        """Whether an incremental session has had a request since this monotonic time."""
        return any(session.last_used_ms >= since_ms for session in self._sessions.values())

    def copied_bytes_max(self) -> int:
        """How many bytes of records one response may hold in memory. All consumers may be slow to read theirs."""
        if self._response_bytes is None:
            return COPIED_BYTES_MAX
        share = self._response_bytes // (len(self._sessions) + len(self._of_connections) or 1)
        return max(COPIED_BYTES_MIN, min(share, COPIED_BYTES_MAX))

    def of_connection(self, split: SplitFetch, version: int, now_ms: int, client: Session) -> ConnectionSession | None:
        """Return the session of the client's connection, or None if the request must be decoded for `open`."""
        request = split.request
        if not client.fetch_key:
            client.fetch_key = next(self._keys)
            client.when_disconnected(self, partial(self.forget_connection, client.fetch_key))
        session, former_bytes = self._of_connections.get(client.fetch_key, (None, 0))
        size_bytes = KEPT_BYTES_MIN + len(split.body) * KEPT_PER_REQUEST_BYTE
        if (
            request.session_id != NO_SESSION
            or (request.session_epoch == INITIAL_EPOCH and self._make_slot(now_ms))
            or self.connection_bytes - former_bytes + size_bytes > CONNECTION_BYTES_MAX
        ):
            self.forget_connection(client.fetch_key)
            return None
        if session is None or session.version != version or session.isolation_level != request.isolation_level:
            self.forget_connection(client.fetch_key)
            session, former_bytes = ConnectionSession(version, request.isolation_level, client.principal), 0
        if size_bytes > former_bytes:  # dictionaries do not shrink, so the longest request counts
            self._of_connections[client.fetch_key] = session, size_bytes
            self.connection_bytes += size_bytes - former_bytes
        return session

    def forget_connection(self, fetch_key: int) -> None:
        session, size_bytes = self._of_connections.pop(fetch_key, (None, 0))
        if session is not None:
            session.close()
            self.connection_bytes -= size_bytes

    def open(self, request: FetchRequest, version: int, now_ms: int, principal: str) -> Steps[FetchSession]:
        """Return the session of this request, with the request's changes.

        Raises KafkaError: FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH, FETCH_SESSION_TOPIC_ID_ERROR.
        """
        uses_topic_ids = version >= TOPIC_ID_MIN_VERSION
        known = self._sessions.get(request.session_id)
        if known is not None and known.principal != principal:
            known = None
        if request.session_epoch in (INITIAL_EPOCH, FINAL_EPOCH):
            if known is not None:
                self._remove(known)
            session = None
            if request.session_epoch == INITIAL_EPOCH and version >= SESSIONS_MIN_VERSION:
                size_bytes = sum([len(t.partitions) * target_bytes(t.topic or t.topic_id) for t in request.topics])
                session = self._create(uses_topic_ids, principal, now_ms, size_bytes)
            session = session or FetchSession(NO_SESSION, uses_topic_ids, principal)
            yield from session.update(request)
            return session
        session = self._require_next(known, request, uses_topic_ids)
        self.advance(session, now_ms)
        former_bytes = session.size_bytes
        yield from session.update(request)
        if session.size_bytes > max(former_bytes, EXEMPT_BYTES_MAX) and self._free_bytes() < 0:
            # Drop the session. The client then sends a full fetch, which is served without a session.
            self._remove(session)
            raise KafkaError(ErrorCode.FETCH_SESSION_ID_NOT_FOUND, "the fetch sessions have too many partitions")
        return session

    def advance(self, session: FetchSession, now_ms: int) -> None:
        """Count an accepted request of an incremental session."""
        session.epoch = 1 if session.epoch == EPOCH_MAX else session.epoch + 1
        session.last_used_ms = now_ms
        self._sessions.move_to_end(session.session_id)

    def throttled(self, session: FetchSession) -> int:
        """Returns the session id for a throttled response, which has no partitions.

        If the throttled request has just created the session, the session is removed and NO_SESSION is returned, as in
        Kafka. The client's next fetch is then a full fetch again."""
        if session.session_id != NO_SESSION and session.epoch == 1:
            self._remove(session)
            return NO_SESSION
        return session.session_id

    def _require_next(self, session: FetchSession | None, request: FetchRequest, uses_topic_ids: bool) -> FetchSession:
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
        return session

    def _create(self, uses_topic_ids: bool, principal: str, now_ms: int, size_bytes: int) -> FetchSession | None:
        if not self._make_slot(now_ms):
            return None
        if size_bytes > EXEMPT_BYTES_MAX and size_bytes > self._free_bytes():
            return None
        session_id = self._choose_id()
        while session_id in self._sessions or session_id == NO_SESSION:
            session_id = self._choose_id()
        session = FetchSession(session_id, uses_topic_ids, principal)
        session.last_used_ms = now_ms
        self._sessions[session_id] = session
        return session

    def _free_bytes(self) -> int:
        return INCREMENTAL_BYTES_MAX - sum([session.size_bytes for session in self._sessions.values()])

    def _make_slot(self, now_ms: int) -> bool:
        """Whether a slot is free, if necessary after evicting an unused session."""
        if len(self._sessions) < self._slots:
            return True
        oldest = next(iter(self._sessions.values()), None)
        if oldest is None or now_ms - oldest.last_used_ms < EVICTABLE_AFTER_MS:
            return False
        self._remove(oldest)
        return True

    def _remove(self, session: FetchSession) -> None:
        self._sessions.pop(session.session_id, None)
        session.close()
