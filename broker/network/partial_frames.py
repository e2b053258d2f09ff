"""Frames of requests while they arrive.

`PartialFrame` keeps the pieces of a frame, and joins them once. That copies the data twice: the event loop
copies it into pieces of 256 KiB, and the join copies it again. To avoid this, the rest of a large frame is received
directly into a buffer for the whole frame. Until the buffer is full, `LargeFrame` replaces the connection as the
transport's protocol, and passes all other events on.
"""

from __future__ import annotations

import asyncio
import ctypes
from typing import Protocol

# The smallest request is a header without a client id: API key, version, correlation id.
FRAME_BYTES_MIN = 8
# A frame of at least this size is received directly into one buffer, which saves copying its pieces. That needs
# `LargeFrame` to replace the connection as the transport's protocol and back, which is too slow for smaller frames.
LARGE_FRAME_BYTES_MIN = 512 * 1024
# The buffer for a whole large frame is allocated only when 1 / BUFFER_GROWTH_MAX of the frame has arrived. So a client
# that only announces a large frame does not make the broker allocate memory for it.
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
    """Collects the pieces of a frame that has not arrived completely, beginning with its size field."""

    __slots__ = ("_pieces", "_wanted_bytes", "held_bytes")

    def __init__(self) -> None:
        self._pieces: list[bytes] = []
        self._wanted_bytes = 4
        # The bytes that count towards the node's memory limit for requests, until `release`. A frame that has a buffer
        # of its own counts with its full size.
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
        """Discard the collected pieces. Returns how many bytes of the memory limit the frame used."""
        held_bytes, self.held_bytes = self.held_bytes, 0
        self._pieces.clear()
        return held_bytes

    def bytes_for_own_buffer(self) -> int:
        """The additional memory that a buffer for the whole frame would need.

        0 if the frame is too small for such a buffer, or if too little of it has arrived."""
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
            # Drop this object's references to the frame. The transport may keep the object, and with it the frame, in
            # memory.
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
    """Return an error message if the invalid frame size `size` is really the start of a TLS handshake, or else ""."""
    # A TLS handshake begins with record type 22 (0x16) and protocol version 3.x.
    if size >> 16 != 0x1603:
        return ""
    return "the client uses TLS, but this listener does not: set security.protocol in the client, or use another port"
