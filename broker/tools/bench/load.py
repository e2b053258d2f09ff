"""Starts the load generator processes, and combines their measurements."""

from __future__ import annotations

import json
import subprocess
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from queue import Empty, SimpleQueue

from millstream.broker.tools.bench import worker
from millstream.broker.tools.bench.cluster import BenchError
from millstream.broker.tools.bench.histogram import LatencyHistogram
from millstream.broker.tools.bench.messages import Message, read_messages
from millstream.broker.tools.bench.pauses import Pause
from millstream.broker.tools.bench.spec import WorkerSpec
from millstream.broker.tools.python_command import python_command

START_DELAY_NS = 50_000_000  # long enough for the start message to reach every worker
READY_TIMEOUT_S = 120.0
# How long to wait for a message from the workers. The warm-up time is added, because they first report at its end.
SILENCE_LIMIT_S = 60.0


@dataclass(slots=True)
class Second:
    """Sums over all workers for one second of the measured part. The last one may be shorter."""

    at_s: float  # end of this second, measured from the end of the warm-up
    requests: int = 0
    failed: int = 0
    records: int = 0
    bytes: int = 0
    elapsed_s: float = 0.0
    ended_ns: int = 0  # CLOCK_MONOTONIC
    p50_us: int = 0
    p99_us: int = 0
    max_us: int = 0
    latencies: LatencyHistogram = field(default_factory=LatencyHistogram)  # emptied when the next second is added


@dataclass(slots=True)
class LoadResult:
    """Measurements without the warm-up. Rates are the sums of the workers' rates.

    Requests that were in flight at the end count only in `latencies`.
    """

    requests: int = 0
    failed: int = 0
    records: int = 0
    bytes: int = 0
    elapsed_s: float = 0.0
    requests_per_s: float = 0.0
    records_per_s: float = 0.0
    bytes_per_s: float = 0.0
    latencies: LatencyHistogram = field(default_factory=LatencyHistogram)
    seconds: list[Second] = field(default_factory=list)
    errors: dict[str, int] = field(default_factory=dict)
    results: list[Message] = field(default_factory=list)
    # The next three are shares of the time, and the maximum over all workers.
    cpu_share: float = 0.0  # of one core
    starved_share: float = 0.0  # runnable, but no CPU was free
    busy_share: float = 0.0  # the worker's I/O loop was running or runnable
    cpu_us_per_request: float = 0.0
    workers: list[dict[str, float]] = field(default_factory=list)  # CPU shares of each worker
    overdue: int = 0  # with a fixed rate: requests that were due before the end, but never sent
    backlog: int = 0  # with acks=0: records that were sent, but not stored yet at the end
    backlog_s: float = 0.0  # how long the run then waited for them
    measured_from_ns: int = 0
    pauses: list[Pause] = field(default_factory=list)  # of each producer process: the longest, and the first long ones
    partitions: set[int] = field(default_factory=set)  # those that got records, also in the warm-up
    has_split_requests: bool = False  # whether the partitions of one request had different leaders
    distinct_keys: int | None = None  # None if no key is repeated

    def add_second(self, second: Second, histograms: list[LatencyHistogram]) -> None:
        """Add a second with the latencies of its workers. Earlier ones keep only percentiles, to save memory."""
        latencies = second.latencies
        for found in histograms:
            latencies.merge(found)
        second.p50_us, second.p99_us = latencies.percentile_us(50), latencies.percentile_us(99)
        second.max_us = latencies.max_us
        self.latencies.merge(latencies)
        if self.seconds:
            self.seconds[-1].latencies = LatencyHistogram()
        self.seconds.append(second)


