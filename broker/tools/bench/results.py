"""The result of a benchmark: figures, warnings, and the CSV and JSON formats."""

from __future__ import annotations

import csv
import datetime
import itertools
import json
import os
from dataclasses import asdict, dataclass, field
from typing import Any, Protocol

from millstream import __version__
from millstream.broker.tools.bench.load import LoadResult, Second
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.target import Target
from millstream.broker.tools.bench.verify import Verification
from millstream.protocol import IS_COMPILED

MEBIBYTE = 1 << 20
BUSY_LIMIT = 0.9
STARVED_LIMIT = 0.25
OVERDUE_LIMIT = 0.001  # warn above this share of unsent records; not 0, as the last may be due just before the end
BACKLOG_LIMIT = 0.05  # with acks=0, warn above this share of records that were not stored at the end


class Observer(Protocol):
    """Receives notifications about the progress of a run."""

    def on_plan(self, lines: list[str]) -> None: ...
    def on_start(self) -> None: ...
    def on_second(self, second: Second) -> None: ...
    def on_step(self, text: str) -> None: ...
    def on_verify(self, records: int) -> None: ...


class SilentObserver:
    """Ignores all notifications."""

    def on_plan(self, lines: list[str]) -> None:
        pass

    def on_start(self) -> None:
        pass

    def on_second(self, second: Second) -> None:
        pass

    def on_step(self, text: str) -> None:
        pass

    def on_verify(self, records: int) -> None:
        pass


