"""Main module of a load generator process, which load.py starts.

It receives a WorkerSpec, prepares the requests, and starts at the given time. spec.py and messages.py describe the
messages.
"""

from __future__ import annotations

import gc
import json
import signal
import sys
import time
from functools import partial
from statistics import fmean
from typing import Protocol

from millstream.broker.client.errors import ClientError
from millstream.broker.platform.complete_writes import complete_standard_streams
from millstream.broker.platform.descriptors import raise_descriptor_limit
from millstream.broker.tools.bench.cluster import connector
from millstream.broker.tools.bench.consume_loop import ConsumeConnection, ConsumeLoop
from millstream.broker.tools.bench.fetch_frames import FetchFrame
from millstream.broker.tools.bench.messages import MessageWriter
from millstream.broker.tools.bench.pauses import Pauses
from millstream.broker.tools.bench.produce_connection import ProduceConnection, Stream
from millstream.broker.tools.bench.produce_frames import PreparedBatch, ProduceFrame, ProduceResponseFormat
from millstream.broker.tools.bench.produce_loop import ProduceLoop
from millstream.broker.tools.bench.reconnect import ConsumerReconnector, LeaderWatch, ProducerReconnector
from millstream.broker.tools.bench.spec import ConnectionPlan, WorkerSpec
from millstream.broker.tools.bench.stalls import short_interpreter_pauses
from millstream.broker.tools.bench.value_sizes import BatchSampler
from millstream.broker.tools.bench.window import Reporter, Tally, Window
from millstream.protocol import KafkaError, ProtocolError
from millstream.protocol.records import Compression

STDOUT_FILENO = 1
_CONNECT_TIMEOUT_S = 10.0
# While a background thread computes, the I/O loop waits this long after each system call.
_GIL_WAIT_S = 0.00005


class Runner(Protocol):
    """Generates one kind of load."""

    def run(self, window: Window) -> dict[str, object]:
        """Run for the time of `window`. Returns the fields of the "result" message."""


def main() -> int:
    complete_standard_streams()
    raise_descriptor_limit()
    spec = WorkerSpec.from_json(sys.stdin.readline())
    try:
        return _work(spec, MessageWriter(STDOUT_FILENO))
    except (ClientError, KafkaError, ProtocolError, OSError) as error:
        sys.stderr.write(f"millstream: the load generator failed: {error}\n")
        return 1


def _work(spec: WorkerSpec, writer: MessageWriter) -> int:
    runner = make_runner(spec, writer)
    writer.send_and_wait({"kind": "ready"})
    start_message = sys.stdin.readline()
    if not start_message:
        return 1  # the parent process has exited
    window = Window(int(json.loads(start_message)["start_ns"]), spec.warmup_s, spec.duration_s)
    # The parent sends SIGTERM to end the run early.
    signal.signal(signal.SIGTERM, lambda *_: window.end_now())
    # Exclude the prepared objects from garbage collection while the load is generated.
    gc.collect()
    gc.freeze()
    writer.begin()
    with short_interpreter_pauses(_GIL_WAIT_S):
        result = runner.run(window)
    writer.send_and_wait({"kind": "result", **result})
    return 0


def make_runner(spec: WorkerSpec, writer: MessageWriter) -> Runner:
    match spec.kind:
        case "produce":
            return RawProducer(spec, writer)
        case "consume":
            return _Consumer(spec, writer)
        case "librdkafka-produce":
            from millstream.broker.tools.bench.librdkafka import LibrdkafkaProducer

            return LibrdkafkaProducer(spec, writer)
        case "librdkafka-consume":
            from millstream.broker.tools.bench.librdkafka import LibrdkafkaConsumer

            return LibrdkafkaConsumer(spec, writer)
    raise AssertionError(spec.kind)


