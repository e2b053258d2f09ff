"""Makes an encrypted connection read its socket in short pieces.

The TLS layer of the event loop has two receive buffers for each connection. Both keep the size of the longest read, up
to 256 KiB. It has no setting for that, so a protocol between the socket and that layer shortens the reads.
"""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Callable

TLS_READ_BYTES = 16 * 1024


def shorten_tls_reads(transport: asyncio.BaseTransport) -> None:
    """Does nothing unless `transport` is a TLS transport of uvloop."""
    tls = transport.get_extra_info("uvloop.sslproto")
    # uvloop has no attribute for the transport of the socket.
    for referent in gc.get_referents(tls):
        if hasattr(referent, "is_reading") and referent is not transport and referent.get_protocol() is tls:
            reads = BufferedReads(
                tls, lambda: memoryview(tls.get_buffer(TLS_READ_BYTES))[:TLS_READ_BYTES], tls.buffer_updated
            )
            referent.set_protocol(reads)


class BufferedReads(asyncio.BufferedProtocol):
    """Reads into the buffer from `get_buffer`, and then calls `on_read`. All other events go to `protocol`."""

    def __init__(
        self, protocol: asyncio.Protocol, get_buffer: Callable[[], memoryview], on_read: Callable[[int], None]
    ) -> None:
        self._protocol = protocol
        self._get_buffer = get_buffer
        self._on_read = on_read

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._get_buffer()

    def buffer_updated(self, nbytes: int) -> None:
        self._on_read(nbytes)

    def eof_received(self) -> bool | None:
        return self._protocol.eof_received()

    def connection_lost(self, error: Exception | None) -> None:
        self._protocol.connection_lost(error)

    def pause_writing(self) -> None:
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._protocol.resume_writing()
