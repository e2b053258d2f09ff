"""Load through librdkafka, as applications with confluent-kafka produce it. Needs `pip install confluent-kafka`.

librdkafka chooses batches and partitions, so every record carries its sender, number and send time. A fixed number of
records is in flight: each delivery report triggers the next record.
"""

from __future__ import annotations

import time
from collections import deque
from typing import Any

from millstream.broker.platform.installation import how_to_install
from millstream.broker.tools.bench.batch_series import prepared_records
from millstream.broker.tools.bench.cluster import BenchError
from millstream.broker.tools.bench.pauses import Pauses
from millstream.broker.tools.bench.payload import IDENTITY, IDENTITY_BYTES, IDENTITY_HEADER, identity_of
from millstream.broker.tools.bench.spec import WorkerSpec
from millstream.broker.tools.bench.window import DRAIN_NS, NS_PER_S, Reporter, Tally, Ticker, Window, overdue

_POLL_S = 0.05
# poll() rounds its timeout down to milliseconds. A shorter timeout would make the loop spin.
_POLL_RESOLUTION_S = 0.001
_CONSUME_BATCH = 250
# How long to sleep if no consumer had records. It is the maximum error of a measured latency.
_CONSUMERS_IDLE_S = 0.0005

now_ns = time.monotonic_ns


def import_confluent_kafka() -> Any:
    try:
        import confluent_kafka
    except ImportError:
        advice = how_to_install("confluent-kafka")
        raise BenchError(f"--client librdkafka needs the confluent-kafka package: {advice}") from None
    return confluent_kafka


def _wait_until(instant_ns: int) -> None:
    while (wait := instant_ns - now_ns()) > 0:
        time.sleep(wait / NS_PER_S)


