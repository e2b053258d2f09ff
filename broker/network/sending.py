"""Sends responses. Long records go directly from the segment file to the socket (`sendfile`).

A long response is sent in parts, so that other clients are served in between, and little of it is in memory.

`sendfile` copies from the page cache to the socket without passing through this process. It is only possible if the
transport has no unsent data and does not encrypt. Only the transport can wait until a full socket accepts more. So it
gets a few bytes from memory, and `sendfile` continues when it has sent them. With TLS, all parts are read into memory.

Errors of `sendfile` are ignored here. A problem with the file appears again when the rest is read, and a problem with
the socket is reported by the transport.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections import deque
from collections.abc import Sequence
from typing import Any, Protocol

from millstream.broker.network.pending_response import StartedRequest


class StoredPiece(Protocol):
    """A part of a response that is still in a file. Its methods raise StorageError if it cannot be read any more."""

    @property
    def position(self) -> int: ...

    def __len__(self) -> int: ...

    def descriptor(self) -> int | None:
        """The file descriptor, valid until the next call of any log method. None if the file has none (simulation)."""
        ...

    def read(self, size_bytes_max: int = ..., /) -> bytes: ...

    def without(self, count: int, /) -> StoredPiece:
        """The piece without its first `count` bytes."""
        ...


Piece = bytes | bytearray | memoryview | StoredPiece

# With TLS, a connection sends at most this many bytes before other clients are served. Encrypting them takes about half
# a millisecond.
ENCRYPTED_BYTES_MAX = 512 * 1024
# A connection sends at most this many bytes with `sendfile` in one iteration of the event loop.
DIRECT_BYTES_MAX = 2 * 1024 * 1024
# While the socket is full, at most this many bytes are read into memory and passed to the transport.
BUFFERED_BYTES_MAX = 64 * 1024

_IN_MEMORY = (bytes, bytearray, memoryview)
# The flag MSG_MORE, which delays sending until more data fills the packet. It is 0 on systems other than Linux.
_MORE_FOLLOWS: int = getattr(socket, "MSG_MORE", 0)


def take_responses(in_flight: deque[StartedRequest]) -> list[Piece]:
    """Remove the complete responses at the front of `in_flight`, and return their pieces."""
    pieces: list[Piece] = []
    while in_flight and (frame := in_flight[0].frame) is not None:
        in_flight.popleft()
        if isinstance(frame, list):
            pieces += frame
        elif frame:
            pieces.append(frame)
    return pieces


def send(transport: asyncio.Transport, pieces: Sequence[Piece]) -> Sequence[Piece]:
    """Send the pieces of one or more responses. Returns the rest, to be sent when the transport has no unsent data.

    Raises StorageError if a piece cannot be read from its file. The response is then incomplete, so that the caller
    must close the connection. Hot path: called for each connection with responses in each event-loop iteration."""
    for piece in pieces:
        if not isinstance(piece, _IN_MEMORY):
            return _send_from_files(transport, pieces)
    in_memory: Any = pieces
    if len(in_memory) == 1:
        transport.write(in_memory[0])
    elif in_memory:
        transport.writelines(in_memory)
    return ()


def send_encrypted(transport: asyncio.Transport, pieces: Sequence[Piece]) -> Sequence[Piece]:
    """Like `send`, but sends at most `ENCRYPTED_BYTES_MAX` bytes. The rest may follow at any time."""
    # In short writes, because the TLS buffer of each connection keeps the size of its longest one.
    for _ in range(ENCRYPTED_BYTES_MAX // BUFFERED_BYTES_MAX):
        pieces = _send_through_memory(transport, pieces, BUFFERED_BYTES_MAX)
        if not pieces or transport.get_write_buffer_size():
            break
    return pieces


def _send_from_files(transport: asyncio.Transport, pieces: Sequence[Piece]) -> Sequence[Piece]:
    descriptor = _socket_to_pass_by(transport)
    if descriptor is not None:
        pieces, may_continue = _send_directly(descriptor, pieces)
        if may_continue:
            return pieces
    return _send_through_memory(transport, pieces, BUFFERED_BYTES_MAX)


def _socket_to_pass_by(transport: asyncio.Transport) -> int | None:
    """The descriptor of the transport's socket, for writing to it directly. None if the transport has unsent data."""
    if transport.is_closing() or transport.get_write_buffer_size():
        return None
    connected = transport.get_extra_info("socket")
    return None if connected is None else int(connected.fileno())


def _send_directly(descriptor: int, pieces: Sequence[Piece]) -> tuple[Sequence[Piece], bool]:
    """Send up to `DIRECT_BYTES_MAX` bytes without blocking. Returns the rest, and False if the socket is full."""
    # uvloop's socket object does not support `send`, so this creates another one for the same descriptor.
    connected = socket.SocketType(socket.AF_INET, socket.SOCK_STREAM, 0, descriptor)
    free_bytes = DIRECT_BYTES_MAX
    try:
        for index, piece in enumerate(pieces):
            size = min(len(piece), free_bytes)
            try:
                if isinstance(piece, _IN_MEMORY):
                    sent = connected.send(memoryview(piece)[:size], _MORE_FOLLOWS if index + 1 < len(pieces) else 0)
                else:
                    # On macOS and FreeBSD, a count of 0 would send the whole rest of the file.
                    file = piece.descriptor() if size else None
                    sent = os.sendfile(descriptor, file, piece.position, size) if file is not None else 0
            except OSError:
                sent = 0
            if sent < len(piece):
                return _rest(pieces, index, sent), sent == size
            free_bytes -= sent
    finally:
        connected.detach()
    return (), True


def _send_through_memory(transport: asyncio.Transport, pieces: Sequence[Piece], size_bytes_max: int) -> Sequence[Piece]:
    """Write up to `size_bytes_max` bytes of `pieces` to the transport, reading files into memory. Returns the rest."""
    ready: list[bytes | bytearray | memoryview] = []
    free_bytes = size_bytes_max
    rest: Sequence[Piece] = ()
    for index, piece in enumerate(pieces):
        if len(piece) > free_bytes:
            ready.append(piece[:free_bytes] if isinstance(piece, _IN_MEMORY) else piece.read(free_bytes))
            rest = _rest(pieces, index, free_bytes)
            break
        ready.append(piece if isinstance(piece, _IN_MEMORY) else piece.read())
        free_bytes -= len(piece)
    transport.writelines(ready)
    return rest


def _rest(pieces: Sequence[Piece], index: int, count: int) -> Sequence[Piece]:
    """The pieces that remain to be sent, after `count` bytes of the piece at `index` were sent."""
    piece = pieces[index]
    return [memoryview(piece)[count:] if isinstance(piece, _IN_MEMORY) else piece.without(count), *pieces[index + 1 :]]
