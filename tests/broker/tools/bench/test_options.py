"""Options of `millstream bench`: parsing and validation."""

from __future__ import annotations

import dataclasses
import inspect

import pytest
import typer

from millstream.broker.tools.bench.cli import bench
from millstream.broker.tools.bench.cluster import BenchError
from millstream.broker.tools.bench.command import Outputs, read_options
from millstream.broker.tools.bench.options import BenchOptions, parse_acks, parse_duration

CHRONIK_BENCH = """
    bootstrap-servers topic concurrency message-size duration warmup-duration mode compression partitions
    replication-factor acks linger-ms batch-size request-timeout-ms message-timeout-ms report-interval-secs
    csv-output json-output consumer-group message-count rate-limit key-pattern payload-pattern create-topic
    delete-topic-after validate disable-auto-commit prometheus-port verbose
"""


@pytest.mark.parametrize(
    "text, seconds", [("60s", 60), ("500ms", 0.5), ("5m", 300), ("2h", 7200), ("3", 3), ("1.5s", 1.5)]
)
def test_duration_is_parsed(text: str, seconds: float) -> None:
    assert parse_duration(text) == seconds


@pytest.mark.parametrize("text", ["", "fast", "10 parsecs", "-1s"])
def test_invalid_duration_is_rejected(text: str) -> None:
    with pytest.raises(BenchError):
        parse_duration(text)


def test_acks_are_parsed() -> None:
    assert [parse_acks(text) for text in ("0", "1", "-1", "all")] == [0, 1, -1, -1]
    with pytest.raises(BenchError):
        parse_acks("2")


def test_all_option_names_of_chronik_bench_are_supported() -> None:
    names = {name.replace("_", "-") for name in inspect.signature(bench).parameters}

    assert not set(CHRONIK_BENCH.split()) - names


def test_address_can_be_given_as_for_other_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    program = typer.Typer()
    program.command()(bench)
    command = typer.main.get_command(program)
    assert command.make_context("bench", ["--bootstrap-server", "one:9092"]).params["bootstrap_servers"] == "one:9092"

    monkeypatch.setenv("MILLSTREAM_BOOTSTRAP_SERVERS", "two:9092")
    assert command.make_context("bench", []).params["bootstrap_servers"] == "two:9092"


def test_command_line_arguments_are_converted() -> None:
    arguments = {name: parameter.default for name, parameter in inspect.signature(bench).parameters.items()}
    for field in dataclasses.fields(Outputs):
        del arguments[field.name]
    arguments.update(
        duration="2m", warmup_duration="0s", acks="all", topic_config=["retention.ms=1000", "segment.ms=7d"]
    )

    options = read_options(arguments)

    assert (options.duration_s, options.warmup_s, options.acks) == (120.0, 0.0, -1)
    assert options.topic_configs == {"retention.ms": "1000", "segment.ms": "604800000"}


@pytest.mark.parametrize(
    "fields",
    [
        {"mode": "guess"},
        {"message_size": 15},
        {"concurrency": 0},
        {"partitions": 2, "partitions_per_request": 3},
        {"compression": "zip"},
        {"duration_s": 0.0},
        {"linger_ms": 5},
        {"batch_size": 65536},
        {"message_timeout_ms": 1000},
        {"consumer_group": "others"},
        {"client": "librdkafka", "records_per_request": 10},
        {"client": "librdkafka", "mode": "consume", "fan_out": True},
        {"client": "librdkafka", "mode": "metadata"},
        {"mode": "consume", "rate_limit": 100.0},
        {"mode": "metadata", "processes": 2},
        {"metadata_step": "create"},
        {"consumers": 2},
        {"mode": "round-trip", "idempotent": True},
        {"mode": "soak", "compression": "zstd"},
        {"mode": "metadata", "create_topic": True},
        {"mode": "consume", "idempotent": True},
        {"mode": "consume", "concurrency": 32},
        {"mode": "consume", "acks": -1},
        {"mode": "metadata", "compression": "lz4"},
        {"rate_limit": -1.0},
        {"rate_limit": float("nan")},
        {"rate_limit": float("inf")},
        {"message_size": 200 << 20},
        {"records_per_request": 1 << 20},
        {"message_count": -1},
        {"partitions": 0},
        {"request_timeout_ms": 0},
        {"client": "librdkafka", "idempotent": True, "acks": 1},
    ],
)
def test_invalid_option_values_are_rejected(fields: dict[str, object]) -> None:
    with pytest.raises(BenchError):
        BenchOptions(**fields)  # type: ignore[arg-type]


def test_option_of_the_other_client_is_rejected_with_an_alternative() -> None:
    with pytest.raises(BenchError, match=r"--linger-ms needs --client librdkafka: .*--records-per-request"):
        BenchOptions(linger_ms=5)
    assert BenchOptions(client="librdkafka", linger_ms=5).linger_ms == 5


def test_option_of_the_other_client_is_accepted_with_its_default_value() -> None:
    assert BenchOptions(linger_ms=0, batch_size=16384).client == "raw"


def test_producer_ids_are_used_with_compression() -> None:
    assert BenchOptions(compression="lz4").uses_producer_ids
    assert not BenchOptions().uses_producer_ids


def test_topic_of_an_application_is_not_taken_from_the_environment(monkeypatch):
    monkeypatch.setenv("KAFKA_TOPIC", "orders")
    app = typer.Typer()
    app.command()(bench)

    assert typer.main.get_command(app).make_context("bench", []).params["topic"] is None
