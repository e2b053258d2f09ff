"""Reconnects lost connections of the load generator to the current leader of their partitions.

A consumer continues at its last offset. An idempotent producer continues with a new producer id, because it does not
know which of its last requests were stored, and the broker would reject a gap in the sequence numbers. The verification
finds out later which of these requests were stored.
"""

from __future__ import annotations

import socket
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from typing import Generic, Protocol, Self, TypeVar

from millstream.broker.client.connection import Address
from millstream.broker.client.errors import ClientError
from millstream.broker.client.producer import new_producer_id
from millstream.broker.tools.bench.cluster import Connect, new_client
from millstream.broker.tools.bench.dialer import Dialer
from millstream.broker.tools.bench.produce_connection import ProduceConnection, Stream
from millstream.broker.tools.bench.stalls import SLICE_NS
from millstream.protocol import ErrorCode, KafkaError, ProtocolError

RETRY_NS = 20_000_000
# How long an I/O loop waits for events while it has lost connections. Background threads do not wake it.
RECONNECTING_WAIT_S = 0.001

# Short, so that another broker is used soon if one hangs.
_REQUEST_TIMEOUT_S = 2.0
_IDS_AT_ONCE_MAX = 1024

# Errors after which a connection must find the new leader.
MOVED = frozenset(
    {
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.KAFKA_STORAGE_ERROR,
    }
)

now_ns = time.monotonic_ns


class ProducerReconnector:
    """Owns the producer connections of a worker, and finds a connection for each stream that has lost its own.

    The streams of a lost connection can have different leaders afterwards. So only its first stream opens a new
    connection. Each other one joins a connection to its leader, and opens one only if that broker has none."""

    def __init__(self, watch: LeaderWatch, connections: list[ProduceConnection], connect: Connect) -> None:
        self.connections = connections
        self.waiting: dict[Stream, int] = {}  # with the time of the loss
        # Whether a stream had to wait because its partitions had different leaders.
        self.has_split_requests = False
        self._first_streams = {connection.streams[0] for connection in connections}
        self._watch = watch
        self._dialer = Dialer[Stream](connect)
        self._dialing: set[Stream] = set()
        self._needing_ids: set[Stream] = set()
        self._untried: list[Stream] = []  # the rest of the current round of attempts, in reverse order
        self._due_ns = 0

    def lost(self, connection: ProduceConnection) -> None:
        now = now_ns()
        self.connections.remove(connection)
        for stream in connection.streams:
            stream.wait.disconnected(now)
            self.waiting[stream] = now
            if stream.producers:
                self._needing_ids.add(stream)
        self._watch.request_update(len(self._needing_ids))

    def connected(self, now: int) -> Iterator[ProduceConnection]:
        """Work for up to SLICE_NS on the waiting streams, and try each every RETRY_NS. Yields the new connections."""
        until_ns = now_ns() + SLICE_NS
        if now >= self._due_ns and not self._untried:
            self._due_ns = now + RETRY_NS
            self._untried = sorted(self.waiting, key=self._first_streams.__contains__)
            self._watch.request_update(len(self._needing_ids))
        while now_ns() < until_ns:
            if attempt := self._dialer.take():
                stream, leader, connected = attempt
                self._dialing.remove(stream)
                if connected is not None:
                    del self.waiting[stream]
                    if not self._dialer.attempts[leader]:
                        self._due_ns = now  # the other streams can join now
                    self.connections.append(ProduceConnection(leader, [stream], connected))
                    yield self.connections[-1]
            elif self._untried:
                self._try(self._untried.pop())
            else:
                return

    def close(self) -> None:
        self._dialer.close()
        self._watch.close()

    def _try(self, stream: Stream) -> None:
        if stream in self._dialing or stream not in self.waiting:
            return
        leader = self._watch.leader_of(stream.partitions, self.waiting[stream])
        if leader is None:
            if len({self._watch.leaders.get(partition) for partition in stream.partitions} - {None}) > 1:
                self.has_split_requests = True
            return
        if stream in self._needing_ids:
            if not self._watch.producer_ids:
                return
            stream.begin_producer(*self._watch.producer_ids.popleft())
            self._needing_ids.remove(stream)
        if stream not in self._first_streams:
            if self._dialer.attempts[leader]:
                return  # the new connections must get their share of the streams
            if at_leader := [connection for connection in self.connections if connection.address == leader]:
                min(at_leader, key=lambda connection: len(connection.streams)).add_stream(stream)
                del self.waiting[stream]
                return
        self._dialing.add(stream)
        self._dialer.dial(stream, leader)


