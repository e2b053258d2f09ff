"""The load generator: its CPU use, its warnings, and stopping a run early."""

from __future__ import annotations

import inspect
import io
import json
import signal
import time
import urllib.request
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from queue import SimpleQueue
from types import SimpleNamespace
from typing import Any, cast

import pytest
from rich.console import Console
from support.bench.wire_server import WireServer, options_of

from laboratory.noise import filesystem_of
from millstream.broker.client.topics import create_topic
from millstream.broker.tools.bench.cli import bench
from millstream.broker.tools.bench.cluster import BenchError, new_client
from millstream.broker.tools.bench.command import FAILURE, USAGE_ERROR, Interrupt, execute
from millstream.broker.tools.bench.console import Progress, load_text
from millstream.broker.tools.bench.histogram import LatencyHistogram
from millstream.broker.tools.bench.librdkafka import LibrdkafkaProducer
from millstream.broker.tools.bench.load import LoadResult, ResultCollector, Second
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.plans import worker_specs
from millstream.broker.tools.bench.prometheus import PrometheusGauges
from millstream.broker.tools.bench.results import BenchResult, SilentObserver, generator_warnings, result_of
from millstream.broker.tools.bench.run import run_benchmark, run_produce
from millstream.broker.tools.bench.spec import ConnectionPlan
from millstream.broker.tools.bench.topic import TopicWishes, topic_for_run
from millstream.broker.tools.bench.window import RequestCounter, Window, overdue
from millstream.protocol import ErrorCode
from millstream.protocol.messages.topics import DeletableTopicResult


def test_warning_names_the_generator_as_bottleneck_when_it_is_always_busy() -> None:
    (working,) = generator_warnings(0.95, 0.0)
    (waiting_for_cpu,) = generator_warnings(0.95, 0.6)

    assert "was the bottleneck" in working and "was the bottleneck" in waiting_for_cpu


def test_warning_mentions_busy_machine_when_the_generator_waits_for_a_cpu() -> None:
    (warning,) = generator_warnings(0.6, 0.4)

    assert "waited for a free CPU 40%" in warning
    assert generator_warnings(0.6, 0.1) == []


@pytest.mark.exhaustive
@pytest.mark.slow
@pytest.mark.parametrize("mode", ["produce", "round-trip"])
def test_cpu_use_is_reported_for_every_process(mode: str) -> None:
    with WireServer() as server:
        changes: dict[str, object] = {"message_count": 0, "rate_limit": 200.0, "duration_s": 1.0, "warmup_s": 0.0}
        result = run_benchmark(options_of(server, mode=mode, processes=2, **changes), SilentObserver())

    assert len(result.workers) == (2 if mode == "produce" else 3)
    assert result.generator_cpu_share == max(worker["cpu_share"] for worker in result.workers) > 0
    assert result.generator_busy_share >= max(worker["loop_share"] for worker in result.workers)


@pytest.mark.exhaustive
@pytest.mark.slow
def test_run_ends_early_when_should_stop_returns_true() -> None:
    with WireServer() as server:
        options = options_of(server, message_count=0, duration_s=600.0, warmup_s=0.0, rate_limit=200.0)
        client = new_client(server.bootstrap)
        create_topic(client, options.topic, partitions=1)
        result = run_produce(client, options, SilentObserver(), should_stop=lambda: True)
        client.close()

    assert result.verification is not None and result.verification.is_clean
    assert 1 <= len(result.load.seconds) < 60


@pytest.mark.own_network
def test_prometheus_metrics_equal_the_result() -> None:
    with WireServer() as server, PrometheusGauges(0, SilentObserver()) as gauges:
        result: BenchResult = run_benchmark(options_of(server), gauges)
        with urllib.request.urlopen(f"http://127.0.0.1:{gauges.port}/metrics") as response:
            page = response.read().decode()

    assert "# TYPE millstream_bench_records_total counter" in page
    assert f"millstream_bench_records_total {result.total_messages}" in page
    assert "millstream_bench_records_read_back 40" in page


