"""Terminal output of `millstream bench`: progress during the run, and the result table."""

from __future__ import annotations

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from millstream import __version__
from millstream.broker.text.printing import count_text
from millstream.broker.tools.bench.load import Second
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.results import MEBIBYTE, BenchResult
from millstream.broker.tools.bench.target import Target
from millstream.protocol import IS_COMPILED, ErrorCode

FAULTS = ("lost", "duplicated", "out_of_order", "corrupted")


def duration_text(value_us: float) -> str:
    if value_us >= 1_000_000:
        return f"{value_us / 1_000_000:.2f} s"
    return f"{value_us / 1000:.2f} ms" if value_us >= 1000 else f"{value_us:.0f} µs"


def error_name(name: str) -> str:
    """The name of an error in `BenchResult.errors`: these are keyed by error code number, or by a message."""
    return ErrorCode(int(name)).name if name.lstrip("-").isdigit() else name


class Progress:
    """Shows the progress of a run: one line that is updated on a terminal, else a new line every `interval_s`.

    Each line covers the time since the one before, so the lines of a log cover the whole run."""

    def __init__(
        self,
        console: Console,
        *,
        total_s: float,
        warmup_s: float,
        interval_s: float,
        quiet: bool,
        verbose: bool = False,
    ) -> None:
        self._console = console
        self._total_s = total_s
        self._warmup_s = warmup_s
        self._interval_s = interval_s
        self._quiet = quiet
        self._verbose = verbose
        self._last_line_s = 0.0
        self._failed = 0
        self._unshown = Second(0.0)  # the sum of the seconds since the last line
        self.has_measured = False
        self._live = Live(console=console, refresh_per_second=4, transient=True) if console.is_terminal else None

    def __enter__(self) -> Progress:
        if self._live is not None and not self._quiet:
            self._live.start()
        return self

    def __exit__(self, *exception: object) -> None:
        if self._live is not None:
            self._live.stop()
        elif exception[0] is None:
            self._show_seconds()

    def say(self, message: str, *, style: str = "dim") -> None:
        if self._quiet:
            return
        if self._live is not None:
            self._live.update(Text(message, style=style))
        else:
            self._console.print(message, highlight=False, soft_wrap=True)

    def on_plan(self, lines: list[str]) -> None:
        if self._verbose:
            for line in lines:
                self._console.print(line, highlight=False, soft_wrap=True)

    def on_fill(self) -> None:
        self.say("Writing the records to read.")
        self._warmup_s = 0.0  # no warm-up, because each of these records is read only once

    def on_start(self) -> None:
        self.say(f"Warming up for {self._warmup_s:g} s." if self._warmup_s else "Running.")

    def on_step(self, text: str) -> None:
        self._show_seconds()
        self.say(text)

    def on_verify(self, records: int) -> None:
        if self._live is not None:
            self.say(f"Checking for lost records: {records:,} read back.")

    def on_second(self, second: Second) -> None:
        self._failed += second.failed
        self.has_measured = True
        unshown = self._unshown
        unshown.at_s = second.at_s
        unshown.elapsed_s += second.elapsed_s
        unshown.records += second.records
        unshown.bytes += second.bytes
        unshown.latencies.merge(second.latencies)
        if self._live is not None or second.at_s - self._last_line_s >= self._interval_s - 0.5:
            self._show_seconds()

    def _show_seconds(self) -> None:
        shown, self._unshown = self._unshown, Second(0.0)
        if self._quiet or not shown.elapsed_s:
            return
        self._last_line_s, latencies = shown.at_s, shown.latencies
        parts = [
            f"{shown.at_s:5.0f}/{self._total_s:.0f} s  Rate: {shown.records / shown.elapsed_s:,.0f} records/s",
            f"{shown.bytes / shown.elapsed_s / MEBIBYTE:,.1f} MB/s",
        ]
        if latencies.count:
            parts += [f"p{share}: {duration_text(latencies.percentile_us(share))}" for share in (50, 99)]
            parts.append(f"max: {duration_text(latencies.max_us)}")
        self.say(" | ".join([*parts, f"errors: {self._failed:,}"]), style="")


def result_table(result: BenchResult) -> RenderableType:
    """The result in the order of the HTML report: verdict, main figures and warnings, then details and errors."""
    table = Table(box=None, show_header=False, pad_edge=False)
    table.add_column(style="bold", no_wrap=True)
    table.add_column(overflow="fold")
    for name, value in setup_rows(result):
        table.add_row(name, Text(value))
    table.add_row()
    _add_figures(table, result)
    _add_verification(table, result)
    generator = f"{result.generator_cpu_share:.0%} of a core"
    if result.generator_us_per_request:
        generator += f", {result.generator_us_per_request:.1f} µs per request"
    table.add_row("Generator CPU", generator)
    lines: list[RenderableType] = [
        Text(verdict(result), style="bold" if result.is_clean and not result.failed_messages else "red bold"),
        Text(", ".join(f"{name}: {value}" for name, value in main_figures(result).items()).capitalize()),
        *(Text(f"warning: {warning}", style="yellow") for warning in result.warnings),
        Text(),
        table,
    ]
    errors = [f"{error_name(name)}: {count:,}" for name, count in result.errors.items()]
    if result.verification is not None:
        errors += result.verification.examples
    if errors:
        lines += [Text(), Text("Errors", style="bold"), *(Text(error, style="red") for error in errors)]
    return Group(*lines)


