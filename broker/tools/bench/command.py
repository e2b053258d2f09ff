"""Implementation of `millstream bench`: parses the options, runs the benchmark and writes the results.

Exit codes:
0    success, and all acknowledged records were read back, or removed by retention or compaction
1    the benchmark failed, or records could not be read back
2    the command line is wrong; or records were lost, duplicated, out of order or corrupted, or no record was measured
130  the run was interrupted, and found no such fault in its records
"""

from __future__ import annotations

import dataclasses
import json
import os
import signal
import sys
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from types import FrameType
from typing import Any

from rich.console import Console

from millstream.broker.client.client import Client, parse_addresses
from millstream.broker.client.errors import ClientError
from millstream.broker.text.amounts import plain_duration
from millstream.broker.text.printing import plain_text
from millstream.broker.tools.bench.cluster import BenchError
from millstream.broker.tools.bench.console import Progress, result_table, workers_table
from millstream.broker.tools.bench.options import LIBRDKAFKA_ONLY, BenchOptions, parse_acks, parse_duration
from millstream.broker.tools.bench.prometheus import PrometheusGauges
from millstream.broker.tools.bench.report import write_report
from millstream.broker.tools.bench.results import BenchResult, Observer, append_csv, write_json
from millstream.broker.tools.bench.run import client_for, fill_topic, run_benchmark
from millstream.broker.tools.bench.target import describe_target
from millstream.broker.tools.bench.topic import CLUSTER_DEFAULT, ChosenTopic, TopicWishes, topic_for_run
from millstream.broker.tools.terminal import literal_console
from millstream.protocol import KafkaError, ProtocolError

SUCCESS, FAILURE, USAGE_ERROR, FAULTS_FOUND, INTERRUPTED = 0, 1, 2, 2, 130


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
    as_json: bool = False


_OUTPUTS = tuple(field.name for field in dataclasses.fields(Outputs))


def execute(arguments: Mapping[str, Any]) -> int:
    """Run a benchmark. `arguments` are the parameters of `cli.bench`. Returns the exit code."""
    fields = dict(arguments)
    exit_code = USAGE_ERROR
    try:
        outputs = Outputs(**{name: fields.pop(name) for name in _OUTPUTS})
        options = read_options(fields)
        parse_addresses(options.bootstrap_servers)
        _require_writable(outputs)
        exit_code = FAILURE
        wishes = TopicWishes(fields["topic"], fields["partitions"], fields["replication_factor"])
        result, is_interrupted = _run(options, wishes, outputs)
    except (ClientError, KafkaError, ProtocolError) as error:
        return _print_error(str(error), exit_code)
    except OSError as error:
        return _print_error(f"cannot write {error.filename or 'the results'}: {error.strerror or error}", exit_code)
    found = result.verification
    if found is not None and found.faults:
        return FAULTS_FOUND
    if is_interrupted:
        return INTERRUPTED
    if found is not None and found.read_error:
        message = f"cannot read back the records, so it is unknown whether any were lost: {found.read_error}"
        return _print_error(message, FAILURE)
    return SUCCESS if result.is_clean else FAULTS_FOUND


def read_options(arguments: Mapping[str, Any]) -> BenchOptions:
    # None means "not given": BenchOptions then uses its default, and does not reject the option for the raw client.
    fields = {name: value for name, value in arguments.items() if value is not None or name not in LIBRDKAFKA_ONLY}
    # Placeholders for topic options that were not given. topic.py chooses the real size from the cluster.
    defaults = {
        "topic": BenchOptions.topic,
        "partitions": max(fields["partitions_per_request"], 1),
        "replication_factor": CLUSTER_DEFAULT,
    }
    fields |= {name: value for name, value in defaults.items() if fields[name] is None}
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
        found[key] = plain_duration(key, value)
    return found


def _run(options: BenchOptions, wishes: TopicWishes, outputs: Outputs) -> tuple[BenchResult, bool]:
    """Measure, and write the result. Also returns whether Ctrl-C was pressed.

    The topic is removed last, because that may fail or take long."""
    console = literal_console(stderr=outputs.as_json)
    progress = Progress(
        console,
        total_s=options.duration_s,
        warmup_s=0.0 if options.message_count else options.warmup_s,
        interval_s=1 if outputs.verbose else outputs.report_interval_secs,
        quiet=outputs.quiet,
        verbose=outputs.verbose,
    )
    interrupt = Interrupt(has_results=lambda: progress.has_measured)
    with interrupt, ExitStack() as stack:
        observer: Observer = progress
        if outputs.prometheus_port is not None:
            observer = stack.enter_context(PrometheusGauges(outputs.prometheus_port, progress))
        client = stack.enter_context(closing(client_for(options)))
        topic = stack.enter_context(topic_for_run(client, options, wishes, _say))
        with progress:
            result = _measure(client, topic, progress, observer, interrupt.is_set)
        _name_given_options(result, options, wishes)
        _print(result, outputs, console)
        _write(result, outputs)
    return result, interrupt.is_set()