def test_error_names_the_option_when_the_prometheus_port_is_in_use() -> None:
    with WireServer() as server:
        gauges = PrometheusGauges(int(server.server_address[1]), SilentObserver())
        with pytest.raises(BenchError, match="--prometheus-port"):
            gauges.__enter__()


@pytest.mark.slow
def test_requests_that_were_never_sent_are_counted_as_overdue() -> None:
    with WireServer() as server:
        options = options_of(server, message_count=0, duration_s=0.2, warmup_s=0.0, rate_limit=10_000_000.0)
        result = run_benchmark(options, SilentObserver())

    assert result.overdue_messages + result.total_messages == pytest.approx(2_000_000, rel=0.01)


def test_warning_when_the_requested_rate_was_not_reached() -> None:
    options = BenchOptions(rate_limit=100.0, duration_s=10.0)
    loads = [LoadResult(records=1000 - overdue, overdue=overdue, elapsed_s=10.0) for overdue in (0, 500)]

    warnings = [result_of(options, load, None).warnings for load in loads]

    assert [any("the rate was not reached" in warning for warning in each) for each in warnings] == [False, True]


def test_overdue_counts_the_start_but_not_the_end_of_the_window() -> None:
    window = Window(0, 0.0, 1.0)

    assert overdue(0.0, 100e6, window) == 10
    assert overdue(950e6, 100e6, window) == 1
    assert overdue(1e9, 100e6, window) == 0


class FakeProducer:
    """Replaces confluent-kafka's Producer. All records are delivered at the next poll.

    Like librdkafka, `poll` rounds its timeout down to milliseconds.
    """

    def __init__(self) -> None:
        self.polls = 0
        self._reports: list[Callable[[Any, Any], None]] = []

    def produce(self, topic: str, *, on_delivery: Callable[[Any, Any], None], **fields: Any) -> None:
        self._reports.append(on_delivery)

    def poll(self, timeout_s: float) -> int:
        self.polls += 1
        if not self._reports:
            time.sleep(int(timeout_s * 1000) / 1000)
        reports, self._reports = self._reports, []
        for report in reports:
            report(None, SimpleNamespace(partition=lambda: 0))
        return len(reports)


def test_librdkafka_open_loop_does_not_spin(monkeypatch: pytest.MonkeyPatch) -> None:
    """Regression: with timeouts below a millisecond, poll() does not wait, and the loop took a CPU from the broker."""
    library = FakeProducer()
    monkeypatch.setattr("confluent_kafka.Producer", lambda settings: library)
    options = BenchOptions(client="librdkafka", rate_limit=2000.0, duration_s=0.25, warmup_s=0.0)
    plans = [ConnectionPlan(connection_id=1, host="", port=0, partitions=[])] * 64
    (spec,) = worker_specs(options, plans)
    producer = LibrdkafkaProducer(spec, RequestCounter())

    result = producer.run(Window(time.monotonic_ns(), 0.0, 0.25))

    (account,) = cast("list[dict[str, Any]]", result["accounts"])
    assert account["sent"] > 0
    assert 0 < library.polls < 10 * account["sent"] + 100


@pytest.mark.exhaustive
@pytest.mark.slow
def test_first_interrupt_ends_the_run_with_a_result() -> None:
    class Interrupts(SilentObserver):
        def on_second(self, second: Second) -> None:
            if not interrupt.is_set():
                signal.raise_signal(signal.SIGINT)

    interrupt = Interrupt()
    with WireServer() as server, interrupt:
        options = options_of(server, message_count=0, duration_s=600.0, warmup_s=0.0, rate_limit=200.0)
        result = run_benchmark(options, Interrupts(), should_stop=interrupt.is_set)

    assert result.is_clean and result.duration_secs < 60


