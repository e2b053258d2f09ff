"""Produce runs against a minimal broker that injects faults, and the output formats of the result."""

from __future__ import annotations

import csv
import itertools
import json
from collections.abc import Callable
from pathlib import Path

import pytest
from support.bench.wire_server import Store, WireServer, keep, options_of, produce
from support.exhaustive import mostly_exhaustive
from support.waiting import wait_until

from millstream.broker.tools.bench.load import Second
from millstream.broker.tools.bench.payload import IDENTITY
from millstream.broker.tools.bench.report import write_report
from millstream.broker.tools.bench.results import CSV_COLUMNS, SilentObserver, append_csv, result_of, write_json
from millstream.broker.tools.bench.run import run_benchmark
from millstream.broker.tools.bench.verify import MISSING_WAIT_S
from millstream.protocol import ApiKey, ErrorCode
from millstream.protocol.records import Record, build_batch

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def no_wait_for_missing_records(monkeypatch: pytest.MonkeyPatch) -> None:
    """Records that are missing from the test broker will never arrive."""
    assert MISSING_WAIT_S > 0
    monkeypatch.setattr("millstream.broker.tools.bench.verify.MISSING_WAIT_S", 0.0)


def at_batch(number: int, fault: Store) -> Store:
    """Store the batch with this number with `fault`, and all others normally."""
    seen = 0

    def store(batch: bytes, log: list[bytes]) -> None:
        nonlocal seen
        seen += 1
        (fault if seen == number else keep)(batch, log)

    return store


@pytest.mark.parametrize(
    "changes",
    mostly_exhaustive(
        [
            {},
            {"in_flight": 5},
            {"partitions_per_request": 2, "records_per_request": 3, "message_count": 60},
            {"processes": 2, "concurrency": 4},
            {"compression": "lz4", "records_per_request": 2},
            {"rate_limit": 400.0},
            {"acks": -1, "idempotent": True},
        ],
        by_default=2,
    ),
    ids=str,
)
def test_all_acknowledged_records_are_read_back(changes: dict[str, object]) -> None:
    with WireServer() as server:
        options = options_of(server, **changes)
        result = produce(server, options)

    assert result.verification is not None
    assert result.verification.is_clean
    assert result.verification.acknowledged == result.verification.read_back == options.message_count
    assert result.load.records == options.message_count
    assert result.load.latencies.count == result.load.requests


def test_lost_record_is_counted() -> None:
    with WireServer(store=at_batch(7, lambda batch, log: None)) as server:
        found = produce(server, options_of(server)).verification

    assert found is not None and not found.is_clean
    assert (found.acknowledged, found.lost, found.duplicated, found.out_of_order) == (40, 1, 0, 0)
    assert "was acknowledged, but is lost" in found.examples[0]


def test_duplicated_record_is_counted() -> None:
    with WireServer(store=at_batch(7, lambda batch, log: log.extend((batch, batch)))) as server:
        found = produce(server, options_of(server)).verification

    assert found is not None and not found.is_clean
    assert (found.lost, found.duplicated, found.out_of_order) == (0, 1, 0)


def test_record_out_of_order_is_counted() -> None:
    with WireServer(store=at_batch(7, lambda batch, log: log.insert(len(log) - 1, batch))) as server:
        # With one connection, because the order of batches from different ones does not matter.
        found = produce(server, options_of(server, concurrency=1)).verification

    assert found is not None and not found.is_clean
    assert (found.lost, found.duplicated, found.out_of_order) == (0, 0, 1)


def test_corrupted_record_is_counted() -> None:
    with WireServer(store=at_batch(7, lambda batch, log: log.append(batch[:-3] + b"\xff" + batch[-2:]))) as server:
        found = produce(server, options_of(server)).verification

    assert found is not None and not found.is_clean
    assert (found.corrupted, found.lost) == (1, 1)


def test_lost_compressed_batch_is_counted() -> None:
    with WireServer(store=at_batch(3, lambda batch, log: None)) as server:
        found = produce(server, options_of(server, compression="zstd", records_per_request=4)).verification

    assert found is not None
    assert (found.acknowledged, found.lost) == (40, 4)


def test_rejected_record_is_a_failure_and_not_lost() -> None:
    with WireServer(error=lambda number: ErrorCode.NOT_LEADER_OR_FOLLOWER if number == 5 else ErrorCode.NONE) as server:
        result = produce(server, options_of(server))

    assert result.verification is not None and result.verification.is_clean
    assert result.verification.acknowledged == 39
    assert result.load.failed == 1
    assert result.load.errors == {"6": 1}


