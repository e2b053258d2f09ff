"""I/O loop of a consume worker: each connection has one Fetch request in flight, and continues where it ended.

Only the error codes and the batch boundaries of a response are parsed. With `timestamps`, the loop also reads when each
batch was sent, to measure the latency from the producer to the consumer.
"""

from __future__ import annotations

import copy
import time
from collections.abc import Callable
from typing import Self

from millstream.broker.client.connection import Address, open_socket
from millstream.broker.tools.bench.cluster import Connect
from millstream.broker.tools.bench.fetch_frames import (
    FetchFrame,
    TimestampReader,
    ValueSampler,
    count_records,
    next_offset,
    parse_fetch_response,
    walk_batches,
)
from millstream.broker.tools.bench.poller import READABLE, new_poller
from millstream.broker.tools.bench.reconnect import MOVED, ConsumerReconnector
from millstream.broker.tools.bench.window import DRAIN_NS, NS_PER_S, Tally, Window

_WAIT_S = 0.05
_SIZE_BYTES = 4
_FIRST_BUFFER_BYTES = 1 << 16
_CONNECT_TIMEOUT_S = 10.0

now_ns = time.monotonic_ns


class ConsumeConnection:
    """A consumer's connection to one broker: the next offset of each partition, and the response being received."""

    __slots__ = (
        "address", "buffer", "correlation_id", "filled", "frame", "new_frame", "new_socket", "offsets", "partitions",
        "records_left", "sent_at", "size", "socket",
    )  # fmt: skip

    def __init__(
        self,
        address: Address,
        offsets: dict[int, int],
        new_frame: Callable[[list[int]], FetchFrame],
        record_limit: int,
        connect: Connect = open_socket,
    ) -> None:
        self.address = address
        self.offsets = offsets
        self.partitions = list(offsets)
        self.new_frame = new_frame
        self.frame = new_frame(self.partitions)
        self.records_left = record_limit or (1 << 62)
        self.correlation_id = 0
        self.sent_at = 0
        self.buffer = bytearray(_FIRST_BUFFER_BYTES)
        self.filled = 0
        self.size = _SIZE_BYTES
        self.new_socket = connect
        self.connect(_CONNECT_TIMEOUT_S)

    def connect(self, timeout_s: float) -> None:
        self.socket = self.new_socket(self.address, timeout_s)
        self.socket.setblocking(False)

    def split_off(self, partitions: list[int]) -> Self:
        """Move some partitions of this closed connection, and their share of its records, to a new closed one."""
        other = copy.copy(self)
        other.buffer = bytearray(_FIRST_BUFFER_BYTES)
        other.offsets = {partition: self.offsets.pop(partition) for partition in partitions}
        other.records_left = self.records_left * len(partitions) // len(self.partitions)
        self.records_left -= other.records_left
        for each in (self, other):
            each.partitions = list(each.offsets)
            each.frame = self.new_frame(each.partitions)
        return other

    def send_fetch(self) -> None:
        """Send the next Fetch request. This never blocks: the request is small, and it is the only one in flight."""
        self.correlation_id += 1
        self.frame.patch(self.correlation_id, self.offsets)
        self.filled, self.size = 0, _SIZE_BYTES
        self.sent_at = now_ns()
        sent = self.socket.send(self.frame.buffer)
        assert sent == len(self.frame.buffer), "a fetch request fits into an empty socket buffer"

    def receive(self) -> bool:
        """Read what has arrived.

        Returns whether the response is complete. Raises ConnectionResetError if the broker closed the connection."""
        while True:
            try:
                # There is only one request in flight, so no data can follow this response.
                count = self.socket.recv_into(memoryview(self.buffer)[self.filled : self._target()])
            except BlockingIOError:
                return False
            if not count:
                raise ConnectionResetError("closed by the broker")
            self.filled += count
            if self.size == _SIZE_BYTES and self.filled >= _SIZE_BYTES:
                self.size = _SIZE_BYTES + int.from_bytes(self.buffer[:_SIZE_BYTES])
                if self.size > len(self.buffer):
                    self.buffer += bytes(self.size - len(self.buffer))
            if self.filled == self.size:
                return True

    def _target(self) -> int:
        return len(self.buffer) if self.size == _SIZE_BYTES else self.size