def verdict(result: BenchResult) -> str:
    if not result.failed_messages:
        return _check_text(result)
    ending = "not completed" if result.options.mode in ("consume", "metadata") else "not acknowledged"
    return f"{_check_text(result)} {count_text(result.failed_messages, _noun(result.options))} {ending}."


def _noun(options: BenchOptions) -> str:
    """What a run counts."""
    return "topic" if options.mode == "metadata" else "record"


def _check_text(result: BenchResult) -> str:
    found = result.verification
    if found is not None and found.faults:
        counts = {name: getattr(found, name) for name in FAULTS}
        faults = [f"{count_text(count, 'record')} {name.replace('_', ' ')}" for name, count in counts.items() if count]
        return f"The check failed: {', '.join(faults)}."
    if found is not None and found.read_error:
        return f"It is unknown whether records were lost: {found.read_error}."
    if not result.total_messages:
        return "Nothing was measured."
    if found is None:
        return "This run did not check for lost records."
    if not found.acknowledged:
        return "No record was acknowledged, so none can count as lost."
    return f"The check passed: {found.read_back:,} of {found.acknowledged:,} acknowledged records read back, none lost."


def main_figures(result: BenchResult) -> dict[str, str]:
    """The rate and the p99, by their titles."""
    options = result.options
    until = " until sent" if options.mode == "produce" and not options.acks else ""
    return {
        "Topics/s" if options.mode == "metadata" else "Records/s": f"{result.throughput_msg_per_sec:,.0f}",
        f"Latency p99{until}": duration_text(result.latency_us["p99"]) if result.distribution else "not measured",
    }


def setup_rows(result: BenchResult) -> list[tuple[str, str]]:
    """Table rows that describe the setup of the run, so that a reader can compare it with other runs."""
    options, target = result.options, result.target
    rows = [("Version", f"millstream bench {__version__} (compiled: {'yes' if IS_COMPILED else 'no'})")]
    if target is not None:
        rows += [("Brokers", _brokers_text(target)), ("Topic", _topic_text(options, target))]
    if options.mode not in ("consume", "metadata"):
        rows.append(("Acks", _acks_text(options, target)))
        if target is not None:
            rows.append(("Durability", target.durability))
    if options.mode != "metadata":
        rows.append(("Records", _records_text(result)))
    if options.mode not in ("consume", "metadata"):
        rows.append(("Keys", _keys_text(result)))
    return [*rows, ("Mode", f"{options.mode} ({options.client})"), ("Load", load_text(options))]


def _brokers_text(target: Target) -> str:
    kind = {True: "Millstream", False: "not Millstream", None: ""}[target.is_millstream]
    version = f"metadata.version {target.metadata_version}" if target.metadata_version else "version unknown"
    text = f"{target.brokers} ({', '.join(filter(None, [kind, version]))})"
    return text if target.leaders == target.brokers else f"{text}, with leaders on only {target.leaders}"


def _topic_text(options: BenchOptions, target: Target) -> str:
    parts = [count_text(target.partitions, "partition"), count_text(target.replicas, "replica")]
    if target.topic_is_new:
        parts += [f"{key}={value}" for key, value in options.topic_configs.items()]
    return f"{', '.join(parts)} ({'temporary' if target.topic_is_temporary else options.topic})"


def _acks_text(options: BenchOptions, target: Target | None) -> str:
    if options.acks == 0:
        return "acks=0: not acknowledged"
    if options.acks == 1:
        return "acks=1: only the leader" if target and target.replicas > 1 else "acks=1"
    minimum = target and target.min_insync_replicas
    return f"acks=all, min.insync.replicas={minimum}" if minimum else "acks=all"


def _records_text(result: BenchResult) -> str:
    options = result.options
    if options.mode == "consume":
        size = f"{result.total_bytes // max(result.total_messages, 1):,} B on average"
        return f"{size}, estimated from a sample of the batches" if options.client == "raw" else size
    payload = options.payload
    kind = "lines of a file" if payload.file else payload.pattern
    parts = [f"{payload.mean_size:,} B{' on average' if payload.varies else ''}", kind]
    parts.append("not compressed" if options.compression == "none" else options.compression)
    if options.headers:
        parts.append(count_text(len(options.headers), "header"))
    if options.idempotent or (options.client == "raw" and options.uses_producer_ids):
        parts.append("idempotent")
    if options.client == "librdkafka":
        parts.append(f"linger.ms={options.linger_ms}, batch.size={options.batch_size}")
    elif options.partitions_per_request > 1:
        parts.append(f"{options.records_per_request:,} × {options.partitions_per_request} partitions per request")
    else:
        parts.append(f"{options.records_per_request:,} per request")
    return ", ".join(parts)


