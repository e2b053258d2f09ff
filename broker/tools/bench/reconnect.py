"""Reconnects lost connections of the load generator to the current leader of their partitions.

A consumer continues at its last offset. An idempotent producer continues with a new producer id, because it does not
know which of its last requests were stored, and the broker would reject a gap in the sequence numbers. The verification
finds out later which of these requests were stored.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Generic, Protocol, Self, TypeVar

from millstream.broker.client.connection import Address
from millstream.broker.client.errors import ClientError
from millstream.broker.client.producer import new_producer_id
from millstream.broker.tools.bench.cluster import Connect, new_client
from millstream.broker.tools.bench.produce_connection import ProduceConnection, Stream
from millstream.protocol import ErrorCode, KafkaError, ProtocolError

RETRY_NS = 20_000_000
# Short, because the worker's I/O loop is blocked while it connects.
_CONNECT_TIMEOUT_S = 1.0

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
        self._connect = connect
        self._due_ns = 0

    def lost(self, connection: ProduceConnection) -> None:
        now = now_ns()
        self.connections.remove(connection)
        for stream in connection.streams:
            stream.wait.disconnected(now)
            self.waiting[stream] = now
        self._watch.request_update(len(self.waiting))

    def connected(self, now: int) -> list[ProduceConnection]:
        """Try to continue the waiting streams, at most every RETRY_NS. Returns the new connections."""
        if now < self._due_ns:
            return []
        former_count = len(self.connections)
        for leader, streams in self._by_leader().items():
            with suppress(ClientError):  # the next attempt follows
                self._continue_at(leader, streams)
        self._due_ns = now_ns() + RETRY_NS
        if self.waiting:
            self._watch.request_update(len(self.waiting))
        return self.connections[former_count:]

    def _by_leader(self) -> dict[Address, list[Stream]]:
        found: dict[Address, list[Stream]] = {}
        for stream, lost_ns in self.waiting.items():
            if leader := self._watch.leader_of(stream.partitions, lost_ns):
                found.setdefault(leader, []).append(stream)
            elif len({self._watch.leaders.get(partition) for partition in stream.partitions} - {None}) > 1:
                self.has_split_requests = True
        return found

    def _continue_at(self, leader: Address, streams: list[Stream]) -> None:
        at_leader = [connection for connection in self.connections if connection.address == leader]
        for stream in sorted(streams, key=lambda stream: stream not in self._first_streams):
            if stream.producers and not self._watch.producer_ids:
                return
            if stream in self._first_streams or not at_leader:
                at_leader.append(ProduceConnection(leader, [stream], self._connect, _CONNECT_TIMEOUT_S))
                self.connections.append(at_leader[-1])
            else:
                min(at_leader, key=lambda connection: len(connection.streams)).add_stream(stream)
            if stream.producers:
                stream.begin_producer(*self._watch.producer_ids.popleft())
            del self.waiting[stream]


class Lost(Protocol):
    """The part of a consumer's connection that `ConsumerReconnector` needs to connect it again."""

    address: Address
    partitions: list[int]

    def connect(self, timeout_s: float) -> None: ...
    def split_off(self, partitions: list[int]) -> Self: ...


C = TypeVar("C", bound=Lost)


class ConsumerReconnector(Generic[C]):
    """Holds lost connections until they are connected again. One whose partitions get different leaders is split."""

    def __init__(self, watch: LeaderWatch) -> None:
        self._watch = watch
        # Time of the next attempt, time of the loss, connection.
        self._lost: deque[tuple[int, int, C]] = deque()

    def __len__(self) -> int:
        return len(self._lost)

    def lost(self, connection: C) -> None:
        now = now_ns()
        self._lost.append((now, now, connection))
        self._watch.request_update(len(self._lost))

    def connected(self, now: int) -> Iterator[C]:
        """Try to reconnect the connections that are due. Yields those that are connected again."""
        while self._lost and self._lost[0][0] <= now:
            _, lost_ns, connection = self._lost.popleft()
            if self._connect(connection, lost_ns):
                yield connection
            else:
                self._lost.append((now + RETRY_NS, lost_ns, connection))
                self._watch.request_update(len(self._lost))

    def _connect(self, connection: C, lost_ns: int) -> bool:
        if self._watch.updated_ns <= lost_ns:
            return False
        leaders = self._watch.leaders
        first_leader = leaders.get(connection.partitions[0])
        if others := [each for each in connection.partitions if leaders.get(each) != first_leader]:
            self._lost.append((lost_ns, lost_ns, connection.split_off(others)))
        leader = self._watch.leader_of(connection.partitions, lost_ns)
        if leader is None:
            return False
        connection.address = leader
        try:
            connection.connect(_CONNECT_TIMEOUT_S)
        except ClientError:
            return False
        return True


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
        self._ids_wanted = 0
        self._with_producer_ids = with_producer_ids
        self._client = new_client(bootstrap_servers, command_config, timeout_s=_REQUEST_TIMEOUT_S)
        self._wanted = threading.Event()
        self._closed = False
        self._thread = threading.Thread(target=self._run, name="bench-leaders", daemon=True)
        self._thread.start()

    def request_update(self, streams: int) -> None:
        """Start an update of the leaders. If producer ids are used, also get a new id for each of the `streams`."""
        self._ids_wanted = min(streams, _IDS_AT_ONCE_MAX) if self._with_producer_ids else 0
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
            try:
                self._update()
            except (ClientError, KafkaError, ProtocolError):
                # Disconnect, so that the next update can use another broker. The reconnector keeps requesting updates
                # until all connections are restored.
                self._client.disconnect()

    def _update(self) -> None:
        started_ns = time.monotonic_ns()
        self.leaders = self._client.leaders(self._topic)
        self.updated_ns = started_ns
        while len(self.producer_ids) < self._ids_wanted:
            self.producer_ids.append(new_producer_id(self._client))
