"""Sets and removes the replication throttle that limits how fast partitions move.

The throttle settings do not expire when the moves are complete, and would then slow down replicas that catch up. So the
node whose console set the throttle puts the former values back afterwards. If that node has stopped meanwhile, the
page about moves still shows the throttle, and a user can remove it there.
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
from millstream.protocol.messages.configs import AlterableConfig, AlterConfigsResource, IncrementalAlterConfigsRequest

logger = logging.getLogger(__name__)

# How often the moves are checked for their end.
INTERVAL_S = 2.0

# The type and name of a resource, and the name of one of its settings.
Setting = tuple[ResourceType, str, str]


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
    def __init__(self, slices: Slices) -> None:
        self._slices = slices
        self._removal: asyncio.Task[None] | None = None
        # For each setting that this console has changed: its former value, and the values that it has got here.
        self._changed: dict[Setting, tuple[str | None, frozenset[str]]] = {}

    def stop(self) -> None:
        if self._removal is not None:
            self._removal.cancel()

    async def set(self, visitor: Visitor, moves: Sequence[Move], bytes_per_second: int) -> None:
        """Throttle the replication of `moves`. Raises HttpError.

        Call `remove_at_the_end` after starting the moves. Also call it if this method fails."""
        self.stop()
        image, changes = visitor.view.whole(ALTER_CLUSTER), {}
        for (kind, resource), values in throttle_settings(moves, visitor.view.active_nodes(), bytes_per_second).items():
            for name, wanted in values.items():
                setting, present = (kind, resource, name), image.resource_configs(kind, resource).get(name)
                changes[setting] = _joined(present, wanted) if kind is ResourceType.TOPIC else wanted
                former, own = self._changed.get(setting, (None, frozenset()))
                self._changed[setting] = former if present in own else present, own | {changes[setting]}
        await _alter(visitor, changes)

    def remove_at_the_end(self, visitor: Visitor) -> None:
        """Undo `set` when no partition moves any more."""
        self.stop()
        self._removal = start_task(self._remove_at_the_end(visitor), TaskKind.VITAL, name="remove-move-limits")

    async def remove(self, visitor: Visitor, settings: Sequence[Setting] = ()) -> None:
        """Undo `set`, except where somebody has changed a value since. Also remove `settings`. Raises HttpError."""
        image = visitor.view.whole(ALTER_CLUSTER)
        restored = {
            (kind, resource, name): former
            for (kind, resource, name), (former, own) in self._changed.items()
            if image.resource_configs(kind, resource).get(name) in own
        }
        await _alter(visitor, restored | dict.fromkeys(settings))
        self._changed.clear()

    async def _remove_at_the_end(self, visitor: Visitor) -> None:
        try:
            while True:
                await asyncio.sleep(INTERVAL_S)
                if not await self._slices.run(moving_partitions(visitor.view.whole(ALTER_CLUSTER))):
                    await self.remove(visitor)
                    return
        except HttpError as error:
            logger.warning("the speed limit of moved partitions was not removed: %s", error)


def _joined(present: str | None, added: str) -> str:
    """Two lists of throttled replicas as one."""
    replicas = dict.fromkeys(filter(None, map(str.strip, f"{present or ''},{added}".split(","))))
    return "*" if "*" in replicas else ",".join(replicas)


async def _alter(visitor: Visitor, changes: Mapping[Setting, str | None]) -> None:
    """None removes a setting."""
    resources: dict[tuple[ResourceType, str], list[AlterableConfig]] = {}
    for (kind, resource, name), value in changes.items():
        alteration = Alterations(delete=[name]) if value is None else Alterations(set={name: value})
        resources.setdefault((kind, resource), []).extend(alteration.entries())
    altered = [
        AlterConfigsResource(resource_type=kind, resource_name=name, configs=configs)
        for (kind, name), configs in resources.items()
    ]
    if altered:
        for response in (await visitor.call(IncrementalAlterConfigsRequest(resources=altered))).responses:
            check(response)