class RawProducer:
    """Connections that send prepared Produce requests. Completes the loop's tallies for `reporter`."""

    def __init__(self, spec: WorkerSpec, reporter: Reporter) -> None:
        self.spec = spec
        self._connect = connector(spec.command_config)
        self._pauses = Pauses()
        batches = [self._batches(plan) for plan in spec.plans]
        connections = [self._connection(plan, own) for plan, own in zip(spec.plans, batches, strict=True)]
        self._streams = [stream for connection in connections for stream in connection.streams]
        self._mean_value_bytes = fmean([each.value_bytes for own in batches for each in own]) / spec.records_per_request
        partitions_per_request = len(self._streams[0].partitions)
        self._records_per_frame = partitions_per_request * spec.records_per_request
        self._reporter = reporter
        with_ids = bool(self._streams[0].producers)
        watch = LeaderWatch(
            spec.bootstrap_servers, spec.topic, with_producer_ids=with_ids, command_config=spec.command_config
        )
        self._reconnector = ProducerReconnector(watch, connections, self._connect)
        self.loop = ProduceLoop(
            self._reconnector,
            ProduceResponseFormat(spec.topic, partitions_per_request) if spec.acks else None,
            in_flight=spec.in_flight,
            rate_per_s=spec.rate_per_s,
            request_limit=spec.request_limit,
            timeout_s=spec.request_timeout_ms / 1000,
            pauses=self._pauses,
            reporter=self,
        )

    def _batches(self, plan: ConnectionPlan) -> list[PreparedBatch]:
        series, compression = self.spec.series(plan.connection_id), Compression[self.spec.compression.upper()]
        return [
            PreparedBatch(series, number, compression=compression, has_producer_id=plan.streams[0].producer_id >= 0)
            for number in range(series.prepared_count)
        ]

    def _connection(self, plan: ConnectionPlan, batches: list[PreparedBatch]) -> ProduceConnection:
        spec, count = self.spec, len(plan.streams[0].partitions)
        frames = [
            ProduceFrame(
                batch, topic=spec.topic, partition_count=count, acks=spec.acks, timeout_ms=spec.request_timeout_ms
            )
            for batch in batches
        ]
        streams = [
            Stream(plan, place, frames, self._pauses.wait_for(*stream.partitions))
            for place, stream in enumerate(plan.streams)
        ]
        address = (plan.host, plan.port)
        return ProduceConnection(address, streams, self._connect(address, _CONNECT_TIMEOUT_S))

    def on_progress(self, tally: Tally) -> None:
        self._reporter.on_progress(tally)

    def on_tick(self, tally: Tally) -> None:
        tally.done = tally.latency_count
        tally.records = tally.done * self._records_per_frame
        tally.bytes = round(tally.records * self._mean_value_bytes)
        self._reporter.on_tick(tally)

    def run(self, window: Window) -> dict[str, object]:
        self.loop.run(window)
        pauses = self._pauses.end(time.monotonic_ns())
        self.close()
        return {**self.result(), "pauses": pauses}

    def close(self) -> None:
        for connection in self._reconnector.connections:
            connection.give_up()
        self._reconnector.close()

    def result(self) -> dict[str, object]:
        return {
            "errors": self.loop.errors,
            "accounts": [stream.account() for stream in self._streams],
            "partitions": [partition for stream in self._streams for partition in stream.written_partitions()],
            "has_split_requests": self._reconnector.has_split_requests,
            "overdue": self.loop.overdue,
        }


class _Consumer:
    def __init__(self, spec: WorkerSpec, writer: MessageWriter) -> None:
        connect = connector(spec.command_config)
        connections = [
            ConsumeConnection(
                connect((plan.host, plan.port), _CONNECT_TIMEOUT_S),
                plan.start_offsets,
                partial(
                    FetchFrame,
                    spec.topic,
                    max_wait_ms=spec.fetch_wait_max_ms,
                    min_bytes=1,
                    max_bytes=spec.fetch_bytes_max,
                    read_committed=spec.read_committed,
                ),
                plan.record_limit,
            )
            for plan in spec.plans
        ]
        watch = LeaderWatch(
            spec.bootstrap_servers, spec.topic, with_producer_ids=False, command_config=spec.command_config
        )
        self._reconnector = ConsumerReconnector[ConsumeConnection](watch, connect)
        self.loop = ConsumeLoop(
            connections,
            self._reconnector,
            timestamps=spec.timestamps,
            is_compacted=spec.is_compacted,
            mean_value_bytes=spec.payload.mean_size if spec.timestamps else None,
            sampler=BatchSampler(writer.send_batch),
            reporter=writer,
        )

    def run(self, window: Window) -> dict[str, object]:
        self.loop.run(window)
        self._reconnector.close()
        return {"errors": self.loop.errors, "accounts": []}
