"""Runs replicated coordinators: their state is rebuilt from the records of an internal topic.

A rule decides, its records are appended and replayed, and clients get their responses after the commit.
"""

from millstream.broker.coordination.decision import (
    NO_TRANSACTION,
    DataNeeded,
    Decision,
    Reply,
    TimerKey,
    TransactionalProducer,
)
from millstream.broker.coordination.partition_runtime import CoordinatorPartition, Shard
from millstream.broker.coordination.records import batches, load
from millstream.broker.coordination.runtime import (
    Coordinator,
    CoordinatorRegistry,
    CoordinatorRuntime,
    LazyCoordinator,
    java_string_hash,
    partition_for,
)

__all__ = [
    "NO_TRANSACTION",
    "Coordinator",
    "CoordinatorPartition",
    "CoordinatorRegistry",
    "CoordinatorRuntime",
    "DataNeeded",
    "Decision",
    "LazyCoordinator",
    "Reply",
    "Shard",
    "TimerKey",
    "TransactionalProducer",
    "batches",
    "java_string_hash",
    "load",
    "partition_for",
]