def test_progress_includes_the_errors_when_the_terminal_is_narrow() -> None:
    screen = io.StringIO()
    console = Console(file=screen, force_terminal=True, width=80, highlight=False)
    second = Second(at_s=3.0, failed=7, records=1_234_567, bytes=1 << 30, elapsed_s=1.0)
    second.latencies.add([3980] * 90 + [12_330] * 10)

    with Progress(console, total_s=300.0, warmup_s=0.0, interval_s=1.0, quiet=False) as progress:
        progress.on_second(second)

    assert "errors: 7" in " ".join(screen.getvalue().split())


def test_progress_lines_in_a_pipe_cover_every_second() -> None:
    log, load = io.StringIO(), LoadResult()

    with Progress(Console(file=log), total_s=7.0, warmup_s=0.0, interval_s=5.0, quiet=False) as progress:
        for at, latencies in enumerate([[1000] * 300, [], [2_000_000], [1000] * 199, [], [500] * 10, [500] * 30], 1):
            load.add_second(Second(float(at), records=len(latencies), elapsed_s=1.0), [LatencyHistogram(latencies)])
            progress.on_second(load.seconds[-1])

    assert log.getvalue().splitlines() == [
        "    5/7 s  Rate: 100 records/s | 0.0 MB/s | p50: 1.00 ms | p99: 1.00 ms | max: 2.00 s | errors: 0",
        "    7/7 s  Rate: 20 records/s | 0.0 MB/s | p50: 500 µs | p99: 500 µs | max: 500 µs | errors: 0",
    ]


def test_first_interrupt_aborts_the_run_when_nothing_is_measured_yet() -> None:
    with Interrupt(has_results=lambda: False), pytest.raises(KeyboardInterrupt):
        signal.raise_signal(signal.SIGINT)


def test_repeated_sigterm_does_not_abort_the_removal_of_the_topic() -> None:
    signal.signal(signal.SIGTERM, signal.SIG_DFL)  # an earlier `consume --group` in this process leaves its handler
    aborts = 0
    with Interrupt():
        for _ in range(2):
            try:
                signal.raise_signal(signal.SIGTERM)
            except KeyboardInterrupt:
                aborts += 1

    assert aborts == 1


@pytest.mark.parametrize(
    ("error", "remains"), [(ErrorCode.NOT_CONTROLLER, False), (ErrorCode.TOPIC_DELETION_DISABLED, True)]
)
def test_removal_of_the_topic_is_repeated_only_after_a_retriable_error(error: ErrorCode, remains: bool) -> None:
    errors, warnings = [error], []

    class Refusing(WireServer):
        def _delete(self, name: str) -> DeletableTopicResult:
            return DeletableTopicResult(name=name, error_code=errors.pop()) if errors else super()._delete(name)

    with Refusing() as server, closing(new_client(server.bootstrap)) as client:
        with topic_for_run(client, options_of(server), TopicWishes(), warnings.append):
            assert server.topics

        assert len(server.topics) == len(warnings) == remains


def test_second_interrupt_aborts_the_run() -> None:
    with Interrupt():
        signal.raise_signal(signal.SIGINT)
        with pytest.raises(KeyboardInterrupt):
            signal.raise_signal(signal.SIGINT)


@pytest.mark.parametrize(
    "changes, text",
    [
        ({}, "2 connections × 1 in flight"),
        ({"client": "librdkafka", "concurrency": 50}, "50 records in flight"),
        ({"mode": "consume", "consumers": 3, "concurrency": 64}, "3 consumers"),
        ({"mode": "round-trip", "rate_limit": 5.0}, "2 connections × 1 in flight, 5 records/s open loop, 1 consumer"),
        ({"mode": "metadata", "metadata_step": "create"}, "2 clients, create"),
    ],
    ids=str,
)
def test_load_text_describes_the_concurrency_of_each_mode(changes: dict[str, Any], text: str) -> None:
    assert load_text(BenchOptions(**{"concurrency": 2, **changes})) == text


