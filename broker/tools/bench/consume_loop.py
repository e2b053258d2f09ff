"""I/O loop of a consume worker: each connection has one Fetch request in flight, and continues where it ended.

Only the error codes and the batch boundaries of a response are parsed. With `timestamps`, the loop also reads when each
batch was sent, to measure the latency from the producer to the consumer.

A large response is counted in slices, between which the loop receives the responses of the other connections.
"""

from __future__ import annotations

import copy
import socket
import time
from collections import deque
from collections.abc import Callable, Iterator
from typing import Self

from millstream.broker.tools.bench.fetch_frames import (
    FetchFrame,
    TimestampReader,
    count_records,
    next_offset,
    parse_fetch_response,
    walk_batches,
)
from millstream.broker.tools.bench.poller import READABLE, new_poller
from millstream.broker.tools.bench.reconnect import MOVED, RECONNECTING_WAIT_S, ConsumerReconnector
from millstream.broker.tools.bench.stalls import SLICE_NS
from millstream.broker.tools.bench.value_sizes import BatchSampler
from millstream.broker.tools.bench.window import DRAIN_NS, NS_PER_S, Reporter, Ticker, Window

_WAIT_S = 0.05
_SIZE_BYTES = 4
_FIRST_BUFFER_BYTES = 1 << 16
_RECEIVE_BYTES_MAX = 1 << 19
_GROWTH = bytes(1 << 17)
# TLS can hold back this many received bytes, for which the socket does not become readable again.
_TLS_RECORD_BYTES = 1 << 14

now_ns = time.monotonic_ns


class ConsumeConnection:
    """A consumer's connection to one broker: the next offset of each partition, and the response being received."""

    __slots__ = (
        "buffer", "correlation_id", "filled", "frame", "new_frame", "offsets", "partitions", "records_left", "sent_at",
        "size", "socket",
    )  # fmt: skip

    def __init__(
        self,
        connected: socket.socket,
        offsets: dict[int, int],
        new_frame: Callable[[list[int]], FetchFrame],
        record_limit: int,
    ) -> None:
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
        self.attach(connected)

    def attach(self, connected: socket.socket) -> None:
        self.socket = connected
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
        """Read what has arrived, up to about _RECEIVE_BYTES_MAX.

        Returns whether the response is complete. Raises ConnectionResetError if the broker closed the connection."""
        if self.filled == len(self.buffer):
            self.buffer += _GROWTH
        limit = self.filled + _RECEIVE_BYTES_MAX
        while True:
            try:
                # There is only one request in flight, so no data can follow this response.
                count = self.socket.recv_into(memoryview(self.buffer)[self.filled : limit])
            except BlockingIOError:
                return False
            if not count:
                raise ConnectionResetError("closed by the broker")
            self.filled += count
            if self.size == _SIZE_BYTES and self.filled >= _SIZE_BYTES:
                self.size = _SIZE_BYTES + int.from_bytes(self.buffer[:_SIZE_BYTES])
            if self.filled == self.size:
                return True
            if self.filled in (limit, len(self.buffer)):
                return self.size - self.filled <= _TLS_RECORD_BYTES and self.receive()


