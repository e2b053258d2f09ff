"""A `PartitionTable` for a metadata node, with the worker threads that it has in a real node."""

from __future__ import annotations

from contextlib import nullcontext

from millstream.broker.durability import PageCache
from millstream.broker.event_loop.background import WorkerQueue
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.log import LogConfig, LogManager
from millstream.broker.partition import LogDirectorySync, PartitionTable, TruncationQueue
from millstream.broker.platform.clock import SystemClock
from support.processes.metadata_node import NODE_ID, MetadataNode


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