def test_warning_when_the_topic_was_read_to_its_end() -> None:
    seconds = [Second(float(at + 1), records=records, elapsed_s=1.0) for at, records in enumerate((10, 0, 0))]
    load = LoadResult(records=10, elapsed_s=3.0, seconds=seconds)

    by_time = result_of(BenchOptions(mode="consume"), load, None)
    by_count = result_of(BenchOptions(mode="consume", message_count=10), load, None)

    assert any("no records arrived in the last 2 s" in warning for warning in by_time.warnings)
    assert by_count.warnings == []


def test_warning_when_message_count_was_not_reached() -> None:
    options = BenchOptions(message_count=10, duration_s=3.0)
    runs = [LoadResult(records=records, failed=1, elapsed_s=3.0) for records in (6, 9)]

    warnings = [result_of(options, load, None).warnings for load in runs]

    assert "3 records of --message-count are missing" in warnings[0][0] and not warnings[1]


@pytest.mark.parametrize("option", ["csv_output", "json_output", "report"])
def test_bench_fails_before_the_run_when_an_output_path_is_not_writable(
    option: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "file").touch()
    arguments = {name: parameter.default for name, parameter in inspect.signature(bench).parameters.items()}

    assert execute({**arguments, "bootstrap_servers": "none", option: str(tmp_path / "file" / "x")}) == USAGE_ERROR

    assert f"cannot write {tmp_path / 'file' / 'x'}" in capsys.readouterr().err


@pytest.mark.slow
def test_bench_fails_but_keeps_its_figures_when_records_cannot_be_read_back(monkeypatch, tmp_path, capsys) -> None:
    monkeypatch.setattr("millstream.broker.tools.bench.read_back.STALL_LIMIT_S", 0.0)
    arguments = {name: parameter.default for name, parameter in inspect.signature(bench).parameters.items()}
    arguments |= {"message_count": 40, "concurrency": 2, "json_output": str(tmp_path / "result.json")}

    with WireServer() as server:
        server.fetch_error = lambda: ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert execute({**arguments, "bootstrap_servers": server.bootstrap}) == FAILURE

    printed, result = capsys.readouterr(), json.loads((tmp_path / "result.json").read_text())
    assert "cannot read back the records" in printed.err
    assert "Latency p99" in printed.out and "Not read" in printed.out
    assert (result["total_messages"], result["verification"]["unread"], result["verification"]["lost"]) == (40, 40, 0)


def tick(phase: str, latency_us: int) -> dict[str, Any]:
    counts = dict.fromkeys(("requests", "records", "bytes", "failed", "cpu_s", "loop_s", "starved_s"), 1)
    instants = {"from_ns": 0, "to_ns": 1_000_000_000}
    return {"kind": "tick", "phase": phase, **counts, **instants, "latencies": LatencyHistogram([latency_us])}


def test_late_responses_count_only_in_the_latencies() -> None:
    """Otherwise the slow requests of a broker that stalls at the end of a run would be missing."""
    messages: SimpleQueue[tuple[int, dict[str, Any] | None]] = SimpleQueue()
    for message in (tick("warmup", 7), tick("run", 100), tick("drain", 9000), {"kind": "result", "errors": {}}, None):
        messages.put((0, message))

    result = ResultCollector(1, [0], 0, lambda second: None).collect(messages, 1.0)

    assert (result.latencies.count, result.latencies.max_us) == (2, 9000)
    assert (result.requests, result.requests_per_s) == (1, 1.0)


def test_seconds_have_the_failures_of_producers_when_consumers_are_measured() -> None:
    messages: SimpleQueue[tuple[int, dict[str, Any] | None]] = SimpleQueue()
    for message in (tick("run", 100), tick("drain", 100), {"kind": "result", "errors": {}}, None):
        messages.put((0, message))
        messages.put((1, message and dict(message)))

    result = ResultCollector(2, [1], 0, lambda second: None).collect(messages, 1.0)

    assert [second.failed for second in result.seconds] == [result.failed] == [4]


def test_filesystem_of_uses_the_innermost_mount() -> None:
    assert filesystem_of("/proc/self") == "proc"
