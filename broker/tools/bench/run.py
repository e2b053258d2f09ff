"""Runs a benchmark: creates the topic, generates the load of the chosen mode, and verifies the records."""

from __future__ import annotations

import dataclasses
import math
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from millstream.broker.client.client import Client
from millstream.broker.client.connection import Address
from millstream.broker.client.errors import ClientError
from millstream.broker.client.topics import create_topic, delete_topic
from millstream.broker.tools.bench.accounts import read_accounts
from millstream.broker.tools.bench.cluster import BenchError, new_client, topic_offsets, wait_for_leaders
from millstream.broker.tools.bench.librdkafka import import_confluent_kafka
from millstream.broker.tools.bench.load import LoadResult, run_load
from millstream.broker.tools.bench.metadata_mode import run_metadata
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.plans import (
    client_consumer_specs,
    consumer_specs,
    plan_connections,
    plan_consumers,
    plan_lines,
    set_record_limits,
    worker_specs,
)
from millstream.broker.tools.bench.results import BenchResult, Observer, SilentObserver, result_of
from millstream.broker.tools.bench.spec import ConnectionPlan, WorkerSpec
from millstream.broker.tools.bench.target import may_be_compacted
from millstream.broker.tools.bench.verify import Verification, verify
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.messages.list_offsets import EARLIEST, LATEST
from millstream.protocol.messages.produce import ACKS_ALL

# With acks=0, the wait for the last records ends when none has arrived for this time.
ACKS_0_WAIT_S = 10.0
# Limits on the records that consume mode first writes to its own topic, unless --message-count is given.
FILL_RECORDS_MAX, FILL_BYTES_MAX = 1_000_000, 200 << 20
FILL_BATCH_BYTES = 64 << 10
FILL_TIMEOUT_S = 3600.0


@dataclass(slots=True)
class ProduceResult:
    """The result of a produce run. `verification` is None with --no-validate."""

    load: LoadResult
    verification: Verification | None


@dataclass(slots=True)
class PreparedProducers:
    """The plan of a produce run. Records before `start_offsets` are not part of the run."""

    leaders: Mapping[int, Address]
    start_offsets: Mapping[int, int]
    plans: list[ConnectionPlan]
    specs: list[WorkerSpec]
    is_compacted: bool


def run_benchmark(
    options: BenchOptions, observer: Observer, *, should_stop: Callable[[], bool] = lambda: False
) -> BenchResult:
    """Run a benchmark. `should_stop` is called every second; if it returns True, the run ends early."""
    client = client_for(options)
    try:
        return _run(client, options, observer, should_stop)
    finally:
        client.close()


def client_for(options: BenchOptions) -> Client:
    timeout_s = max(options.request_timeout_ms / 1000, 1.0)
    return new_client(options.bootstrap_servers, options.command_config, timeout_s=timeout_s)


def _run(client: Client, options: BenchOptions, observer: Observer, should_stop: Callable[[], bool]) -> BenchResult:
    if options.client == "librdkafka":
        import_confluent_kafka()
    if options.mode == "metadata":
        return run_metadata(options, observer, should_stop)
    if options.mode == "consume":
        require_topic(client, options.topic)
        return result_of(options, run_consume(client, options, observer, should_stop=should_stop), None)
    prepare_topic(client, options)
    run_mode = run_produce if options.mode == "produce" else run_round_trip
    produced = run_mode(client, options, observer, should_stop=should_stop)
    if options.delete_topic_after:
        delete_topic(client, options.topic)
    return result_of(options, produced.load, produced.verification)