def _measure(
    client: Client, topic: ChosenTopic, progress: Progress, observer: Observer, should_stop: Callable[[], bool]
) -> BenchResult:
    chosen = topic.options
    target = describe_target(client, chosen.topic, is_new=topic.is_new, is_temporary=topic.is_temporary)
    if topic.is_new and chosen.mode == "consume":
        progress.on_fill()
        chosen = fill_topic(client, chosen, should_stop=should_stop)
    result = run_benchmark(chosen, observer, should_stop=should_stop)
    result.target, result.options = target, chosen
    return result


def _name_given_options(result: BenchResult, options: BenchOptions, wishes: TopicWishes) -> None:
    """Put back the options that `topic_for_run` has carried out in place of the run."""
    assert result.target is not None
    result.options = dataclasses.replace(
        result.options,
        create_topic=options.create_topic,
        delete_topic_after=options.delete_topic_after,
        replication_factor=result.target.replicas if wishes.replicas is None else wishes.replicas,
    )


def _print(result: BenchResult, outputs: Outputs, console: Console) -> None:
    """With --json, stdout gets nothing else."""
    if outputs.as_json:
        sys.stdout.write(json.dumps(result.as_json(), indent=2 if sys.stdout.isatty() else None) + "\n")
    else:
        console.print(result_table(result))
        if outputs.verbose:
            console.print(workers_table(result))


class Interrupt:
    """Handles Ctrl-C. The first one stops the run early and still shows its results; the second one aborts.

    SIGTERM, SIGHUP, and a Ctrl-C before there are results, abort too. They raise KeyboardInterrupt, so that the run
    still removes its topic."""

    def __init__(self, has_results: Callable[[], bool] = lambda: True) -> None:
        self._has_results = has_results
        self._is_set = False

    def is_set(self) -> bool:
        return self._is_set

    def __enter__(self) -> None:
        self._previous_handler = signal.signal(signal.SIGINT, self._on_signal)
        # Handle only signals that have their default action, so that SIGHUP stays ignored under nohup.
        self._ending = [each for each in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(each) is signal.SIG_DFL]
        for number in self._ending:
            signal.signal(number, self._abort)

    def __exit__(self, *exception: object) -> None:
        for number in self._ending:
            signal.signal(number, signal.SIG_DFL)
        signal.signal(signal.SIGINT, self._previous_handler)

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        self._is_set = True
        signal.signal(signal.SIGINT, self._previous_handler)
        if not self._has_results():
            self._abort(number, frame)
        _say("stopping; the results follow. Press Ctrl-C again to abort.")

    def _abort(self, number: int, frame: FrameType | None) -> None:
        # `timeout` and a closing terminal send their signal twice. The second must not stop the removal of the topic.
        for each in self._ending:
            signal.signal(each, lambda *_: None)
        self._is_set = True
        raise KeyboardInterrupt


def _require_writable(outputs: Outputs) -> None:
    """Check that the output files can be written, before a run that may take hours."""
    for path in filter(None, (outputs.csv_output, outputs.json_output)):
        is_new = not os.path.lexists(path)
        with open(path, "a"):
            pass
        if is_new and path == outputs.json_output:
            os.remove(path)  # a run that fails must not leave an empty file, which is no JSON
    if outputs.report:
        os.makedirs(outputs.report, exist_ok=True)


def _write(result: BenchResult, outputs: Outputs) -> None:
    if outputs.csv_output:
        append_csv(outputs.csv_output, result)
    if outputs.json_output:
        write_json(outputs.json_output, result)
    if outputs.report:
        path = write_report(outputs.report, [("this run", result)])
        (sys.stderr if outputs.as_json else sys.stdout).write(f"{plain_text(path)}\n")


def _print_error(message: str, exit_code: int) -> int:
    _say(message)
    return exit_code


def _say(message: str) -> None:
    with suppress(OSError):  # the terminal may be closed
        sys.stderr.write(f"millstream: {plain_text(message)}\n")
