"""Distributes partitions to connections, and connections to load generator processes."""

from __future__ import annotations

import dataclasses
import itertools
import os
from collections import Counter
from collections.abc import Mapping
from typing import Any

from millstream.broker.client.client import Client
from millstream.broker.client.connection import Address
from millstream.broker.client.producer import new_producer_id
from millstream.broker.text.hosts import host_and_port
from millstream.broker.tools.bench.cluster import BenchError, by_leader, security_of_librdkafka
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.spec import ConnectionPlan, StreamPlan, WorkerSpec

ROUND_TRIP_WAIT_MS = 500
CLIENT_WAIT_MS = 100
# The identity of a batch has 16 bits for the number of its stream.
STREAMS_MAX = 1 << 16


def plan_connections(client: Client, options: BenchOptions, leaders: Mapping[int, Address]) -> list[ConnectionPlan]:
    """Plan the producer connections. They are distributed evenly over the leaders and their partitions."""
    run_id = int.from_bytes(os.urandom(2)) << 16
    if options.client == "librdkafka":
        return [ConnectionPlan(connection_id=run_id | number, host="", port=0) for number in range(options.concurrency)]
    groups = list(by_leader(leaders).items())
    short = [partitions for _, partitions in groups if len(partitions) < options.partitions_per_request]
    if short:
        raise BenchError(
            f"a broker leads only {len(short[0])} partitions of topic {options.topic}, fewer than "
            f"--partitions-per-request {options.partitions_per_request}; use a topic with more partitions"
        )
    plans = [
        ConnectionPlan(connection_id=run_id | number, host=host, port=port)
        for number, ((host, port), _) in zip(range(options.concurrency), itertools.cycle(groups))
    ]
    further_numbers = iter(range(options.concurrency, STREAMS_MAX))
    for place, (_, partitions) in enumerate(groups[: len(plans)]):
        own = plans[place :: len(groups)]
        stream_ids = itertools.chain([plan.connection_id for plan in own], (run_id | each for each in further_numbers))
        requests = _partitions_of_requests(partitions, options.partitions_per_request, len(own))
        for chosen, plan, stream_id in zip(requests, itertools.cycle(own), stream_ids):
            stream = StreamPlan(stream_id=stream_id, partitions=chosen)
            if options.uses_producer_ids:
                stream.producer_id, stream.producer_epoch = client.retry(lambda: new_producer_id(client))
            plan.streams.append(stream)
    return plans


