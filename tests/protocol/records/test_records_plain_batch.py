"""`read_plain_batch` must accept only what the general validation accepts, and return the same values."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.protocol.errors import KafkaError
from millstream.protocol.records import (
    PLAIN_BATCH_BYTES_MAX,
    PLAIN_BATCH_BYTES_MIN,
    Compression,
    Header,
    Record,
    build_batch,
    check_records,
    compress,
    read_batch_header,
    read_plain_batch,
    verify_crc,
)
from millstream.protocol.records.batch import assemble

PLAIN_CODECS = tuple(Compression)


def test_validation_fails_when_a_record_ends_before_the_batch() -> None:
    batch = bytearray(build_batch([Record(0, 1000, None, b"value", [])]))
    batch[61] -= 2
    with pytest.raises(KafkaError):
        check_records(batch, 0, read_batch_header(batch), decompressed_bytes_max=1 << 20)


@given(
    key=st.none() | st.binary(max_size=63),
    size=st.integers(0, 4000) | st.sampled_from([55, 56, 57, 58, 59, 60, 61, 62, 63, 64, 65, 66, 8117, 8190, 12_000]),
    producer=st.just((-1, -1, -1)) | st.tuples(st.integers(0, 2**62), st.integers(0, 9), st.integers(0, 2**31 - 1)),
)
def test_plain_batch_is_accepted_inside_a_larger_buffer(
    key: bytes | None, size: int, producer: tuple[int, int, int]
) -> None:
    producer_id, producer_epoch, sequence = producer
    batch = build_batch(
        [Record(0, 1000, key, bytes(size))],
        producer_id=producer_id,
        producer_epoch=producer_epoch,
        base_sequence=sequence,
    )
    behind_others = b"\0" * 7 + batch + b"\1" * 9

    plain = read_plain_batch(behind_others, 7, 7 + len(batch))

    assert plain is not None
    assert plain[0] == batch[21:]
    assert plain[2:] == (1000, producer_id, producer_epoch, sequence, 0)


@pytest.mark.parametrize("codec", PLAIN_CODECS[1:])
def test_compressed_batch_is_not_plain_when_the_header_has_a_wrong_count_or_timestamp(codec: Compression) -> None:
    batch = build_batch([Record(place, 1000 + place, b"key", b"v" * 300) for place in range(100)], compression=codec)
    header, block = read_batch_header(batch), batch[61:]

    plain = read_plain_batch(b"before" + batch, 6, 6 + len(batch))

    assert plain == (batch[21:], header.crc, 1099, -1, -1, -1, 99)
    for wrong in (
        header._replace(record_count=99, last_offset_delta=98),
        header._replace(record_count=101, last_offset_delta=100),
        header._replace(last_offset_delta=98),
        header._replace(max_timestamp=1098),
    ):
        changed = assemble(wrong, block)
        assert read_plain_batch(changed, 0, len(changed)) is None


def test_compressed_batch_is_not_plain_when_it_has_no_records() -> None:
    """The timestamps match the initial values of the validation."""
    header = read_batch_header(build_batch([Record(0, 0, None, b"")], compression=Compression.GZIP))
    no_records = header._replace(record_count=0, last_offset_delta=-1, base_timestamp=0, max_timestamp=-(2**63))
    batch = assemble(no_records, compress(Compression.GZIP, b""))

    assert len(batch) >= PLAIN_BATCH_BYTES_MIN
    assert read_plain_batch(batch, 0, len(batch)) is None


@pytest.mark.parametrize("codec", PLAIN_CODECS[1:])
def test_truncated_records_are_not_completed_by_those_of_the_batch_before(codec: Compression) -> None:
    """Both are decompressed into the same buffer."""
    records = [Record(place, 1000, b"key", b"v" * 300) for place in range(3)]
    whole, block = build_batch(records, compression=codec), build_batch(records)[61:]

    for size in (len(block) - 1, len(block) // 3 * 2):
        truncated = assemble(read_batch_header(whole), compress(codec, block[:size]))
        assert read_plain_batch(whole, 0, len(whole)) is not None
        assert read_plain_batch(truncated, 0, len(truncated)) is None


def test_batch_is_not_plain_when_it_decompresses_to_megabytes() -> None:
    batch = build_batch([Record(0, 0, None, bytes(2 << 20))], compression=Compression.GZIP)

    assert len(batch) <= PLAIN_BATCH_BYTES_MAX
    assert read_plain_batch(batch, 0, len(batch)) is None


def damaged(batch: bytes, places: list[tuple[int, int]], fix_checksum: bool) -> bytes:
    """The batch with some changed bytes. `fix_checksum` corrects the checksum afterwards."""
    changed = bytearray(batch)
    for at, byte in places:
        changed[at % len(changed)] = byte
    if fix_checksum:
        changed = bytearray(assemble(read_batch_header(changed), bytes(changed[61:])))
    return bytes(changed)


@given(
    count=st.sampled_from([1, 1, 2, 9]),
    key=st.none() | st.binary(max_size=70),
    value=st.none() | st.binary(max_size=80) | st.sampled_from([8100, 8190, 9000]).map(bytes),
    headers=st.sampled_from([[], [("name", b"value")]]),
    step=st.sampled_from([0, 1, -1, 9000]),
    codec=st.just(Compression.NONE) | st.sampled_from(Compression),
    places=st.lists(st.tuples(st.integers(61, 200), st.integers(0, 255)), max_size=3),
    header_places=st.lists(st.tuples(st.integers(0, 60), st.sampled_from([0, 1, 2, 16, 32, 128])), max_size=2),
    fix_checksum=st.booleans(),
)
def test_plain_batch_is_accepted_by_the_general_validation(
    count: int,
    key: bytes | None,
    value: bytes | None,
    headers: list[Header],
    step: int,
    codec: Compression,
    places: list[tuple[int, int]],
    header_places: list[tuple[int, int]],
    fix_checksum: bool,
) -> None:
    original = build_batch(
        [Record(place, 1000 + step * place, key, value, headers) for place in range(count)],
        producer_id=7,
        compression=codec,
    )
    try:
        batch = damaged(original, places + header_places, fix_checksum)
    except KafkaError:
        return  # the header is damaged
    if not PLAIN_BATCH_BYTES_MIN <= len(batch) <= PLAIN_BATCH_BYTES_MAX:
        return
    plain = read_plain_batch(batch, 0, len(batch))
    try:
        header = read_batch_header(batch)
        verify_crc(batch, 0, header)
        checked = check_records(batch, 0, header, decompressed_bytes_max=1 << 20)
    except KafkaError:
        assert plain is None
        return
    if plain is None:
        # The general validation leaves these header fields to the log.
        is_whole = header.size_bytes == len(batch)
        is_of_codec = header.attributes in PLAIN_CODECS
        assert header.base_offset or not is_of_codec or checked.max_timestamp != header.max_timestamp or not is_whole
        return
    assert header.base_offset == 0
    assert header.attributes in PLAIN_CODECS
    assert checked.record_count == header.record_count
    assert plain == (
        batch[21:],
        header.crc,
        checked.max_timestamp,
        header.producer_id,
        header.producer_epoch,
        header.base_sequence,
        header.last_offset_delta,
    )
    assert header.max_timestamp == checked.max_timestamp
