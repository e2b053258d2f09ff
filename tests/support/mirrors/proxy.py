"""A node behind a proxy that can change its answers, so that it behaves as other brokers do."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from millstream.protocol import ApiKey, decode, encode
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.headers import decode_request_header, decode_response_header, response_header
from millstream.protocol.messages import REQUESTS, RESPONSES
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports
from support.processes.proxy import Connection, Proxy

# Gets the request, and a function that asks the node. Returns the response.
Change = Callable[[Any, Callable[[], Any]], Any]


class Proxied(Proxy):
    """`direct` is the address of the node for the test, and `bootstrap` that of the proxy for the mirror.

    A test sets `changes`. Clients of the proxy wait for each response before the next request."""

    def __init__(self, direct: str, port: int, node_port: int) -> None:
        super().__init__()
        self.direct, self.bootstrap = direct, f"127.0.0.1:{self.listen(node_port, port=port)}"
        self.changes: dict[ApiKey, Change] = {}

    def on_request(self, connection: Connection, data: bytes) -> None:
        header, start = decode_request_header(memoryview(data))
        if (change := self.changes.get(header.api_key)) is None:
            connection.forward(data)
            return
        api, version = ApiKey(header.api_key), header.api_version
        request = decode(REQUESTS[api], version, data[start:])

        def ask() -> Any:
            answer = connection.ask(data[:start] + encode(request, version))
            return decode(RESPONSES[api], version, answer[decode_response_header(answer, api, version)[1] :])

        connection.respond(response_header(api, version, header.correlation_id) + encode(change(request, ask), version))


def without_rounds(_: Any, ask: Callable[[], Any]) -> Any:
    """The change of ApiVersions with which a site sends transactions, as it does to any other Kafka cluster."""
    response = ask()
    response.api_keys = [api for api in response.api_keys if api.api_key != PrivateApiKey.WRITE_ROUND]
    return response


def proxy_listeners(port: int, internal: int, advertised: int) -> dict[str, str]:
    """The settings of a node whose second listener, at `internal`, is reached through a proxy at `advertised`."""
    return {
        "listeners": f"PLAINTEXT://127.0.0.1:{port},PROXY://127.0.0.1:{internal}",
        "advertised.listeners": f"PLAINTEXT://127.0.0.1:{port},PROXY://127.0.0.1:{advertised}",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,PROXY:PLAINTEXT",
    }


@contextmanager
def proxied_node(directory: Path, settings: dict[str, str] | None = None) -> Iterator[Proxied]:
    port, internal, advertised = free_ports(3)
    node = BrokerProcess(directory, proxy_listeners(port, internal, advertised) | (settings or {}), port=port)
    with node, closing(Proxied(node.bootstrap, advertised, internal)) as proxy:
        yield proxy


@contextmanager
def behind_proxy(node) -> Iterator[Proxied]:
    """Start a `ThreadNode`, and yield its proxy."""
    internal, advertised = free_ports(2)
    node.settings |= proxy_listeners(int(node.bootstrap.rpartition(":")[2]), internal, advertised)
    with node, closing(Proxied(node.bootstrap, advertised, internal)) as proxy:
        yield proxy
