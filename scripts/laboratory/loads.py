"""The loads of the benchmark suite. Each checks its records at the end, and raises BenchError if they are wrong."""

from __future__ import annotations

import itertools
import os
import random
import re
import statistics
import subprocess
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import replace
from typing import Any

import confluent_kafka

from laboratory.cluster_servers import NODES, ClusterServers
from laboratory.peer import java_command
from laboratory.servers import UnderTest
from laboratory.turn import Figures, RunLoad, Turn, require_all_records
from millstream.broker.client.configs import Alterations, ResourceType, alter_configs
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.tools.bench.accounts import read_accounts
from millstream.broker.tools.bench.cluster import BenchError, new_client, topic_offsets
from millstream.broker.tools.bench.events import make_event
from millstream.broker.tools.bench.librdkafka import LibrdkafkaProducer
from millstream.broker.tools.bench.load import Second
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.payload import EVENTS_MAX
from millstream.broker.tools.bench.results import BenchResult, SilentObserver
from millstream.broker.tools.bench.run import client_for, prepare_producers, prepare_topic, run_benchmark
from millstream.broker.tools.bench.verify import verify
from millstream.broker.tools.bench.window import RequestCounter, Window
from millstream.broker.tools.bench.worker import RawProducer
from millstream.protocol.messages.list_offsets import LATEST
from millstream.protocol.messages.produce import ACKS_ALL
from millstream.protocol.records import Record

# For loads that end after a number of records.
COUNTED_LIMIT_S = 100.0
READ_EVENTS = 2_000_000
JAVA_RECORDS = 1_500_000
COMPACTED_EVENTS, COMPACTED_KEYS = 500_000, 250_000
# Lines of the payload file for three nodes have at least this size, and about 1 KB on average.
_LARGE_EVENT_BYTES_MIN = 850
# With its key and its share of the batch header, a record with this value takes 1,000 bytes in the log.
_VALUE_BYTES, _RECORD_BYTES = 970, 1000
_SEGMENT_MS = 600_000
_POLL_INTERVAL_S = 0.05


def produce(turn: Turn, **fields: Any) -> Figures:
    """Run `millstream bench` with these options for a fixed time."""
    return _produce(turn, Meter(turn.server), fields)


def _produce(turn: Turn, meter: Meter, fields: dict[str, Any]) -> Figures:
    result = _run(turn.options(**fields), meter)
    assert result.verification is not None, "producers read their records back"
    stored_bytes = turn.server.topic_bytes(turn.topic) / result.verification.read_back
    return {
        **_figures_of(result),
        "records_per_cpu_s": meter.records_per_cpu_s(),
        "stored_bytes_per_s": stored_bytes * result.throughput_msg_per_sec,
    }


@contextmanager
def connected_producers(turn: Turn, **fields: Any) -> Iterator[RunLoad]:
    """The producers of `millstream bench` with these options, for short turns. An operation is a request."""
    options = turn.options(**fields)
    counter = RequestCounter()

    def run(duration_s: float) -> int:
        before = counter.requests
        producer.loop.run(Window(time.monotonic_ns(), 0.0, duration_s))
        if producer.loop.errors:
            raise BenchError(f"requests failed: {producer.loop.errors}")
        return counter.requests - before

    with closing(client_for(options)) as client:
        prepare_topic(client, options)
        prepared = prepare_producers(client, options, SilentObserver())
        [spec] = prepared.specs
        with closing(RawProducer(spec, counter)) as producer:
            yield run
        accounts = read_accounts([producer.result()], spec)
        require_all_records(verify(client, turn.topic, accounts, prepared.start_offsets))


@contextmanager
def connected_shared_producer(turn: Turn, **fields: Any) -> Iterator[RunLoad]:
    """Like `connected_producers`, with one producer of librdkafka. An operation is a record."""
    options = turn.options(client="librdkafka", **fields)
    counter = RequestCounter()
    results: list[dict[str, object]] = []  # the latest result, which accounts for all turns

    def run(duration_s: float) -> int:
        before = counter.requests
        results[:] = [producer.run(Window(time.monotonic_ns(), 0.0, duration_s))]
        if errors := results[0]["errors"]:
            raise BenchError(f"records failed: {errors}")
        return counter.requests - before

    with closing(client_for(options)) as client:
        prepare_topic(client, options)
        prepared = prepare_producers(client, options, SilentObserver())
        [spec] = prepared.specs
        producer = LibrdkafkaProducer(spec, counter)
        yield run
        require_all_records(verify(client, turn.topic, read_accounts(results, spec), prepared.start_offsets))


def produce_steadily(turn: Turn, *, mb_per_s: int, records_per_batch: int) -> Figures:
    """Send records of 1 KB at a fixed rate. The requests rotate through 24 partitions, with batches for eight each."""
    requests = {"partitions": 24, "partitions_per_request": 8, "records_per_request": records_per_batch}
    rate_limit = mb_per_s * 1e6 / _RECORD_BYTES
    return produce(turn, **requests, concurrency=48, message_size=_VALUE_BYTES, rate_limit=rate_limit)


