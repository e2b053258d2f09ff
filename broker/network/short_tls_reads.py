"""Makes an encrypted connection read its socket in short pieces.

The TLS layer of the event loop has two receive buffers for each connection. Both keep the size of the longest read, up
to 256 KiB. It has no setting for that, so a protocol between the socket and that layer shortens the reads.
"""

from __future__ import annotations

import asyncio
import gc

TLS_READ_BYTES = 16 * 1024


def shorten_tls_reads(transport: asyncio.BaseTransport) -> None:
    """Does nothing unless `transport` is a TLS transport of uvloop."""
    tls = transport.get_extra_info("uvloop.sslproto")
    # uvloop has no attribute for the transport of the socket.
    for referent in gc.get_referents(tls):
        if hasattr(referent, "is_reading") and referent is not transport and referent.get_protocol() is tls:
            referent.set_protocol(_ShortReads(tls))


class _ShortReads(asyncio.BufferedProtocol):
    """Passes all events of the socket to `tls`, but offers only the start of its buffer."""

    def __init__(self, tls: asyncio.BufferedProtocol) -> None:
        self._tls = tls

    def get_buffer(self, sizehint: int) -> memoryview:
        return memoryview(self._tls.get_buffer(TLS_READ_BYTES))[:TLS_READ_BYTES]

    def buffer_updated(self, nbytes: int) -> None:
        self._tls.buffer_updated(nbytes)

    def eof_received(self) -> bool | None:
        return self._tls.eof_received()

    def connection_lost(self, error: Exception | None) -> None:
        self._tls.connection_lost(error)

    def pause_writing(self) -> None:
        self._tls.pause_writing()

    def resume_writing(self) -> None:
        self._tls.resume_writing()
