"""Splits what a connection receives into frames, as far as the budget for requests allows (request_budget.py).

The transport reads in one of three ways. In the last two, `BufferedReads` replaces the connection as its protocol.

| way | when |
|---|---|
| in pieces of up to 256 KiB, which are joined once | usually |
| into a buffer for the whole frame, which saves two copies | a large frame has its reservation |
| in short pieces | the budget demands it |
"""

from __future__ import annotations

import asyncio
import ctypes
import socket
import struct
from contextlib import suppress
from typing import Protocol

from millstream.broker.event_loop.callbacks import ignore
from millstream.broker.network.backlog import FIXED_SOCKET_BYTES, Backlog
from millstream.broker.network.produce_bursts import BURST_BYTES_MIN
from millstream.broker.network.request_budget import FREE_BYTES_MAX, OVERHEAD_BYTES, Account, RequestBudget
from millstream.broker.network.short_tls_reads import BufferedReads, shorten_tls_reads
from millstream.protocol.api_keys import ApiKey

# The smallest request is a header without a client id: API key, version, correlation id.
FRAME_BYTES_MIN = 8
# A frame of at least this size is received directly into one buffer. For smaller frames, changing the transport's
# protocol and back costs more than it saves.
LARGE_FRAME_BYTES_MIN = 512 * 1024

# These requests wait for those of other clients, so they must not hold the memory that the others need.
_WAITING_KEYS = tuple(
    key.to_bytes(2) for key in (ApiKey.FETCH, ApiKey.SHARE_FETCH, ApiKey.JOIN_GROUP, ApiKey.SYNC_GROUP)
)
# Real requests of these kinds are smaller. A larger one is counted like any other.
WAITING_FRAME_BYTES_MAX = 4 * 1024 * 1024

_unpack_size = struct.Struct(">i").unpack_from

# Enlarges a bytearray without filling it with zeros. Only bytes that have arrived are read.
_resize = ctypes.pythonapi.PyByteArray_Resize
_resize.argtypes = (ctypes.py_object, ctypes.c_ssize_t)


class FrameReceiver(Protocol):
    """The connection of a `FrameReader`. `Connection` implements it."""

    is_active: bool

    @property
    def unanswered_requests(self) -> int: ...

    def data_received(self, data: bytes, /) -> None: ...

    def join_burst(self, data: bytes | bytearray, /) -> None: ...

    def frame_received(self, data: bytes | bytearray, start: int, end: int, /) -> None: ...

    def pause_or_resume_reading(self) -> None: ...

    def read_by(self, protocol: asyncio.BufferedProtocol | None, /) -> None: ...

    def is_node(self) -> bool: ...

    def produce_rate(self) -> float: ...

    def client_progress(self) -> object: ...

    def drop_stalled(self) -> None: ...

    def refuse_next_frame(self, reason: str) -> None: ...

    def as_protocol(self) -> asyncio.Protocol: ...


