"""Implementation of `millstream bench`: parses the options, runs the benchmark and writes the results.

Exit codes:
0  success, and all acknowledged records were read back
1  the benchmark failed
2  records were lost, duplicated, out of order or corrupted, or no record was measured
"""

from __future__ import annotations

import dataclasses
import os
import signal
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from types import FrameType
from typing import Any

from rich.console import Console

from millstream.broker.bench.cluster import BenchError
from millstream.broker.bench.console import Progress, result_table, workers_table
from millstream.broker.bench.options import LIBRDKAFKA_ONLY, BenchOptions, parse_acks, parse_duration
from millstream.broker.bench.prometheus import PrometheusGauges
from millstream.broker.bench.report import write_report
from millstream.broker.bench.results import BenchResult, append_csv, write_json
from millstream.broker.bench.run import run_benchmark
from millstream.broker.client.errors import ClientError
from millstream.protocol import KafkaError, ProtocolError

SUCCESS, FAILURE, FAULTS_FOUND = 0, 1, 2


@dataclass(frozen=True, slots=True)
class Outputs:
    """Options about the output, in addition to the result table."""

    csv_output: str | None = None
    json_output: str | None = None
    report: str | None = None
    report_interval_secs: int = 5
    prometheus_port: int | None = None
    verbose: bool = False
    quiet: bool = False


_OUTPUTS = tuple(field.name for field in dataclasses.fields(Outputs))


def execute(arguments: Mapping[str, Any]) -> int:
    """Run a benchmark. `arguments` are the parameters of `cli.bench`. Returns the exit code."""
    fields = dict(arguments)
    try:
        outputs = Outputs(**{name: fields.pop(name) for name in _OUTPUTS})
        options = read_options(fields)
        _require_writable(outputs)
        result = _run(options, outputs)
        _write(result, outputs)
    except (ClientError, KafkaError, ProtocolError) as error:
        return _print_error(str(error))
    except OSError as error:
        return _print_error(f"cannot write {error.filename or 'the results'}: {error.strerror or error}")
    return SUCCESS if result.is_clean else FAULTS_FOUND


def read_options(arguments: Mapping[str, Any]) -> BenchOptions:
    # None means "not given": BenchOptions then uses its default, and does not reject the option for the raw client.
    fields = {name: value for name, value in arguments.items() if value is not None or name not in LIBRDKAFKA_ONLY}
    fields["duration_s"] = parse_duration(fields.pop("duration"))
    fields["warmup_s"] = parse_duration(fields.pop("warmup_duration"))
    fields["acks"] = parse_acks(fields["acks"])
    fields["topic_configs"] = _settings(fields.pop("topic_config") or [])
    fields["headers"] = tuple(fields.pop("header", None) or ())
    fields["verify"] = fields.pop("validate")
    return BenchOptions(**fields)


def _settings(items: list[str]) -> dict[str, str]:
    found = {}
    for item in items:
        key, separator, value = item.partition("=")
        if not separator:
            raise BenchError(f"--topic-config {item}: the value must have the form KEY=VALUE")
        found[key] = value
    return found


def _run(options: BenchOptions, outputs: Outputs) -> BenchResult:
    console = Console(highlight=False)
    interrupt = Interrupt()
    warmup_s = 0.0 if options.message_count else options.warmup_s
    with (
        interrupt,
        Progress(
            console,
            total_s=options.duration_s,
            warmup_s=warmup_s,
            interval_s=1 if outputs.verbose else outputs.report_interval_secs,
            quiet=outputs.quiet,
            verbose=outputs.verbose,
        ) as progress,
    ):
        if outputs.prometheus_port is None:
            result = run_benchmark(options, progress, should_stop=interrupt.is_set)
        else:
            with PrometheusGauges(outputs.prometheus_port, progress) as gauges:
                result = run_benchmark(options, gauges, should_stop=interrupt.is_set)
    console.print(result_table(result))
    if outputs.verbose:
        console.print(workers_table(result))
    return result


class Interrupt:
    """Handles Ctrl-C. The first one stops the run early and still shows its results; the second one aborts."""

    def __init__(self) -> None:
        self._is_set = False

    def is_set(self) -> bool:
        return self._is_set

    def __enter__(self) -> None:
        self._previous_handler = signal.signal(signal.SIGINT, self._on_signal)

    def __exit__(self, *exception: object) -> None:
        signal.signal(signal.SIGINT, self._previous_handler)

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        self._is_set = True
        signal.signal(signal.SIGINT, self._previous_handler)
        sys.stderr.write("millstream: stopping; the results follow. Press Ctrl-C again to abort.\n")


def _require_writable(outputs: Outputs) -> None:
    """Checks the paths before the run, which may take hours."""
    for path in filter(None, (outputs.csv_output, outputs.json_output)):
        with open(path, "a"):
            pass
    if outputs.report:
        os.makedirs(outputs.report, exist_ok=True)


def _write(result: BenchResult, outputs: Outputs) -> None:
    if outputs.csv_output:
        append_csv(outputs.csv_output, result)
    if outputs.json_output:
        write_json(outputs.json_output, result)
    if outputs.report:
        Console(highlight=False).print(write_report(outputs.report, [("this run", result)]))


def _print_error(message: str) -> int:
    sys.stderr.write(f"millstream: {message}\n")
    return FAILURE
