"""The parts of a node from which the metrics and the console get their data."""

from __future__ import annotations

from collections.abc import Awaitable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

from millstream.broker.extensions.admin.appended import AppendCounts
from millstream.broker.extensions.admin.meter import NodeMeter
from millstream.broker.extensions.admin.replica_changes import ReplicaChanges
from millstream.broker.handler_support import Services
from millstream.broker.network import Listener
from millstream.broker.network.request import Session
from millstream.broker.platform.memory import UNLIMITED, MemoryShares

if TYPE_CHECKING:
    from millstream.broker.extensions.tiering.tiering import Tiering


class CallRegistry(Protocol):
    """Sends a GET request to the schema registry, and returns its JSON. None if there is an error.

    With `body`, the request uses `method`, by default POST, and an error raises HttpError instead. The log of
    changes names `sender`."""

    def __call__(
        self, path: str, query: str, body: bytes = b"", method: str = "", *, sender: Session | None = None
    ) -> Awaitable[Any]: ...


@dataclass(frozen=True, slots=True)
class MetricsSources:
    """The objects that metrics and the console read. `ask_registry` is None if the cluster has no schema registry."""

    services: Services
    listeners: Sequence[Listener]
    meter: NodeMeter
    appended: AppendCounts
    replica_changes: ReplicaChanges
    ask_registry: CallRegistry | None = None
    tiering: Tiering | None = None
    memory: MemoryShares = UNLIMITED
