"""Measures transactions: producers, exactly-once copies, and consumers with read_committed.

One producer runs one transaction after another, so the rate shows how long a transaction takes. Its latency counts from
the begin to the response to the commit, including the time for which the next transaction waits for the markers of the
previous one.
"""

from __future__ import annotations

import dataclasses
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from confluent_kafka import KafkaException

from laboratory.measurement import Measurement, measurement_of, options_of
from laboratory.scenario import OURS, Scenario
from laboratory.servers import UnderTest
from laboratory.transactional_clients import Copier, Writer, count_faults
from laboratory.warm_up import PLATEAU_S, Plateau, warm_up_by_count
from millstream.broker.bench.cluster import BenchError, new_client, topic_offsets
from millstream.broker.bench.histogram import LatencyHistogram, count_latencies
from millstream.broker.bench.load import Second
from millstream.broker.bench.options import BenchOptions
from millstream.broker.bench.results import SilentObserver
from millstream.broker.bench.run import prepare_topic, run_benchmark
from millstream.broker.client.offsets import EARLIEST, LATEST

_WARM_UP_LIMIT_S = 20.0
_SOURCE = "copy-source"
# More than any broker copies during the warm-up and the measurement.
_SOURCE_RECORDS = 3_000_000
_FILL_TIMEOUT_S = 300.0


def measure_transactions(scenario: Scenario, server: UnderTest, side: str, quick: bool) -> Measurement:
    options = options_of(scenario, server, quick=quick)
    _create_topic(options)
    writer = Writer(server.bootstrap, options.topic, range(options.partitions))
    figures = _measure(writer.run_transaction, options.duration_s, side)
    faults = count_faults(server.bootstrap, options.topic, writer.committed)
    return Measurement(side=side, figures={**figures, "resident_mb": server.resident_mb()}, faults=faults)


def measure_copy(scenario: Scenario, server: UnderTest, side: str, quick: bool) -> Measurement:
    """Consume, transform and produce, with the offsets in the transaction."""
    options = options_of(scenario, server, quick=quick)
    fill = BenchOptions(
        bootstrap_servers=server.bootstrap, topic=_SOURCE, payload_pattern="events", concurrency=4,
        records_per_request=1000, message_count=_SOURCE_RECORDS, duration_s=_FILL_TIMEOUT_S,
    )  # fmt: skip
    faults = measurement_of(side, run_benchmark(fill, SilentObserver()), server).faults
    _create_topic(options)
    copier = Copier(server.bootstrap, _SOURCE, options.topic)
    figures = _measure(copier.run_transaction, options.duration_s, side)
    faults += copier.close() != copier.copied
    faults += count_faults(server.bootstrap, options.topic, {0: list(range(copier.copied))})
    return Measurement(side=side, figures={**figures, "resident_mb": server.resident_mb()}, faults=faults)


def measure_read_committed(scenario: Scenario, server: UnderTest, side: str, quick: bool) -> Measurement:
    """Each partition was written by a producer of its own. Aborted records are sent to consumers, too, and count."""
    options = options_of(scenario, server, quick=quick)
    _create_topic(options)
    writers = [Writer(server.bootstrap, options.topic, [partition]) for partition in range(options.partitions)]

    def fill(writer: Writer) -> None:
        for number in range(scenario.transactions_before // len(writers)):
            # Spread evenly over the log.
            is_committed = number * scenario.aborted_percent % 100 >= scenario.aborted_percent
            writer.run_transaction(is_committed=is_committed)

    with ThreadPoolExecutor(len(writers)) as threads:
        _guarded(lambda: list(threads.map(fill, writers)))
    committed = {partition: numbers for writer in writers for partition, numbers in writer.committed.items()}
    faults = count_faults(server.bootstrap, options.topic, committed)
    with closing(new_client(server.bootstrap)) as client:
        (_, starts), (_, ends) = (topic_offsets(client, options.topic, at) for at in (EARLIEST, LATEST))
    read = dataclasses.replace(options, message_count=sum(ends.values()) - sum(starts.values()))
    warm_up_by_count(read)
    return measurement_of(side, run_benchmark(read, SilentObserver()), server, faults)


def _create_topic(options: BenchOptions) -> None:
    with closing(new_client(options.bootstrap_servers)) as client:
        prepare_topic(client, options)


def _measure(run_transaction: Callable[[], None], duration_s: float, side: str) -> dict[str, float]:
    """Run transactions until their rate is steady, and then for `duration_s`."""
    began = time.monotonic()
    plateau = Plateau(PLATEAU_S["interpreter" if side in OURS else "jvm"])
    while not plateau.is_reached() and time.monotonic() < began + _WARM_UP_LIMIT_S:
        plateau.on_second(Second(0.0, records=len(_run_for(run_transaction, 1.0)), elapsed_s=1.0))
    warmed_up_s = time.monotonic() - began
    latencies_us = _run_for(run_transaction, duration_s)
    histogram = LatencyHistogram()
    histogram.add_counts(count_latencies(latencies_us))
    return {
        "transactions_per_s": len(latencies_us) / sum(latencies_us) * 1e6,
        "p50_us": histogram.percentile_us(50),
        "p99_us": histogram.percentile_us(99),
        "warmed_up_s": warmed_up_s,
    }


def _run_for(run_transaction: Callable[[], None], duration_s: float) -> list[int]:
    """Returns the latency of each transaction in µs. There is at least one."""
    latencies_us = []
    started = time.monotonic_ns()
    end = started + round(duration_s * 1e9)
    while started < end:
        _guarded(run_transaction)
        finished = time.monotonic_ns()
        latencies_us.append((finished - started) // 1000)
        started = finished
    return latencies_us


def _guarded(work: Callable[[], object]) -> None:
    try:
        work()
    except KafkaException as error:
        raise BenchError(f"a transaction failed: {error}") from error
