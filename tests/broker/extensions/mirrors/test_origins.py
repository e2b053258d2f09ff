"""Topics that came from this cluster are found, whatever their names are by now."""

from __future__ import annotations

import asyncio

import pytest

from millstream.broker.extensions.mirrors.incoming.origins import find_own
from millstream.broker.metadata import EMPTY_IMAGE, MetadataDelta, MetadataImage, MirrorRecord, TopicRecord
from millstream.protocol.messages.metadata import MetadataResponseTopic

ORDERS_ID, OTHER_ID = b"o" * 16, b"x" * 16


def image() -> MetadataImage:
    """A cluster with the topic `orders`, which a mirror sends to the cluster `there` as `here.orders`."""
    delta = MetadataDelta(EMPTY_IMAGE)
    settings = {"bootstrap.servers": "h", "mirror.direction": "out", "mirror.topic.prefix": "here."}
    delta.replay_all([TopicRecord("orders", ORDERS_ID), MirrorRecord("back", "there", settings)])
    return delta.complete(1)


@pytest.mark.parametrize(
    ("name", "topic_id", "copies", "came_from_here"),
    [
        ("west.orders", ORDERS_ID, {"west.orders": "a third cluster"}, True),
        ("west.orders", ORDERS_ID, None, True),
        ("orders", ORDERS_ID, {}, False),  # this cluster has copied it from there before
        ("payments", OTHER_ID, {"payments": "a third cluster"}, False),
        ("payments", OTHER_ID, None, False),
        ("here.orders", OTHER_ID, {}, True),
    ],
)
def test_topics_from_here_are_found(
    name: str, topic_id: bytes, copies: dict[str, str] | None, came_from_here: bool
) -> None:
    async def ask(question: object) -> dict[str, str] | None:
        return copies

    topics = {f"there.{name}": MetadataResponseTopic(name=name, topic_id=topic_id)}
    assert bool(asyncio.run(find_own(image(), "there", topics, ask))) is came_from_here