def produce_to_replicas(turn: Turn, **fields: Any) -> Figures:
    """Run `produce` with replication factor 3, then check that all replicas store the same bytes."""
    assert isinstance(turn.server, ClusterServers), "replicas need a cluster"
    configs = {"min.insync.replicas": "2", **turn.topic_configs}
    figures = produce(turn, replication_factor=NODES, topic_configs=configs, **fields)
    turn.server.require_equal_replicas(turn.topic)
    return figures


def replicate(turn: Turn) -> Figures:
    """Run idempotent producers and consumers at the same time, and report the lower of their rates."""
    path = turn.directory / "large-events.jsonl"
    path.write_bytes(b"\n".join(itertools.islice(_large_events(), 1000)))
    topic = {"partitions": 16, "replication_factor": 3, "topic_configs": {"min.insync.replicas": "2"}}
    headers = tuple(f"{name}={value.decode()}" for name, value in make_event(0)[2] if value)
    writing = {"concurrency": 18, "in_flight": 5, "records_per_request": 16, "acks": ACKS_ALL, "idempotent": True}
    create_topic(turn.options(**topic))
    producers, consumers = Meter(turn.server), Meter(turn.server)
    consuming = turn.options(mode="consume", consumers=4, warmup_s=0.0, duration_s=COUNTED_LIMIT_S + turn.duration_s)
    with ThreadPoolExecutor(1) as threads:
        reading = threads.submit(run_benchmark, consuming, consumers, should_stop=lambda: producers.has_ended)
        try:
            figures = _produce(turn, producers, {**topic, **writing, "payload_file": str(path), "headers": headers})
        finally:
            producers.has_ended = True
    if errors := reading.result().errors:
        raise BenchError(f"consumers failed: {errors}")
    began_ns, ended_ns = producers.seconds[0].ended_ns, producers.seconds[-1].ended_ns
    meanwhile = [each.records / each.elapsed_s for each in consumers.seconds if began_ns <= each.ended_ns <= ended_ns]
    return {**figures, "records_per_s": min(figures["records_per_s"], statistics.fmean(meanwhile))}


def fill(turn: Turn, count: int, **fields: Any) -> None:
    """Write this number of records with these options, and sync them."""
    _run(turn.options(message_count=count, duration_s=COUNTED_LIMIT_S, **fields), SilentObserver())
    os.sync()


def read(turn: Turn) -> Figures:
    """Four consumers each read all events of a topic, from the page cache."""
    fill(turn, READ_EVENTS, partitions=4, concurrency=4, records_per_request=500, payload_pattern="events")
    counted = {"partitions": 4, "message_count": READ_EVENTS, "duration_s": COUNTED_LIMIT_S}
    result = _run(turn.options(**counted, mode="consume", consumers=4, fan_out=True), SilentObserver())
    if result.total_messages < 4 * READ_EVENTS:
        raise BenchError(f"only {result.total_messages:,} of {4 * READ_EVENTS:,} records were read")
    return _figures_of(result)


def produce_with_java(turn: Turn) -> Figures:
    """Kafka's own kafka-producer-perf-test with its default settings. Its payload files have no keys or headers."""
    values = {make_event(number)[1] for number in range(EVENTS_MAX)}
    path = turn.directory / "events.jsonl"
    path.write_bytes(b"\n".join(sorted(values)))
    create_topic(turn.options(partitions=8))
    command = java_command("org.apache.kafka.tools.ProducerPerformance", "512m", turn.directory)
    command += ["--bootstrap-server", turn.server.bootstrap, "--topic", turn.topic, "--payload-file", str(path)]
    command += ["--num-records", str(JAVA_RECORDS), "--throughput", "-1"]
    before_s = turn.server.cpu_s()
    done = subprocess.run(command, capture_output=True, text=True, timeout=COUNTED_LIMIT_S)
    cpu_s = turn.server.cpu_s() - before_s
    summary = re.search(rf"^{JAVA_RECORDS} records sent, ([\d.]+) records/sec.* (\d+) ms 99th", done.stdout, re.M)
    if done.returncode or summary is None:
        raise BenchError(f"kafka-producer-perf-test failed:\n{done.stdout[-1000:]}{done.stderr[-1000:]}")
    is_known = [record.value in values for record in read_all(turn)]
    if len(is_known) != JAVA_RECORDS or not all(is_known):
        raise BenchError(f"{JAVA_RECORDS:,} records were sent, {len(is_known):,} stored, {sum(is_known):,} intact")
    rates = {"records_per_s": float(summary[1]), "records_per_cpu_s": JAVA_RECORDS / cpu_s}
    return {**rates, "p99_us": 1000 * float(summary[2])}


