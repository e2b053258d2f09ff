"""Main module of a load generator process, which load.py starts.

It receives a WorkerSpec, prepares the requests, and starts at the given time. spec.py describes the messages.
"""

from __future__ import annotations

import gc
import json
import os
import signal
import sys
import time
from collections.abc import Callable
from statistics import fmean
from typing import Protocol

from millstream.broker.client.errors import ClientError
from millstream.broker.platform.descriptors import raise_descriptor_limit
from millstream.broker.tools.bench.cluster import connector
from millstream.broker.tools.bench.consume_loop import ConsumeConnection, ConsumeLoop
from millstream.broker.tools.bench.fetch_frames import FetchFrame
from millstream.broker.tools.bench.histogram import count_latencies
from millstream.broker.tools.bench.payload import PreparedBatch
from millstream.broker.tools.bench.produce_connection import ProduceConnection
from millstream.broker.tools.bench.produce_frames import FramesInTurn, ProduceFrame, ProduceResponseFormat
from millstream.broker.tools.bench.produce_loop import ProduceLoop
from millstream.broker.tools.bench.reconnect import LeaderWatch, Reconnector
from millstream.broker.tools.bench.spec import ConnectionPlan, WorkerSpec
from millstream.broker.tools.bench.window import Tally, Window
from millstream.protocol import KafkaError, ProtocolError
from millstream.protocol.records import Compression

STDOUT_FILENO = 1


class Runner(Protocol):
    """Generates one kind of load."""

    def run(self, window: Window) -> dict[str, object]:
        """Run for the time of `window`. Returns the fields of the "result" message."""


def main() -> int:
    raise_descriptor_limit()
    spec = WorkerSpec.from_json(sys.stdin.readline())
    reporter = Reporter()
    try:
        return _work(spec, reporter)
    except (ClientError, KafkaError, ProtocolError, OSError) as error:
        sys.stderr.write(f"millstream: the load generator failed: {error}\n")
        return 1


def _work(spec: WorkerSpec, reporter: Reporter) -> int:
    runner = make_runner(spec, reporter)
    write_message({"kind": "ready"})
    start_message = sys.stdin.readline()
    if not start_message:
        return 1  # the parent process has exited
    window = Window(int(json.loads(start_message)["start_ns"]), spec.warmup_s, spec.duration_s)
    # The parent sends SIGTERM to end the run early.
    signal.signal(signal.SIGTERM, lambda *_: window.end_now())
    # Exclude the prepared objects from garbage collection while the load is generated.
    gc.collect()
    gc.freeze()
    reporter.begin()
    write_message({"kind": "result", **runner.run(window)})
    return 0


def make_runner(spec: WorkerSpec, reporter: Reporter) -> Runner:
    match spec.kind:
        case "produce":
            return RawProducer(spec, reporter.report)
        case "consume":
            return _Consumer(spec, reporter)
        case "librdkafka-produce":
            from millstream.broker.tools.bench.librdkafka import LibrdkafkaProducer

            return LibrdkafkaProducer(spec, reporter.report)
        case "librdkafka-consume":
            from millstream.broker.tools.bench.librdkafka import LibrdkafkaConsumer

            return LibrdkafkaConsumer(spec, reporter.report)
    raise AssertionError(spec.kind)


def write_message(message: dict[str, object]) -> None:
    """Write a message to stdout. `sys.stdout` would lose bytes if a signal arrives while the pipe is full."""
    line = memoryview(json.dumps(message, separators=(",", ":")).encode() + b"\n")
    while line:
        line = line[os.write(STDOUT_FILENO, line) :]


class Reporter:
    """Sends the counts of each interval as a "tick" message, with the CPU time that this process used."""

    def begin(self) -> None:
        self._last = _cpu_usage()

    def report(self, tally: Tally) -> None:
        now, before = _cpu_usage(), self._last
        self._last = now
        names = ("cpu_s", "loop_s", "starved_s")
        write_message(
            {
                "kind": "tick",
                "phase": tally.phase,
                "from_ns": tally.from_ns,
                "to_ns": tally.to_ns,
                "requests": tally.done,
                "failed": tally.failed,
                "records": tally.records,
                "bytes": tally.bytes,
                "latencies_us": count_latencies(tally.latencies_us),
                **{name: later - earlier for name, later, earlier in zip(names, now, before, strict=True)},
            }
        )


def _cpu_usage() -> tuple[float, float, float]:
    """CPU seconds of this process and of the calling thread (the I/O loop), and seconds of waiting for a free CPU."""
    return time.process_time(), time.thread_time(), _run_queue_wait_s()


def _run_queue_wait_s() -> float:
    """How long the main thread was runnable while no CPU was free. Returns 0 if the kernel does not report it."""
    try:
        with open(f"/proc/{os.getpid()}/schedstat") as file:
            return int(file.read().split()[1]) / 1e9
    except (OSError, IndexError):
        return 0.0


