"""Concurrent automatic creations of topics, on the active controller and on a broker that forwards them."""

import asyncio

import pytest

from millstream.protocol.errors import ErrorCode
from simulation.machines.world import World
from simulation.metadata.test_forming import active_controller, new_cluster, run

pytestmark = pytest.mark.slow


@pytest.fixture
def world():
    world = World(seed=1)
    yield world
    assert not world.faults
    world.close()


@pytest.mark.parametrize("is_active", [True, False])
def test_overlapping_creations_each_get_their_topics_and_only_their_errors(world, is_active):
    cluster = new_cluster(world)
    cluster.start()
    world.run_until(cluster.is_ready, within_s=10)
    node = next(each for each in cluster.brokers.values() if (each is active_controller(cluster)) == is_active)

    async def create(*names):
        refused = await node.node._metadata_services.controller.auto_create_topics(names, None)
        return [refused[name].code for name in refused], [name for name in names if name in node.image.topics_by_name]

    async def together():
        cancelled = asyncio.ensure_future(create("a", "b", "b/ad"))
        others = asyncio.gather(create("a"), create("b", "c"), create("b/ad"))
        asyncio.get_running_loop().call_soon(cancelled.cancel)
        return await others

    assert run(node, together()) == [([], ["a"]), ([], ["b", "c"]), ([ErrorCode.INVALID_TOPIC_EXCEPTION], [])]