def _partitions_of_requests(partitions: list[int], per_request: int, connections: int) -> list[list[int]]:
    """Enough groups of `per_request` partitions that every connection has one, and every partition is in one."""
    following = itertools.cycle(partitions)
    count = max(connections, -(-len(partitions) // per_request))
    return [list(itertools.islice(following, per_request)) for _ in range(count)]


def plan_consumers(
    options: BenchOptions, leaders: Mapping[int, Address], starts: Mapping[int, int]
) -> list[ConnectionPlan]:
    """Divide the partitions among the consumers. With --fan-out every consumer reads all partitions.

    A consumer has one connection to each broker that leads one of its partitions.
    """
    plans = []
    consumers = options.consumers
    for number in range(consumers):
        mine = {
            partition: address
            for place, (partition, address) in enumerate(leaders.items())
            if options.fan_out or place % consumers == number
        }
        for (host, port), partitions in by_leader(mine).items():
            plans.append(
                ConnectionPlan(
                    connection_id=number,
                    host=host,
                    port=port,
                    partitions=partitions,
                    start_offsets={partition: starts[partition] for partition in partitions},
                )
            )
    return plans


def set_record_limits(count: int, plans: list[ConnectionPlan], available: Mapping[int, int]) -> None:
    """Divide `count` records among the connections, in proportion to the records `available` in their partitions."""
    total = max(sum(available.values()), 1)
    for plan in plans:
        mine = sum(available[partition] for partition in plan.partitions)
        plan.record_limit = -(-count * mine // total)


def plan_lines(topic: str, leaders: Mapping[int, Address], plans: list[ConnectionPlan]) -> list[str]:
    """The partition leaders and connections, for --verbose."""
    lines = [
        f"{host_and_port(host, port)} leads {len(partitions)} partitions of {topic}"
        for (host, port), partitions in by_leader(leaders).items()
    ]
    connections = Counter((plan.host, plan.port) for plan in plans if plan.host)
    return lines + [
        f"{count} connections to {host_and_port(host, port)}" for (host, port), count in connections.items()
    ]


def worker_specs(options: BenchOptions, plans: list[ConnectionPlan], kind: str | None = None) -> list[WorkerSpec]:
    """Divide the connections, the rate and the number of requests among the processes."""
    processes = min(options.processes, len(plans))
    kind = kind or ("produce" if options.client == "raw" else "librdkafka-produce")
    per_request = options.records_per_frame if options.client == "raw" else 1
    requests = -(-options.message_count // per_request)
    if requests and kind.endswith("produce"):
        processes = min(processes, requests)  # a process with a limit of 0 would have no limit
    specs = []
    for number in range(processes):
        specs.append(
            WorkerSpec(
                kind=kind,
                bootstrap_servers=options.bootstrap_servers,
                topic=options.topic,
                plans=plans[number::processes],
                in_flight=options.in_flight,
                # With --message-count there is no warm-up: all records count.
                warmup_s=0.0 if options.message_count else options.warmup_s,
                duration_s=options.duration_s,
                rate_per_s=options.rate_limit / per_request / processes,
                request_limit=requests // processes + (number < requests % processes),
                acks=options.acks,
                request_timeout_ms=options.request_timeout_ms,
                payload=options.payload,
                senders=options.concurrency if options.client == "raw" else processes,
                records_per_request=options.records_per_request,
                compression=options.compression,
                fetch_bytes_max=options.fetch_bytes_max,
                read_committed=options.read_committed,
                command_config=options.command_config,
                client_settings=_producer_settings(options) if kind == "librdkafka-produce" else {},
            )
        )
    return specs


def _producer_settings(options: BenchOptions) -> dict[str, Any]:
    """Producer settings of librdkafka, the same as chronik-bench uses."""
    return {
        "bootstrap.servers": options.bootstrap_servers,
        "compression.type": options.compression,
        "acks": options.acks,
        "linger.ms": options.linger_ms,
        "batch.size": options.batch_size,
        "request.timeout.ms": options.request_timeout_ms,
        "message.timeout.ms": max(options.message_timeout_ms, options.linger_ms + 1),
        "enable.idempotence": options.idempotent,
        **security_of_librdkafka(options.command_config),
    }


def consumer_specs(
    options: BenchOptions, plans: list[ConnectionPlan], *, timestamps: bool = False, is_compacted: bool = False
) -> list[WorkerSpec]:
    """Divide the consumers among the processes."""
    specs = worker_specs(dataclasses.replace(options, rate_limit=0.0), plans, kind="consume")
    for spec in specs:
        spec.timestamps = timestamps
        spec.is_compacted = is_compacted
        spec.fetch_wait_max_ms = ROUND_TRIP_WAIT_MS
    return specs


def client_consumer_specs(options: BenchOptions, *, timestamps: bool) -> list[WorkerSpec]:
    """One process that runs all librdkafka consumers, as members of one group."""
    plans = [ConnectionPlan(connection_id=number, host="", port=0) for number in range(options.consumers)]
    settings: dict[str, Any] = {
        "bootstrap.servers": options.bootstrap_servers,
        # A new group for each run, so that it does not start at the committed offsets of an earlier one.
        "group.id": f"{options.consumer_group}-{os.urandom(4).hex()}",
        "enable.auto.commit": not options.disable_auto_commit,
        "session.timeout.ms": 30_000,
        "fetch.min.bytes": 1,
        "max.partition.fetch.bytes": options.fetch_bytes_max,
        **security_of_librdkafka(options.command_config),
    }
    specs = worker_specs(dataclasses.replace(options, rate_limit=0.0, processes=1), plans, kind="librdkafka-consume")
    for spec in specs:
        spec.timestamps = timestamps
        spec.request_limit = options.message_count
        spec.fetch_wait_max_ms = CLIENT_WAIT_MS
        spec.client_settings = settings
    return specs
