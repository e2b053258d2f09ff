"""Batches that an outgoing mirror writes to its target."""

from __future__ import annotations

import pytest

from millstream.broker.extensions.mirrors.outgoing.records import Form, OutgoingBatch, Run, committed_batches
from millstream.protocol.messages.fetch import AbortedTransaction, PartitionData
from millstream.protocol.records import (
    Compression,
    ControlType,
    Record,
    build_batch,
    end_transaction_marker,
    read_batch_header,
    read_records,
    verify_crc,
)

LIMIT = 1 << 30
ABORTED = end_transaction_marker(
    ControlType.ABORT, producer_id=5, producer_epoch=0, coordinator_epoch=0, timestamp_ms=0, base_offset=6
)


def batch(first: int, count: int, *, size: int = 10, **arguments: object) -> bytes:
    records = [Record(first + index, 1000 + index, b"key", bytes(size), [("h", None)]) for index in range(count)]
    return build_batch(records, base_offset=first, **arguments)  # type: ignore[arg-type]


def written(copied: OutgoingBatch) -> list[Record]:
    data, count = copied.encode(7, 1, 100)
    header = read_batch_header(data)
    verify_crc(data, 0, header)
    assert (header.producer_id, header.producer_epoch, header.base_sequence) == (7, 1, 100)
    assert header.is_transactional
    assert header.record_count == header.last_offset_delta + 1 == count
    return read_records(data, 0, header, decompressed_bytes_max=LIMIT)


@pytest.mark.parametrize("compression", list(Compression))
def test_large_batch_keeps_its_compressed_records(compression: Compression) -> None:
    data = batch(50, 20, size=50_000, compression=Compression.NONE)
    stored = batch(50, 20, size=50_000, compression=compression)
    found = committed_batches(PartitionData(records=stored), 50)

    copied = found.batches
    assert found.next_offset == 70
    assert [record.value for one in copied for record in written(one)] == [
        record.value for record in read_records(data, 0, read_batch_header(data), decompressed_bytes_max=LIMIT)
    ]
    assert [run for one in copied for run in one.runs(5)] == [Run(50, 5, 20)]
    if compression is Compression.NONE:
        assert copied[0].encode(7, 1, 0)[0][61:] == stored[61:]


def test_small_batches_are_joined_without_markers_and_aborted_records() -> None:
    stored = b"".join(
        [
            batch(0, 2),
            batch(2, 3, producer_id=5, producer_epoch=0, base_sequence=0, transactional=True),
            batch(5, 1),
            ABORTED,
            batch(7, 2),
        ]
    )
    aborted = [AbortedTransaction(producer_id=5, first_offset=2)]
    found = committed_batches(PartitionData(records=stored, aborted_transactions=aborted), 1)

    [copied] = found.batches
    assert found.next_offset == 9
    assert len(written(copied)) == 4
    assert list(copied.runs(10)) == [Run(1, 10, 1), Run(5, 11, 1), Run(7, 12, 2)]


@pytest.mark.parametrize(("size", "codec"), [(10, Compression.NONE), (1000, Compression.GZIP)])
def test_batches_of_producers_with_different_codecs_are_joined_in_the_codec_of_most_bytes(size, codec):
    stored = b"".join(
        batch(first, 1, size=100) + batch(first + 1, 1, size=size, compression=Compression.GZIP)
        for first in range(0, 100, 2)
    )

    [copied] = committed_batches(PartitionData(records=stored), 0).batches

    assert [len(record.value) for record in written(copied)] == [100, size] * 50
    assert read_batch_header(copied.encode(7, 1, 0)[0]).compression is codec


def test_time_of_the_log_is_kept() -> None:
    stored = batch(0, 500, size=100, log_append_time_ms=99_999)
    [copied] = committed_batches(PartitionData(records=stored), 0).batches
    assert {record.timestamp for record in written(copied)} == {99_999}


def test_incomplete_batch_is_read_again() -> None:
    assert committed_batches(PartitionData(records=batch(0, 3) + batch(3, 3)[:-1]), 0).next_offset == 3


@pytest.mark.parametrize("size", [10, 50_000])
def test_records_get_the_codec_of_the_mirror(size: int) -> None:
    stored = batch(0, 2, size=size) + batch(2, 2, size=size, compression=Compression.LZ4)
    [copied] = committed_batches(PartitionData(records=stored), 0, form=Form(Compression.ZSTD)).batches
    assert read_batch_header(copied.encode(7, 1, 100)[0]).compression is Compression.ZSTD
    assert [record.value for record in written(copied)] == [bytes(size)] * 4


def test_batches_that_do_not_fit_into_memory_when_decoded_are_left_for_the_next_fetch() -> None:
    stored = b"".join(batch(first, 10, size=10_000, compression=Compression.GZIP) for first in range(0, 100, 10))
    found = committed_batches(PartitionData(records=stored), 0, form=Form(Compression.ZSTD), memory_bytes=250_000)
    assert (found.next_offset, sum(each.count for each in found.batches)) == (30, 30)
