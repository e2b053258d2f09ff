"""I/O loop of a produce worker: one thread, non-blocking sockets and epoll, or poll.

closed loop   every connection keeps `in_flight` requests in flight; latency is measured from the send
open loop     requests are due at fixed times, whether or not the broker keeps up; latency is measured from the time a
              request was due, even if no connection was free then
acks=0        there are no responses; a request is complete when the socket has accepted it
"""

from __future__ import annotations

import time
from collections import deque

from millstream.broker.tools.bench.pauses import Pauses
from millstream.broker.tools.bench.poller import READABLE, WRITABLE, new_poller, poll_precisely
from millstream.broker.tools.bench.produce_connection import ProduceConnection
from millstream.broker.tools.bench.produce_frames import CORRELATION_ID_MAX, ProduceResponseFormat
from millstream.broker.tools.bench.reconnect import MOVED, RECONNECTING_WAIT_S, ProducerReconnector
from millstream.broker.tools.bench.window import NS_PER_S, Reporter, Ticker, Window, overdue

_SENDS_AT_ONCE = 64  # with acks=0: requests on one connection before the loop continues with the next one
_TIMEOUT_CHECKS_AT_ONCE = 256
_IN, _OUT = READABLE, WRITABLE
_IDLE_WAIT_S = 0.05  # maximum delay of ticks while no events arrive

now_ns = time.monotonic_ns