def require_topic(client: Client, topic: str) -> None:
    """Wait for the leaders of an existing topic.

    Consume mode does not create the topic, so a missing one is an error."""
    if client.metadata([topic]).topics[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        raise BenchError(f"topic {topic} does not exist; write to it with --mode produce, or remove --topic")
    wait_for_leaders(client, topic)


def prepare_topic(client: Client, options: BenchOptions) -> bool:
    """Create the topic, or check that an existing one suits the options. Returns whether it was created."""
    is_new = True
    try:
        create_topic(
            client,
            options.topic,
            partitions=options.partitions,
            replication_factor=options.replication_factor,
            configs=options.topic_configs,
        )
    except KafkaError as error:
        if error.code is not ErrorCode.TOPIC_ALREADY_EXISTS:
            raise
        if options.create_topic:
            message = f"topic {options.topic} already exists; give another --topic, or remove --create-topic"
            raise BenchError(message) from None
        is_new = False
    found = len(wait_for_leaders(client, options.topic))
    if found < options.partitions_per_request:
        raise BenchError(
            f"topic {options.topic} exists and has {found} partitions, fewer than --partitions-per-request "
            f"{options.partitions_per_request}; give another --topic"
        )
    return is_new


def fill_topic(client: Client, options: BenchOptions, *, should_stop: Callable[[], bool]) -> BenchOptions:
    """Write records for consume mode to an empty topic. Returns the options that read them."""
    count = options.message_count or max(min(FILL_RECORDS_MAX, FILL_BYTES_MAX // options.message_size), 1)
    writing = BenchOptions(
        bootstrap_servers=options.bootstrap_servers,
        command_config=options.command_config,
        topic=options.topic,
        concurrency=options.partitions,
        message_size=options.message_size,
        message_count=count,
        records_per_request=max(min(FILL_BATCH_BYTES // options.message_size, count // options.partitions), 1),
        request_timeout_ms=options.request_timeout_ms,
        duration_s=FILL_TIMEOUT_S,
        acks=ACKS_ALL,
        verify=False,
    )
    load = run_produce(client, writing, SilentObserver(), should_stop=should_stop).load
    if load.records < count:
        raise BenchError(f"only {load.records:,} of the {count:,} records to read were written")
    return dataclasses.replace(options, message_count=count)


# --- modes ---------------------------------------------------------------------------------------------


def run_produce(
    client: Client, options: BenchOptions, observer: Observer, *, should_stop: Callable[[], bool] = lambda: False
) -> ProduceResult:
    """Produce mode. The topic must exist."""
    prepared = prepare_producers(client, options, observer)
    load = run_load(prepared.specs, on_second=observer.on_second, on_start=observer.on_start, should_stop=should_stop)
    return ProduceResult(load, _verify_run(client, options, prepared, load, observer, should_stop))


def run_consume(
    client: Client, options: BenchOptions, observer: Observer, *, should_stop: Callable[[], bool] = lambda: False
) -> LoadResult:
    """Consume mode: reads the topic from its earliest offsets."""
    if options.client == "librdkafka":
        specs = client_consumer_specs(options, timestamps=False)
    else:
        leaders, starts = topic_offsets(client, options.topic, EARLIEST)
        plans = plan_consumers(options, leaders, starts)
        observer.on_plan(plan_lines(options.topic, leaders, plans))
        if options.message_count:
            _, ends = topic_offsets(client, options.topic, LATEST)
            set_record_limits(options.message_count, plans, {index: ends[index] - starts[index] for index in starts})
        specs = consumer_specs(options, plans, is_compacted=may_be_compacted(client, options.topic))
    return run_load(specs, on_second=observer.on_second, on_start=observer.on_start, should_stop=should_stop)


def run_round_trip(
    client: Client, options: BenchOptions, observer: Observer, *, should_stop: Callable[[], bool] = lambda: False
) -> ProduceResult:
    """Round-trip mode: latency is measured from when a record was sent, or was due, until a consumer has it."""
    prepared = prepare_producers(client, options, observer)
    if options.client == "librdkafka":
        consumers = client_consumer_specs(options, timestamps=True)
    else:
        plans = plan_consumers(options, prepared.leaders, prepared.start_offsets)
        consumers = consumer_specs(options, plans, timestamps=True, is_compacted=prepared.is_compacted)
    specs = [*prepared.specs, *consumers]
    load = run_load(specs, on_second=observer.on_second, on_start=observer.on_start, should_stop=should_stop)
    return ProduceResult(load, _verify_run(client, options, prepared, load, observer, should_stop))


def prepare_producers(client: Client, options: BenchOptions, observer: Observer) -> PreparedProducers:
    wait_for_leaders(client, options.topic, create=True)
    leaders, start_offsets = topic_offsets(client, options.topic, LATEST)
    plans = plan_connections(client, options, leaders)
    observer.on_plan(plan_lines(options.topic, leaders, plans))
    return PreparedProducers(
        leaders, start_offsets, plans, worker_specs(options, plans), may_be_compacted(client, options.topic)
    )


# --- verification --------------------------------------------------------------------------------------


def _verify_run(
    client: Client,
    options: BenchOptions,
    prepared: PreparedProducers,
    load: LoadResult,
    observer: Observer,
    should_stop: Callable[[], bool],
) -> Verification | None:
    """Read back and count the records of this run. Returns None with --no-validate."""
    accounts = read_accounts(load.results, prepared.specs[0])
    load.distinct_keys = accounts[0].series.distinct_keys

    def count_unstored() -> int:
        _, ends = topic_offsets(client, options.topic, LATEST)
        sent = sum(account.sent for account in accounts) * options.records_per_frame
        return max(sent - sum(ends.values()) + sum(prepared.start_offsets.values()), 0)

    if options.acks == 0:
        with suppress(ClientError, KafkaError):  # the figures of the run are still of use
            load.backlog = count_unstored()
    if not options.verify:
        return None
    if load.backlog:
        observer.on_step(f"With --acks 0, {load.backlog:,} records are sent but not stored yet. Waiting for them.")
        with suppress(ClientError, KafkaError):  # the verification reports an error that lasts
            load.backlog_s = _wait_for_arrival(count_unstored, should_stop)
    observer.on_step("Reading the records back, to check for lost ones.")
    return verify(
        client,
        options.topic,
        accounts,
        prepared.start_offsets,
        is_compacted=prepared.is_compacted,
        on_progress=observer.on_verify,
    )


def _wait_for_arrival(count_unstored: Callable[[], int], should_stop: Callable[[], bool]) -> float:
    """With acks=0, wait while records arrive from the sockets' buffers. Some may never arrive. Returns the seconds."""
    began_s = arrived_s = time.monotonic()
    fewest = math.inf
    while (unstored := count_unstored()) and not should_stop():
        if unstored < fewest:
            fewest, arrived_s = unstored, time.monotonic()
        elif time.monotonic() > arrived_s + ACKS_0_WAIT_S:
            break
        time.sleep(0.05)
    return time.monotonic() - began_s