class LibrdkafkaProducer:
    def __init__(self, spec: WorkerSpec, reporter: Reporter) -> None:
        self.spec = spec
        self._reporter = reporter
        self._connection_id = spec.plans[0].connection_id  # this process has only one producer
        self._producer = import_confluent_kafka().Producer(
            {
                "socket.keepalive.enable": True,
                # Errors only: librdkafka retries after a warning, and failed records are counted here.
                "log_level": 3,
                "queue.buffering.max.messages": 10_000_000,
                "queue.buffering.max.kbytes": 1_048_576,
                **spec.client_settings,
            }
        )
        payload = spec.payload
        self._identity_is_header = payload.varies
        # Equal values in one batch would compress to almost nothing.
        count = prepared_records(payload) if spec.compression != "none" else 1
        records = map(payload.record, range(payload.distinct_count if payload.varies else count))
        self._records = [
            (value if payload.varies else value[IDENTITY_BYTES:], headers) for _, value, headers in records
        ]
        self._series = spec.series(self._connection_id)
        self._pauses = Pauses()
        self._partitions: set[int] = set()
        self._sent = 0
        self._failed: deque[int] = deque()
        self._unknown: dict[int, int] = {}  # the send times of the records without a delivery report
        self._errors: dict[str, int] = {}
        self._outstanding = 0

    def run(self, window: Window) -> dict[str, object]:
        _wait_until(window.start_ns)
        self._ticker = Ticker(window, self._reporter)
        self._pauses.begin(window.measured_from_ns)
        self._limit = self.spec.request_limit or (1 << 62)
        interval_ns = NS_PER_S / self.spec.rate_per_s if self.spec.rate_per_s else 0.0
        due = float(window.start_ns)
        max_in_flight = len(self.spec.plans) * self.spec.in_flight
        while True:
            now = now_ns()
            if now >= self._ticker.due_ns:
                self._ticker.advance(now)
            if now >= window.end_ns or self._sent >= self._limit:
                break
            while self._outstanding < max_in_flight and self._sent < self._limit and (not interval_ns or due <= now):
                self._send(int(due) if interval_ns else now_ns())
                due += interval_ns
            self._wait((due - now_ns()) / NS_PER_S if interval_ns else _POLL_S)
        unsent = overdue(due, interval_ns, window) if interval_ns and self._sent < self._limit else 0
        drained_by = now_ns() + self.spec.request_timeout_ms * 1_000_000
        while self._outstanding and now_ns() < drained_by:
            self._producer.poll(_POLL_S)
            self._ticker.advance(now_ns())
        self._ticker.tick(now_ns())
        if self._unknown:
            self._pauses.wait_for(None).requested(min(self._unknown.values()))
        return {
            "errors": self._errors,
            "accounts": [self._account()],
            "overdue": unsent,
            "pauses": self._pauses.end(now_ns()),
            "partitions": sorted(self._partitions),
        }

    def _wait(self, wait_s: float) -> None:
        """Wait up to `wait_s` for delivery reports."""
        if 0 < wait_s < _POLL_RESOLUTION_S:
            time.sleep(wait_s)
            self._producer.poll(0)
        else:
            # If the next record is already due, the limit of records in flight is reached: wait for a delivery report.
            self._producer.poll(min(max(wait_s, _POLL_RESOLUTION_S), _POLL_S))

    def _send(self, sent_at: int) -> None:
        sequence = self._sent
        self._sent += 1
        self._outstanding += 1
        self._unknown[sequence] = sent_at
        identity = IDENTITY.pack(self._connection_id, sequence, sent_at)
        key = self._series.key(sequence, 0)
        value, headers = self._records[sequence % len(self._records)]
        if self._identity_is_header:
            headers = [*headers, (IDENTITY_HEADER, identity)]
        else:
            value = identity + value

        def delivered(error: Any, message: Any) -> None:
            self._outstanding -= 1
            del self._unknown[sequence]
            tally, now, partition = self._ticker.tally, now_ns(), message.partition()
            # Only the report has the partition. The reports of a partition arrive in the order of its records.
            wait = self._pauses.wait_for(partition)
            wait.requested(sent_at)
            if error is None:
                wait.acknowledged(now)
                self._partitions.add(partition)
                tally.latencies_us.append((now - sent_at) // 1000)
                tally.done += 1
                tally.records += 1
                tally.bytes += len(value)
            else:
                if partition is None:
                    wait.acknowledged(now)  # no later acknowledgement could end this pause
                else:
                    wait.failed()
                tally.failed += 1
                self._failed.append(sequence)
                self._errors[error.str()] = self._errors.get(error.str(), 0) + 1

        self._producer.produce(self.spec.topic, value=value, key=key, headers=headers, on_delivery=delivered)

    def _account(self) -> dict[str, object]:
        return {
            "connection_id": self._connection_id,
            "stream_id": self._connection_id,
            "partitions": [],
            "sent": self._sent,
            "failed": {str(sequence): [1] for sequence in self._failed},
            "unknown": sorted(self._unknown),
        }


class LibrdkafkaConsumer:
    """Consumers of one group, polled one after another. There is one for each entry of `spec.plans`."""

    def __init__(self, spec: WorkerSpec, reporter: Reporter) -> None:
        self.spec = spec
        self._reporter = reporter
        kafka = import_confluent_kafka()
        self._consumers = [
            kafka.Consumer(
                {
                    "fetch.wait.max.ms": spec.fetch_wait_max_ms,
                    # Latency is measured only for records that are sent during the run.
                    "auto.offset.reset": "latest" if spec.timestamps else "earliest",
                    **spec.client_settings,
                }
            )
            for _ in spec.plans
        ]
        for consumer in self._consumers:
            consumer.subscribe([spec.topic])
        if spec.timestamps:
            self._wait_for_assignments()

    def _wait_for_assignments(self) -> None:
        """Consumers that measure the latency must be ready before the first record is sent."""
        deadline = now_ns() + 60 * NS_PER_S
        while not all(consumer.assignment() for consumer in self._consumers):
            if now_ns() > deadline:
                raise BenchError(
                    "not every consumer was assigned a partition within 60 s; use at most as many --consumers as the "
                    "topic has partitions"
                )
            for consumer in self._consumers:
                assert consumer.poll(0.02) is None, "nothing is sent before all consumers are ready"

    def run(self, window: Window) -> dict[str, object]:
        _wait_until(window.start_ns)
        ticker = Ticker(window, self._reporter)
        errors: dict[str, int] = {}
        left = self.spec.request_limit or (1 << 62)
        drain_ns = DRAIN_NS if self.spec.timestamps else 0
        while left > 0:
            found = 0
            # With a timeout, consume() would wait for a full batch, and delay the records of the other consumers.
            for consumer in self._consumers:
                messages = consumer.consume(_CONSUME_BATCH, 0)
                arrived = now_ns()
                found += len(messages)
                for message in messages:
                    if message.error() is not None:
                        name = message.error().str()
                        errors[name] = errors.get(name, 0) + 1
                        continue
                    left -= 1
                    self._count(ticker.tally, message, arrived)
            if not found:
                time.sleep(_CONSUMERS_IDLE_S)
            now = now_ns()
            if now >= ticker.due_ns and ticker.advance(now) and now >= window.end_ns + drain_ns:
                break
        ticker.tick(now_ns())
        for consumer in self._consumers:
            consumer.close()
        return {"errors": errors, "accounts": []}

    def _count(self, tally: Tally, message: Any, arrived: int) -> None:
        value = message.value() or b""
        tally.records += 1
        tally.bytes += len(value)
        if self.spec.timestamps and (identity := identity_of(value, message.headers())) is not None:
            tally.done += 1
            tally.latencies_us.append(max(arrived - identity[2], 0) // 1000)
