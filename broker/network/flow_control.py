"""Memory limit for the requests of all connections, including partially received ones.

A connection takes bytes as they arrive and gives them back when the request is answered. At the limit, all connections
stop reading. They continue when half of the limit is free.

Long before that, at `PIPELINED_BYTES_MAX`, a connection reads on only when its earlier requests are answered. So fast
producers fit into the memory of a small container, and all clients are still served.

Some bytes cannot be released by answering requests: see `Pausable.stalled_bytes`. If they exceed a quarter of the limit
when it is reached, the connections that hold most of them are closed.
"""

from __future__ import annotations

from typing import Protocol

# The default limit for the bytes of all requests in memory. It is more than a disk commits in a second, and less than
# the memory of a small node.
REQUEST_BYTES_MAX = 512 * 1024 * 1024
PIPELINED_BYTES_MAX = 64 * 1024 * 1024


class Pausable(Protocol):
    @property
    def stalled_bytes(self) -> int:
        """Bytes that no response can release: a partially received request, and requests behind responses that the
        client does not read."""
        ...

    def memory_changed(self) -> None:
        """Called when `RequestBytes.is_full` has changed."""
        ...

    def drop_stalled(self) -> None:
        """Close the connection, so that other connections can use its memory."""
        ...


class RequestBytes:
    """Counts the bytes of requests in memory and pauses all connections at the limit."""

    def __init__(self, bytes_max: int = REQUEST_BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        # All connections, in the order in which they connected.
        self._connections: dict[Pausable, None] = {}
        # True from the moment when the limit is reached until half of it is free.
        self.is_full = False
        self.held_bytes = 0

    def accept_frames_of(self, frame_bytes_max: int) -> None:
        """Raise the memory limit to at least four times the size of the largest allowed request.

        Connections are closed if partial requests hold more than a quarter of the limit. A single request must not
        exceed that quarter."""
        self._bytes_max = max(self._bytes_max, 4 * frame_bytes_max)

    def has_capacity(self, size_bytes: int) -> bool:
        """Whether `size_bytes` more would stay below the limit."""
        return not self.is_full and self.held_bytes + size_bytes < self._bytes_max

    def join(self, connection: Pausable) -> None:
        self._connections[connection] = None

    def leave(self, connection: Pausable) -> None:
        self._connections.pop(connection, None)

    def take(self, size_bytes: int) -> None:
        self.held_bytes += size_bytes
        if self.held_bytes >= self._bytes_max and not self.is_full:
            self.is_full = True
            self._drop_stalled()
            self._notify()

    def give_back(self, size_bytes: int) -> None:
        self.held_bytes -= size_bytes
        assert self.held_bytes >= 0, "bytes of a request were released twice"
        if self.is_full and self.held_bytes <= self._bytes_max // 2:
            self.is_full = False
            self._notify()

    def _drop_stalled(self) -> None:
        """Close connections until stalled requests hold at most a quarter of the memory limit.

        The connection that holds the most bytes is closed first. In a tie, the oldest is kept. So large requests of
        many clients succeed one after another."""
        stalled = [
            (connection.stalled_bytes, number, connection) for number, connection in enumerate(self._connections)
        ]
        excess_bytes = sum(size_bytes for size_bytes, _, _ in stalled) - self._bytes_max // 4
        if excess_bytes <= 0:
            return
        for size_bytes, _, connection in sorted(stalled, reverse=True, key=lambda entry: entry[:2]):
            connection.drop_stalled()
            excess_bytes -= size_bytes
            if excess_bytes <= 0:
                return

    def _notify(self) -> None:
        for connection in list(self._connections):
            connection.memory_changed()
