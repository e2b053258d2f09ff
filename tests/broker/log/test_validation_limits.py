"""Small batches that take much time or memory to validate are rejected. Batches of usual producers are accepted."""

from __future__ import annotations

import json
from random import Random

import pytest
from support.exhaustive import mostly_exhaustive
from support.log.batches import NOW_MS, batch

from millstream.broker.log import AppendOrigin, LogConfig, limits_of, validate
from millstream.broker.log.segments.validation import InvalidRecords
from millstream.protocol.errors import ErrorCode
from millstream.protocol.records import BatchTooLarge, Buffer, Compression, Record, build_batch, write_message_set

RANDOM = Random(1)
CONFIG = LogConfig(max_message_bytes=64 << 20)


def check_on_loop(records: Buffer, config: LogConfig = CONFIG) -> None:
    validate(records, config, AppendOrigin.CLIENT, NOW_MS)


def check_on_worker(records: Buffer, config: LogConfig = CONFIG) -> None:
    validate(records, config, AppendOrigin.CLIENT, NOW_MS, limits_of(len(records)))


def many_headers(count: int, codec: Compression) -> bytes:
    return build_batch([Record(0, NOW_MS, None, b"", [("", b"")] * count)], compression=codec)


def messages(count: int) -> bytes:
    return write_message_set([Record(index, NOW_MS, None, None) for index in range(count)], 1, Compression.GZIP)


BOMBS = {
    "messages of the old format": lambda: messages(100_001),
    "records": lambda: batch(*[b""] * 250_001, compression=Compression.ZSTD),
    "headers": lambda: many_headers(100_001, Compression.GZIP),
    "zeros": lambda: batch(bytes(17 << 20), compression=Compression.ZSTD),
}


@pytest.mark.parametrize("bomb", mostly_exhaustive(BOMBS))
def test_small_batch_is_rejected_when_it_unpacks_to_too_much(bomb: str) -> None:
    records = BOMBS[bomb]()
    assert len(records) < 300_000
    for check in (check_on_loop, check_on_worker):
        with pytest.raises(BatchTooLarge):
            check(records)


LARGE = {
    "messages of the old format": lambda: messages(5000),
    "records": lambda: batch(*[b"x"] * 5000),
    "headers": lambda: many_headers(17, Compression.NONE),
    "unpacked": lambda: batch(bytes(2 << 20), compression=Compression.LZ4),
    "JSON that packs to a fiftieth": lambda: batch(
        *[json.dumps({"order": RANDOM.randbytes(14).hex(), "text": "shipped " * 100}).encode() for _ in range(30_000)],
        compression=Compression.ZSTD,
    ),
}


@pytest.mark.parametrize("large", LARGE)
def test_expensive_batch_is_validated_on_a_worker_thread(large: str) -> None:
    records = LARGE[large]()
    with pytest.raises(BatchTooLarge):
        check_on_loop(records)
    check_on_worker(records)


def test_large_batch_is_validated_on_a_worker_thread_when_it_must_be_compressed() -> None:
    config = LogConfig(compression_type="gzip")
    check_on_loop(batch(bytes(60_000)), config)
    with pytest.raises(BatchTooLarge):
        check_on_loop(batch(bytes(70_000)), config)
    check_on_worker(batch(bytes(70_000)), config)


def test_record_of_10_mb_is_validated_on_the_event_loop() -> None:
    check_on_loop(batch(bytes(10 << 20)))


@pytest.mark.parametrize("codec", [codec for codec in Compression if codec is not Compression.NONE])
def test_only_single_compressed_records_are_limited_by_their_unpacked_size(codec: Compression) -> None:
    # A record without a key has 7 bytes beside a value of this size.
    config = LogConfig(max_decompressed_message_bytes=507)
    check_on_loop(batch(*[bytes(500)] * 10, compression=codec), config)
    check_on_loop(batch(bytes(4096)), config)

    with pytest.raises(InvalidRecords, match=r"508 bytes .* max.decompressed.message.bytes=507") as refused:
        check_on_loop(batch(b"small", bytes(501), compression=codec), config)

    assert refused.value.code is ErrorCode.INVALID_RECORD
    assert [index for index, _ in refused.value.record_errors] == [1]


def test_compressed_message_of_an_old_client_is_limited_by_its_unpacked_size() -> None:
    old = write_message_set([Record(0, NOW_MS, None, bytes(600))], 1, Compression.GZIP)
    with pytest.raises(InvalidRecords):
        check_on_loop(old, LogConfig(max_decompressed_message_bytes=512))
