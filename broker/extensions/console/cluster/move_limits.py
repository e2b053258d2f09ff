"""Sets and removes the replication throttle that limits how fast partitions move.

The throttle settings do not expire when the moves are complete, and would then slow down replicas that catch up. So the
node whose console set the throttle removes it afterwards. If that node has stopped meanwhile, the page about moves
still shows the throttle, and a user can remove it there.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping, Sequence

from millstream.broker.client.configs import Alterations
from millstream.broker.client.moves import THROTTLED_RATES, THROTTLED_REPLICAS, Move, throttle_settings
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.extensions.console.gateway.visitor import Visitor, check
from millstream.broker.metadata import MetadataImage
from millstream.broker.network.http import HttpError
from millstream.broker.security import ALTER_CLUSTER
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.configs import AlterConfigsResource, IncrementalAlterConfigsRequest

logger = logging.getLogger(__name__)

# How often the moves are checked for their end.
INTERVAL_S = 2.0

_Changes = Mapping[tuple[ResourceType, str], Alterations]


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


def present_limit(image: MetadataImage) -> int | None:
    """The lowest replication throttle of all brokers, in bytes per second. None if no broker has one."""
    rates = [image.broker_configs(node).get(name) for node in image.brokers for name in THROTTLED_RATES]
    return min([int(rate) for rate in rates if rate], default=None)


class MoveLimits:
    def __init__(self, slices: Slices) -> None:
        self._slices = slices
        self._removal: asyncio.Task[None] | None = None

    def stop(self) -> None:
        if self._removal is not None:
            self._removal.cancel()

    async def set(self, visitor: Visitor, moves: Sequence[Move], bytes_per_second: int) -> None:
        """Throttle the replication of `moves`. Raises HttpError.

        Call `remove_at_the_end` after starting the moves. Also call it if this method fails."""
        self.stop()
        settings = throttle_settings(moves, visitor.view.active_nodes(), bytes_per_second)
        await _alter(visitor, {resource: Alterations(set=values) for resource, values in settings.items()})

    def remove_at_the_end(self, visitor: Visitor) -> None:
        """Remove the limits when no partition moves any more."""
        self.stop()
        self._removal = start_task(self._remove_at_the_end(visitor), TaskKind.VITAL, name="remove-move-limits")

    async def remove(self, visitor: Visitor) -> None:
        """Remove the limits, also those that other tools have set. Raises HttpError."""
        await _alter(visitor, await self._slices.run(_removals(visitor.view.whole(ALTER_CLUSTER))))

    async def _remove_at_the_end(self, visitor: Visitor) -> None:
        try:
            while True:
                await asyncio.sleep(INTERVAL_S)
                if not await self._slices.run(moving_partitions(visitor.view.whole(ALTER_CLUSTER))):
                    await self.remove(visitor)
                    return
        except HttpError as error:
            logger.warning("the speed limit of moved partitions was not removed: %s", error)


def _removals(image: MetadataImage) -> Steps[_Changes]:
    changes = {}
    for (kind, name), values in image.configs.items():
        names = {ResourceType.TOPIC: THROTTLED_REPLICAS, ResourceType.BROKER: THROTTLED_RATES}.get(
            ResourceType(kind), ()
        )
        present = [each for each in names if each in values]
        # An empty name means the defaults for all brokers. They stay, because no move has set them.
        if present and name:
            changes[ResourceType(kind), name] = Alterations(delete=present)
        yield
    return changes


async def _alter(visitor: Visitor, changes: _Changes) -> None:
    resources = [
        AlterConfigsResource(resource_type=kind, resource_name=name, configs=alterations.entries())
        for (kind, name), alterations in changes.items()
    ]
    if resources:
        for response in (await visitor.call(IncrementalAlterConfigsRequest(resources=resources))).responses:
            check(response)
