"""The loads with which `scripts/bench compare` compares two builds."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial

from laboratory.application_loads import (
    APPLICATIONS,
    PROCESSED_PARTITIONS,
    commit_offsets,
    commit_transactions,
    connected_applications,
    pass_records,
    process_records,
)
from laboratory.cluster_servers import NODES
from laboratory.loads import connected_producers, connected_shared_producer
from laboratory.turn import RunLoad, Turn
from millstream.protocol.messages.produce import ACKS_ALL


@dataclass(frozen=True, slots=True)
class Row:
    """`load` creates its topic and connects. At its exit, it reads back what was acknowledged."""

    name: str
    title: str
    load: Callable[[Turn], AbstractContextManager[RunLoad]]
    nodes: int = 1


_REPLICAS = {"replication_factor": NODES, "topic_configs": {"min.insync.replicas": "2"}}
# With this lag, the cleaner leaves all records to be read back.
_COMPACTED = {"cleanup.policy": "compact", "min.compaction.lag.ms": "86400000"}
_producers = partial(connected_producers, concurrency=128, message_size=256, acks=ACKS_ALL)
_replicated = partial(_producers, **_REPLICAS)
_batches = partial(_producers, partitions=8, partitions_per_request=8, records_per_request=56)
_loop = partial(connected_applications, application=process_records, partitions=APPLICATIONS * PROCESSED_PARTITIONS)

# Neighbours with the same number of nodes share them, and topics stay. So the rows that leave the most come last.
ROWS = (
    Row("headline", "three nodes, 128 connections, 256 B, acks=1", partial(_replicated, acks=1), NODES),
    Row(
        "shared", "three nodes, 128 senders that share one librdkafka producer, 256 B, acks=1",
        partial(connected_shared_producer, concurrency=128, message_size=256, **_REPLICAS), NODES,
    ),
    Row("lone", "three nodes, one record at a time, acks=all", partial(_replicated, concurrency=1), NODES),
    Row("idempotent", "`headline` with idempotence and acks=all", partial(_replicated, idempotent=True), NODES),
    Row("partitions-96", "`headline` with 96 partitions and acks=all", partial(_replicated, partitions=96), NODES),
    Row("loop", "three nodes, 16 applications that fetch, produce and commit", partial(_loop, **_REPLICAS), NODES),
    Row("compacted", "128 connections, 256 B, to a compacted topic", partial(_producers, topic_configs=_COMPACTED)),
    Row(
        "commits", "16 applications: commits of one offset",
        partial(connected_applications, application=commit_offsets),
    ),
    Row(
        "commits-12", "16 applications: commits of 12 offsets",
        partial(connected_applications, application=partial(commit_offsets, offsets=12)),
    ),
    Row(
        "transactions", "16 applications: transactions of 12 records and an offset",
        partial(connected_applications, application=commit_transactions),
    ),
    Row(
        "passing", "16 applications: a record to its consumer, then the next",
        partial(connected_applications, application=pass_records),
    ),
    Row(
        "keyed", "a record for each of 24 partitions out of 96, 8 connections",
        partial(_producers, concurrency=8, partitions=96, partitions_per_request=24),
    ),
    Row("batches-5", "batches of 16 KB for 8 partitions, 5 in flight", partial(_batches, concurrency=5)),
    Row("batches-32", "batches of 16 KB for 8 partitions, 32 in flight", partial(_batches, concurrency=32)),
)  # fmt: skip