def _keys_text(result: BenchResult) -> str:
    options, count = result.options, result.distinct_keys
    if count == 1:
        return f"{options.key_pattern}, the same for all records"
    text = "a new one for each record" if count is None else f"{count:,} that are repeated"
    shared = "; the partitions of a request get the same keys" if options.partitions_per_request > 1 else ""
    return f"{options.key_pattern}, {text}{shared}"


def pause_text(result: BenchResult) -> str:
    """Empty if the run had no producers."""
    pause = result.longest_pause
    if pause is None:
        return ""
    partition = "an unknown partition" if pause.partition is None else f"partition {pause.partition}"
    text = f"{duration_text(pause.duration_secs * 1e6)} in {partition}, from second {pause.start_secs:.1f}"
    return text if pause.has_ended else f"{text} to the end of the run"


def unverified_rows(result: BenchResult) -> list[tuple[str, str]]:
    """Table rows for the acknowledged records that are neither read back nor lost."""
    found, rows = result.verification, []
    if found is None:
        return []
    if found.removed_by_retention:
        rows.append(("Retention", f"removed {count_text(found.removed_by_retention, 'record')} before the check"))
    if found.removed_by_compaction:
        rows.append(("Compaction", f"removed {count_text(found.removed_by_compaction, 'record')} before the check"))
    if found.read_error:
        rows.append(("Not read", f"{count_text(found.unread, 'record')}: {found.read_error}"))
    return rows


def _add_figures(table: Table, result: BenchResult) -> None:
    options = result.options
    table.add_row("Measured", f"{result.duration_secs:.3f} s")
    table.add_row("Completed", count_text(result.total_messages, _noun(options)))
    table.add_row("Failed", f"{result.failed_messages:,}")
    table.add_row("Rate", f"{result.throughput_msg_per_sec:,.0f} {_noun(options)}s/s")
    if abs(result.requests_per_sec - result.throughput_msg_per_sec) > 1:
        # The consumer of librdkafka does not report its number of requests.
        table.add_row("Requests", f"{result.requests_per_sec:,.0f} req/s" if result.requests_per_sec else "not counted")
    if options.mode != "metadata":
        table.add_row("Bandwidth", f"{result.throughput_bytes_per_sec / MEBIBYTE:,.2f} MB/s")
    if not result.distribution:
        table.add_row("Latency", "not measured")
    # With acks=0 there is no response, so the time is taken when the request was sent.
    until = " until sent" if options.mode == "produce" and not options.acks else ""
    for name, value in result.latency_us.items() if result.distribution else ():
        table.add_row(f"Latency {'p99.9' if name == 'p999' else name}", duration_text(value) + until)
    if pause := pause_text(result):
        table.add_row("Longest pause", pause)
    for name, value in result.extra.items():
        table.add_row(name.replace("_", " ").capitalize(), str(value))


def load_text(options: BenchOptions) -> str:
    """The concurrency of the load, for example "64 connections × 1 in flight"."""
    consumers = f"{options.consumers:,} {'consumer' if options.consumers == 1 else 'consumers'}"
    if options.mode == "consume":
        return f"{consumers}, each reads all" if options.fan_out else consumers
    if options.mode == "metadata":
        return f"{count_text(options.concurrency, 'client')}, {options.metadata_step}"
    if options.client == "librdkafka":
        text = f"{options.concurrency * options.in_flight:,} records in flight"
    else:
        text = f"{count_text(options.concurrency, 'connection')} × {options.in_flight} in flight"
    if options.processes > 1:
        text += f", {options.processes} processes"
    if options.rate_limit:
        text += f", {options.rate_limit:g} records/s open loop"
    return text if options.mode == "produce" else f"{text}, {consumers}"


def workers_table(result: BenchResult) -> RenderableType:
    """The CPU use of each load generator process, as shares of the time."""
    table = Table("process", "CPU", "CPU of main thread", "waiting for a CPU", box=None, pad_edge=False)
    for number, found in enumerate(result.workers):
        shares = (found[name] for name in ("cpu_share", "loop_share", "starved_share"))
        table.add_row(str(number + 1), *(f"{share:.0%}" for share in shares))
    return table


def _add_verification(table: Table, result: BenchResult) -> None:
    found = result.verification
    if found is None:
        if result.options.mode in ("produce", "soak"):
            table.add_row("Read back", "no (--no-validate)")
        return
    if found.read_back != found.acknowledged:
        table.add_row("Read back", f"{found.read_back:,} of {found.acknowledged:,} acknowledged records")
    elif found.acknowledged:
        table.add_row("Read back", "every acknowledged record")
    for name, text in unverified_rows(result):
        table.add_row(name, Text(text))
    scope = " in the part that was read" if found.read_error else ""
    for name in FAULTS:
        value = getattr(found, name)
        table.add_row(
            name.replace("_", " ").capitalize(), Text(f"{value:,}{scope}", style="red bold" if value else "green")
        )
    if found.unacknowledged:
        stored = f"{found.unacknowledged_found:,} of them were stored nevertheless, which Kafka allows"
        table.add_row("Not acknowledged", f"{count_text(found.unacknowledged, 'record')}; {stored}")
