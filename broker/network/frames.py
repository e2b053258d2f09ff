"""Frames of requests while they arrive.

`PartialFrame` keeps the pieces of a frame, and joins them once. A large frame would then be copied twice, because the
event loop has copied it into pieces of 256 KiB. So its rest is received directly into a buffer for the whole frame.
Until that is full, `LargeFrame` replaces the connection as the transport's protocol, and passes all other events on.
"""

from __future__ import annotations

import asyncio
import ctypes
from typing import Protocol

# The smallest request is a header without a client id: API key, version, correlation id.
FRAME_BYTES_MIN = 8
# For smaller frames, changing the transport's protocol twice costs more than the copies.
LARGE_FRAME_BYTES_MIN = 512 * 1024
# The buffer is at most this many times as large as the data received so far. A client that only announces a large frame
# does not make the broker allocate memory for it.
BUFFER_GROWTH_MAX = 8

# Allocates a bytearray without filling it with zeros. Its bytes are only read after the whole frame has arrived.
_uninitialized_bytearray = ctypes.pythonapi.PyByteArray_FromStringAndSize
_uninitialized_bytearray.argtypes = (ctypes.c_char_p, ctypes.c_ssize_t)
_uninitialized_bytearray.restype = ctypes.py_object


class FrameReceiver(Protocol):
    """The protocol that `LargeFrame` replaces for a while. `Connection` implements it."""

    is_active: bool

    def large_frame_received(self, data: bytearray) -> None: ...

    def connection_lost(self, error: Exception | None) -> None: ...

    def pause_writing(self) -> None: ...

    def resume_writing(self) -> None: ...


class PartialFrame:
    """The beginning of the next frame of a connection, with its size field."""

    __slots__ = ("_pieces", "_wanted_bytes", "held_bytes")

    def __init__(self) -> None:
        self._pieces: list[bytes] = []
        self._wanted_bytes = 4
        # What counts towards the memory limit, until `release`. A large frame counts with its full size.
        self.held_bytes = 0

    def begin(self, data: bytes) -> None:
        self._pieces, self.held_bytes = [data], len(data)
        self._wanted_bytes = 4 + int.from_bytes(data[:4]) if len(data) >= 4 else 4

    def add(self, data: bytes) -> bytes:
        """Add received data. Returns the frame and all data behind it, or b"" while the frame is incomplete."""
        self._pieces.append(data)
        self.held_bytes += len(data)
        if self.held_bytes < self._wanted_bytes:
            return b""
        pieces, self._pieces = self._pieces, []
        return b"".join(pieces)

    def release(self) -> int:
        """Forget the frame. Returns the bytes that it held."""
        held_bytes, self.held_bytes = self.held_bytes, 0
        self._pieces.clear()
        return held_bytes

    def bytes_for_own_buffer(self) -> int:
        """How many more bytes a buffer for the whole frame would hold. 0 if the frame should not get one yet."""
        is_large = LARGE_FRAME_BYTES_MIN <= self._wanted_bytes <= self.held_bytes * BUFFER_GROWTH_MAX
        return self._wanted_bytes - self.held_bytes if is_large else 0

    def move_to_own_buffer(self, connection: FrameReceiver) -> LargeFrame:
        pieces, self._pieces, self.held_bytes = self._pieces, [], self._wanted_bytes
        return LargeFrame(connection, self._wanted_bytes, pieces)


class LargeFrame(asyncio.BufferedProtocol):
    def __init__(self, connection: FrameReceiver, frame_bytes: int, pieces: list[bytes]) -> None:
        """Allocate the buffer. `pieces` is the part of the frame that has already arrived."""
        self.buffer: bytearray = _uninitialized_bytearray(None, frame_bytes)
        self._connection = connection
        self._missing = memoryview(self.buffer)
        for piece in pieces:
            self._missing[: len(piece)] = piece
            self._missing = self._missing[len(piece) :]

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._missing

    def buffer_updated(self, nbytes: int) -> None:
        self._connection.is_active = True
        self._missing = self._missing[nbytes:]
        if not self._missing:
            # The transport may keep a reference to this object. It must not keep the frame in memory.
            frame, self.buffer, self._missing = self.buffer, bytearray(), memoryview(b"")
            self._connection.large_frame_received(frame)

    def connection_lost(self, error: Exception | None) -> None:
        self._connection.connection_lost(error)

    def pause_writing(self) -> None:
        self._connection.pause_writing()

    def resume_writing(self) -> None:
        self._connection.resume_writing()


def describe_invalid_size(size: int, frame_bytes_max: int) -> str:
    return describe_tls_hello(size) or (
        f"a request of {size} bytes is outside {FRAME_BYTES_MIN}..{frame_bytes_max} "
        "(socket.request.max.bytes); is the client speaking Kafka's protocol?"
    )


def describe_tls_hello(size: int) -> str:
    """Why the first four bytes of a client are not a valid size, if they begin a TLS handshake. Otherwise ""."""
    # Record type 22, protocol version 3.x.
    if size >> 16 != 0x1603:
        return ""
    return "the client uses TLS, but this listener does not: set security.protocol in the client, or use another port"
