"""Measures one scenario on one broker: start, preparation, warm-up and the measured load."""

from __future__ import annotations

import dataclasses
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from laboratory.cluster_servers import ClusterServers
from laboratory.failover import measure_failover
from laboratory.lifecycle import measure_idle, measure_start
from laboratory.logins import create_user, log_in_at_once
from laboratory.measurement import Measurement, measurement_of, options_of
from laboratory.noise import NoiseMeter
from laboratory.peer import Kafka
from laboratory.scenario import OURS, SIDES, Scenario
from laboratory.secured import SecuredListener
from laboratory.servers import Millstream, Server, UnderTest, free_ports, free_threaded_python
from laboratory.transactions import measure_copy, measure_read_committed, measure_transactions
from laboratory.warm_up import (
    INTERPRETER_WARMUP_S,
    repeat_until_steady,
    warm_up_by_count,
    warm_up_by_time,
)
from millstream.broker.bench.cluster import BenchError, new_client
from millstream.broker.bench.events import EVENT_BYTES
from millstream.broker.bench.load import Second
from millstream.broker.bench.options import BenchOptions
from millstream.broker.bench.results import SilentObserver
from millstream.broker.bench.run import prepare_topic, run_benchmark, run_produce
from millstream.broker.client import topics
from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.protocol import KafkaError, ProtocolError

_FETCH_FILL: dict[str, Any] = {
    "concurrency": 4,
    "records_per_request": 1000,
    "in_flight": 2,
    "acks": 1,
    "payload_pattern": "events",
}
_FILL_TIMEOUT_S = 600.0
# The median counts.
_LOGIN_REPEATS = 5
_QUICK_SHARE = 2  # --quick reads this fraction (1/2) of the data; less would be too short to measure
# For the background load to start, and for it to stop and verify its records.
_BACKGROUND_LIMIT_S = 120.0
# Longer than any measurement.
_BACKGROUND_S = 3600.0


@contextmanager
def broker_of(scenario: Scenario, side: str, directory: Path) -> Iterator[UnderTest]:
    """A new broker that has not been started yet. It is killed at the end of the `with` block."""
    settings = {**SIDES[side], **scenario.settings}
    make = Millstream if side in OURS else Kafka
    server: UnderTest
    if scenario.nodes > 1:
        server = ClusterServers(directory, settings, make)
    else:
        server = one = make(directory, settings)
        if side == "free-threaded":
            one.python = free_threaded_python() or one.python
        if scenario.protocol:
            one.secured = SecuredListener(scenario.protocol, free_ports(1)[0], directory / "security")
    server.prepare()
    try:
        yield server
    finally:
        server.kill()


def measure(scenario: Scenario, side: str, server: UnderTest, *, quick: bool, is_fresh: bool = True) -> Measurement:
    """Measure a scenario. With `is_fresh`, this starts the broker; otherwise it already runs."""
    kinds: dict[str, Callable[[Scenario, UnderTest, str, bool], Measurement]] = {
        "bench": _measure_bench,
        "fetch": _measure_fetch,
        "start": measure_start,
        "idle": measure_idle,
        "logins": _measure_logins,
        "failover": measure_failover,
        "transactions": measure_transactions,
        "copy": measure_copy,
        "read-committed": measure_read_committed,
    }
    noise, spent_s = NoiseMeter(), server.cpu_s()
    if is_fresh and scenario.kind != "start":
        server.start()
    found = kinds[scenario.kind](scenario, server, side, quick)
    found.figures["others_cores"] = noise.others_cores(server.cpu_s() - spent_s)
    if not is_fresh:
        # The memory also depends on the earlier scenarios on this broker.
        found.figures.pop("resident_mb", None)
    return found


def _measure_bench(scenario: Scenario, server: UnderTest, side: str, quick: bool) -> Measurement:
    options = options_of(scenario, server, quick=quick)
    kind = "interpreter" if side in OURS else "jvm"
    began = time.monotonic()
    if options.message_count:
        warm_up_by_count(options)
    elif options.mode == "produce":
        warm_up_by_time(options, kind=kind, compiler_cpu_s=server.compiler_cpu_s)
    elif kind == "interpreter":
        options = dataclasses.replace(options, warmup_s=min(options.warmup_s, INTERPRETER_WARMUP_S))
    warmed_up_s = time.monotonic() - began
    if scenario.background_rate:
        found = _measure_with_background(_Background(server, scenario.background_rate), side, options, server)
    else:
        found = measurement_of(side, run_benchmark(options, SilentObserver()), server)
    found.figures["warmed_up_s"] = warmed_up_s
    return found