class ConsumeLoop:
    """Runs consumers for the time of a `Window`. `reporter` receives the counts of each interval.

    `mean_value_bytes` is None if the records are not those of this run. `sampler` is used then."""

    def __init__(
        self,
        connections: list[ConsumeConnection],
        reconnector: ConsumerReconnector[ConsumeConnection],
        *,
        timestamps: bool,
        is_compacted: bool,
        mean_value_bytes: int | None,
        sampler: BatchSampler,
        reporter: Reporter,
    ) -> None:
        self.connections = connections
        self._reporter = reporter
        self.errors: dict[str, int] = {}
        self._timestamps = TimestampReader() if timestamps else None
        self._mean_value_bytes = mean_value_bytes
        self._is_compacted = is_compacted
        self._sampler = sampler
        self._poller = new_poller()
        self._by_fd: dict[int, ConsumeConnection] = {}
        self._reconnector = reconnector
        self._unfinished: deque[Iterator[None]] = deque()  # the responses that are being counted

    def run(self, window: Window) -> None:
        while (wait := window.start_ns - now_ns()) > 0:
            time.sleep(wait / NS_PER_S)
        self._ticker = ticker = Ticker(window, self._reporter)
        drain_ns = DRAIN_NS if self._timestamps else 0
        for connection in self.connections:
            self._register(connection)
        while self._by_fd or self._reconnector.waiting:
            wait_s = RECONNECTING_WAIT_S if self._reconnector.waiting else _WAIT_S
            events = self._poller.poll(0 if self._unfinished else wait_s)
            now = now_ns()
            if now >= ticker.due_ns and ticker.advance(now) and now >= window.end_ns + drain_ns:
                break
            for fd, _ in events:
                self._receive(fd)
            self._count_for_a_slice()
            if self._reconnector.waiting:
                for connection in self._reconnector.connected(now):
                    if connection not in self.connections:
                        self.connections.append(connection)
                    self._register(connection)
        while self._unfinished:
            self._count_for_a_slice()
        ticker.tick(now_ns())
        for connection in self.connections:
            connection.socket.close()

    def _register(self, connection: ConsumeConnection) -> None:
        fd = connection.socket.fileno()
        self._by_fd[fd] = connection
        self._poller.register(fd, READABLE)
        self._send_fetch(connection)

    def _send_fetch(self, connection: ConsumeConnection) -> None:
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
            self._ticker.tally.failed += 1
        self._unregister(connection)
        connection.socket.close()
        self._reconnector.lost(connection)

    def _receive(self, fd: int) -> None:
        connection = self._by_fd[fd]
        if connection.filled == connection.size:
            return  # the broker has closed the connection, but its last response is still being counted
        try:
            if connection.receive():
                self._unfinished.append(self._handle_response(connection, now_ns()))
        except OSError as error:
            self._disconnect(connection, error.strerror or str(error))

    def _count_for_a_slice(self) -> None:
        unfinished, until_ns = self._unfinished, now_ns() + SLICE_NS
        while unfinished:
            for _ in unfinished[0]:
                if now_ns() > until_ns:
                    unfinished.rotate(-1)
                    return
            unfinished.popleft()

    def _handle_response(self, connection: ConsumeConnection, arrived: int) -> Iterator[None]:
        """Count the records of a response, and continue its connection. Yields after each short step."""
        has_moved, buffer = False, connection.buffer
        for index, error, position, end in parse_fetch_response(buffer, connection.correlation_id):
            if error:
                self._count_error(str(error))
                self._ticker.tally.failed += 1
                has_moved |= error in MOVED
            while position < end and not error and len(batches := walk_batches(buffer, position, end)) > 1:
                if self._mean_value_bytes is None and (now := now_ns()) >= self._sampler.due_ns:
                    yield from self._sampler.sample(buffer, batches, now)
                self._count_batches(connection, index, batches, arrived)
                if (position := batches[-1]) < end:
                    yield
            yield
        tally = self._ticker.tally
        tally.done += 1
        if self._timestamps is None:
            tally.latencies_us.append((arrived - connection.sent_at) // 1000)
        if has_moved:
            self._disconnect(connection, "")
        elif connection.records_left > 0:
            self._send_fetch(connection)
        else:
            self._unregister(connection)

    def _count_batches(self, connection: ConsumeConnection, partition: int, batches: list[int], arrived: int) -> None:
        tally, buffer = self._ticker.tally, connection.buffer
        offset = next_offset(buffer, batches[-2])
        count = offset - connection.offsets[partition]
        connection.offsets[partition] = offset
        connection.records_left -= count
        if self._is_compacted:
            count = min(count, count_records(buffer, batches))
        tally.records += count
        tally.bytes += batches[-1] - batches[0] if self._mean_value_bytes is None else count * self._mean_value_bytes
        if self._timestamps is not None:
            sent = self._timestamps.read(buffer, batches)
            # The records of other producers can seem to come from the future.
            tally.latencies_us.fromlist([(arrived - at) // 1000 if at < arrived else 0 for at in sent])

    def _count_error(self, name: str) -> None:
        self.errors[name] = self.errors.get(name, 0) + 1
