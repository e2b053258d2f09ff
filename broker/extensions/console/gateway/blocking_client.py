"""Lets a worker thread use the blocking Kafka client of `broker/client` with the permissions of a console user."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import CancelledError
from typing import TypeVar

from millstream import __version__
from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.client.connection import Address, Connection
from millstream.broker.client.errors import ClientError, TimedOut, Unreachable
from millstream.broker.handler_support.end_offsets import Connect
from millstream.broker.handlers import APIS
from millstream.broker.network import PeerConnection, PeerUnreachable
from millstream.broker.text.hosts import host_and_port
from millstream.protocol import Request, Response

# How much longer than a request's timeout the worker thread waits. Normally the event loop ends the request at the
# timeout, so this only matters if the loop has stopped.
MARGIN_S = 1.0
STOPPED = "it was stopped"

R = TypeVar("R", bound=Response)


class BlockingClient(Client):
    """A Kafka client for a worker thread, whose requests the event loop sends on behalf of a console user.

    Create it on the event loop's thread. Its requests raise HttpError if the user lacks a permission."""

    def __init__(self, connect: Connect, node_id: int, timeout_s: float) -> None:
        super().__init__(Bootstrap([], timeout_s))
        self._has_connected = True
        self._connect_to = connect
        self._loop = asyncio.get_running_loop()
        self._is_interrupted = False
        self._own = self._connection_to(node_id)

    def any(self) -> Connection:
        if self._is_interrupted:
            raise ClientError(STOPPED)
        return self._own

    def controller(self) -> Connection:
        """This node checks the visitor's permissions, and forwards the request."""
        return self.any()

    def interrupt(self) -> None:
        """Abort the request that the worker thread waits for, and make its retries fail. Call it on the event loop."""
        self._is_interrupted = True
        self._leaders.clear()
        self._own.interrupt()
        super().interrupt()

    def _new_connection(self, address: Address) -> Connection:
        if address not in self._brokers.values():
            self.metadata([])
        for node_id, known in self._brokers.items():
            if known == address:
                return self._connection_to(node_id)
        raise Unreachable(f"no active node has the address {host_and_port(*address)}")

    def _connection_to(self, node_id: int) -> Connection:
        return _Connection(self._connect_to, node_id, self._loop, self.bootstrap.timeout_s)


class _Connection(Connection):
    """A connection without a socket: the event loop sends its requests."""

    # During an upgrade, the node may still run the previous release.
    release = __version__

    def __init__(self, connect: Connect, node_id: int, loop: asyncio.AbstractEventLoop, timeout_s: float) -> None:
        self.address = f"node {node_id}"
        self.api_versions = {key: (api.min_version, api.max_version) for key, api in APIS.items()}
        self._connect = connect
        self._node_id = node_id
        self._loop = loop
        self._timeout_s = timeout_s
        self._peer: PeerConnection | None = None
        self._is_interrupted = False
        self._sending: asyncio.Task[object] | None = None

    def send(
        self, request: Request, response_class: type[R], *, max_version: int | None = None, extra_wait_s: float = 0.0
    ) -> R:
        key, timeout_s = request.__schema__.api, self._timeout_s + extra_wait_s
        assert key is not None
        version = self.version(key, max_version=max_version)

        async def send() -> R:
            if self._is_interrupted:
                raise ClientError(STOPPED)
            self._sending = asyncio.current_task()
            self._peer = self._peer or self._connect(self._node_id, "console")
            return await self._peer.send(request, response_class, version=version, timeout_ms=timeout_s * 1000)

        sending = asyncio.run_coroutine_threadsafe(send(), self._loop)  # noqa: TID251 - its result is taken below
        try:
            return sending.result(timeout_s + MARGIN_S)
        except TimeoutError:
            sending.cancel()
            raise TimedOut(f"{self.address} did not respond in time") from None
        except CancelledError:
            raise ClientError(STOPPED) from None
        except PeerUnreachable as error:
            if self._peer is not None and (versions := self._peer.versions) and key not in versions.ranges:
                del self.api_versions[key]  # the node runs an older release
            raise Unreachable(f"{self.address} did not answer: {error}") from None

    def start(
        self, request: Request, response_class: type[R], *, max_version: int | None = None, extra_wait_s: float = 0.0
    ) -> Callable[[], R]:
        response = self.send(request, response_class, max_version=max_version, extra_wait_s=extra_wait_s)
        return lambda: response

    def interrupt(self) -> None:
        self._is_interrupted = True
        if self._sending is not None:
            self._sending.cancel()

    def close(self) -> None:
        if self._peer is not None:
            self._loop.call_soon_threadsafe(self._peer.close)
