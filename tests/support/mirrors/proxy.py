"""A node behind a proxy that can change its answers, so that it behaves as other brokers do."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from millstream.protocol import ApiKey, decode, encode
from millstream.protocol.framing import frame
from millstream.protocol.headers import decode_request_header, decode_response_header, response_header
from millstream.protocol.messages import REQUESTS, RESPONSES
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports

# Gets the request, and a function that asks the node. Returns the response.
Change = Callable[[Any, Callable[[], Any]], Any]


class Proxied:
    """`direct` is the address of the node for the test, and `bootstrap` that of the proxy for the mirror.

    A test sets `changes`. Clients of the proxy wait for each response before the next request."""

    def __init__(self, direct: str, port: int, node_port: int) -> None:
        self.direct, self.bootstrap = direct, f"127.0.0.1:{port}"
        self.changes: dict[ApiKey, Change] = {}
        self._node_port = node_port
        self._sockets = [socket.create_server(("127.0.0.1", port))]
        threading.Thread(target=self._accept, daemon=True).start()

    def disconnect(self) -> None:
        for each in self._sockets[1:]:
            with suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.disconnect()
        self._sockets[0].shutdown(socket.SHUT_RDWR)
        self._sockets[0].close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._sockets[0].accept()
                self._sockets.append(client)
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", self._node_port)) as node:
            while True:
                client.sendall(frame(b"", self._answer(_read_frame(client), node)))

    def _answer(self, data: bytes, node: socket.socket) -> bytes:
        header, start = decode_request_header(memoryview(data))
        api, version = header.api_key, header.api_version
        change = self.changes.get(api)
        if change is None:
            node.sendall(frame(b"", data))
            return _read_frame(node)
        api = ApiKey(api)
        request = decode(REQUESTS[api], version, data[start:])

        def ask() -> Any:
            node.sendall(frame(data[:start], encode(request, version)))
            answer = _read_frame(node)
            return decode(RESPONSES[api], version, answer[decode_response_header(answer, api, version)[1] :])

        return response_header(api, version, header.correlation_id) + encode(change(request, ask), version)


def _read_frame(connected: socket.socket) -> bytes:
    size = connected.recv(4, socket.MSG_WAITALL)
    if len(size) < 4:
        raise ConnectionResetError
    return connected.recv(int.from_bytes(size), socket.MSG_WAITALL)


@contextmanager
def proxied_node(directory: Path, settings: dict[str, str] | None = None) -> Iterator[Proxied]:
    port, internal, advertised = free_ports(3)
    listeners = {
        "listeners": f"PLAINTEXT://127.0.0.1:{port},PROXY://127.0.0.1:{internal}",
        "advertised.listeners": f"PLAINTEXT://127.0.0.1:{port},PROXY://127.0.0.1:{advertised}",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,PROXY:PLAINTEXT",
    }
    with BrokerProcess(directory, listeners | (settings or {}), port=port) as node:
        proxy = Proxied(node.bootstrap, advertised, internal)
        try:
            yield proxy
        finally:
            proxy.close()
