"""A proxy between clients and nodes that counts the requests of each client id, to find tight loops."""

from __future__ import annotations

import threading
import time
from collections import Counter, defaultdict, deque

from support.processes.proxy import Connection, Proxy

from millstream.protocol import ApiKey
from millstream.protocol.headers import decode_request_header

# With the usual backoff of 100 ms, a client sends a third of this to three nodes. A slow machine only lowers the rate.
LOOP_REQUESTS, LOOP_WINDOW_S = 500, 5.0


class RequestCounter(Proxy):
    """`loops` has the most frequent request of each client id that was in a tight loop."""

    def __init__(self) -> None:
        super().__init__()
        self.loops: dict[str, str] = {}
        self._recent: dict[str, deque[tuple[float, int]]] = defaultdict(lambda: deque(maxlen=LOOP_REQUESTS))
        self._counting = threading.Lock()

    def on_request(self, connection: Connection, request: bytes) -> None:
        connection.forward(request)
        header, _ = decode_request_header(memoryview(request))
        with self._counting:
            recent, now_s = self._recent[header.client_id], time.monotonic()
            recent.append((now_s, header.api_key))
            if len(recent) == LOOP_REQUESTS and now_s - recent[0][0] < LOOP_WINDOW_S:
                self.loops[header.client_id] = ApiKey(Counter(key for _, key in recent).most_common(1)[0][0]).name
                recent.clear()