class ConsumeLoop:
    """Runs consumers for the time of a `Window`. `on_tick` receives the counts of each interval.

    `mean_value_bytes` is None if the records are not those of this run."""

    def __init__(
        self,
        connections: list[ConsumeConnection],
        reconnector: ConsumerReconnector[ConsumeConnection],
        *,
        timestamps: bool,
        is_compacted: bool,
        mean_value_bytes: int | None,
        on_tick: Callable[[Tally], None],
    ) -> None:
        self.connections = connections
        self.on_tick = on_tick
        self.errors: dict[str, int] = {}
        self._timestamps = TimestampReader() if timestamps else None
        self._mean_value_bytes = mean_value_bytes
        self._is_compacted = is_compacted
        self._sampler = ValueSampler()
        self._poller = new_poller()
        self._by_fd: dict[int, ConsumeConnection] = {}
        self._reconnector = reconnector

    def run(self, window: Window) -> None:
        while (wait := window.start_ns - now_ns()) > 0:
            time.sleep(wait / NS_PER_S)
        self._window = window
        self._tally = Tally(window.start_ns, window)
        boundary = window.next_boundary(window.start_ns)
        for connection in self.connections:
            self._register(connection)
        while self._by_fd or self._reconnector:
            events = self._poller.poll(_WAIT_S)
            now = now_ns()
            if now >= boundary:
                self._tick(now)
                boundary = window.next_boundary(now)
                if now >= window.end_ns + (DRAIN_NS if self._timestamps else 0):
                    break
            for fd, _ in events:
                self._receive(fd)
            if self._reconnector:
                for connection in self._reconnector.connected(now):
                    if connection not in self.connections:
                        self.connections.append(connection)
                    self._register(connection)
        if self._tally.phase != "drain":
            self._tick(now_ns())
        for connection in self.connections:
            connection.socket.close()

    def _tick(self, now: int) -> None:
        self._tally.to_ns = now
        self.on_tick(self._tally)
        self._tally = Tally(now, self._window)

    def _register(self, connection: ConsumeConnection) -> None:
        fd = connection.socket.fileno()
        self._by_fd[fd] = connection
        self._poller.register(fd, READABLE)
        try:
            connection.send_fetch()
        except OSError as error:
            self._disconnect(connection, error.strerror or str(error))

    def _unregister(self, connection: ConsumeConnection) -> None:
        """Stop waiting for responses on this connection."""
        fd = connection.socket.fileno()
        self._poller.unregister(fd)
        del self._by_fd[fd]

    def _disconnect(self, connection: ConsumeConnection, reason: str) -> None:
        """Close the connection and let it reconnect to the leader. An empty `reason` is not counted as an error."""
        if reason:
            self._count_error(f"connection lost: {reason}")
            self._tally.failed += 1
        self._unregister(connection)
        connection.socket.close()
        self._reconnector.lost(connection)

    def _receive(self, fd: int) -> None:
        connection = self._by_fd[fd]
        try:
            if not connection.receive():
                return
            has_moved = self._count_records(connection)
            if has_moved:
                self._disconnect(connection, "")
            elif connection.records_left > 0:
                connection.send_fetch()
            else:
                self._unregister(connection)
        except OSError as error:
            self._disconnect(connection, error.strerror or str(error))

    def _count_records(self, connection: ConsumeConnection) -> bool:
        """Count the records of a response. Returns whether the connection must find a new leader."""
        has_moved = False
        tally, buffer = self._tally, connection.buffer
        arrived = now_ns()
        for index, error, position, end in parse_fetch_response(buffer, connection.correlation_id):
            if error:
                self._count_error(str(error))
                tally.failed += 1
                has_moved |= error in MOVED
                continue
            batches = walk_batches(buffer, position, end)
            if len(batches) == 1:
                continue
            offset = next_offset(buffer, batches[-2])
            count = offset - connection.offsets[index]
            connection.offsets[index] = offset
            connection.records_left -= count
            if self._is_compacted:
                count = min(count, count_records(buffer, batches))
            tally.records += count
            if self._mean_value_bytes is None:
                tally.bytes += self._sampler.value_bytes(buffer, batches)
            else:
                tally.bytes += count * self._mean_value_bytes
            if self._timestamps is not None:
                sent = self._timestamps.read(buffer, batches)
                tally.latencies_us.extend([(arrived - instant) // 1000 for instant in sent])
        tally.done += 1
        if self._timestamps is None:
            tally.latencies_us.append((arrived - connection.sent_at) // 1000)
        return has_moved

    def _count_error(self, name: str) -> None:
        self.errors[name] = self.errors.get(name, 0) + 1