@pytest.mark.parametrize("in_flight", mostly_exhaustive([3, 1]))
@pytest.mark.parametrize(
    "distort, error",
    [
        (lambda data: data[:4] + b"\0\0\1\0" + data[8:], "wrong correlation id"),
        (lambda data: b"\0\0\0\4" + data[4:8], "response of unexpected length"),
        # Regression: if the next response arrived together with the short one, the error was a wrong correlation id.
        (lambda data: b"\0\0\0\4" + data[4:8] + data, "response of unexpected length"),
    ],
)
def test_connection_is_closed_without_lost_records_when_a_response_is_invalid(
    distort: Callable[[bytes], bytes], error: str, in_flight: int
) -> None:
    response_numbers = itertools.count(1)

    with WireServer() as server:
        server.distort = lambda api, data: (
            distort(data) if api is ApiKey.PRODUCE and next(response_numbers) == 5 else data
        )
        result = produce(server, options_of(server, in_flight=in_flight))

    assert result.verification is not None and result.verification.is_clean
    assert result.load.errors == {f"connection lost: {error}": 1}
    assert 1 <= result.load.failed <= in_flight


def test_missing_record_is_not_lost_when_acks_is_0() -> None:
    """There is a record of another client instead. So the run does not wait for the missing one."""
    foreign = build_batch([Record(offset=0, timestamp=1, key=None, value=IDENTITY.pack(8, 0, 0))])
    with WireServer(store=at_batch(7, lambda batch, log: log.append(foreign))) as server:
        found = produce(server, options_of(server, acks=0)).verification

    assert found is not None and found.is_clean
    assert (found.acknowledged, found.unacknowledged_found) == (0, 39)


def test_run_ends_when_no_record_arrives_and_acks_is_0(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("millstream.broker.tools.bench.run.ACKS_0_WAIT_S", 0.1)
    with WireServer(store=lambda batch, log: None) as server:
        found = produce(server, options_of(server, acks=0)).verification

    assert found is not None and found.is_clean
    assert (found.acknowledged, found.unacknowledged_found) == (0, 0)


@pytest.mark.parametrize("is_late", [True, False])
def test_run_says_why_it_waits_when_records_with_acks_0_are_not_stored_yet(is_late: bool) -> None:
    held: list[tuple[bytes, list[bytes]]] = []
    steps: list[str] = []

    class Releasing(SilentObserver):
        def on_second(self, second: Second) -> None:
            wait_until(lambda: server.produce_count == 40 and (len(held) == 40 or not is_late))

        def on_step(self, text: str) -> None:
            steps.append(text)
            while held:
                keep(*held.pop(0))

    with WireServer(store=(lambda *stored: held.append(stored)) if is_late else keep) as server:
        result = run_benchmark(options_of(server, acks=0), Releasing())

    assert result.verification is not None and result.verification.unacknowledged_found == 40
    assert any("40 records are sent but not stored yet" in step for step in steps) == is_late
    assert any("40 were not stored yet" in warning for warning in result.warnings) == is_late


def test_records_of_an_earlier_run_are_ignored() -> None:
    with WireServer() as server:
        produce(server, options_of(server))
        found = produce(server, options_of(server)).verification

    assert found is not None and found.is_clean
    assert (found.read_back, found.foreign) == (40, 0)


def test_report_lists_errors_and_lost_records(tmp_path: Path) -> None:
    with WireServer(store=at_batch(7, lambda batch, log: None)) as server:
        refused = itertools.count(1)
        server.error = lambda number: ErrorCode.INVALID_RECORD if next(refused) == 20 else ErrorCode.NONE
        options = options_of(server)
        produced = produce(server, options)

    page = write_report(str(tmp_path), [("this run", result_of(options, produced.load, produced.verification))])

    text = Path(page).read_text()
    assert "was acknowledged, but is lost" in text and "INVALID_RECORD: 1" in text


def test_csv_has_all_columns_and_one_row_per_run(tmp_path: Path) -> None:
    with WireServer() as server:
        options = options_of(server)
        produced = produce(server, options)
    result = result_of(options, produced.load, produced.verification)
    path = tmp_path / "runs.csv"

    append_csv(str(path), result)
    append_csv(str(path), result)

    with path.open() as file:
        rows = list(csv.DictReader(file))
    assert tuple(rows[0]) == CSV_COLUMNS
    assert len(rows) == 2
    assert (rows[0]["total_messages"], rows[0]["lost"], rows[0]["mode"]) == ("40", "0", "produce")
    assert all(value != "" for value in rows[0].values())


def test_json_has_options_seconds_and_verification(tmp_path: Path) -> None:
    with WireServer() as server:
        options = options_of(server)
        produced = produce(server, options)
    path = tmp_path / "run.json"

    write_json(str(path), result_of(options, produced.load, produced.verification))

    written = json.loads(path.read_text())
    assert written["options"]["concurrency"] == 2
    assert written["verification"]["read_back"] == 40
    assert written["seconds"] and written["latency_us"]["p99"] > 0