CSV_COLUMNS = (
    "timestamp", "mode", "duration_secs", "total_messages", "failed_messages", "total_bytes",
    "throughput_msg_per_sec", "throughput_mb_per_sec", "success_rate_pct",
    "latency_p50_us", "latency_p90_us", "latency_p95_us", "latency_p99_us", "latency_p999_us", "latency_max_us",
    "latency_p50_ms", "latency_p90_ms", "latency_p95_ms", "latency_p99_ms", "latency_p999_ms", "latency_max_ms",
    "message_size", "concurrency", "compression",
    # The columns above are those of chronik-bench.
    "client", "acks", "in_flight", "partitions_per_request", "records_per_request", "rate_limit", "requests_per_sec",
    "acknowledged", "lost", "duplicated", "out_of_order", "corrupted", "generator_cpu_pct", "generator_starved_pct",
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class LongestPause:
    """The longest time in which the load waited for a partition, and got no acknowledgement from it."""

    duration_secs: float
    start_secs: float  # after the warm-up
    partition: int | None  # None if librdkafka has not reported it
    has_ended: bool  # False if the run ended first


@dataclass(slots=True)
class BenchResult:
    """The result of one run, without the warm-up."""

    options: BenchOptions
    timestamp: str
    duration_secs: float
    total_messages: int
    failed_messages: int
    total_bytes: int
    throughput_msg_per_sec: float
    throughput_bytes_per_sec: float
    requests_per_sec: float
    latency_us: dict[str, int]
    distribution: list[tuple[float, float]]
    seconds: list[dict[str, float]]
    errors: dict[str, int]
    generator_cpu_share: float
    generator_starved_share: float
    generator_busy_share: float
    generator_us_per_request: float
    workers: list[dict[str, float]] = field(default_factory=list)
    overdue_messages: int = 0  # open loop: records that were due before the end, but never sent
    backlog_messages: int = 0  # acks=0: records that were sent, but not stored yet at the end
    backlog_secs: float = 0.0  # how long the run then waited for them
    longest_pause: LongestPause | None = None  # None without producers
    partitions_written: int = 0
    distinct_keys: int | None = None  # the keys that the producers repeat. None if they repeat none
    has_split_requests: bool = False
    verification: Verification | None = None
    extra: dict[str, Any] = field(default_factory=dict)
    target: Target | None = None  # set by the command line

    @property
    def success_rate_pct(self) -> float:
        total = self.total_messages + self.failed_messages
        return 100.0 * self.total_messages / total if total else 100.0

    @property
    def is_clean(self) -> bool:
        """Whether records were measured, and every acknowledged one was stored exactly once and in order."""
        return self.total_messages > 0 and (self.verification is None or self.verification.is_clean)

    @property
    def warnings(self) -> list[str]:
        found = generator_warnings(self.generator_busy_share, self.generator_starved_share)
        if self.target is not None and self.options.mode != "metadata":
            found += _topic_warnings(self.options, self.target)
        if self.target is not None and 0 < self.partitions_written < self.target.partitions:
            found.append(
                f"only {self.partitions_written:,} of the {self.target.partitions:,} partitions got records: "
                + _why_partitions_are_empty(self.options, self.target)
            )
        if self.has_split_requests:
            found.append(
                "some requests had to wait, because their partitions got different leaders. That counts as a pause; to "
                "measure a failover, remove --partitions-per-request"
            )
        if self.overdue_messages > self.total_messages * OVERDUE_LIMIT:
            found.append(
                f"the rate was not reached: {self.overdue_messages:,} records were due but never sent, and are missing "
                "from the latencies; reduce --rate-limit, or increase --concurrency"
            )
        if self.backlog_messages > self.total_messages * BACKLOG_LIMIT:
            waited = f", and the run waited {self.backlog_secs:.1f} s for them" if self.backlog_secs else ""
            found.append(
                f"with --acks 0, a record counts when it is sent: {self.backlog_messages:,} were not stored yet at the "
                f"end{waited}. Use --acks 1 to measure the broker"
            )
        if self._missing_of_the_count:
            found.append(
                f"{self._missing_of_the_count:,} records of --message-count are missing: the run was interrupted, or "
                f"--duration {self.options.duration_s:g}s was too short"
            )
        if self.options.mode == "consume" and self.total_messages and self._idle_at_the_end_s:
            found.append(
                f"no records arrived in the last {self._idle_at_the_end_s:.0f} s, because the topic was read to its "
                "end; this lowers the measured rates. Use --message-count or a shorter --duration"
            )
        if self.options.mode == "consume" and not self.total_messages:
            found.append(
                "no records were read after the warm-up: the topic is empty, or the warm-up has read all of it. Use "
                "--message-count, or --warmup-duration 0s"
            )
        return found

    @property
    def _missing_of_the_count(self) -> int:
        wanted = self.options.message_count * (self.options.consumers if self.options.fan_out else 1)
        return max(wanted - self.total_messages - self.failed_messages, 0)

    @property
    def _idle_at_the_end_s(self) -> float:
        """Seconds without records at the end of the run. Always 0 with --message-count."""
        idle = itertools.takewhile(lambda second: not second["messages_per_s"], reversed(self.seconds))
        return 0.0 if self.options.message_count else float(sum(1 for _ in idle))

    def row(self) -> dict[str, object]:
        """The values of CSV_COLUMNS."""
        row: dict[str, object] = {
            "timestamp": self.timestamp,
            "mode": self.options.mode,
            "duration_secs": f"{self.duration_secs:.6f}",
            "total_messages": self.total_messages,
            "failed_messages": self.failed_messages,
            "total_bytes": self.total_bytes,
            "throughput_msg_per_sec": f"{self.throughput_msg_per_sec:.2f}",
            "throughput_mb_per_sec": f"{self.throughput_bytes_per_sec / MEBIBYTE:.3f}",
            "success_rate_pct": f"{self.success_rate_pct:.4f}",
            "requests_per_sec": f"{self.requests_per_sec:.2f}",
            "generator_cpu_pct": f"{self.generator_cpu_share * 100:.1f}",
            "generator_starved_pct": f"{self.generator_starved_share * 100:.1f}",
        }
        for name, value in self.latency_us.items():
            row[f"latency_{name}_us"] = value
            row[f"latency_{name}_ms"] = f"{value / 1000:.3f}"
        row["message_size"] = self.options.payload.mean_size
        for name in ("concurrency", "compression", "client", "acks", "in_flight", "rate_limit"):
            row[name] = getattr(self.options, name)
        for name in ("partitions_per_request", "records_per_request"):
            row[name] = getattr(self.options, name)
        for name in ("acknowledged", "lost", "duplicated", "out_of_order", "corrupted"):
            row[name] = "" if self.verification is None else getattr(self.verification, name)
        if self.verification is not None and self.verification.unread and not self.verification.lost:
            row["lost"] = ""  # unknown
        return row

    def as_json(self) -> dict[str, Any]:
        """The result as a JSON object. It begins with what was measured."""
        fields = {"version": __version__, "target": None, **asdict(self)}
        fields["success_rate_pct"] = self.success_rate_pct
        fields["warnings"] = self.warnings
        fields["compiled"] = IS_COMPILED
        return fields


def generator_warnings(busy_share: float, starved_share: float) -> list[str]:
    """Warnings if the load generator was too slow to measure the broker.

    `busy_share` is the share of the time in which its I/O loop was running or runnable. If that is nearly all the time,
    the loop hardly ever waited for the broker.
    """
    found = []
    if busy_share > BUSY_LIMIT:
        found.append(
            f"the load generator was the bottleneck: it was busy {busy_share:.0%} of the time "
            f"({starved_share:.0%} waiting for a free CPU); run it on another machine than the broker, or increase "
            "--processes"
        )
    elif starved_share > STARVED_LIMIT:
        found.append(
            f"the load generator waited for a free CPU {starved_share:.0%} of the time: the machine has too few CPUs "
            "for the broker and the load generator, or other programs are using them"
        )
    return found


def _topic_warnings(options: BenchOptions, target: Target) -> list[str]:
    found = []
    is_sized_otherwise = target.partitions != options.partitions or options.replication_factor not in (
        -1,
        target.replicas,
    )
    if not target.topic_is_new and options.mode != "consume" and (is_sized_otherwise or options.topic_configs):
        found.append(
            f"topic {options.topic} existed, so it keeps its own partitions, replicas and settings; to measure a new "
            "one, give another --topic"
        )
    if target.in_sync_replicas < target.replicas:
        found.append(f"at the start, a partition had only {target.in_sync_replicas} of its replicas in sync")
    return found


def _why_partitions_are_empty(options: BenchOptions, target: Target) -> str:
    if options.client == "librdkafka":
        return "librdkafka chooses the partition by the key"
    if options.concurrency < target.leaders:
        return f"each connection writes to one broker; increase --concurrency to {target.leaders}"
    return "too few requests succeeded"


def _longest_pause(load: LoadResult) -> LongestPause | None:
    if not load.pauses:
        return None
    pause = max(load.pauses, key=lambda pause: pause.duration_ns)
    start_ns = pause.start_ns - load.measured_from_ns
    return LongestPause(pause.duration_ns / 1e9, start_ns / 1e9, pause.partition, pause.has_ended)


def result_of(options: BenchOptions, load: LoadResult, verification: Verification | None) -> BenchResult:
    per_request = options.records_per_frame if options.mode != "metadata" and options.client == "raw" else 1
    return BenchResult(
        options=options,
        timestamp=datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds"),
        duration_secs=load.elapsed_s,
        total_messages=load.records,
        failed_messages=load.failed * per_request,
        total_bytes=load.bytes,
        throughput_msg_per_sec=load.records_per_s,
        throughput_bytes_per_sec=load.bytes_per_s,
        requests_per_sec=load.requests_per_s,
        latency_us=load.latencies.percentiles_us(),
        distribution=load.latencies.distribution(),
        seconds=[
            {
                "at_s": second.at_s,
                "messages_per_s": second.records / second.elapsed_s if second.elapsed_s else 0.0,
                "bytes_per_s": second.bytes / second.elapsed_s if second.elapsed_s else 0.0,
                "failed": second.failed,
                "p50_us": second.p50_us,
                "p99_us": second.p99_us,
                "max_us": second.max_us,
            }
            for second in load.seconds
        ],
        errors=load.errors,
        generator_cpu_share=load.cpu_share,
        generator_starved_share=load.starved_share,
        generator_busy_share=load.busy_share,
        generator_us_per_request=load.cpu_us_per_request,
        workers=load.workers,
        overdue_messages=load.overdue * per_request,
        backlog_messages=load.backlog,
        backlog_secs=load.backlog_s,
        longest_pause=_longest_pause(load),
        partitions_written=len(load.partitions),
        distinct_keys=load.distinct_keys,
        has_split_requests=load.has_split_requests,
        verification=verification,
    )


def append_csv(path: str, result: BenchResult) -> None:
    """Append a row. A new file also gets a header."""
    is_new = not os.path.exists(path) or os.path.getsize(path) == 0
    with open(path, "a", newline="") as file:
        writer = csv.DictWriter(file, CSV_COLUMNS)
        if is_new:
            writer.writeheader()
        writer.writerow(result.row())


def write_json(path: str, result: BenchResult) -> None:
    with open(path, "w") as file:
        json.dump(result.as_json(), file, indent=2)
        file.write("\n")