def compact(turn: Turn) -> Figures:
    """The CPU time of the broker from the change of `cleanup.policy` until the segment was replaced."""
    create_topic(turn.options(topic_configs={"segment.ms": str(_SEGMENT_MS)}))
    latest = _write_updates(turn)
    os.sync()
    server = turn.server
    bytes_before, before_s = server.topic_bytes(turn.topic), server.cpu_s()
    with closing(new_client(server.bootstrap)) as client:
        policy = Alterations(set={"cleanup.policy": "compact"})
        alter_configs(client, ResourceType.TOPIC, turn.topic, policy, validate_only=False)
    while not bytes_before // 10 < server.topic_bytes(turn.topic) < bytes_before:
        time.sleep(_POLL_INTERVAL_S)
    cpu_s = server.cpu_s() - before_s
    if [(record.offset, record.key, record.value) for record in read_all(turn)] != latest:
        raise BenchError("the compacted topic does not consist of the latest record of each key")
    return {"records_per_cpu_s": COMPACTED_EVENTS / cpu_s}


def create_ten_topics(turn: Turn) -> Figures:
    """One client lets the broker auto-create ten topics in a row, and waits until each has acknowledged a record."""
    options = turn.options(mode="metadata", metadata_step="auto-create", concurrency=1, message_count=10, warmup_s=0.0)
    # The load deletes its topics itself, so their names must not begin with that of the turn's topic.
    result = run_benchmark(replace(options, topic="new", duration_s=COUNTED_LIMIT_S), SilentObserver())
    if result.total_messages != options.message_count:
        raise BenchError(f"{result.total_messages} topics were created, and these failed: {result.errors}")
    return {"took_s": result.duration_secs}


def restart(turn: Turn) -> Figures:
    turn.server.stop()
    return {"start_s": turn.server.start()}


def stay_idle(turn: Turn) -> Figures:
    return {"resident_mb": turn.server.resident_mb()}


class Meter(SilentObserver):
    """Collects the results of each second of a load, and the CPU time that the broker has used by then."""

    def __init__(self, server: UnderTest) -> None:
        self.seconds: list[Second] = []
        self.has_ended = False
        self._server = server
        self._cpu_s: list[float] = []

    def on_second(self, second: Second) -> None:
        if second.elapsed_s > 0.5:
            self.seconds.append(second)
            self._cpu_s.append(self._server.cpu_s())

    def on_verify(self, records: int) -> None:
        self.has_ended = True

    def records_per_cpu_s(self) -> float:
        if len(self.seconds) < 2:
            raise BenchError("the load ran for less than two seconds")
        return sum(second.records for second in self.seconds[1:]) / (self._cpu_s[-1] - self._cpu_s[0])


def _run(options: BenchOptions, observer: SilentObserver) -> BenchResult:
    result = run_benchmark(options, observer)
    if result.failed_messages or not result.total_messages:
        raise BenchError(f"{result.total_messages:,} records were measured, and these failed: {result.errors}")
    if options.mode != "consume":
        require_all_records(result.verification)
    return result


def _figures_of(result: BenchResult) -> Figures:
    return {
        "records_per_s": result.throughput_msg_per_sec,
        "p50_us": result.latency_us["p50"],
        "p99_us": result.latency_us["p99"],
        "generator_busy": result.generator_busy_share,
    }


def create_topic(options: BenchOptions) -> None:
    with closing(client_for(options)) as client:
        prepare_topic(client, options)


def _large_events() -> Iterator[bytes]:
    """JSON arrays of several events."""
    values: list[bytes] = []
    for number in itertools.count():
        values.append(make_event(number)[1])
        if sum(map(len, values)) >= _LARGE_EVENT_BYTES_MIN:
            yield b"[%s]" % b", ".join(values)
            values = []


def _write_updates(turn: Turn) -> list[tuple[int, bytes, bytes]]:
    """Write events with random keys to one segment. Returns offset, key and value of those that a compaction keeps."""
    rng = random.Random(0)
    keys = [str(uuid.UUID(int=rng.getrandbits(128), version=4)).encode() for _ in range(COMPACTED_KEYS)]
    events = [make_event(number) for number in range(EVENTS_MAX)]
    settings = {"acks": 1, "retries": 0, "batch.size": 16_384, "queue.buffering.max.messages": 0}
    producer = confluent_kafka.Producer({"bootstrap.servers": turn.server.bootstrap, "log_level": 3, **settings})
    latest = {}
    for offset, key in enumerate(rng.choices(keys, k=COMPACTED_EVENTS)):
        _, value, headers = events[offset % EVENTS_MAX]
        producer.produce(turn.topic, value, key, headers=headers)
        latest[key] = offset, key, value
    producer.flush(COUNTED_LIMIT_S)
    # A record from the future begins the next segment. The active one is never compacted.
    producer.produce(turn.topic, b"", b"end", timestamp=time.time_ns() // 1_000_000 + 2 * _SEGMENT_MS)
    producer.flush(COUNTED_LIMIT_S)
    return [*sorted(latest.values()), (COMPACTED_EVENTS, b"end", b"")]


def read_all(turn: Turn) -> Iterator[Record]:
    with closing(new_client(turn.server.bootstrap)) as client:
        ends = {(turn.topic, index): end for index, end in topic_offsets(client, turn.topic, LATEST)[1].items()}
        for _, records in consume(client, Progress(dict.fromkeys(ends, 0), ends)):
            yield from records
