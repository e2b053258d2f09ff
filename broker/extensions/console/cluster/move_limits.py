"""What throttles the running moves."""

from __future__ import annotations

from collections.abc import Sequence

from millstream.broker.config.move_throttles import THROTTLED_RATES, THROTTLED_REPLICAS, Setting
from millstream.broker.event_loop.slices import Steps
from millstream.broker.metadata import MetadataImage
from millstream.broker.operations.placement import Move
from millstream.protocol.config_numbers import ResourceType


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
