"""TCP proxies in front of ports. While one runs, it closes the connections that it cannot forward."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import TYPE_CHECKING

from simulation.machines.endpoint import Endpoint

if TYPE_CHECKING:
    from simulation.machines.world import World

# What a proxy that is away does with its connections, and with new ones.
OUTAGES = ("close and refuse", "reset and refuse", "close")


class Proxy:
    """A TCP proxy in front of some ports of `targets`. Like a sidecar, it also carries the connections of `sources`.

    With `is_transparent`, it keeps the client's source port."""

    def __init__(
        self,
        world: World,
        targets: Collection[str],
        ports: Collection[int],
        *,
        sources: Collection[str] = (),
        is_transparent: bool = False,
    ) -> None:
        self._network = world.network
        self._targets, self._ports, self._sources = targets, ports, sources
        self._is_transparent = is_transparent
        self._endpoints: list[Endpoint] = []
        self.process = world.machine(f"proxy-{len(world.network.proxies)}").start_process()
        self.outage = ""
        world.network.proxies.append(self)

    def __repr__(self) -> str:
        return f"the proxy of {', '.join(self._targets)}"

    def carries(self, source: str, target: str, port: int) -> bool:
        return source != target and (source in self._sources or (target in self._targets and port in self._ports))

    def forward(self, client: Endpoint, server: Endpoint) -> None:
        self._endpoints += [client, server]
        if not self._is_transparent:
            client.seen_port = self._network.next_port()

    def stop(self, outage: str) -> None:
        self.outage = outage
        endpoints, self._endpoints = self._endpoints, []
        for endpoint in endpoints:
            endpoint.lose_proxy(resets=outage.startswith("reset"))

    def start(self) -> None:
        self.outage = ""


class ClosesAtOnce(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.close()
