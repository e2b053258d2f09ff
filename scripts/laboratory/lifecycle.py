"""Measures start, recovery, stop and memory of a broker, and its CPU use with idle consumers."""

from __future__ import annotations

import time

from laboratory.measurement import Measurement, options_of
from laboratory.scenario import Scenario
from laboratory.servers import UnderTest
from millstream.broker.bench.cluster import BenchError, new_client
from millstream.broker.bench.load import Second
from millstream.broker.bench.options import BenchOptions
from millstream.broker.bench.results import SilentObserver
from millstream.broker.bench.run import prepare_topic, run_benchmark

_PARTITIONS_PER_TOPIC = 1000
_FILL_TIMEOUT_S = 300.0


def measure_start(scenario: Scenario, server: UnderTest, side: str, quick: bool) -> Measurement:
    """Start the broker, fill its partitions with one record each, kill -9, restart, stop, restart. Times each step."""
    figures = {"start_s": server.start(), "resident_mb": server.resident_mb()}
    if scenario.partitions_before:
        _create_partitions(server, scenario.partitions_before)
        server.kill()
        figures["recovery_s"] = server.start()
        figures["stop_s"] = server.stop()
        figures["start_s"] = server.start()
        figures["resident_mb"] = server.resident_mb()
    return Measurement(side=side, figures=figures)


def _create_partitions(server: UnderTest, count: int) -> None:
    per_topic = min(count, _PARTITIONS_PER_TOPIC)
    for number in range(count // per_topic):
        options = BenchOptions(
            bootstrap_servers=server.bootstrap, topic=f"bench-{number}", partitions=per_topic, concurrency=8,
            partitions_per_request=per_topic // 8, payload_pattern="events", message_count=per_topic, acks=1,
            duration_s=_FILL_TIMEOUT_S, request_timeout_ms=120_000,
        )  # fmt: skip
        done = run_benchmark(options, SilentObserver())
        if done.total_messages < per_topic:
            raise BenchError(
                f"only {done.total_messages:,} of {per_topic:,} partitions accepted a record: {done.errors}"
            )


def measure_idle(scenario: Scenario, server: UnderTest, side: str, quick: bool) -> Measurement:
    """CPU use of the broker with idle consumers. Each has one Fetch request with max.wait 500 ms in flight."""
    options = options_of(scenario, server, quick=quick)
    client = new_client(server.bootstrap)
    prepare_topic(client, options)
    client.close()
    spent = _CpuMeter(server)
    result = run_benchmark(options, spent)
    if result.errors:
        raise BenchError(f"some of the {options.consumers:,} idle consumers failed: {result.errors}")
    return Measurement(side=side, figures={"cpu_share": spent.share(), "resident_mb": server.resident_mb()})


class _CpuMeter(SilentObserver):
    """CPU use of the broker between the first and the last reported second."""

    def __init__(self, server: UnderTest) -> None:
        self._server = server
        self._samples: list[tuple[float, float]] = []

    def on_second(self, second: Second) -> None:
        self._samples.append((time.monotonic(), self._server.cpu_s()))

    def share(self) -> float:
        assert len(self._samples) > 1, "the run must take at least two seconds"
        (began, before), (ended, after) = self._samples[0], self._samples[-1]
        return (after - before) / (ended - began)
