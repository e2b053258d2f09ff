"""A TCP proxy between clients and nodes that counts the requests of each client id, to find tight loops."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
import threading
import time
from collections import Counter, defaultdict, deque
from collections.abc import Mapping
from functools import partial

import uvloop

from millstream.protocol import ApiKey

# With the usual backoff of 100 ms, a client sends a third of this to three nodes. A slow machine only lowers the rate.
LOOP_REQUESTS, LOOP_WINDOW_S = 500, 5.0
PROBE_INTERVAL_S = 0.05
# API key, version, correlation id, length of the client id.
_HEADER = struct.Struct(">hhih")


class RequestCounter:
    """Forwards each port of `routes` to its value. A port refuses connections while its node does.

    `loops` has the most frequent request of each client id that was in a tight loop."""

    def __init__(self, routes: Mapping[int, int]) -> None:
        self.loops: dict[str, str] = {}
        self.open_ports: set[int] = set()
        self._recent: dict[str, deque[tuple[float, int]]] = defaultdict(lambda: deque(maxlen=LOOP_REQUESTS))
        self._is_closed = False
        self._thread = threading.Thread(target=uvloop.run, args=[self._run(routes)], daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._is_closed = True
        self._thread.join()

    async def _run(self, routes: Mapping[int, int]) -> None:
        await asyncio.gather(*(self._serve(port, target) for port, target in routes.items()))

    async def _serve(self, port: int, target: int) -> None:
        """An idle connection to the node shows when it goes away."""
        server = None
        while not self._is_closed:
            try:
                probe, probe_writer = await asyncio.open_connection("127.0.0.1", target)
            except OSError:
                if server is not None:
                    server.close()
                    server = None
                    self.open_ports.discard(port)
                await asyncio.sleep(PROBE_INTERVAL_S)
                continue
            server = server or await asyncio.start_server(
                partial(self._connect, target), "127.0.0.1", port, backlog=socket.SOMAXCONN
            )
            self.open_ports.add(port)
            while not (self._is_closed or probe.at_eof() or probe.exception()):  # noqa: ASYNC110
                await asyncio.sleep(PROBE_INTERVAL_S)
            probe_writer.close()
        if server is not None:
            server.close()

    async def _connect(self, target: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
            node_reader, node_writer = await asyncio.open_connection("127.0.0.1", target)
            await asyncio.gather(self._forward_requests(reader, node_writer), _forward(node_reader, writer))

    async def _forward_requests(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.IncompleteReadError):
            while True:
                size = await reader.readexactly(4)
                request = await reader.readexactly(int.from_bytes(size))
                if writer.is_closing():
                    return
                writer.write(size + request)
                self._count(request)

    def _count(self, request: bytes) -> None:
        key, _, _, length = _HEADER.unpack_from(request)
        client_id = request[_HEADER.size : _HEADER.size + length].decode()
        recent, now_s = self._recent[client_id], time.monotonic()
        recent.append((now_s, key))
        if len(recent) == LOOP_REQUESTS and now_s - recent[0][0] < LOOP_WINDOW_S:
            self.loops[client_id] = ApiKey(Counter(key for _, key in recent).most_common(1)[0][0]).name
            recent.clear()


async def _forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while (data := await reader.read(1 << 16)) and not writer.is_closing():
            writer.write(data)
