"""A controller's end of the connection on which a broker fetches its Raft messages.

The broker sends its next fetch as soon as it has a response. So an early response is a probe, and the next fetch is the
answer. Messages are sent once: Raft repeats those that a lost connection swallows.

A closed connection does not show that the broker has ended, and neither does a refusal at its listener, which may come
from a firewall. `peer_lost` needs both, and no proxy in between (`witnesses.py`):

| the broker's connection | its listener is tried after |
|---|---|
| was closed | RECONNECT_S |
| has not been made since this controller started | FIRST_FETCH_S, or when another process asks for its messages |
| is open, but silent | ABANDONED_S |
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial

from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.metadata import FeatureRange
from millstream.broker.metadata_log.own_node import MESSAGES_KEPT_MAX, PROBE_TIMEOUT_MS, ConnectionObserver, OwnNode
from millstream.broker.metadata_log.witnesses import ABANDONED_S
from millstream.broker.network import Address, PeerUnreachable
from millstream.broker.network.request import Deferred, Session
from millstream.protocol.messages.internal import FetchRaftMessagesRequest, FetchRaftMessagesResponse

RECONNECT_S = 0.1
FIRST_FETCH_S = 3.0
# The pause between two tries of the listener doubles up to this time.
TRY_AGAIN_S_MAX = 2.0
# A broker does not count as connected if it has not fetched for this long.
SILENT_S = 3.0
WAIT_MS_MAX = 1000
# A response ends with the message that reaches this size.
RESPONSE_BYTES = 1 << 20
# Above these limits, the oldest waiting messages are dropped.
QUEUED_MAX = 4096
QUEUED_BYTES_MAX = 32 << 20


class FetchingBroker:
    """`listener_refuses` gets the address that the broker has reported, if any. `new_response` gets the messages."""

    def __init__(
        self,
        node_id: int,
        own: OwnNode,
        observer: ConnectionObserver,
        *,
        listener_refuses: Callable[[Address | None], Awaitable[bool]],
        new_response: Callable[[list[bytes]], FetchRaftMessagesResponse],
    ) -> None:
        self._node_id = node_id
        self._own = own
        self._loop = own.loop
        self._observer = observer
        self._listener_refuses = listener_refuses
        self._new_response = new_response
        self.incarnation_id = self._successor_id = b""
        self.cluster_id: str | None = None
        self._features: Mapping[str, FeatureRange] = {}
        self._listener: Address | None = None
        self._session: Session | None = None
        self._waiting: _WaitingFetch | None = None
        self._responded_s = 0.0
        self._queue: deque[bytes] = deque()
        self._queued_bytes = 0
        # Probes that need a response to be sent, and those that the next fetch answers.
        self._probes: list[asyncio.Future[bytes]] = []
        self._sent_probes: list[asyncio.Future[bytes]] = []
        self._wants_clock = False
        self._is_lost = False
        self.task = start_task(
            self._watch(FIRST_FETCH_S), TaskKind.VITAL, name=f"fetching-broker-{node_id}", loop=self._loop
        )

    @property
    def is_connected(self) -> bool:
        return self._session is not None and self._loop.time() - self._responded_s < SILENT_S

    @property
    def features(self) -> Mapping[str, FeatureRange] | None:
        return self._features if self.is_connected else None

    def fetch(self, request: FetchRaftMessagesRequest, session: Session) -> Deferred[FetchRaftMessagesResponse]:
        self._respond()
        is_first = session is not self._session
        if is_first:
            self._connected(request, session)
        elif self._wants_clock:
            self._wants_clock = False
            self._own.on_clock(self._node_id, request.wall_ms, int((self._loop.time() - self._responded_s) * 1000))
        _settle(self._sent_probes, self.incarnation_id)
        timer = self._loop.call_later(min(request.max_wait_ms, WAIT_MS_MAX) / 1000, self._respond)
        waiting = self._waiting = _WaitingFetch(timer, self._respond)
        if is_first or self._queue or self._probes:
            self._respond()
        return waiting

    def fetch_as_successor(
        self, request: FetchRaftMessagesRequest, session: Session
    ) -> Deferred[FetchRaftMessagesResponse]:
        """As `fetch`, for a new process at another address. Its first fetch only finds out whether the former ended.

        Otherwise its registration would be refused until the session of the former process expires."""
        if self._is_lost or request.incarnation_id in (self.incarnation_id, self._successor_id):
            return self.fetch(request, session)
        self._successor_id = request.incarnation_id
        self._forget_connection()
        self._watch_again(0)
        waiting: Deferred[FetchRaftMessagesResponse] = Deferred()
        self._loop.call_later(RECONNECT_S, waiting.resolve, self._new_response([]))
        return waiting

    def send(self, messages: list[bytes]) -> None:
        self._queue += messages
        self._queued_bytes += sum(map(len, messages))
        self._respond()
        is_delivering = self._session is not None
        count_max = QUEUED_MAX if is_delivering else MESSAGES_KEPT_MAX
        while len(self._queue) > count_max or self._queued_bytes > QUEUED_BYTES_MAX:
            self._take()
            is_delivering = False
        if not is_delivering:
            self._observer.peer_unreachable(self._node_id)

    async def probe(self) -> bytes:
        """Returns the incarnation id of the broker when it fetches again. Raises PeerUnreachable."""
        if not self._is_lost:
            answer: asyncio.Future[bytes] = self._loop.create_future()
            self._probes = [*(each for each in self._probes if not each.done()), answer]
            self._respond()
            with suppress(TimeoutError):
                async with asyncio.timeout(PROBE_TIMEOUT_MS / 1000):
                    if incarnation_id := await answer:
                        return incarnation_id
        raise PeerUnreachable(f"broker {self._node_id} does not fetch the metadata log")

    def read_clock(self) -> None:
        self._wants_clock = True

    def close(self) -> None:
        self.task.cancel()
        self._forget_connection()

    def _respond(self) -> None:
        waiting, self._waiting = self._waiting, None
        if waiting is None:
            return
        messages, left_bytes = [], self._queued_bytes - RESPONSE_BYTES
        while self._queue and self._queued_bytes > left_bytes:
            messages.append(self._take())
        self._sent_probes += self._probes
        self._probes.clear()
        self._responded_s = self._loop.time()
        waiting.timer.cancel()
        waiting.resolve(self._new_response(messages))

    def _take(self) -> bytes:
        self._queued_bytes -= len(self._queue[0])
        return self._queue.popleft()

    def _connected(self, request: FetchRaftMessagesRequest, session: Session) -> None:
        if self.incarnation_id not in (b"", request.incarnation_id):
            # The new process could take an answer to a read of the former one for its own.
            self._queue.clear()
            self._queued_bytes = 0
        self._session, self._is_lost, self._wants_clock = session, False, True
        self.incarnation_id, self.cluster_id = request.incarnation_id, request.cluster_id or ""
        self._listener = (request.host, request.port)
        self._features = {each.name: (each.min_level, each.max_level) for each in request.features}
        session.when_disconnected(self, partial(self._disconnected, session))
        self._watch_again(ABANDONED_S)
        self._observer.peer_connected(self._node_id)

    def _disconnected(self, session: Session) -> None:
        if session is self._session:
            self._forget_connection()
            self._watch_again(RECONNECT_S)

    def _forget_connection(self) -> None:
        self._respond()
        self._session = None
        _settle(self._probes, b"")
        _settle(self._sent_probes, b"")

    def _watch_again(self, pause_s: float) -> None:
        self.task.cancel()
        self.task = start_task(self._watch(pause_s), TaskKind.VITAL, name=self.task.get_name(), loop=self._loop)

    async def _watch(self, pause_s: float) -> None:
        while not self._is_lost:
            await asyncio.sleep(pause_s)
            if self._session is None or self._loop.time() - self._responded_s >= ABANDONED_S:
                await self._try_listener()
                pause_s = min(2 * pause_s or RECONNECT_S, TRY_AGAIN_S_MAX)

    async def _try_listener(self) -> None:
        responded_s = self._responded_s
        if await self._listener_refuses(self._listener) and responded_s == self._responded_s and not self._is_lost:
            self._is_lost = True
            self._forget_connection()
            self._observer.peer_lost(self._node_id)


class _WaitingFetch(Deferred[FetchRaftMessagesResponse]):
    __slots__ = ("_respond", "timer")

    def __init__(self, timer: asyncio.TimerHandle, respond: Callable[[], None]) -> None:
        super().__init__()
        self.timer = timer
        self._respond = respond

    def abandon(self) -> None:
        if not self.resolved:
            self._respond()

    node_is_stopping = abandon


def _settle(probes: list[asyncio.Future[bytes]], incarnation_id: bytes) -> None:
    for probe in probes:
        if not probe.done():
            probe.set_result(incarnation_id)
    probes.clear()
