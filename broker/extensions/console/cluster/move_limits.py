"""What throttles the running moves, and the end of a throttle in a cluster below `metadata.version` 36."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence

from millstream.broker.client.client import Client
from millstream.broker.config.move_throttles import THROTTLED_RATES, THROTTLED_REPLICAS, Setting
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.metadata import MetadataImage
from millstream.broker.network.http import HttpError
from millstream.broker.operations.move_throttles import MoveThrottle
from millstream.broker.operations.placement import Move
from millstream.broker.security import ALTER_CLUSTER
from millstream.protocol.config_numbers import ResourceType

logger = logging.getLogger(__name__)

# How often the moves are checked for their end.
INTERVAL_S = 2.0


def moving_partitions(image: MetadataImage) -> Steps[list[Move]]:
    moves = []
    for topic in image.topics_by_name.values():
        for each in topic.partitions:
            if each.adding_replicas or each.removing_replicas:
                after = [node for node in each.replicas if node not in each.removing_replicas]
                before = [node for node in each.replicas if node not in each.adding_replicas]
                moves.append(Move(topic.name, each.partition, before, after))
        yield
    return moves


def present_limit(image: MetadataImage, moves: Sequence[Move]) -> int | None:
    """The lowest replication throttle of all brokers, in bytes per second.

    None if no broker has one, or if there are `moves` and the throttle is only for other topics."""
    if moves and not any(image.topic_configs(each.topic).get(name) for each in moves for name in THROTTLED_REPLICAS):
        return None
    rates = [image.broker_configs(node).get(name) for node in image.brokers for name in THROTTLED_RATES]
    return min([int(rate) for rate in rates if rate], default=None)


def throttles_of(image: MetadataImage, moves: Sequence[Move]) -> Steps[list[Setting]]:
    """The settings that throttle these moves and no other topic. Without moves, all throttles of topics and brokers."""
    moving = {each.topic for each in moves}
    lists: list[Setting] = []
    for (kind, name), values in image.configs.items():
        if kind == ResourceType.TOPIC:
            lists += [(ResourceType.TOPIC, name, each) for each in THROTTLED_REPLICAS if each in values]
        yield
    own = [each for each in lists if not moving or each[1] in moving]
    rates = [(node, each) for node in image.brokers for each in THROTTLED_RATES if each in image.broker_configs(node)]
    return own + [(ResourceType.BROKER, str(node), each) for node, each in rates if own == lists]


class MoveLimits:
    """Owns this console's `MoveThrottle`, and ends it after the moves if the controller does not."""

    def __init__(self, slices: Slices) -> None:
        self.throttle = MoveThrottle()
        self._slices = slices
        self._lock = asyncio.Lock()
        self._ending: asyncio.Task[None] | None = None

    def stop(self) -> None:
        if self._ending is not None:
            self._ending.cancel()

    async def run(self, visitor: Visitor, work: Callable[[Client], None]) -> None:
        """Run an operation that uses `throttle`. Raises HttpError."""
        async with self._lock:
            try:
                await run_operation(visitor, work)
            finally:
                if self.throttle.claims and (self._ending is None or self._ending.done()):
                    self._ending = start_task(self._end(visitor), TaskKind.VITAL, name="remove-move-limits")

    async def _end(self, visitor: Visitor) -> None:
        try:
            while self.throttle.claims:
                await asyncio.sleep(INTERVAL_S)
                async with self._lock:
                    if not await self._slices.run(moving_partitions(visitor.view.whole(ALTER_CLUSTER))):
                        await run_operation(visitor, self.throttle.end)
        except HttpError as error:
            logger.warning("the speed limit of moved partitions was not removed: %s", error)
