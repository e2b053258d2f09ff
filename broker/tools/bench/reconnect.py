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
from typing import Generic, Protocol, TypeVar

from millstream.broker.client.connection import Address
from millstream.broker.client.errors import ClientError
from millstream.broker.client.producer import new_producer_id
from millstream.broker.tools.bench.cluster import new_client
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


class Lost(Protocol):
    """The part of a producer's or consumer's connection that `Reconnector` needs to connect it again."""

    address: Address
    partitions: list[int]
    producers: list[tuple[int, int]]  # empty without producer ids

    def connect(self, timeout_s: float) -> None: ...
    def begin_producer(self, producer_id: int, producer_epoch: int) -> None: ...


C = TypeVar("C", bound=Lost)


class Reconnector(Generic[C]):
    """Holds lost connections until they are connected again."""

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
        leader = self._watch.leader_of(connection.partitions, lost_ns)
        if leader is None or (connection.producers and not self._watch.producer_ids):
            return False
        connection.address = leader
        try:
            connection.connect(_CONNECT_TIMEOUT_S)
        except ClientError:
            return False
        if connection.producers:
            connection.begin_producer(*self._watch.producer_ids.popleft())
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

    def request_update(self, connections: int) -> None:
        """Start an update of the leaders. If producer ids are used, also get a new id for each lost connection."""
        self._ids_wanted = min(connections, _IDS_AT_ONCE_MAX) if self._with_producer_ids else 0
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