def _measure_with_background(
    background: _Background, side: str, options: BenchOptions, server: UnderTest
) -> Measurement:
    try:
        result = run_benchmark(options, SilentObserver())
    finally:
        background.stop()
    found = measurement_of(side, result, server, background.faults)
    found.figures["background_per_s"] = background.records_per_s
    return found


def _measure_logins(scenario: Scenario, server: UnderTest, side: str, quick: bool) -> Measurement:
    """Many clients log in at once, while others produce."""
    assert isinstance(server, Server) and server.secured is not None, "the scenario has no listener with logins"
    secured = server.secured
    create_user(server.bootstrap)
    clients = scenario.logins
    background = _Background(server, scenario.background_rate)
    try:
        repeat_until_steady(lambda: log_in_at_once(secured, clients)[0])
        repeated = [log_in_at_once(secured, clients) for _ in range(_LOGIN_REPEATS)]
    finally:
        background.stop()
    took_s, latencies_us = sorted(repeated)[len(repeated) // 2]
    latencies_us.sort()
    figures = {
        "elapsed_s": took_s,
        "p50_us": latencies_us[clients // 2],
        "p99_us": latencies_us[clients * 99 // 100],
        "background_per_s": background.records_per_s,
        "resident_mb": server.resident_mb(),
    }
    return Measurement(side=side, figures=figures, faults=background.faults)


def _measure_fetch(scenario: Scenario, server: UnderTest, side: str, quick: bool) -> Measurement:
    """Measure reading records that were written before. They are in the page cache on all sides.

    Scenarios on the same broker that need the same number of records share the topic.
    """
    read = options_of(scenario, server, quick=quick)
    count = (scenario.prepared_bytes // (_QUICK_SHARE if quick else 1)) // EVENT_BYTES
    read = dataclasses.replace(read, topic=f"filled-{count}", message_count=count)
    with closing(new_client(server.bootstrap)) as client:
        is_filled = _has_topic(client, read.topic)
    faults = 0 if is_filled else _fill(read, server, side)
    warm_up_by_count(read)
    return measurement_of(side, run_benchmark(read, SilentObserver()), server, faults)


def _fill(read: BenchOptions, server: UnderTest, side: str) -> int:
    """Write the records to read. Returns the number of faults."""
    fill = dataclasses.replace(
        read, mode="produce", fan_out=False, consumers=1, duration_s=_FILL_TIMEOUT_S, **_FETCH_FILL
    )
    return measurement_of(side, run_benchmark(fill, SilentObserver()), server).faults


def delete_topic(server: UnderTest, topic: str) -> None:
    """Delete a scenario's topic, if it has one, so that it does not influence the next scenario."""
    with closing(new_client(server.bootstrap)) as client:
        if _has_topic(client, topic):
            topics.delete_topic(client, topic)


def _has_topic(client: Client, topic: str) -> bool:
    return not client.metadata([topic]).topics[0].error_code


class _Background(SilentObserver):
    """A produce load with a fixed rate that runs during a measurement. It starts immediately and ends with `stop`.

    Its records are verified, too.
    """

    def __init__(self, server: UnderTest, rate: float) -> None:
        self.faults = 0
        self.records_per_s = 0.0
        self._options = BenchOptions(
            bootstrap_servers=server.bootstrap, topic="background", concurrency=64, partitions=8,
            payload_pattern="events", rate_limit=rate, warmup_s=0.0, duration_s=_BACKGROUND_S, acks=1,
        )  # fmt: skip
        self._failure: BenchError | None = None
        self._running, self._stopping = threading.Event(), threading.Event()
        self._thread = threading.Thread(target=self._guarded, name="bench-background", daemon=True)
        self._thread.start()
        self._running.wait(_BACKGROUND_LIMIT_S)

    def on_second(self, second: Second) -> None:
        # The constructor waits for the first second, so that the load has reached its rate.
        self._running.set()

    def _guarded(self) -> None:
        try:
            self._run()
        except (ClientError, KafkaError, ProtocolError) as error:
            self._failure = BenchError(f"the background load failed: {error}")
        finally:
            self._running.set()

    def _run(self) -> None:
        client = new_client(self._options.bootstrap_servers)
        try:
            prepare_topic(client, self._options)
            result = run_produce(client, self._options, self, should_stop=self._stopping.is_set)
        finally:
            client.close()
        assert result.verification is not None, "the options must enable verification"
        self.faults = result.verification.faults
        self.records_per_s = result.load.records_per_s

    def stop(self) -> None:
        """End the load and wait until its records are verified. Raises BenchError if the load failed."""
        self._stopping.set()
        self._thread.join(_BACKGROUND_LIMIT_S)
        if self._thread.is_alive():
            raise BenchError(f"the background load did not stop within {_BACKGROUND_LIMIT_S:.0f} s")
        if self._failure is not None:
            raise self._failure
