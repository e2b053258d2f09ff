"""Which batches of a log a share group gets."""

from __future__ import annotations

import pytest

from millstream.broker.log import AbortedTransaction
from millstream.broker.share_partitions.log_reader import divided, scan, start_time_ms
from millstream.broker.share_partitions.record_locks import Acquired
from millstream.broker.share_partitions.record_ranges import Span
from millstream.protocol.records import ControlType, Record, build_batch, end_transaction_marker, stamp


def batch(offset: int, count: int, *, producer_id: int = -1) -> bytes:
    records = [Record(offset + number, 0, None, b"x") for number in range(count)]
    if producer_id < 0:
        return build_batch(records, base_offset=offset)
    return build_batch(
        records, base_offset=offset, producer_id=producer_id, producer_epoch=0, base_sequence=0, transactional=True
    )


def marker(offset: int, producer_id: int, control_type: ControlType) -> bytes:
    encoded = end_transaction_marker(
        control_type, producer_id=producer_id, producer_epoch=0, coordinator_epoch=0, timestamp_ms=0
    )
    return stamp(encoded, offset, 0)


def test_gaps_markers_and_aborted_records_are_hidden() -> None:
    log = b"".join(
        [
            batch(2, 3),
            batch(5, 2, producer_id=7),
            batch(7, 1, producer_id=8),
            marker(8, 7, ControlType.ABORT),
            batch(9, 1, producer_id=7),
            batch(12, 1),
        ]
    )

    found = scan(log, 0, [AbortedTransaction(7, 5, 8, 5)], records_max=100)

    assert found.hidden == [Span(0, 1), Span(5, 6), Span(8, 8), Span(10, 11)]
    assert found.batches[0] == Span(2, 4)
    assert bytes(found.bytes_of([Acquired(3, 3, 1), Acquired(7, 7, 1)])) == b"".join(
        [batch(2, 3), batch(5, 2, producer_id=7), batch(7, 1, producer_id=8)]
    )


def test_scan_stops_when_there_are_enough_records() -> None:
    log = b"".join(batch(offset, 10) for offset in range(0, 100, 10))

    assert scan(log, 5, [], records_max=12).batches == [Span(0, 9), Span(10, 19)]


def test_long_ranges_are_divided_at_the_borders_of_batches() -> None:
    batches = [Span(first, first + 9) for first in range(0, 100, 10)]

    parts = divided([Acquired(5, 49, 1), Acquired(50, 52, 2)], batches, 12)

    assert parts == [Acquired(5, 19, 1), Acquired(20, 39, 1), Acquired(40, 49, 1), Acquired(50, 52, 2)]


@pytest.mark.parametrize(
    ("reset", "expected_ms"),
    [
        ("by_duration:PT1H", 3_600_000),
        ("by_duration:P1DT2M", 86_520_000),
        ("by_duration:PT1.5S", 1_500),
        ("by_duration:P99999999999D", 10**9),
    ],
)
def test_duration_of_the_offset_reset(reset: str, expected_ms: int) -> None:
    assert start_time_ms(reset, 10**9) == 10**9 - expected_ms
