"""A metadata node with partitions on a simulated disk, for testing produce and fetch handlers without sockets.

with data_node() as node:
    node.create("orders")
    answer = node.handle(produce.handle, produce_request("orders", batch(b"x")), version=8)
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, nullcontext
from types import GeneratorType
from typing import Any

from simulation import SimulatedFilesystem

from millstream.broker.cluster import ClockComparison, StorageFailures
from millstream.broker.durability import Committer, PageCache
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.fetching import FetchSessions, WaitingFetches
from millstream.broker.log import LogManager
from millstream.broker.metadata import EMPTY_IMAGE, MetadataDelta
from millstream.broker.node.housekeeping import Housekeeping
from millstream.broker.partition import LargeBatches, Partition
from millstream.broker.request import Deferred, RequestContext, Session
from millstream.protocol.messages import REQUESTS
from millstream.wal import Journal, StorageError
from support.processes.handler_call import services_of
from support.processes.metadata_node import LISTENER, MetadataNode
from support.processes.partition_table import partition_table

_KEY_OF = {message: key for key, message in REQUESTS.items()}


class DataNode:
    """`answers` contains the responses of deferred requests, in the order in which they completed."""

    def __init__(self, metadata: MetadataNode, *, filesystem: Any = None, has_journal: bool = True) -> None:
        self.metadata = metadata
        self.disk = filesystem or SimulatedFilesystem(seed=1)
        self.answers: list[object] = []
        self.services = services_of(metadata)
        logs = LogManager(self.disk, "data/logs")
        logs.load_all()
        if logs.has_partitions:  # a restart
            logs.replay([])
        self.end_of_iteration = EndOfIteration(metadata.loop)
        self.committer = Committer(
            Journal.open(self.disk, "data/journal"),
            loop=metadata.loop,
            end_of_iteration=self.end_of_iteration,
            on_failure=self._storage_failed,
        )
        self.changing_files = lambda: nullcontext(True)
        self.partitions = partition_table(
            metadata,
            logs,
            durability=self.committer if has_journal else PageCache(loop=metadata.loop),
            clock=self.services.clock,
            end_of_iteration=self.end_of_iteration,
            changing_files=lambda: self.changing_files(),
        )
        self.services.partitions = self.partitions
        self.services.large_batches = LargeBatches(
            self.partitions.directory_sync,
            clock=self.services.clock,
            other_clocks=ClockComparison(
                self.services.clock, machines=dict, machine=None, is_only_voter=lambda: True, read_clocks=lambda: None
            ),
            slices=metadata.slices,
            loop=metadata.loop,
        )
        self.services.logs = logs
        ids = itertools.count(1)
        self.services.fetch_sessions = FetchSessions(10, choose_id=lambda: next(ids))
        self.services.waiting_fetches = WaitingFetches(
            metadata.loop, self.end_of_iteration, metadata.slices, lambda: self.partitions.commit_waiter_count
        )
        if logs.has_partitions:
            everything = MetadataDelta.between(EMPTY_IMAGE, metadata.image)
            metadata.run(metadata.slices.run(self.partitions.on_metadata_update(everything, metadata.image)))
        metadata.publisher.subscribe(self.partitions.on_metadata_update)
        self.partitions.set_aside_strays(metadata.image)

    def _storage_failed(self, error: StorageError) -> None:
        self.metadata.failures.append(error)
        self.partitions.refuse_writes(str(error))

    def create(self, topic: str) -> Partition:
        self.metadata.run(self.metadata.auto_create_topic(topic))
        self.metadata.run(self.partitions.directory_sync.settled())
        partition = self.partitions.find(topic, 0)
        assert partition is not None
        return partition

    def begin(self, handle: Callable[..., Any], request: Any, *, version: int) -> Any:
        """Returns the handler's result: a response, or a `Deferred` whose response is added to `answers`."""

        async def call() -> Any:
            await self.partitions.directory_sync.settled()
            context = RequestContext(_KEY_OF[type(request)], version, 1, Session(LISTENER, "127.0.0.1", "client"))
            result = handle(self.services, context, request)
            if isinstance(result, GeneratorType):
                result = await self.services.slices.run(result)
            elif isinstance(result, Coroutine):
                result = await result
            if isinstance(result, Deferred):
                result.deliver_to(self.answers.append)
            return result

        return self.metadata.run(call())

    def housekeeping(self, journal, *, is_backup=lambda: False) -> Housekeeping:
        return Housekeeping(
            config=lambda: self.metadata.config,
            clock=self.services.clock,
            partitions=self.partitions,
            logs=self.services.logs,
            journal=journal,
            failures=StorageFailures(),
            journal_caught_up=self.committer.catch_up,
            filesystem=self.disk,
            slices=self.services.slices,
            changing_files=lambda: nullcontext(not is_backup()),
        )

    def run_loop(self, iterations: int = 5) -> None:
        """Run some iterations of the event loop, so that scheduled callbacks run."""

        async def iterate() -> None:
            for _ in range(iterations):
                await asyncio.sleep(0)

        self.metadata.run(iterate())

    def commit(self) -> None:
        """Sync everything that was appended, and stop the committer. Nothing can be appended afterwards."""
        self.run_loop()
        self.committer.start()
        self.committer.stop()


@contextmanager
def data_node() -> Iterator[DataNode]:
    with MetadataNode() as metadata:
        yield DataNode(metadata)
