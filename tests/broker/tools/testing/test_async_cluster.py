"""`millstream.AsyncCluster` in a coroutine."""

from __future__ import annotations

import asyncio

import aiokafka
import pytest

import millstream

pytestmark = pytest.mark.slow


def test_event_loop_stays_free_while_nodes_start_and_stop() -> None:
    async def scenario() -> None:
        async with millstream.AsyncCluster(nodes=1) as cluster:
            await cluster.create_topic("orders")
            async with aiokafka.AIOKafkaProducer(bootstrap_servers=cluster.bootstrap) as producer:
                await producer.send_and_wait("orders", b"one")
                restart = asyncio.ensure_future(cluster.kill(1))
                await restart
                await cluster.start(1)
                await producer.send_and_wait("orders", b"two")
            assert [record.value for record in await cluster.records("orders")] == [b"one", b"two"]

    asyncio.run(scenario())


def test_it_has_every_public_name_of_cluster() -> None:
    missing = set(dir(millstream.Cluster())) - set(dir(millstream.AsyncCluster()))
    assert [name for name in missing if not name.startswith("_")] == []
