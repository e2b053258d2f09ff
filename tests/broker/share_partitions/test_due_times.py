"""When a job is due, from its headers."""

from __future__ import annotations

import pytest

from millstream.broker.share_partitions.due_times import UNREADABLE, Delayed, due_time_ms, find_delayed
from millstream.protocol.records import Compression, Header, Record, build_batch, read_batch_header

WRITTEN_MS = 1_700_000_000_000
SPRINGS = "retry_topic-backoff-timestamp"


@pytest.mark.parametrize(
    ("headers", "after_ms"),
    [
        ([], 50),
        ([("deliver-at", b"1700000003000")], 3000),
        ([("deliver-after", b"3000")], 3000),
        ([(SPRINGS, (WRITTEN_MS + 3000).to_bytes(6, "big"))], 3000),
        ([(SPRINGS, (WRITTEN_MS + 1).to_bytes(6, "big")), (SPRINGS, (WRITTEN_MS + 2).to_bytes(6, "big"))], 2),
        ([("deliver-after", b"7"), ("deliver-at", b"soon")], 7),
        ([("deliver-at", b"")], 50),
        ([("deliver-at", None)], 50),
        ([("deliver-at", b"1700000003000000")], 3000),
        ([("deliver-after", b"9" * 5000)], 50),
        ([(SPRINGS, b"\x7f" * 9)], 50),
    ],
    ids=["none", "at", "after", "spring", "last one", "unreadable", "empty", "null", "microseconds", "long", "9 bytes"],
)
def test_due_time_follows_from_the_last_header_that_can_be_read(headers: list[Header], after_ms: int) -> None:
    record = Record(0, WRITTEN_MS, None, b"job", headers)

    assert due_time_ms(record, delay_ms=50) == WRITTEN_MS + after_ms


@pytest.mark.parametrize(
    ("name", "text", "after_ms"),
    [
        ("deliver-after", "60000.0", 60_000),
        ("deliver-after", "0.2", 1),
        ("deliver-after", "6e4", 60_000),
        ("deliver-after", " 60s\n", 60_000),
        ("deliver-after", "1.5 h", 5_400_000),
        ("deliver-after", "250ms", 250),
        ("deliver-after", "-5", -5),
        ("deliver-at", "1700000003", 3000),
        ("deliver-at", "1700000003.25", 3250),
        ("deliver-at", "1700000003000.5", 3001),
        ("deliver-at", "1.700000003E12", 3000),
        ("deliver-at", "1700000003000000000", 3000),
        ("deliver-at", "2023-11-14T22:13:23Z", 3000),
        ("deliver-at", "2023-11-14 23:13:23.500000+01:00", 3500),
    ],
)
def test_times_are_read_as_programs_write_them(name: str, text: str, after_ms: int) -> None:
    record = Record(0, WRITTEN_MS, None, b"job", [(name, text.encode())])

    assert due_time_ms(record, delay_ms=0) == WRITTEN_MS + after_ms


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("deliver-at", b"2023-11-14T22:13:23"),
        ("deliver-at", b"2023-11-14"),
        ("deliver-at", b"60s"),
        ("deliver-at", b"1e99"),
        ("deliver-after", b"1M"),
        ("deliver-after", b"1,5"),
        ("deliver-after", b"nan"),
        ("deliver-after", b""),
        ("deliver-after", (60_000).to_bytes(8, "big")),
    ],
)
def test_ambiguous_time_is_not_guessed(name: str, value: bytes) -> None:
    batch = build_batch([Record(0, WRITTEN_MS, None, b"job", [(name, value)])])

    found = find_delayed(batch, 0, read_batch_header(batch), delay_ms=0, now_ms=WRITTEN_MS)

    assert found == [Delayed(UNREADABLE, 0, 0)]


@pytest.mark.parametrize("compression", [Compression.NONE, Compression.LZ4])
def test_neighbours_that_are_due_together_are_found_as_one_range(compression: Compression) -> None:
    delays = [None, b"10", b"10", b"20", b"0", b"20"]
    records = [
        Record(place, WRITTEN_MS, None, b"job", [("deliver-after", delay)] if delay else [])
        for place, delay in enumerate(delays)
    ]
    batch = build_batch(records, compression=compression)

    found = find_delayed(batch, 0, read_batch_header(batch), delay_ms=0, now_ms=WRITTEN_MS)

    assert found == [Delayed(WRITTEN_MS + 10, 1, 2), Delayed(WRITTEN_MS + 20, 3, 3), Delayed(WRITTEN_MS + 20, 5, 5)]


def test_record_without_a_delay_is_due_at_once_when_the_clock_of_its_producer_is_fast() -> None:
    batch = build_batch(
        [Record(0, WRITTEN_MS, None, b"a"), Record(1, WRITTEN_MS, None, b"b", [("deliver-after", b"1")])]
    )
    early = {"now_ms": WRITTEN_MS - 60_000}

    assert find_delayed(batch, 0, read_batch_header(batch), delay_ms=0, **early) == [Delayed(WRITTEN_MS + 1, 1, 1)]
    assert find_delayed(batch, 0, read_batch_header(batch), delay_ms=5, **early) == [
        Delayed(WRITTEN_MS + 5, 0, 0),
        Delayed(WRITTEN_MS + 1, 1, 1),
    ]


def test_batch_that_cannot_be_read_has_no_delays() -> None:
    batch = bytearray(build_batch([Record(0, WRITTEN_MS, None, b"job", [("deliver-after", b"10")])]))
    batch[61] = 127

    assert find_delayed(batch, 0, read_batch_header(batch), delay_ms=0, now_ms=WRITTEN_MS) == []
