"""`NodeCore`: the basic objects that all parts of a node share, such as the clock and the event loop."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from millstream.broker.cluster import NodeStatus
from millstream.broker.config import DynamicConfig
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.event_loop.slices import Slices
from millstream.broker.event_loop.ticker import Ticker
from millstream.broker.metadata import MetadataPublisher
from millstream.broker.metadata_log import new_uuid
from millstream.broker.network.change_log import ChangeLog
from millstream.broker.platform.clock import ExpiryClock
from millstream.broker.platform.platform import Platform


@dataclass(frozen=True, slots=True)
class NodeCore:
    """The objects that all parts of a node share. The node creates this first, and passes it to each part."""

    dynamic_config: DynamicConfig
    platform: Platform
    clock: ExpiryClock
    publisher: MetadataPublisher
    loop: asyncio.AbstractEventLoop
    slices: Slices
    end_of_iteration: EndOfIteration
    ticker: Ticker
    status: NodeStatus
    change_log: ChangeLog

    def new_uuid(self) -> bytes:
        return new_uuid(self.platform.rng)
