"""A producer connection of the load generator, which also records the outcome of each request.

Responses arrive in the order of the requests. Therefore the outcome of all requests is described by two counters
(`sent`, `answered`), the send times of the requests in flight, and the unsuccessful requests (`failed`, `unknown`).
"""

from __future__ import annotations

from collections import deque

from millstream.broker.client.connection import Address, open_socket
from millstream.broker.tools.bench.cluster import Connect
from millstream.broker.tools.bench.produce_frames import FramesInTurn, ProduceFrame

_CONNECT_TIMEOUT_S = 10.0


class ProduceConnection:
    __slots__ = (
        "address", "answered", "connection_id", "failed", "fd", "frame", "new_socket", "partitions", "producers",
        "received", "recv", "send", "sent", "sent_at", "socket", "unknown", "unsent",
    )  # fmt: skip

    def __init__(
        self,
        connection_id: int,
        address: Address,
        partitions: list[int],
        frame: ProduceFrame | FramesInTurn,
        producer_id: int = -1,
        *,
        connect: Connect = open_socket,
    ) -> None:
        self.connection_id = connection_id
        self.address = address
        self.partitions = partitions
        self.frame = frame
        # Below, a "sequence" is the number of a request on this connection, from 0. It is not Kafka's record sequence.
        self.sent = 0  # sequence of the next request
        self.answered = 0  # sequence of the next response
        self.sent_at: deque[int] = deque()  # when each request from `answered` on was sent, or was due
        self.failed: dict[int, tuple[int, ...]] = {}  # by sequence: the error codes of its partitions
        self.unknown: list[int] = []  # sequences without a response: their records may be stored or not
        # The producer ids that were used, each with its first sequence. Empty without producer ids.
        self.producers: list[tuple[int, int]] = [(producer_id, 0)] if producer_id >= 0 else []
        self.new_socket = connect
        self.connect(_CONNECT_TIMEOUT_S)

    def connect(self, timeout_s: float) -> None:
        self.socket = self.new_socket(self.address, timeout_s)
        self.socket.setblocking(False)
        self.fd = self.socket.fileno()
        self.recv = self.socket.recv
        self.send = self.socket.send
        self.received = b""  # an incomplete response
        self.unsent: memoryview | None = None  # the rest of a partly sent request

    def begin_producer(self, producer_id: int, producer_epoch: int) -> None:
        """Continue with a new producer id, whose sequence numbers start at 0."""
        self.frame.begin_producer(producer_id, producer_epoch, self.sent)
        self.producers.append((producer_id, self.sent))

    def give_up(self) -> int:
        """Close the socket and mark the requests in flight as unknown. Returns their number."""
        self.socket.close()
        self.unknown.extend(range(self.answered, self.sent))
        given_up = len(self.sent_at)
        self.answered = self.sent
        self.sent_at.clear()
        self.unsent = None
        return given_up

    def account(self) -> dict[str, object]:
        """The outcome of all requests, for `verify.Account`."""
        return {
            "connection_id": self.connection_id,
            "partitions": self.partitions,
            "sent": self.sent,
            "failed": {str(sequence): list(codes) for sequence, codes in self.failed.items()},
            "unknown": self.unknown,
            "producers": self.producers,
        }
