"""The scenarios of the benchmark suite, and the brokers that they compare."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from laboratory import loads
from laboratory.application_loads import commit_offsets, commit_transactions, pass_records, run_applications
from laboratory.bare_server import send_requests
from laboratory.cloud_volume import SMALL_VOLUME, VolumeLimits
from laboratory.cluster_servers import ClusterServers
from laboratory.cluster_variants import SYNC_DELAY_MS, NineNodes, SecureCluster, SlowSyncCluster, ThirtyNodes
from laboratory.consumer_loads import read_from_disk, wait_for_records
from laboratory.failover import fail_over
from laboratory.growing_clusters import PARTITIONS_PER_NODE, idle_then_write
from laboratory.loop_disk import missing_for
from laboratory.operator_loads import add_replicas, ask_for_offsets
from laboratory.turn import Figures, Turn
from millstream.protocol.messages.list_offsets import LATEST
from millstream.protocol.messages.produce import ACKS_ALL


@dataclass(frozen=True, slots=True)
class Side:
    """`broker` is a key of BROKER_SETTINGS. Sides with the same one use the same process.

    `load` replaces the load of the scenario."""

    broker: str
    topic_configs: dict[str, str] = field(default_factory=dict)
    load: Callable[[Turn], Figures] | None = None


# "baseline" is another installation of Millstream, to see the effect of a change. "secure" is a `SecureCluster`.
# "bare" is a single `BareServer`, even if the other brokers run as clusters.
BROKER_SETTINGS: dict[str, dict[str, str]] = {
    "durable": {}, "os": {"flush": "os"}, "secure": {}, "kafka": {}, "baseline": {}, "bare": {},
}  # fmt: skip
SIDES = {
    **{broker: Side(broker) for broker in BROKER_SETTINGS},
    "kafka-durable": Side("kafka", {"flush.messages": "1"}),
    "bare": Side("bare", load=send_requests),
}
# (ours, theirs)
COMPARISONS = (
    ("durable", "kafka"), ("os", "kafka"), ("durable", "kafka-durable"), ("secure", "durable"), ("durable", "baseline"),
)  # fmt: skip
VOLUME_FILESYSTEM = "ext4"


@dataclass(frozen=True, slots=True)
class Scenario:
    """`metric` is the main one of the figures that `load` returns.

    `cluster` is None for a single node.
    `volume` has the limits of the brokers' disk. With None, they use the temporary directory.
    `warm_up_load` replaces `load` in the warm-up. Scenarios with the same one share their warm-up.
    `warm_up_limit_s`: the warm-up ends after this time for each node, even if the JVM still compiles.
    `writes_much`: a turn writes hundreds of megabytes, so the run first prepares the free memory (free_memory.py)."""

    name: str
    title: str
    load: Callable[[Turn], Figures]
    metric: str = "records_per_s"
    sides: tuple[str, ...] = ("durable", "kafka", "baseline")
    cluster: type[ClusterServers] | None = None
    volume: VolumeLimits | None = None
    warms_up: bool = True
    warm_up_load: Callable[[Turn], Figures] | None = None
    warm_up_limit_s: float = 75.0
    needs_java: bool = False
    needs_compiler: bool = False
    writes_much: bool = False
    duration_s_min: float = 0.0

    @property
    def nodes(self) -> int:
        return 1 if self.cluster is None else self.cluster.size

    def missing_on_machine(self) -> str:
        """What this machine lacks for the scenario, apart from Java. Empty if it has everything."""
        if self.needs_compiler and shutil.which("cc") is None:
            return "a C compiler (cc)"
        return "" if self.volume is None else missing_for(VOLUME_FILESYSTEM, self.volume)


_ALL = ("durable", "os", "kafka", "kafka-durable", "baseline")
_OURS = ("durable", "baseline")
_WITH_FSYNC = ("durable", "kafka", "kafka-durable", "baseline")
_WITH_SECURE = ("durable", "secure", "kafka", "baseline")
_WITH_BARE = ("bare", *_WITH_SECURE)
_events = partial(loads.produce, payload_pattern="events")
_eight = partial(_events, concurrency=32, partitions=8, partitions_per_request=8)
_round_trip = partial(_events, mode="round-trip", concurrency=16, partitions=8, consumers=8)
_headline = partial(loads.produce_to_replicas, concurrency=128, message_size=256)
_shared = partial(_headline, client="librdkafka")

# A JVM compiles what it has run often, so small requests warm it up sooner.
_small_requests = partial(loads.produce_steadily, mb_per_s=20, records_per_batch=1)


def _on_volume(mb_per_s: int, *, records_per_batch: int) -> Scenario:
    """Its turns are long enough for several checkpoints."""
    return Scenario(
        f"volume-{mb_per_s}", f"{mb_per_s} MB/s on a simulated cloud volume",
        partial(loads.produce_steadily, mb_per_s=mb_per_s, records_per_batch=records_per_batch), "p99_us",
        volume=SMALL_VOLUME, warm_up_load=_small_requests, warm_up_limit_s=25.0, writes_much=True, duration_s_min=15.0,
    )  # fmt: skip


def _growing(cluster: type[ClusterServers]) -> Scenario:
    return Scenario(
        f"nodes-{cluster.size}", f"{cluster.size} nodes with {PARTITIONS_PER_NODE * cluster.size} partitions",
        idle_then_write, "cpu_us", _OURS, cluster=cluster, duration_s_min=5.0,
    )  # fmt: skip


# The loads of docs/PERFORMANCE.md, in the order in which they run. Neighbours with the same `cluster` and `volume`
# share their brokers, which saves Kafka most of its warm-up. The first two need brokers that have had no load.
PUBLISHED = (
    Scenario("start", "start of an empty node, until it answers", loads.restart, "start_s", warms_up=False),
    Scenario("memory", "resident memory of that node", loads.stay_idle, "resident_mb", warms_up=False),
    Scenario("event", "one event per request, 128 connections", partial(_events, concurrency=128), sides=_ALL),
    Scenario(
        "batches", "8 partitions × 40 events per request",
        partial(_eight, records_per_request=40), sides=_ALL, writes_much=True,
    ),
    Scenario(
        "java", "`kafka-producer-perf-test` with a payload file",
        loads.produce_with_java, sides=_WITH_FSYNC, needs_java=True, writes_much=True,
    ),
    Scenario("read", "four consumers that each read all events", loads.read, writes_much=True),
    Scenario(
        "latency", "p99 from producer to consumer at 2,000 events/s",
        partial(_round_trip, rate_limit=2000.0), "p99_us", ("durable", "os", "kafka", "baseline"),
    ),
    Scenario(
        "passing", "a record to its consumer, then the next",
        partial(run_applications, application=pass_records), "operations_per_s",
    ),
    Scenario("commits", "offset commits", partial(run_applications, application=commit_offsets), "operations_per_s"),
    Scenario(
        "transactions", "transactions of 12 records and an offset",
        partial(run_applications, application=commit_transactions), "operations_per_s",
    ),
    Scenario(
        "partitions", "one consumer of 1,000 partitions, of which one gets 50 records/s",
        partial(wait_for_records, partitions=1000, active=1, consumers=1, rate=50), "p50_us",
    ),
    Scenario(
        "headline", "three nodes, 128 connections, 256 B, acks=1",
        _headline, sides=_WITH_BARE, cluster=ClusterServers,
    ),
    Scenario(
        "headline-all", "`headline` with acks=all",
        partial(_headline, acks=ACKS_ALL), sides=_WITH_SECURE, cluster=ClusterServers,
    ),
    Scenario(
        "shared", "three nodes, 128 senders that share one librdkafka producer, 256 B, acks=1",
        _shared, sides=_WITH_BARE, cluster=ClusterServers,
        writes_much=True, duration_s_min=60.0,
    ),
    Scenario(
        "shared-linger", "`shared` with librdkafka's default, linger.ms=5",
        partial(_shared, linger_ms=5), sides=_WITH_FSYNC, cluster=ClusterServers, warm_up_limit_s=25.0,
    ),
    Scenario(
        "spread", "`headline-all` with idempotence and 96 partitions",
        partial(_headline, acks=ACKS_ALL, idempotent=True, partitions=96), cluster=ClusterServers,
    ),
    Scenario(
        "topics", "ten new topics in a row on three nodes",
        loads.create_ten_topics, "took_s", cluster=ClusterServers, warm_up_limit_s=5.0,
    ),
    Scenario(
        "failover", "pause of writers after `kill -9` of the leader",
        fail_over, "gap_s", cluster=ClusterServers, warms_up=False,
    ),
    _growing(ClusterServers),
    _growing(NineNodes),
    _growing(ThirtyNodes),
    _on_volume(50, records_per_batch=16),
    _on_volume(90, records_per_batch=16),
)  # fmt: skip

# These run only with `--only`, to show the effect of a change.
ON_REQUEST = (
    Scenario(
        "equal", "one record of 256 B per request, 128 connections",
        partial(loads.produce, concurrency=128, message_size=256), sides=_ALL,
    ),
    Scenario(
        "lz4", "8 partitions × 50 events per request, lz4",
        partial(_eight, records_per_request=50, compression="lz4"), sides=_ALL, writes_much=True,
    ),
    Scenario(
        "zstd", "1,000 events per request, zstd",
        partial(_events, concurrency=32, records_per_request=1000, compression="zstd"), sides=_ALL, writes_much=True,
    ),
    Scenario(
        "gzip", "1,000 events per request, gzip",
        partial(_events, concurrency=32, records_per_request=1000, compression="gzip"), sides=_ALL,
    ),
    Scenario(
        "end-offsets", "end offsets of 2,000 partitions",
        partial(ask_for_offsets, timestamp=LATEST, expected_offset=1), "cpu_us",
    ),
    Scenario(
        "time-offsets", "offsets by time of 2,000 partitions",
        partial(ask_for_offsets, timestamp=1, expected_offset=0), "cpu_us",
    ),
    Scenario(
        "latency-5000", "from producer to consumer at 5,000 events/s",
        partial(_round_trip, rate_limit=5000.0), "p50_us",
    ),
    Scenario("compaction", "compaction of events", loads.compact, "records_per_cpu_s", writes_much=True),
    Scenario(
        "consumers", "50 consumers that each read the same 50 partitions, 20 records/s",
        partial(wait_for_records, partitions=50, active=50, consumers=50, rate=20), "p50_us",
    ),
    Scenario(
        "disk", "a producer, while a consumer reads 1.2 GB from the disk",
        read_from_disk, "p99_us", writes_much=True,
    ),
    Scenario(
        "cluster", "three nodes, 1 KB events, acks=all, with consumers",
        loads.replicate, cluster=ClusterServers, writes_much=True,
    ),
    Scenario(
        "new-replicas", "two new replicas of a log of single records",
        add_replicas, "records_per_cpu_s", cluster=ClusterServers,
    ),
    Scenario(
        "secure", "`headline` with idempotence, ACLs, metrics and TLS",
        partial(_headline, idempotent=True), sides=_OURS, cluster=SecureCluster,
    ),
    Scenario(
        "secure-all", "`secure` with acks=all",
        partial(_headline, idempotent=True, acks=ACKS_ALL), sides=_OURS, cluster=SecureCluster,
    ),
    Scenario(
        "slow-syncs", f"three nodes, fsyncs of {SYNC_DELAY_MS} ms, acks=all, idempotent, 500 records/s",
        partial(_headline, partitions=3, concurrency=64, idempotent=True, acks=ACKS_ALL, rate_limit=500.0),
        "p50_us", _OURS, cluster=SlowSyncCluster, needs_compiler=True,
    ),
    _on_volume(20, records_per_batch=8),
)  # fmt: skip

BY_NAME = {scenario.name: scenario for scenario in (*PUBLISHED, *ON_REQUEST)}
