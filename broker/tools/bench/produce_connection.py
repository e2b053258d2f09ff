"""A producer connection of the load generator, and its streams.

A stream is a series of requests for the same partitions. It records their outcome. A connection has one stream, unless
the topic has more partitions than that would cover. It then sends a request of each of its streams in rotation.

Here, a "sequence" is the number of a request in its stream, from 0. It is not Kafka's record sequence.
"""

from __future__ import annotations

import itertools
import socket
from collections import Counter, deque

from millstream.broker.client.connection import Address
from millstream.broker.tools.bench.pauses import Wait
from millstream.broker.tools.bench.produce_frames import ProduceFrame
from millstream.broker.tools.bench.spec import ConnectionPlan


class Stream:
    """Stream `place` of a planned connection. To save memory, all streams of that plan share the `frames`."""

    __slots__ = (
        "_connection_id", "_first_sequence", "_frames", "_place", "_producer", "_stream_count", "_stream_id", "failed",
        "only_frame", "partitions", "producers", "sent", "unknown", "wait",
    )  # fmt: skip

    def __init__(self, plan: ConnectionPlan, place: int, frames: list[ProduceFrame], wait: Wait) -> None:
        own = plan.streams[place]
        self._connection_id, self._stream_id = plan.connection_id, own.stream_id
        self._place, self._stream_count = place, len(plan.streams)
        self._frames = frames
        # For the fast path: the frame of all requests, if no other stream uses it.
        self.only_frame = frames[0] if len(frames) == self._stream_count == 1 else None
        self.partitions = own.partitions
        self.wait = wait
        self.sent = 0  # sequence of the next request
        # Sequences, each with the error codes of its partitions. A large dict would stall the loop when it grows.
        self.failed: deque[tuple[int, tuple[int, ...]]] = deque()
        self.unknown: list[int] = []  # sequences without a response: their records may be stored or not
        # The producer ids that were used, each with its first sequence. Empty without producer ids.
        self.producers: list[tuple[int, int]] = []
        self.begin_producer(own.producer_id, own.producer_epoch)

    def begin_producer(self, producer_id: int, producer_epoch: int) -> None:
        """Continue with a new producer id, whose sequence numbers start at 0."""
        self._producer, self._first_sequence = (producer_id, producer_epoch), self.sent
        if producer_id >= 0:
            self.producers.append((producer_id, self.sent))
        if self._stream_count == 1:
            for frame in self._frames:
                frame.assign(self._stream_id, self.partitions, self._producer, self._first_sequence)

    def next_request(self, correlation_id: int, sent_at_ns: int) -> ProduceFrame:
        sequence = self.sent
        self.sent = sequence + 1
        number = sequence * self._stream_count + self._place
        frame = self._frames[number % len(self._frames)]
        if self._stream_count > 1:
            frame.assign(self._stream_id, self.partitions, self._producer, self._first_sequence)
        frame.patch(correlation_id, sequence, number, sent_at_ns)
        return frame

    def rest_of(self, frame: ProduceFrame, sent_bytes: int) -> memoryview:
        """The unsent bytes. A shared frame is copied, because another connection may patch it after a failover."""
        return (
            memoryview(frame.buffer[sent_bytes:]) if self._stream_count > 1 else memoryview(frame.buffer)[sent_bytes:]
        )

    def written_partitions(self) -> list[int]:
        """The partitions for which a request has succeeded."""
        return [
            partition
            for place, partition in enumerate(self.partitions)
            if self.sent > len(self.unknown) + sum(bool(codes[place]) for _, codes in self.failed)
        ]

    def account(self) -> dict[str, object]:
        """The outcome of all requests, for `accounts.Account`."""
        return {
            "connection_id": self._connection_id,
            "stream_id": self._stream_id,
            "place": self._place,
            "stream_count": self._stream_count,
            "partitions": self.partitions,
            "sent": self.sent,
            "failed": {str(sequence): list(codes) for sequence, codes in self.failed},
            "unknown": self.unknown,
            "producers": self.producers,
        }


class ProduceConnection:
    """A socket and its requests in flight. Responses arrive in the order of the requests."""

    __slots__ = (
        "address", "answered", "fd", "only_stream", "received", "recv", "requests", "send", "sent", "sent_at", "socket",
        "streams", "unsent",
    )  # fmt: skip

    def __init__(self, address: Address, streams: list[Stream], connected: socket.socket) -> None:
        self.address = address
        self.streams = streams
        self.only_stream = streams[0] if len(streams) == 1 else None  # for the fast path
        self.sent = 0  # number of the next request
        self.answered = 0  # number of the next response
        # For each request from `answered` on: its stream, and when it was sent or was due.
        self.requests: deque[Stream] = deque()
        self.sent_at: deque[int] = deque()
        self.socket = connected
        self.socket.setblocking(False)
        self.fd = self.socket.fileno()
        self.recv = self.socket.recv
        self.send = self.socket.send
        self.received = b""  # an incomplete response
        self.unsent: memoryview | None = None  # the rest of a partly sent request

    def add_stream(self, stream: Stream) -> None:
        self.streams.append(stream)
        self.only_stream = None

    def queue_request(self, due_ns: int) -> None:
        stream = self.streams[(self.answered + len(self.requests)) % len(self.streams)]
        stream.wait.requested(due_ns)
        self.requests.append(stream)
        self.sent_at.append(due_ns)

    def complete_request(self, now: int) -> int:
        """The oldest request has succeeded. Returns its latency in µs."""
        self.answered += 1
        self.requests.popleft().wait.acknowledged(now)
        return (now - self.sent_at.popleft()) // 1000

    def fail_request(self, codes: tuple[int, ...]) -> None:
        """The oldest request has failed, with these error codes for its partitions."""
        stream = self.requests[0]
        stream.failed.append((stream.sent - self._unanswered()[stream], codes))
        stream.wait.failed(next(itertools.compress(stream.partitions, codes)))
        self.answered += 1
        self.requests.popleft()
        self.sent_at.popleft()

    def give_up(self) -> int:
        """Close the socket and mark the requests in flight as unknown. Returns their number."""
        self.socket.close()
        for stream, count in self._unanswered().items():
            stream.unknown.extend(range(stream.sent - count, stream.sent))
        given_up = len(self.requests)
        while self.requests:
            self.requests.pop().wait.failed()
        self.answered = self.sent
        self.sent_at.clear()
        self.unsent = None
        return given_up

    def _unanswered(self) -> Counter[Stream]:
        """How many requests each stream has sent without a response. Further ones may wait for the socket."""
        return Counter(itertools.islice(self.requests, self.sent - self.answered))