class RawProducer:
    """Connections that send prepared Produce requests. `report` receives the counts of each interval."""

    def __init__(self, spec: WorkerSpec, report: Callable[[Tally], None]) -> None:
        self.spec = spec
        self._connect = connector(spec.command_config)
        now_ms = time.time_ns() // 1_000_000
        batches = [self._batches(plan, now_ms) for plan in spec.plans]
        connections = [self._connection(plan, own) for plan, own in zip(spec.plans, batches, strict=True)]
        self._mean_value_bytes = fmean([each.value_bytes / each.record_count for own in batches for each in own])
        partitions_per_request = len(spec.plans[0].partitions)
        self._records_per_frame = partitions_per_request * spec.records_per_request
        self._report = report
        with_ids = spec.plans[0].producer_id >= 0
        self._watch = LeaderWatch(
            spec.bootstrap_servers, spec.topic, with_producer_ids=with_ids, command_config=spec.command_config
        )
        self.loop = ProduceLoop(
            connections,
            ProduceResponseFormat(spec.topic, partitions_per_request) if spec.acks else None,
            in_flight=spec.in_flight,
            rate_per_s=spec.rate_per_s,
            request_limit=spec.request_limit,
            timeout_s=spec.request_timeout_ms / 1000,
            reconnector=Reconnector(self._watch),
            on_tick=self._on_tick,
        )

    def _batches(self, plan: ConnectionPlan, now_ms: int) -> list[PreparedBatch]:
        """The batches that one connection sends in rotation. Together, the connections send every distinct value."""
        spec, payload = self.spec, self.spec.payload
        seeds = [spec.seed + plan.connection_id]
        if payload.varies:
            rounds = -(-payload.distinct_count // (spec.records_per_request * spec.concurrency))
            seeds = [turn * spec.concurrency + (plan.connection_id & 0xFFFF) for turn in range(rounds)]
        return [
            PreparedBatch(
                payload,
                record_count=spec.records_per_request,
                compression=Compression[spec.compression.upper()],
                now_ms=now_ms,
                seed=seed,
                producer_id=plan.producer_id,
                producer_epoch=plan.producer_epoch,
            )
            for seed in seeds
        ]

    def _connection(self, plan: ConnectionPlan, batches: list[PreparedBatch]) -> ProduceConnection:
        spec = self.spec
        frames = [
            ProduceFrame(
                batch,
                connection_id=plan.connection_id,
                topic=spec.topic,
                partitions=plan.partitions,
                acks=spec.acks,
                timeout_ms=spec.request_timeout_ms,
            )
            for batch in batches
        ]
        frame = frames[0] if len(frames) == 1 else FramesInTurn(frames)
        address = (plan.host, plan.port)
        return ProduceConnection(
            plan.connection_id, address, plan.partitions, frame, plan.producer_id, connect=self._connect
        )

    def _on_tick(self, tally: Tally) -> None:
        tally.done = len(tally.latencies_us)
        tally.records = tally.done * self._records_per_frame
        tally.bytes = round(tally.records * self._mean_value_bytes)
        self._report(tally)

    def run(self, window: Window) -> dict[str, object]:
        self.loop.run(window)
        self.close()
        return self.result()

    def close(self) -> None:
        for connection in self.loop.connections:
            connection.give_up()
        self._watch.close()

    def result(self) -> dict[str, object]:
        accounts = [connection.account() for connection in self.loop.connections]
        return {
            "errors": self.loop.errors,
            "accounts": accounts,
            "gaps": self.loop.gaps.found,
            "overdue": self.loop.overdue,
        }


class _Consumer:
    def __init__(self, spec: WorkerSpec, reporter: Reporter) -> None:
        connect = connector(spec.command_config)
        connections = [
            ConsumeConnection(
                (plan.host, plan.port),
                plan.start_offsets,
                FetchFrame(
                    spec.topic,
                    plan.partitions,
                    max_wait_ms=spec.fetch_wait_max_ms,
                    min_bytes=1,
                    max_bytes=spec.fetch_bytes_max,
                    read_committed=spec.read_committed,
                ),
                plan.record_limit,
                connect,
            )
            for plan in spec.plans
        ]
        self._watch = LeaderWatch(
            spec.bootstrap_servers, spec.topic, with_producer_ids=False, command_config=spec.command_config
        )
        self.loop = ConsumeLoop(
            connections,
            Reconnector(self._watch),
            timestamps=spec.timestamps,
            mean_value_bytes=spec.payload.mean_size if spec.timestamps else None,
            on_tick=reporter.report,
        )

    def run(self, window: Window) -> dict[str, object]:
        self.loop.run(window)
        self._watch.close()
        return {"errors": self.loop.errors, "accounts": []}