class WorkerProcess:
    """A worker process, and the thread that puts its messages into the common queue."""

    def __init__(self, number: int, spec: WorkerSpec, messages: SimpleQueue[tuple[int, Message | None]]) -> None:
        self.process = subprocess.Popen(
            python_command(worker.__name__),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,  # so that Ctrl-C reaches only the parent, which then stops the workers
        )
        self._number = number
        self._messages = messages
        self.send(spec.to_json())
        self._reader = threading.Thread(target=self._read, name=f"bench-worker-{number}", daemon=True)
        self._reader.start()

    def send(self, line: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(line.encode() + b"\n")
        self.process.stdin.flush()

    def _read(self) -> None:
        assert self.process.stdout is not None
        try:
            for message in read_messages(self.process.stdout):
                self._messages.put((self._number, message))
        finally:
            self._messages.put((self._number, None))

    def close(self) -> None:
        if self.process.poll() is None:
            self.process.kill()
        self.process.wait()
        self._reader.join()
        for stream in (self.process.stdin, self.process.stdout):
            assert stream is not None
            stream.close()


def run_load(
    specs: list[WorkerSpec],
    *,
    on_second: Callable[[Second], None] = lambda second: None,
    on_start: Callable[[], None] = lambda: None,
    should_stop: Callable[[], bool] = lambda: False,
) -> LoadResult:
    """Run one worker for each spec. Only the workers of the same kind as the last spec are measured.

    `on_second` is called after each second, when all measured workers have reported. If `should_stop` then returns
    True, the run ends early.
    """
    messages: SimpleQueue[tuple[int, Message | None]] = SimpleQueue()
    workers = [WorkerProcess(number, spec, messages) for number, spec in enumerate(specs)]
    try:
        _wait_until_ready(messages, len(workers))
        on_start()
        start_ns = time.monotonic_ns() + START_DELAY_NS
        for process in workers:
            process.send(json.dumps({"start_ns": start_ns}))
        measured_from_ns = start_ns + round(specs[0].warmup_s * 1e9)
        measured = [number for number, spec in enumerate(specs) if spec.kind == specs[-1].kind]

        def after_second(second: Second) -> None:
            on_second(second)
            if should_stop():
                for process in workers:
                    process.process.terminate()

        silence_limit_s = SILENCE_LIMIT_S + specs[0].warmup_s
        return ResultCollector(len(workers), measured, measured_from_ns, after_second).collect(
            messages, silence_limit_s
        )
    finally:
        for process in workers:
            process.close()


def _wait_until_ready(messages: SimpleQueue[tuple[int, Message | None]], count: int) -> None:
    for _ in range(count):
        try:
            _, message = messages.get(timeout=READY_TIMEOUT_S)
        except Empty:
            raise BenchError(f"a load generator process was not ready within {READY_TIMEOUT_S:.0f} s") from None
        if message is None:
            raise BenchError("a load generator process failed to start; see its error message above")
        assert message["kind"] == "ready", message


class ResultCollector:
    """Combines the messages of all workers. `measured` are the indexes of the workers whose figures count."""

    def __init__(
        self, worker_count: int, measured: list[int], measured_from_ns: int, on_second: Callable[[Second], None]
    ) -> None:
        self._worker_count = worker_count
        self._measured = measured
        self._measured_from_ns = measured_from_ns
        self._on_second = on_second
        self._ticks: list[list[Message]] = [[] for _ in range(worker_count)]
        self._cpu_usage: list[_CpuUsage] = [_CpuUsage() for _ in range(worker_count)]
        # Failures of workers that are not measured, or after the end. They are added to the nearest second.
        self._other_failures = 0
        self.result = LoadResult(measured_from_ns=measured_from_ns)

    def collect(self, messages: SimpleQueue[tuple[int, Message | None]], silence_limit_s: float) -> LoadResult:
        running = self._worker_count
        while running:
            try:
                number, message = messages.get(timeout=silence_limit_s)
            except Empty:
                raise BenchError(f"the load generator did not report for {silence_limit_s:.0f} s") from None
            if message is None:
                running -= 1
            elif message["kind"] == "result":
                self.result.results.append(message)
                self.result.pauses += [Pause(*fields) for fields in message.get("pauses", [])]
                self.result.partitions.update(message.get("partitions", []))
                self.result.has_split_requests |= message.get("has_split_requests", False)
                self.result.overdue += message.get("overdue", 0)
                for name, count in message["errors"].items():
                    self.result.errors[name] = self.result.errors.get(name, 0) + count
            else:
                self._add_tick(number, message)
        if len(self.result.results) < self._worker_count:
            raise BenchError("a load generator process failed; see its error message above")
        self._sum()
        return self.result

    def _add_tick(self, number: int, tick: Message) -> None:
        if tick["phase"] == "drain":
            self._other_failures += tick["failed"]
            self.result.failed += tick["failed"]
            if number in self._measured:
                # Responses that arrived after the end. They count for no rate, but may be the slowest ones.
                self.result.latencies.merge(tick["latencies"])
        elif tick["phase"] == "run":
            self._cpu_usage[number].add(tick)
            if number in self._measured:
                self._ticks[number].append(tick)
                self._report()
            else:
                self._other_failures += tick["failed"]
                self.result.failed += tick["failed"]

    def _report(self) -> None:
        while min(len(self._ticks[number]) for number in self._measured) > len(self.result.seconds):
            self._add_second()
            self._on_second(self.result.seconds[-1])

    def _add_second(self) -> None:
        index = len(self.result.seconds)
        ticks = [ticks[index] for ticks in self._ticks if index < len(ticks)]
        ended_ns = max(tick["to_ns"] for tick in ticks)
        second = Second((ended_ns - self._measured_from_ns) / 1e9, ended_ns=ended_ns)
        second.failed, self._other_failures = self._other_failures, 0
        for tick in ticks:
            second.requests += tick["requests"]
            second.failed += tick["failed"]
            second.records += tick["records"]
            second.bytes += tick["bytes"]
            second.elapsed_s = max(second.elapsed_s, (tick["to_ns"] - tick["from_ns"]) / 1e9)
        self.result.add_second(second, [tick.pop("latencies") for tick in ticks])

    def _sum(self) -> None:
        result = self.result
        while len(result.seconds) < max(map(len, self._ticks)):
            self._add_second()
        if result.seconds:
            result.seconds[-1].failed += self._other_failures
        for ticks in filter(None, self._ticks):
            elapsed_s = (ticks[-1]["to_ns"] - ticks[0]["from_ns"]) / 1e9
            sums = {name: sum(tick[name] for tick in ticks) for name in ("requests", "failed", "records", "bytes")}
            result.requests += sums["requests"]
            result.failed += sums["failed"]
            result.records += sums["records"]
            result.bytes += sums["bytes"]
            result.requests_per_s += sums["requests"] / elapsed_s
            result.records_per_s += sums["records"] / elapsed_s
            result.bytes_per_s += sums["bytes"] / elapsed_s
            result.elapsed_s = max(result.elapsed_s, elapsed_s)
        spent = [found for found in self._cpu_usage if found.elapsed_s]
        result.workers = [found.shares() for found in spent]
        for shares in result.workers:
            result.cpu_share = max(result.cpu_share, shares["cpu_share"])
            result.starved_share = max(result.starved_share, shares["starved_share"])
            result.busy_share = max(result.busy_share, shares["loop_share"] + shares["starved_share"])
        if result.requests:
            result.cpu_us_per_request = sum(found.cpu_s for found in spent) / result.requests * 1e6


@dataclass(slots=True)
class _CpuUsage:
    """CPU time of one worker during the measured part."""

    elapsed_s: float = 0.0
    cpu_s: float = 0.0  # all threads
    loop_s: float = 0.0  # only the thread that sends requests and reads responses
    starved_s: float = 0.0  # waiting for a free CPU

    def add(self, tick: Message) -> None:
        self.elapsed_s += (tick["to_ns"] - tick["from_ns"]) / 1e9
        self.cpu_s += tick["cpu_s"]
        self.loop_s += tick["loop_s"]
        self.starved_s += tick["starved_s"]

    def shares(self) -> dict[str, float]:
        found = {"cpu_share": self.cpu_s, "loop_share": self.loop_s, "starved_share": self.starved_s}
        return {name: value / self.elapsed_s for name, value in found.items()}
