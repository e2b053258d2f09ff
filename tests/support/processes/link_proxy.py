"""A TCP proxy for the connections between nodes. A test can cut a link: data then waits, without an error.

Each listener that nodes use among themselves is reached through a port of this proxy. The client id of the first
request tells which node opened a connection.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import struct
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

from support.processes.ports import free_ports

# Apache Kafka uses `broker-1`, `raft-client-1` and the bare number.
_CLIENT_ID_OF_NODE = re.compile(rb"(?:(?:broker|raft|raft-client|joiner|finder)-)?(\d+)")
# Size, API key, version, correlation id, length of the client id.
_HEAD = struct.Struct(">ihhih")


@dataclass(frozen=True)
class Flow:
    """One direction of a connection. `port` is that of the node which has accepted it."""

    sender: int
    receiver: int
    port: int
    connection_number: int


class LinkProxy:
    """Runs an event loop in its own thread. Call `listen` before the nodes start, `cut` at any time."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="link-proxy", daemon=True)
        self._thread.start()
        # By node id, port of the proxy, and port of the node.
        self._servers: dict[tuple[int, int, int], asyncio.Server] = {}
        self._rules: list[Callable[[Flow], bool]] = []
        self._released = asyncio.Event()
        self._connection_count = 0
        self._tasks: set[asyncio.Task[None]] = set()

    def listen(self, node_id: int, target_port: int) -> int:
        """Returns a port that forwards to `target_port`, a port of `node_id`."""
        [port] = free_ports(1)
        self._open(node_id, port, target_port)
        return port

    @contextlib.contextmanager
    def refusing(self, node_id: int) -> Iterator[None]:
        """Refuse new connections to a node until the block ends, as its host does while its process is dead."""
        routes = [route for route in self._servers if route[0] == node_id]
        for route in routes:
            self._loop.call_soon_threadsafe(self._servers.pop(route).close)
        try:
            yield
        finally:
            for route in routes:
                self._open(*route)

    def cut(self, node_id: int, *others: int) -> contextlib.AbstractContextManager[None]:
        """Hold back all data between `node_id` and the others, in both directions, until the block ends."""
        pairs = [{node_id, other} for other in others]
        return self.holding(lambda flow: {flow.sender, flow.receiver} in pairs)

    @contextlib.contextmanager
    def holding(self, rule: Callable[[Flow], bool]) -> Iterator[None]:
        """Hold back the data between two nodes for which `rule` is true, until the block ends."""
        self._rules = [*self._rules, rule]
        try:
            yield
        finally:
            self._rules = [each for each in self._rules if each is not rule]
            self._loop.call_soon_threadsafe(self._released.set)

    def forget_connections(self) -> None:
        """As a firewall that has lost its table: the open connections stay silent for ever, and new ones work."""
        count = self._connection_count
        self._rules = [*self._rules, lambda flow: flow.connection_number <= count]

    def close(self) -> None:
        async def stop() -> None:
            for server in self._servers.values():
                server.close()
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)

        asyncio.run_coroutine_threadsafe(stop(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _open(self, node_id: int, port: int, target_port: int) -> None:
        start = asyncio.start_server(partial(self._serve, node_id, target_port), "127.0.0.1", port)
        self._servers[node_id, port, target_port] = asyncio.run_coroutine_threadsafe(start, self._loop).result()

    async def _serve(
        self, node_id: int, target_port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        with contextlib.suppress(asyncio.CancelledError):  # by `close`; asyncio would log it
            await self._connect(node_id, target_port, reader, writer)

    async def _wait_until_open(self, flow: Flow) -> None:
        while flow.sender != flow.receiver and any(rule(flow) for rule in self._rules):
            self._released.clear()
            await self._released.wait()

    async def _connect(
        self, node_id: int, target_port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        try:
            head = await reader.readexactly(_HEAD.size)
            client_id = await reader.readexactly(max(0, _HEAD.unpack(head)[4]))
            source = _CLIENT_ID_OF_NODE.match(client_id)
            source_id = int(source[1]) if source else node_id
            self._connection_count += 1
            requests = Flow(source_id, node_id, target_port, self._connection_count)
            responses = Flow(node_id, source_id, target_port, self._connection_count)
            await self._wait_until_open(requests)
            target_reader, target_writer = await asyncio.open_connection("127.0.0.1", target_port)
            target_writer.write(head + client_id)
            async with asyncio.TaskGroup() as both:
                both.create_task(self._pump(reader, target_writer, requests))
                both.create_task(self._pump(target_reader, writer, responses))
        except (OSError, asyncio.IncompleteReadError):
            pass
        finally:
            writer.close()

    async def _pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, flow: Flow) -> None:
        with contextlib.closing(writer):
            with contextlib.suppress(OSError):
                while data := await reader.read(1 << 16):
                    await self._wait_until_open(flow)
                    writer.write(data)
                    await writer.drain()
            await self._wait_until_open(flow)  # the end of the stream is held back, too
