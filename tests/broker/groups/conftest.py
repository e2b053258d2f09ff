"""Fixtures: a coordinator, coordinators with other settings, and a coordinator with its request handlers."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest
from support.groups import GroupWorld
from support.groups.requests import ORDERS_ID

from millstream.broker.metadata import CONSUMER_OFFSETS, PartitionRecord, TopicRecord

MakeWorld = Callable[..., GroupWorld]


@pytest.fixture
def make_world() -> Iterator[MakeWorld]:
    worlds: list[GroupWorld] = []

    def make(**settings: object) -> GroupWorld:
        """Settings have Kafka's names, with `_` instead of `.`."""
        worlds.append(GroupWorld({name.replace("_", "."): str(value) for name, value in settings.items()}))
        return worlds[-1]

    yield make
    for world in worlds:
        world.close()


@pytest.fixture
def world(make_world: MakeWorld) -> GroupWorld:
    return make_world()


@pytest.fixture
def node(node):
    """It coordinates all groups. The topic `orders` has two partitions."""
    node.offsets = node.create(CONSUMER_OFFSETS, replicas=[1], min_isr=1)
    node.decide(TopicRecord("orders", ORDERS_ID), *(PartitionRecord(ORDERS_ID, index, [1], [1], 1) for index in (0, 1)))
    return node