class FrameReader:
    """Owns the incomplete frame of a connection. All sizes include the size field of a frame."""

    def __init__(self, connection: FrameReceiver, budget: RequestBudget, frame_bytes_max: int) -> None:
        self._connection = connection
        self._budget = budget
        self._frame_bytes_max = frame_bytes_max
        self.account = Account(self)
        self.received_bytes = 0
        # Whether the incomplete frame needs a reservation before more is read.
        self.needs_reservation = False
        self._wanted_bytes = 4
        # What has arrived is either in pieces, or at the start of a buffer for the whole frame.
        self._pieces: list[bytes | bytearray] = []
        self._whole: bytearray | None = None
        self._is_buffered = False
        # The transport, until its buffers are limited at the first large request or response.
        self._unlimited: asyncio.BaseTransport | None = None
        # None until then, because the socket of such a client holds little.
        self.backlog: Backlog | None = None

    def begin(self, transport: asyncio.BaseTransport) -> None:
        """Call it when the connection is the transport's protocol."""
        self._unlimited = transport
        self._budget.join(self.account)
        if self._budget.has_many_connections:
            shorten_tls_reads(transport)
        self._choose_reads()

    def end(self) -> None:
        self.discard_frame()
        self._budget.leave(self.account)
        self._unlimited = self.backlog = None
        # Without reference cycles, the connection is freed as soon as its last request is done.
        self._connection = self.account.reader = _ENDED

    def discard_frame(self) -> None:
        if self.received_bytes >= FREE_BYTES_MAX:
            self._budget.end_frame(self.account)
        self._pieces, self._whole, self.received_bytes, self.needs_reservation = [], None, 0, False

    # --- receiving ---------------------------------------------------------------------------------------------

    def add(self, data: bytes) -> None:
        """Pass the frames that `data` completes to the connection. Hot path of clients that pipeline requests."""
        if self.received_bytes:
            if self.received_bytes + len(data) < self._wanted_bytes:
                self._keep(data)
                return
            data = b"".join([*self._pieces, data])
            self.discard_frame()
        connection, position, end, count, first_bytes = self._connection, 0, len(data), 0, 0
        while end - position >= 4:
            (size,) = _unpack_size(data, position)
            if not FRAME_BYTES_MIN <= size <= self._frame_bytes_max:
                connection.refuse_next_frame(describe_invalid_size(size, self._frame_bytes_max))
                end = position
                break
            start = position + 4
            if end - start < size:
                break
            position = start + size
            count += 1
            if not first_bytes:
                first_bytes = position
                if self._budget.held_bytes >= BURST_BYTES_MIN:
                    connection.join_burst(data)
            connection.frame_received(data, start, position)
        if count:
            self._charge(data, count, position, first_bytes)
        if position < end:
            self._wanted_bytes = 4 + size if end - position >= 4 else 4
            self._keep(data[position:])

    def _keep(self, piece: bytes) -> None:
        self._pieces.append(piece)
        self.received_bytes += len(piece)
        self.needs_reservation = self.received_bytes >= FREE_BYTES_MAX and self.account.reserved_in is None

    def _charge(self, data: bytes | bytearray, count: int, size_bytes: int, first_bytes: int) -> None:
        unanswered = self._connection.unanswered_requests
        if (size_bytes // count + OVERHEAD_BYTES) * unanswered <= FREE_BYTES_MAX and not self.account.charges:
            return  # a few small requests are as free as a single one
        only_waits = unanswered == 1 and size_bytes <= WAITING_FRAME_BYTES_MAX and data.startswith(_WAITING_KEYS, 4)
        if unanswered and not only_waits:
            self._budget.charge(self.account, count, size_bytes, first_bytes)
        if size_bytes >= FREE_BYTES_MAX:
            self.limit_buffers()

    def get_buffer(self) -> memoryview:
        return self._budget.short_read_buffer if self._whole is None else memoryview(self._whole)[self.received_bytes :]

    def buffer_updated(self, size_bytes: int) -> None:
        self._connection.is_active = True
        if (whole := self._whole) is None:
            self._connection.data_received(bytes(self._budget.short_read_buffer[:size_bytes]))
        else:
            self.received_bytes += size_bytes
            if self.received_bytes < len(whole):
                return
            self.discard_frame()
            self._connection.join_burst(whole)
            # The fast path of produce requests needs `bytes`.
            self._connection.frame_received(
                whole if len(whole) >= LARGE_FRAME_BYTES_MIN else bytes(whole), 4, len(whole)
            )
            self._charge(whole, 1, len(whole), len(whole))
            self._connection.pause_or_resume_reading()
        self._choose_reads()

    # --- the budget --------------------------------------------------------------------------------------------

    def ask_to_read(self) -> bool:
        """Whether the budget lets the connection read on. If not, ask again after its next response."""
        account, budget = self.account, self._budget
        if not self.needs_reservation:
            return not account.charges or account.reserved_in is not None or budget.may_pipeline(account)
        if account.queued_in is not None:
            return False
        self.limit_buffers()
        if not account.charges or budget.may_pipeline(account, self._wanted_bytes):
            budget.reserve(account, self._wanted_bytes)
        if account.reserved_in is None:
            return False
        self.needs_reservation = False
        self._choose_reads()
        return True

    def reservation_changed(self) -> None:
        # A slow sender asks again only with its next bytes, so that a silent one takes no turn from others.
        self.needs_reservation = False
        if self._whole is not None and self.account.reserved_in is None:
            del self._whole[self.received_bytes :]
            self._pieces, self._whole = [self._whole], None
        self._choose_reads()
        self._connection.pause_or_resume_reading()

    def shorten_reads(self) -> None:
        self._choose_reads()

    def is_node(self) -> bool:
        return self._connection.is_node()

    def client_progress(self) -> object:
        return self._connection.client_progress()

    def drop_stalled(self) -> None:
        self._connection.drop_stalled()

    def _choose_reads(self) -> None:
        are_short = self._budget.demands_short_reads
        if (
            self._whole is None
            and self.account.reserved_in
            and (are_short or self._wanted_bytes >= LARGE_FRAME_BYTES_MIN)
        ):
            self._whole, self._pieces = _buffer_with(self._pieces, self._wanted_bytes), []
        is_buffered = are_short or self._whole is not None
        if is_buffered != self._is_buffered:
            self._is_buffered = is_buffered
            reads = BufferedReads(self._connection.as_protocol(), self.get_buffer, self.buffer_updated)
            self._connection.read_by(reads if is_buffered else None)

    def limit_buffers(self) -> None:
        """Limit what the kernel and TLS buffer for this connection, because it transfers much data."""
        transport, self._unlimited = self._unlimited, None
        if transport is None or transport.is_closing():
            return
        if (limit_encrypted := getattr(transport, "set_read_buffer_limits", None)) is not None:
            limit_encrypted(high=1, low=0)
        may_grow = self._budget.lets_socket_grow(self.account)
        self.backlog = Backlog(transport, self._connection.produce_rate(), may_grow=may_grow)
        if not may_grow and hasattr(socket, "TCP_NOTSENT_LOWAT") and (connected := transport.get_extra_info("socket")):
            with suppress(OSError):  # the client has reset the connection
                connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, 2 * FIXED_SOCKET_BYTES)


class _Ended:
    """Takes the place of a connection that has ended, and of its reader."""

    is_active = False
    unanswered_requests = received_bytes = 0
    data_received = join_burst = frame_received = pause_or_resume_reading = read_by = as_protocol = produce_rate = (
        ignore
    )
    is_node = client_progress = drop_stalled = refuse_next_frame = reservation_changed = shorten_reads = ignore


_ENDED = _Ended()


def _buffer_with(pieces: list[bytes | bytearray], size_bytes: int) -> bytearray:
    """A buffer that begins with `pieces`. If the first of them is a former buffer, it grows without a copy."""
    buffer, rest = (pieces[0], pieces[1:]) if isinstance(pieces[0], bytearray) else (bytearray(), pieces)
    position = len(buffer)
    _resize(buffer, size_bytes)
    with memoryview(buffer) as view:
        for piece in rest:
            view[position : position + len(piece)] = piece
            position += len(piece)
    return buffer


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
