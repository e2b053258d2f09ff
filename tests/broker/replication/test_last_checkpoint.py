"""The checkpoint of the high watermarks while a node stops."""

from __future__ import annotations

import asyncio
import threading

from support.processes.data_node import data_node
from support.waiting import DEADLINE_S

from millstream.broker.config import load_config
from millstream.broker.event_loop.background import BackgroundTasks
from millstream.broker.partition import HIGH_WATERMARKS, HighWatermarkCheckpoint
from millstream.broker.replication import Replication

# Far more iterations of the event loop than cancelled tasks need to end.
ITERATIONS = 100


def test_stop_waits_for_a_periodic_checkpoint_that_is_being_written() -> None:
    """Otherwise the last checkpoint would write the same temporary file at the same time."""
    settings = ["replica.high.watermark.checkpoint.interval.ms=1"]
    config, unused = load_config(config_file=None, environ={}, settings=settings), None
    is_writing, may_finish = threading.Event(), threading.Event()

    def slow_disk(operation: str, path: str) -> None:
        if HIGH_WATERMARKS in path:
            is_writing.set()
            may_finish.wait(DEADLINE_S)

    async def stops_during_the_write(replication: Replication) -> bool:
        background = BackgroundTasks()
        replication.start(background)
        assert await asyncio.to_thread(is_writing.wait, DEADLINE_S)
        stopping = asyncio.ensure_future(background.stop())
        for _ in range(ITERATIONS):
            await asyncio.sleep(0)
        has_stopped = stopping.done()
        may_finish.set()
        await stopping
        return has_stopped

    with data_node() as node:
        node.create("orders")
        node.disk.before_operation = slow_disk
        replication = Replication(
            config=lambda: config,
            connect=unused,
            partitions=node.partitions,
            publisher=node.metadata.publisher,
            channel=unused,
            high_watermarks=HighWatermarkCheckpoint(node.disk, "data/logs"),
            loop=node.metadata.loop,
        )

        assert not node.metadata.run(stops_during_the_write(replication))
