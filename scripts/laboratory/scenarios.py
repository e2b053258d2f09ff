"""The scenarios of the benchmark suite, and the brokers that they compare."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from laboratory import loads
from laboratory.consumer_loads import read_from_disk, wait_for_records
from laboratory.failover import fail_over
from laboratory.turn import Figures, Turn


@dataclass(frozen=True, slots=True)
class Side:
    """`broker` is a key of BROKER_SETTINGS. Sides with the same one use the same process."""

    broker: str
    topic_configs: dict[str, str] = field(default_factory=dict)


# "baseline" is another installation of Millstream, to see the effect of a change.
BROKER_SETTINGS: dict[str, dict[str, str]] = {"durable": {}, "os": {"flush": "os"}, "kafka": {}, "baseline": {}}
SIDES = {
    **{broker: Side(broker) for broker in BROKER_SETTINGS},
    "kafka-durable": Side("kafka", {"flush.messages": "1"}),
}
# (ours, theirs)
COMPARISONS = (("durable", "kafka"), ("os", "kafka"), ("durable", "kafka-durable"), ("durable", "baseline"))


@dataclass(frozen=True, slots=True)
class Scenario:
    """`metric` is the main one of the figures that `load` returns.

    `writes_much`: a turn writes hundreds of megabytes, so the free memory is prepared for it (free_memory.py).
    `round_factor` multiplies the number of rounds, for loads whose rounds differ the most."""

    name: str
    title: str
    load: Callable[[Turn], Figures]
    metric: str = "records_per_s"
    sides: tuple[str, ...] = ("durable", "kafka", "baseline")
    nodes: int = 1
    warms_up: bool = True
    needs_java: bool = False
    writes_much: bool = False
    round_factor: int = 1


_ALL = ("durable", "os", "kafka", "kafka-durable", "baseline")
_events = partial(loads.produce, payload_pattern="events")
_eight = partial(_events, concurrency=32, partitions=8, partitions_per_request=8)

# In the order in which they run. The first two need brokers that have had no load.
SCENARIOS = (
    Scenario("start", "start of an empty node, until it answers", loads.restart, "start_s", warms_up=False),
    Scenario("memory", "resident memory of that node", loads.stay_idle, "resident_mb", warms_up=False),
    Scenario(
        "equal", "one record of 256 B per request, 128 connections",
        partial(loads.produce, concurrency=128, message_size=256), sides=_ALL,
    ),
    Scenario(
        "event", "one event per request, 128 connections",
        partial(_events, concurrency=128), sides=_ALL, round_factor=3,
    ),
    Scenario(
        "batches", "8 partitions × 40 events per request",
        partial(_eight, records_per_request=40), sides=_ALL, writes_much=True,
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
        "java", "`kafka-producer-perf-test` with a payload file",
        loads.produce_with_java, needs_java=True, writes_much=True,
    ),
    Scenario("read", "four consumers that each read all events", loads.read),
    Scenario(
        "latency", "p99 from producer to consumer at 2,000 events/s",
        partial(_events, mode="round-trip", concurrency=16, partitions=8, consumers=8, rate_limit=2000.0),
        "p99_us", ("durable", "os", "kafka", "baseline"),
    ),
    Scenario("compaction", "compaction of events", loads.compact, "records_per_cpu_s", writes_much=True),
    Scenario(
        "cluster", "three nodes, 1 KB events, acks=all, with consumers", loads.replicate, nodes=3, writes_much=True,
    ),
    Scenario("failover", "pause of writers after `kill -9` of the leader", fail_over, "gap_s", nodes=3, warms_up=False),
)  # fmt: skip

# These have a table and a file of results of their own, so they can be measured without the others.
CONSUMER_SCENARIOS = (
    Scenario(
        "partitions", "one consumer of 1,000 partitions, of which one gets 50 records/s",
        partial(wait_for_records, partitions=1000, active=1, consumers=1, rate=50), "p50_us",
    ),
    Scenario(
        "consumers", "50 consumers that each read the same 50 partitions, 20 records/s",
        partial(wait_for_records, partitions=50, active=50, consumers=50, rate=20), "p50_us",
    ),
    Scenario(
        "disk", "a producer, while a consumer reads 1.2 GB from the disk",
        read_from_disk, "p99_us", writes_much=True,
    ),
)  # fmt: skip
