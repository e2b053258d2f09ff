"""Tests of the validation of produced records."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import (
    BatchCursor,
    BatchHeader,
    Compression,
    KeyTable,
    Record,
    build_batch,
    check_records,
    null_key_indexes,
    read_batch_header,
    read_outlines,
    read_records,
)
from millstream.protocol.records.batch import assemble
from millstream.protocol.records.varint import INT64_MAX, INT64_MIN

BYTES_MAX = 1 << 26

header_pairs = st.lists(
    st.tuples(st.text(max_size=70), st.none() | st.binary(max_size=140)),
    max_size=3,
)
sizes = st.sampled_from([0, 1, 62, 63, 64, 65, 127, 128, 129, 8180, 8191, 8192, 8200])
content = st.none() | st.binary(max_size=80) | sizes.map(lambda size: b"c" * size)
timestamps = st.integers(0, 2**42) | st.sampled_from([-1, 0, 2**62])


@st.composite
def produced(draw: st.DrawFn) -> list[Record]:
    """Records of a producer, with groups of equal ones."""
    rows: list[Record] = []
    base = draw(st.integers(0, 2**41))
    for _ in range(draw(st.integers(1, 6))):
        key, value = draw(content), draw(content)
        headers = draw(header_pairs)
        step = draw(st.sampled_from([0, 1, 63, 64, -1, 9000]))
        for repeat in range(draw(st.sampled_from([1, 1, 2, 17, 40, 90]))):
            rows.append(Record(len(rows), base + step * repeat, key, value, headers))
    return rows


def refused() -> pytest.RaisesExc[KafkaError]:
    return pytest.RaisesExc(KafkaError, check=lambda error: error.code is ErrorCode.INVALID_RECORD)


def check(batch: bytes, header: BatchHeader | None = None) -> tuple[int, int, int, int, int]:
    return check_records(batch, 0, header or read_batch_header(batch), decompressed_bytes_max=BYTES_MAX)


def with_block(block: bytes, count: int = 1) -> bytes:
    """A batch with a valid header and the records `block`."""
    header = read_batch_header(build_batch([Record(0, 1000, None, None)]))
    return assemble(header._replace(record_count=count, last_offset_delta=count - 1), block)


def summary_by_decoding(block: bytes, count: int) -> tuple[int, int, int, int, int] | None:
    """What `check` must return, according to the decoder, or None if that refuses the records."""
    batch = with_block(block, count)
    try:
        rows = read_records(batch, 0, read_batch_header(batch), decompressed_bytes_max=BYTES_MAX)
    except KafkaError:
        return None
    stamps = [row.timestamp for row in rows]
    return count, min(stamps), max(stamps), sum(row.key is None for row in rows), len(block)


def assert_validation_agrees_with_decoding(block: bytes, count: int) -> None:
    expected = summary_by_decoding(block, count)
    if expected is None:
        with refused():
            check(with_block(block, count))
    else:
        assert check(with_block(block, count)) == expected


@given(rows=produced(), compression=st.sampled_from(Compression))
def test_valid_batch_is_accepted_and_summarized(rows: list[Record], compression: Compression) -> None:
    batch = build_batch(rows, compression=compression)
    stamps = [row.timestamp for row in rows]

    count, low, high, null_keys, _ = check(batch)

    assert (count, low, high) == (len(rows), min(stamps), max(stamps))
    assert null_keys == sum(row.key is None for row in rows)
    header = read_batch_header(batch)
    assert null_key_indexes(batch, 0, header, decompressed_bytes_max=BYTES_MAX) == [
        index for index, row in enumerate(rows) if row.key is None
    ]
    assert read_records(batch, 0, header, decompressed_bytes_max=BYTES_MAX) == rows


@given(
    rows=produced(),
    damage=st.lists(st.tuples(st.floats(0, 1, exclude_max=True), st.integers(0, 255)), max_size=3),
)
def test_validation_accepts_the_same_records_as_decoding(rows: list[Record], damage: list[tuple[float, int]]) -> None:
    block = bytearray(build_batch(rows)[61:])
    for place, byte in damage:
        block[int(place * len(block))] = byte

    assert_validation_agrees_with_decoding(bytes(block), len(rows))


@given(
    rows=produced(),
    step=st.integers(1, 5),
    compression=st.sampled_from(Compression),
    log_append_time_ms=st.sampled_from([None, 5]),
    old_horizon_ms=st.sampled_from([None, 7]),
    horizon_ms=st.sampled_from([None, 7, 2**50]),
)
def test_filtered_batch_equals_one_built_from_the_kept_records(
    rows, step, compression, log_append_time_ms, old_horizon_ms, horizon_ms
) -> None:
    rows = [replace(row, key=b"%d" % row.offset + (row.key or b"")) for row in rows]
    same = {"compression": compression, "log_append_time_ms": log_append_time_ms, "last_offset": len(rows) + 2}
    same |= {"partition_leader_epoch": 4, "producer_id": 9, "producer_epoch": 1, "base_sequence": 3}
    batch = build_batch(rows, delete_horizon_ms=old_horizon_ms, transactional=True, **same)
    records = read_records(batch, 0, read_batch_header(batch), decompressed_bytes_max=BYTES_MAX)
    kept = records[(step - 1) % len(rows) :: step]
    table, cursor = KeyTable(4096, bytes(16), 2**40), BatchCursor(0, BYTES_MAX)
    for record in records:
        table.put(record.key, 0, len(record.key), record.offset + (record not in kept))
    cursor.load(batch, 4, len(rows) + 3)

    assert cursor.advance() and cursor.select_latest(table, False) == len(kept)
    assert cursor.filtered(horizon_ms) == build_batch(kept, delete_horizon_ms=horizon_ms, transactional=True, **same)


@pytest.mark.parametrize("count", [63, 64, 65, 8191, 8192, 8193, 20_000])
@pytest.mark.parametrize("value_sizes", [(3,), (3, 4)], ids=["uniform", "mixed"])
def test_offset_deltas_are_validated_when_they_take_several_bytes(count: int, value_sizes: tuple[int, ...]) -> None:
    rows = [
        Record(index, 1000 + index // 100, None, b"v" * value_sizes[index % len(value_sizes)]) for index in range(count)
    ]

    batch = build_batch(rows)

    assert check(batch)[:4] == (count, 1000, 1000 + (count - 1) // 100, count)
    # One wrong offset in the last record: its first byte is at a known place from the end.
    damaged = bytearray(batch)
    width = 1 if count <= 64 else 2 if count <= 8192 else 3
    damaged[-len(rows[-1].value or b"") - 3 - width] ^= 2
    with refused():
        check(bytes(damaged))


@pytest.mark.parametrize("value_bytes", [20, 70])
def test_validation_and_decoding_agree_when_one_of_many_records_is_damaged(value_bytes: int) -> None:
    rows = [Record(index, 1000, b"key", b"v" * value_bytes) for index in range(100)]
    block = build_batch(rows)[61:]
    size = len(block) // len(rows)
    # Offset deltas take two bytes from the 64th record on.
    some_records = [*range(2 * size), *range(62 * size, 66 * size), *range(len(block) - 2 * size, len(block))]
    for position in some_records:
        for bit in (1, 128):
            damaged = block[:position] + bytes([block[position] ^ bit]) + block[position + 1 :]
            assert_validation_agrees_with_decoding(damaged, 100)


def test_long_records_are_validated_inside_a_larger_buffer() -> None:
    rows = [Record(0, 1000, b"k", b"v" * 40_000), Record(1, 1007, None, b"w" * 2_000_000, [("h", None)])]
    batch = build_batch(rows)
    checked = check_records(memoryview(b"in front" + batch), 8, read_batch_header(batch), decompressed_bytes_max=0)
    assert checked == (2, 1000, 1007, 1, len(batch) - 61)


@pytest.mark.parametrize(("cut", "behind"), [(1, b""), (1_000_000, b""), (0, b"x")])
def test_long_records_are_refused_when_truncated_or_followed_by_other_data(cut: int, behind: bytes) -> None:
    block = build_batch([Record(0, 1000, None, b"v" * 2_000_000)])[61:]
    with refused():
        check(with_block(block[: len(block) - cut] + behind))


def test_records_are_refused_when_truncated_or_followed_by_other_data() -> None:
    rows = [Record(index, 1000, b"k", b"v" * index, [("h", b"x")] * (index % 3)) for index in range(20)]
    block = build_batch(rows)[61:]

    for size in range(len(block)):
        with refused():
            check(with_block(block[:size], 20))
    with refused():
        check(with_block(block + b"\0", 20))


MALFORMED = {
    "negative record size": b"\x01",
    "record size beyond the batch": b"\x0e\x00\x00\x00\x01\x01\x00",
    "record shorter than its fields": b"\x0a\x00\x00\x00\x01\x01\x00",
    "offset delta 1 instead of 0": b"\x0c\x00\x00\x02\x01\x01\x00",
    "key size -2": b"\x0c\x00\x00\x00\x03\x01\x00",
    "value size -2": b"\x0c\x00\x00\x00\x01\x03\x00",
    "key beyond the record": b"\x0c\x00\x00\x00\x7e\x01\x00",
    "value beyond the record": b"\x0c\x00\x00\x00\x01\x7e\x00",
    "header count -1": b"\x0c\x00\x00\x00\x01\x01\x01",
    "header count beyond the record": b"\x0c\x00\x00\x00\x01\x01\x7e",
    "header without a key": b"\x10\x00\x00\x00\x01\x01\x02\x01\x01",
    "header key beyond the record": b"\x10\x00\x00\x00\x01\x01\x02\x7e\x01",
    "header value beyond the record": b"\x10\x00\x00\x00\x01\x01\x02\x00\x7e",
    "header value size -2": b"\x10\x00\x00\x00\x01\x01\x02\x00\x03",
    "varint of six bytes": b"\x80\x80\x80\x80\x80\x00",
    "varlong of eleven bytes": b"\x20\x00" + b"\x80" * 10 + b"\x00\x00\x01\x01\x00",
    "offset delta of six bytes": b"\x16\x00\x00" + b"\x80" * 5 + b"\x00\x01\x01\x00",
    "two billion headers": b"\x14\x00\x00\x00\x01\x01\xfe\xff\xff\xff\x0f",
}


@pytest.mark.parametrize("block", MALFORMED.values(), ids=MALFORMED)
def test_validation_and_decoding_fail_when_a_record_is_malformed(block: bytes) -> None:
    batch = with_block(block)

    with refused():
        check(batch)
    with refused():
        read_records(batch, 0, read_batch_header(batch), decompressed_bytes_max=BYTES_MAX)
    with refused():
        read_outlines(block, read_batch_header(batch))


def test_valid_version_of_the_malformed_records_is_accepted() -> None:
    assert check(with_block(b"\x0c\x00\x00\x00\x01\x01\x00")) == (1, 1000, 1000, 1, 7)


def test_padded_varints_are_accepted_as_in_kafka() -> None:
    padded = b"\x96\x00\x00\x80\x00\x80\x00\x81\x00\x81\x00\x80\x00"
    size = (len(padded) - 2) * 2
    padded = bytes([size | 128, 0]) + padded[2:]

    assert check(with_block(padded)) == (1, 1000, 1000, 1, len(padded))


@pytest.mark.parametrize(("count", "last_offset_delta"), [(0, -1), (-1, -2), (2, 2), (2, 0), (2**31 - 1, 0)])
def test_batch_is_refused_when_the_record_count_does_not_match_the_offsets(count: int, last_offset_delta: int) -> None:
    batch = build_batch([Record(0, 1, None, b"a"), Record(1, 1, None, b"b")])
    header = read_batch_header(batch)._replace(record_count=count, last_offset_delta=last_offset_delta)

    with refused():
        check(batch, header)


def test_batch_is_refused_without_allocation_when_the_record_count_is_two_billion() -> None:
    batch = build_batch([Record(0, 1, None, b"a")])
    header = read_batch_header(batch)._replace(record_count=2**31 - 1, last_offset_delta=2**31 - 2)

    with refused():
        check(batch, header)
    with refused():
        read_records(batch, 0, header, decompressed_bytes_max=BYTES_MAX)


def test_produced_batch_is_refused_when_offsets_have_gaps() -> None:
    batch = build_batch([Record(0, 1, None, b"a"), Record(2, 1, None, b"b")])

    with refused():
        check(batch)
    with refused():
        check(batch, read_batch_header(batch)._replace(last_offset_delta=1))


def test_decoding_fails_when_records_are_out_of_order() -> None:
    one = build_batch([Record(0, 1, None, b"a")])[61:]
    header = read_batch_header(build_batch([Record(0, 1, None, b"a"), Record(1, 1, None, b"a")]))
    batch = assemble(header, one + one)

    with refused():
        read_records(batch, 0, read_batch_header(batch), decompressed_bytes_max=BYTES_MAX)


@pytest.mark.parametrize("base_timestamp", [INT64_MAX, INT64_MIN])
def test_batch_is_refused_when_a_timestamp_exceeds_64_bits(base_timestamp: int) -> None:
    delta = 5 if base_timestamp > 0 else -5
    batch = build_batch([Record(0, 0, None, b"a"), Record(1, delta, None, b"b")])
    header = read_batch_header(batch)._replace(base_timestamp=base_timestamp)

    with refused():
        check(batch, header)
    with refused():
        read_records(batch, 0, header, decompressed_bytes_max=BYTES_MAX)


def test_header_key_survives_a_round_trip_when_it_is_not_utf_8() -> None:
    block = b"\x12\x00\x00\x00\x01\x01\x02\x02\xff\x00"
    batch = with_block(block)
    (record,) = read_records(batch, 0, read_batch_header(batch), decompressed_bytes_max=BYTES_MAX)

    assert build_batch([record])[61:] == block
