"""Operators that change a cluster while transactions run."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from millstream.broker.metadata import TRANSACTION_VERSION
from millstream.broker.node.node import Node
from millstream.protocol.messages.cluster import FeatureUpdateKey, UpdateFeaturesRequest
from millstream.wal import StorageError
from simulation.clients.client import REQUEST_TIMEOUT_S, Client, ClientContext
from simulation.clients.connection import Disconnected

if TYPE_CHECKING:
    from simulation.machines.cluster import SimulatedCluster

UPGRADE, SAFE_DOWNGRADE = 1, 2


Operate = Callable[[Client], Awaitable[None]]


class Operator(Client):
    """Repeats an operation. Its errors are ignored."""

    def __init__(self, name: str, context: ClientContext, operate: Operate, *, pause_s: float) -> None:
        super().__init__(name, context)
        self._operate = operate
        self._pause_s = pause_s

    async def run(self) -> None:
        while not self.is_stopping:
            with contextlib.suppress(Disconnected):
                await self._operate(self)
            await self.pause(self.rng.expovariate(1 / self._pause_s))
        self.close()


async def change_transaction_version(client: Client) -> None:
    """Raise or lower the level of `transaction.version`. Clients of both generations continue at every level."""
    level = client.rng.choice((0, 1, 2))
    connection = await client.connection_to(client.any_address())
    for upgrade_type in (UPGRADE, SAFE_DOWNGRADE):  # one of them is refused
        update = FeatureUpdateKey(feature=TRANSACTION_VERSION, max_version_level=level, upgrade_type=upgrade_type)
        request = UpdateFeaturesRequest(feature_updates=[update], timeout_ms=2000)
        await connection.call(request, version=1, within_s=REQUEST_TIMEOUT_S)


def compact_logs_of(cluster: SimulatedCluster) -> Operate:
    async def compact(client: Client) -> None:
        """Compact all logs of a broker."""
        ready = [broker for broker in cluster.running if broker.has_joined and not broker.is_paused]
        if ready:
            broker = client.rng.choice(ready)
            assert broker.process is not None and broker.node is not None
            broker.process.spawn(_compact(broker.node))

    return compact


async def _compact(node: Node) -> None:
    with contextlib.suppress(StorageError):
        await node._housekeeping.compact_everything()