class Lost(Protocol):
    """The part of a consumer's connection that `ConsumerReconnector` needs to connect it again."""

    partitions: list[int]

    def attach(self, connected: socket.socket) -> None: ...
    def split_off(self, partitions: list[int]) -> Self: ...


C = TypeVar("C", bound=Lost)


class ConsumerReconnector(Generic[C]):
    """Holds lost connections until they are connected again. One whose partitions get different leaders is split."""

    def __init__(self, watch: LeaderWatch, connect: Connect) -> None:
        self._watch = watch
        self._dialer = Dialer[tuple[int, C]](connect)
        self.waiting = 0  # the number of lost connections
        # Time of the next attempt, time of the loss, connection.
        self._lost: deque[tuple[int, int, C]] = deque()

    def lost(self, connection: C) -> None:
        now = now_ns()
        self.waiting += 1
        self._try_at(now, now, connection)

    def connected(self, now: int) -> Iterator[C]:
        """Work for up to SLICE_NS on the connections that are due. Yields those that are connected again."""
        until_ns = now_ns() + SLICE_NS
        while now_ns() < until_ns:
            if attempt := self._dialer.take():
                (lost_ns, connection), _, connected = attempt
                if connected is None:
                    self._try_at(now + RETRY_NS, lost_ns, connection)
                else:
                    self.waiting -= 1
                    connection.attach(connected)
                    yield connection
            elif self._lost and self._lost[0][0] <= now:
                _, lost_ns, connection = self._lost.popleft()
                if leader := self._find_leader(connection, lost_ns):
                    self._dialer.dial((lost_ns, connection), leader)
                else:
                    self._try_at(now + RETRY_NS, lost_ns, connection)
            else:
                return

    def close(self) -> None:
        self._dialer.close()
        self._watch.close()

    def _try_at(self, due_ns: int, lost_ns: int, connection: C) -> None:
        self._lost.append((due_ns, lost_ns, connection))
        self._watch.request_update(0)

    def _find_leader(self, connection: C, lost_ns: int) -> Address | None:
        """Also splits off the partitions that have other leaders."""
        if self._watch.updated_ns <= lost_ns:
            return None
        leaders = self._watch.leaders
        first_leader = leaders.get(connection.partitions[0])
        if others := [each for each in connection.partitions if leaders.get(each) != first_leader]:
            self.waiting += 1
            self._lost.append((lost_ns, lost_ns, connection.split_off(others)))
        return first_leader


class LeaderWatch:
    """Fetches partition leaders, and new producer ids, in a background thread.

    The I/O loop must not block, because its other connections are being measured. It calls `request_update` and reads
    `leaders` and `producer_ids` later.
    """

    def __init__(
        self, bootstrap_servers: str, topic: str, *, with_producer_ids: bool, command_config: str = ""
    ) -> None:
        self.leaders: dict[int, Address | None] = {}
        self.updated_ns = 0  # when the request for the current `leaders` was sent
        self.producer_ids: deque[tuple[int, int]] = deque()
        self._topic = topic
        self._ids_wanted = int(with_producer_ids)
        self._client = new_client(bootstrap_servers, command_config, timeout_s=_REQUEST_TIMEOUT_S)
        # The first use of a message compiles its encoder and decoder, which holds the GIL. Do that before the run.
        self._update()
        self._client.disconnect()
        self._wanted = threading.Event()
        self._closed = False
        self._thread = threading.Thread(target=self._run, name="bench-leaders", daemon=True)
        self._thread.start()

    def request_update(self, producer_ids: int) -> None:
        """Start an update of the leaders, which also gets this many unused producer ids."""
        self._ids_wanted = min(producer_ids, _IDS_AT_ONCE_MAX)
        self._wanted.set()

    def leader_of(self, partitions: Sequence[int], since_ns: int) -> Address | None:
        """The common leader of the partitions. None if there is none, or if there was no update after `since_ns`."""
        if self.updated_ns <= since_ns:
            return None
        found = {self.leaders.get(partition) for partition in partitions}
        return found.pop() if len(found) == 1 else None

    def close(self) -> None:
        self._closed = True
        self._wanted.set()
        self._thread.join()
        self._client.close()

    def _run(self) -> None:
        while True:
            self._wanted.wait()
            self._wanted.clear()
            if self._closed:
                return
            self._update()

    def _update(self) -> None:
        started_ns = time.monotonic_ns()
        try:
            self.leaders = self._client.leaders(self._topic)
            self.updated_ns = started_ns
            while len(self.producer_ids) < self._ids_wanted:
                self.producer_ids.append(new_producer_id(self._client))
        except (ClientError, KafkaError, ProtocolError):
            # Disconnect, so that the next update can use another broker. The reconnector keeps requesting updates
            # until all connections are restored.
            self._client.disconnect()