class ProduceLoop:
    """Sends requests for the time of a `Window`. `reporter` receives the counts of each interval."""

    def __init__(
        self,
        reconnector: ProducerReconnector,
        response: ProduceResponseFormat | None,
        *,
        in_flight: int,
        rate_per_s: float,
        request_limit: int,
        timeout_s: float,
        pauses: Pauses,
        reporter: Reporter,
    ) -> None:
        """`response` is None with acks=0.

        A connection that receives no response for `timeout_s` is closed. `run` waits for the last responses equally
        long.
        """
        self._pauses = pauses
        self.response = response
        self.in_flight = in_flight
        self.interval_ns = NS_PER_S / rate_per_s if rate_per_s else 0.0
        self.requests_left = request_limit or (1 << 62)
        self.timeout_ns = round(timeout_s * NS_PER_S)
        self._reporter = reporter
        self.errors: dict[str, int] = {}
        self._reconnector = reconnector
        # No more can arrive, and a small buffer is cheaper to allocate.
        self._read_bytes = response.size_bytes * in_flight if response else 1
        self._poller = new_poller()
        self._by_fd: dict[int, ProduceConnection] = {}
        self._free: deque[ProduceConnection] = deque()  # may contain closed connections
        self._unchecked: list[int] = []  # descriptors that were not checked for a timeout since the last tick
        self._in_flight_total = 0
        self.overdue = 0  # with a fixed rate: requests that were due before the end, but never sent

    def run(self, window: Window) -> None:
        """The connections stay open. Without a rate or a request limit, a run that had no errors can be repeated."""
        self._window = window
        while (wait := window.start_ns - now_ns()) > 0:
            time.sleep(wait / NS_PER_S)
        self._ticker = Ticker(window, self._reporter)
        self._pauses.begin(window.measured_from_ns)
        self._due = float(window.start_ns)
        self._sending = True
        for connection in list(self._reconnector.connections):
            self._register(connection)
        self._loop()
        if self.interval_ns and self.requests_left > 0:
            self.overdue = overdue(self._due, self.interval_ns, window)
        self._ticker.tick(now_ns())
        while self._by_fd:
            self._poller.unregister(self._by_fd.popitem()[0])

    def _loop(self) -> None:
        """Run until the window is over and all responses have arrived, or the request timeout has passed."""
        ticker = self._ticker
        while self._sending or self._in_flight_total:
            wait_s = RECONNECTING_WAIT_S if self._reconnector.waiting else _IDLE_WAIT_S
            events = self._poll_until_due(wait_s) if self.interval_ns else self._poller.poll(wait_s)
            now = now_ns()
            if now >= ticker.due_ns and not self._keep_time(now):
                return
            if self.response is None or self.interval_ns:
                self._handle_events(events)
            else:
                self._handle_events_fast(events, self.response)
            if self.interval_ns:
                self._send_due()
            if self._reconnector.waiting and self._sending:
                for connection in self._reconnector.connected(now):
                    self._register(connection)

    def _keep_time(self, now: int) -> bool:
        """Report, and look for timeouts. Returns False when the loop must end, even without all responses."""
        is_over = False
        if self._ticker.advance(now):
            if now >= self._window.end_ns:
                self._sending = False
            self._unchecked = self._unchecked or list(self._by_fd)
            is_over = now >= self._window.end_ns + self.timeout_ns
        if self._unchecked:
            self._close_timed_out(list(self._by_fd) if is_over else self._unchecked[-_TIMEOUT_CHECKS_AT_ONCE:], now)
            del self._unchecked[-_TIMEOUT_CHECKS_AT_ONCE:]
        return not is_over

    def _close_timed_out(self, descriptors: list[int], now: int) -> None:
        for connection in map(self._by_fd.get, descriptors):
            if connection and connection.sent_at and now - connection.sent_at[0] > self.timeout_ns:
                self._disconnect(connection, "request timed out")

    # --- responses -------------------------------------------------------------------------------------

    def _handle_events_fast(self, events: list[tuple[int, int]], response: ProduceResponseFormat) -> None:
        """Fast path of `_handle_events` in a closed loop, for a successful response on a connection with one stream.

        It does the same as `_handle_response`, `_start_request` and `_send`, without their calls."""
        by_fd, latencies_us = self._by_fd, self._ticker.tally.latencies_us
        size, unpack, no_errors = response.size_bytes, response.unpack_outcome, response.no_errors
        checked = None  # the later responses of one poll end no further pause of the same partitions
        for fd, event in events:
            if event != _IN or fd not in by_fd:
                self._handle_events([(fd, event)])
                continue
            connection = by_fd[fd]
            try:
                data = connection.recv(self._read_bytes)
            except OSError as error:
                self._handle_error(connection, error)
                continue
            stream = connection.only_stream
            if (
                stream is None
                or len(data) != size
                or connection.received
                or unpack(data) != (connection.answered,) + no_errors  # noqa: RUF005 (unpacking is slower)
                or connection.unsent is not None
                or not self._sending
                or self.requests_left <= 1
            ):
                self._handle_data(connection, data)
                continue
            connection.answered += 1
            self.requests_left -= 1
            now, sent_at, wait = now_ns(), connection.sent_at, stream.wait
            latencies_us.append((now - sent_at.popleft()) // 1000)
            sent_at.append(now)
            if wait is not checked and now - wait.since_ns > self._pauses.ignored_ns:
                self._pauses.add(wait, now)
            checked, wait.since_ns = wait, now
            if (frame := stream.only_frame) is None:
                frame = stream.next_request(connection.sent, now)
            else:
                frame.patch(connection.sent, stream.sent, stream.sent, now)
                stream.sent += 1
            connection.sent += 1
            try:
                done = connection.send(frame.buffer)
            except OSError as error:
                done = 0
                self._handle_error(connection, error)
            if done != frame.size_bytes and fd in by_fd:
                connection.unsent = stream.rest_of(frame, done)
                self._poller.modify(fd, _IN | _OUT)

    def _handle_events(self, events: list[tuple[int, int]]) -> None:
        for fd, event in events:
            connection = self._by_fd.get(fd)
            if connection is None:
                continue  # closed while earlier events were handled
            if event != _IN:
                self._handle_other_event(connection, event)
                continue
            try:
                data = connection.recv(self._read_bytes)
            except OSError as error:
                self._handle_error(connection, error)
            else:
                self._handle_data(connection, data)

    def _handle_error(self, connection: ProduceConnection, error: OSError) -> None:
        # A socket blocks if it is full, or was readable because of a TLS message without application data.
        if not isinstance(error, BlockingIOError):
            self._disconnect(connection, _reason(error))

    def _handle_data(self, connection: ProduceConnection, data: bytes) -> None:
        if self.response is not None and len(data) == self.response.size_bytes and not connection.received:
            self._handle_response(connection, data, 0)
            self._release(connection, 1)
        else:
            self._handle_partial_data(connection, data)

    def _handle_response(self, connection: ProduceConnection, data: bytes, position: int) -> None:
        response = self.response
        assert response is not None, "there are no responses with acks=0"
        fields, sequence = response.unpack_from(data, position), connection.answered
        if fields[0] != response.size_field:
            self._disconnect(connection, "response of unexpected length")
            return
        if fields[1] != sequence & CORRELATION_ID_MAX:
            # Responses must arrive in the order of the requests.
            self._disconnect(connection, "wrong correlation id")
            return
        self._in_flight_total -= 1
        if fields[2:] == response.no_errors:
            self._ticker.tally.latencies_us.append(connection.complete_request(now_ns()))
        else:
            self._count_failure(connection, fields[2:])

    def _count_failure(self, connection: ProduceConnection, codes: tuple[int, ...]) -> None:
        connection.fail_request(codes)
        self._ticker.tally.failed += 1
        for code in filter(None, codes):
            self._count_error(str(code))
        # With a producer id, the broker would reject all later requests because of the gap in the sequence numbers.
        if connection.streams[0].producers or not MOVED.isdisjoint(codes):
            self._disconnect(connection, "")

    def _count_error(self, name: str) -> None:
        self.errors[name] = self.errors.get(name, 0) + 1

    def _handle_partial_data(self, connection: ProduceConnection, data: bytes) -> None:
        """Handle data that is not exactly one response: a part of one, or several."""
        if not data:
            self._disconnect(connection, "closed by the broker")
            return
        assert self.response is not None, "there are no responses with acks=0"
        data = connection.received + data
        size, position, count = self.response.size_bytes, 0, 0
        while len(data) - position >= size and connection.fd in self._by_fd:
            self._handle_response(connection, data, position)
            position += size
            count += 1
        connection.received = data[position:]
        if not self.response.may_begin(connection.received):
            self._disconnect(connection, "response of unexpected length")
        self._release(connection, count)

    # --- requests --------------------------------------------------------------------------------------

    def _register(self, connection: ProduceConnection) -> None:
        self._by_fd[connection.fd] = connection
        if self.response is None and not self.interval_ns:
            self._poller.register(connection.fd, _IN | _OUT)
            return
        self._poller.register(connection.fd, _IN)
        self._release(connection, self.in_flight)

    def _release(self, connection: ProduceConnection, count: int) -> None:
        """Allow `count` more requests in flight on this connection. Without a rate limit, send them at once."""
        if connection.fd not in self._by_fd:
            return
        if self.interval_ns:
            self._free.extend((connection,) * count)
            return
        for _ in range(count):
            if not self._sending or connection.fd not in self._by_fd:
                return
            self._start_request(connection, now_ns())

    def _start_request(self, connection: ProduceConnection, sent_at: int) -> None:
        self.requests_left -= 1
        if not self.requests_left:
            self._sending = False
        self._in_flight_total += 1
        connection.queue_request(sent_at)
        if connection.unsent is None:
            self._send(connection)

    def _send(self, connection: ProduceConnection) -> None:
        """Send the next request of the connection. No earlier request may be partly unsent."""
        place = connection.sent - connection.answered
        stream = connection.requests[place]
        frame = stream.next_request(connection.sent, connection.sent_at[place])
        connection.sent += 1
        buffer = frame.buffer
        try:
            done = connection.send(buffer)
        except BlockingIOError:
            done = 0
        except OSError as error:
            self._disconnect(connection, _reason(error))
            return
        if done != len(buffer):
            connection.unsent = stream.rest_of(frame, done)
            self._poller.modify(connection.fd, _IN | _OUT)
        elif self.response is None:
            self._complete_unacknowledged(connection)

    def _send_rest(self, connection: ProduceConnection) -> None:
        rest = connection.unsent
        assert rest is not None, "a request is partly sent"
        try:
            rest = rest[connection.send(rest) :]
        except BlockingIOError:
            return
        except OSError as error:
            self._disconnect(connection, _reason(error))
            return
        connection.unsent = rest or None
        if rest:
            return
        if self.response is None:
            self._complete_unacknowledged(connection)
        if self.response is not None or self.interval_ns:
            self._poller.modify(connection.fd, _IN)
        while connection.unsent is None and connection.sent - connection.answered < len(connection.sent_at):
            self._send(connection)

    def _complete_unacknowledged(self, connection: ProduceConnection) -> None:
        """Count a request as complete. With acks=0, it is complete when it was sent."""
        self._in_flight_total -= 1
        self._ticker.tally.latencies_us.append(connection.complete_request(now_ns()))
        if self.interval_ns:
            self._free.append(connection)

    # --- open loop -------------------------------------------------------------------------------------

    def _poll_until_due(self, wait_s_max: float) -> list[tuple[int, int]]:
        """Wait for events, but no longer than until the next request is due."""
        wait_s = (self._due - now_ns()) / NS_PER_S if self._free and self._sending else wait_s_max
        return poll_precisely(self._poller, min(wait_s, wait_s_max))

    def _send_due(self) -> None:
        """Send all requests that are due, each on the next free connection."""
        now = now_ns()
        while self._due <= now and self._free and self._sending:
            connection = self._free.popleft()
            if self._by_fd.get(connection.fd) is connection:
                due, self._due = int(self._due), self._due + self.interval_ns
                self._start_request(connection, due)

    # --- other events ----------------------------------------------------------------------------------

    def _handle_other_event(self, connection: ProduceConnection, event: int) -> None:
        if not event & _OUT:
            self._disconnect(connection, "reset by the broker")
        elif connection.unsent is not None:
            self._send_rest(connection)
        elif self.response is None:
            for _ in range(_SENDS_AT_ONCE):
                if connection.unsent is not None or not self._sending or connection.fd not in self._by_fd:
                    return
                self._start_request(connection, now_ns())

    def _disconnect(self, connection: ProduceConnection, reason: str) -> None:
        """Close the connection and let it reconnect to the leader. An empty `reason` is not counted as an error."""
        if connection.fd not in self._by_fd:
            return
        del self._by_fd[connection.fd]
        self._poller.unregister(connection.fd)
        if reason:
            self._count_error(f"connection lost: {reason}")
        given_up = connection.give_up()
        self._in_flight_total -= given_up
        self._ticker.tally.failed += given_up
        self._reconnector.lost(connection)


def _reason(error: OSError) -> str:
    return error.strerror or str(error)
