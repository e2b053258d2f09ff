"""Partitions and a journal on a `MetadataNode`, without the rest of a node and its background work.

It is for what a scripted node cannot do: real threads and files, a clock that stands still, a journal that commits only
when the test says so, and a test's own instance of a service. A test of requests belongs on a scripted node.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import MISSING, fields
from types import GeneratorType
from typing import Any

from simulation import SimulatedFilesystem

from millstream.broker.cluster import ClockComparison, Departures, StorageFailures
from millstream.broker.durability import Committer, PageCache
from millstream.broker.event_loop.background import WorkerQueue
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.fetching import FetchSessions, WaitingFetches
from millstream.broker.handler_support import Services
from millstream.broker.log import LogConfig, LogManager
from millstream.broker.metadata import EMPTY_IMAGE, MetadataDelta
from millstream.broker.network import ClientQuotas
from millstream.broker.network.change_log import ChangeLog
from millstream.broker.network.request import Deferred, RequestContext, Session
from millstream.broker.node.housekeeping import Housekeeping
from millstream.broker.partition import LargeBatches, LogDirectorySync, Partition, PartitionTable, TruncationQueue
from millstream.broker.platform.clock import ExpiryClock, SystemClock, read_uptime_ms
from millstream.wal import Journal, StorageError
from support.processes.metadata_node import LISTENER, NODE_ID, MetadataNode


class DataNode:
    """`answers` contains the responses of deferred requests, in the order in which they completed."""

    def __init__(self, metadata: MetadataNode, *, filesystem: Any = None, has_journal: bool = True) -> None:
        self.metadata = metadata
        self.disk = filesystem or SimulatedFilesystem(seed=1)
        self.answers: list[object] = []
        self.services = _services_of(metadata)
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
            context = RequestContext(request.__schema__.api, version, 1, Session(LISTENER, "127.0.0.1", "client"))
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


def partition_table(node: MetadataNode, logs: LogManager, **arguments) -> PartitionTable:
    """`arguments` replace the usual ones. The workers stop when `node` is closed."""
    workers = {
        "checkpoint_writes": WorkerQueue("checkpoint-files", loop=node.loop),
        "truncations": TruncationQueue(logs.disk.filesystem, loop=node.loop),
        "directory_sync": LogDirectorySync(logs.disk.filesystem, loop=node.loop),
    }
    for worker in workers.values():
        node.closing.push_async_callback(worker.stop)
    usual = {
        "node_id": NODE_ID,
        "durability": PageCache(loop=node.loop),
        "clock": SystemClock(),
        "end_of_iteration": EndOfIteration(node.loop),
        "log_config_of": lambda topic: LogConfig(),
        "lag_time_max_ms": lambda: node.config.replica_lag_time_max_ms,
        "high_watermarks": {},
        "may_lose_records": False,
        "changing_files": lambda: nullcontext(True),
    }
    return PartitionTable(logs, **workers, **usual | arguments)


def _services_of(node: MetadataNode) -> Services:
    """The other services are None, so that their use fails the test."""

    async def probe(node_id: int) -> None:
        """Every other broker is reachable."""

    present = {
        "config": node.config,
        "clock": ExpiryClock(SystemClock(), read_uptime_ms),
        "slices": node.slices,
        "metadata": node.publisher,
        "controller": node.controller,
        "quorum": node.quorum,
        "departures": Departures(node.publisher, node_id=NODE_ID, probe=probe, listed_ms=lambda: 9000, loop=node.loop),
        "node_id": NODE_ID,
        "quotas": ClientQuotas(SystemClock()),
        "change_log": ChangeLog(SystemClock()),
    }
    required = [each.name for each in fields(Services) if each.init and each.default is each.default_factory is MISSING]
    return Services(**dict.fromkeys(required) | present)
