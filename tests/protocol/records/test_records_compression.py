"""Tests of the compression codecs: formats of different clients, Java's formats for written data, and size limits."""

from __future__ import annotations

import gzip
import random
import zlib
from typing import Any

import cramjam
import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import BatchTooLarge, Compression, compress, decompress
from millstream.protocol.records.compression import _GZIP_INPUT_BYTES, REUSED_BYTES
from millstream.protocol.records.legacy import with_kafka_0_8_checksum, with_standard_checksum, xxhash32_short
from millstream.protocol.records.lz4_frame import read_plain_frame, require_java_frame

PACKED = [codec for codec in Compression if codec is not Compression.NONE]
TEXT = b"the quick brown fox " * 5000
BYTES_MAX = 1 << 20


def refused() -> pytest.RaisesExc[KafkaError]:
    return pytest.RaisesExc(KafkaError, check=lambda error: error.code is ErrorCode.INVALID_RECORD)


def too_large() -> pytest.RaisesExc[BatchTooLarge]:
    return pytest.RaisesExc(BatchTooLarge)


def unpack(codec: Compression, data: bytes, bytes_max: int = BYTES_MAX) -> bytes:
    return decompress(codec, data, decompressed_bytes_max=bytes_max)


@given(data=st.binary(max_size=2000), repeat=st.sampled_from([0, 1, 40]), codec=st.sampled_from(Compression))
def test_data_survives_a_round_trip(data: bytes, repeat: int, codec: Compression) -> None:
    assert unpack(codec, compress(codec, data * repeat)) == data * repeat


@pytest.mark.parametrize("codec", PACKED)
def test_codecs_accept_views(codec: Compression) -> None:
    packed = compress(codec, memoryview(b"--" + TEXT)[2:])

    assert decompress(codec, memoryview(b"-" + packed)[1:], decompressed_bytes_max=BYTES_MAX) == TEXT


@pytest.mark.parametrize(
    ("codec", "levels"),
    [
        (Compression.GZIP, [-1, 1, 9]),
        (Compression.LZ4, [1, 9, 17]),
        (Compression.ZSTD, [-131072, 1, 3, 22]),
    ],
)
def test_compression_supports_all_of_kafkas_levels(codec: Compression, levels: list[int]) -> None:
    for level in levels:
        assert unpack(codec, compress(codec, TEXT, level)) == TEXT


@pytest.mark.parametrize("codec", PACKED)
def test_decompression_fails_when_the_result_exceeds_the_limit_by_one_byte(codec: Compression) -> None:
    packed = compress(codec, TEXT)

    assert unpack(codec, packed, len(TEXT)) == TEXT
    with too_large():
        unpack(codec, packed, len(TEXT) - 1)


@pytest.mark.exhaustive
@pytest.mark.parametrize("codec", PACKED)
def test_data_survives_a_round_trip_when_it_has_several_megabytes(codec: Compression) -> None:
    data = b"".join(number.to_bytes(4, "big") for number in range((5 << 18) + 3))

    assert unpack(codec, compress(codec, data), 16 << 20) == data


@pytest.mark.parametrize("codec", PACKED)
def test_decompression_fails_when_a_small_input_exceeds_the_limit(codec: Compression) -> None:
    """64 MiB of zeros, which zstd compresses to 6 kB and gzip to 64 kB."""
    with too_large():
        unpack(codec, compress(codec, bytes(64 << 20)), BYTES_MAX)


@pytest.mark.parametrize("codec", PACKED)
def test_decompression_raises_only_kafka_errors_when_a_stream_is_damaged(codec: Compression) -> None:
    """Only gzip has a checksum of the content, so the other codecs may return wrong data."""
    packed = compress(codec, TEXT[:4000])
    for size in range(1, len(packed)):
        cut = packed[:size]
        if codec is Compression.SNAPPY and size == 16:
            assert unpack(codec, cut) == b""  # a stream without blocks
            continue
        with refused():
            unpack(codec, cut)
    for position in range(len(packed)):
        for bit in range(8):
            damaged = bytearray(packed)
            damaged[position] ^= 1 << bit
            try:
                unpack(codec, bytes(damaged))
            except KafkaError as error:
                # A damaged length may exceed the limit.
                assert error.code is ErrorCode.INVALID_RECORD or isinstance(error, BatchTooLarge)


@pytest.mark.parametrize("codec", [Compression.GZIP, Compression.ZSTD, Compression.SNAPPY])
def test_decompression_returns_all_data_when_streams_are_concatenated(codec: Compression) -> None:
    assert unpack(codec, compress(codec, b"first ") + compress(codec, b"second")) == b"first second"


@pytest.mark.parametrize("codec", [Compression.GZIP, Compression.LZ4, Compression.ZSTD, Compression.SNAPPY])
def test_decompression_fails_when_other_data_follows_a_stream(codec: Compression) -> None:
    with refused():
        unpack(codec, compress(codec, TEXT) + b"garbage!")


def test_gzip_of_another_library_is_read() -> None:
    assert unpack(Compression.GZIP, gzip.compress(TEXT)) == TEXT
    assert gzip.decompress(compress(Compression.GZIP, TEXT)) == TEXT


@pytest.mark.parametrize("shift", [-9, -1, 0, 1])
def test_gzip_members_are_read_when_one_ends_near_a_piece_of_the_input(shift: int) -> None:
    noise = random.Random(7).randbytes(_GZIP_INPUT_BYTES)
    overhead = len(gzip.compress(noise[:-100], 0)) - len(noise[:-100])
    first = noise[: len(noise) - overhead + shift]
    packed = gzip.compress(first, 0)
    assert len(packed) == _GZIP_INPUT_BYTES + shift

    assert unpack(Compression.GZIP, packed) == first
    assert unpack(Compression.GZIP, packed + gzip.compress(b"") + gzip.compress(TEXT)) == first + TEXT
    for damaged in (packed[:-1], packed + b"\0", packed + packed[:10]):
        with refused():
            unpack(Compression.GZIP, damaged)


def test_gzip_limit_applies_to_all_members_together() -> None:
    packed = gzip.compress(TEXT) * 3 + gzip.compress(b"")

    assert unpack(Compression.GZIP, packed, 3 * len(TEXT)) == TEXT * 3
    with too_large():
        unpack(Compression.GZIP, packed, 3 * len(TEXT) - 1)


def test_gzip_fails_when_its_checksum_is_right_but_its_huffman_code_is_incomplete() -> None:
    """Some libraries read such a stream, but not zlib, which Java's consumers and librdkafka use."""
    text, deflated = b"a", bytes.fromhex("05c081000000008020d6fd250e01")
    packed = gzip.compress(text)[:10] + deflated + gzip.compress(text)[-8:]
    with pytest.raises(zlib.error, match="invalid literal/lengths set"):
        gzip.decompress(packed)

    with refused():
        unpack(Compression.GZIP, packed)


def test_snappy_is_written_in_javas_format() -> None:
    packed = compress(Compression.SNAPPY, b"x" * 40_000)
    first = bytes(cramjam.snappy.compress_raw(b"x" * 32_768))

    assert packed[:16] == b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01"
    assert packed[16:20] == len(first).to_bytes(4, "big")
    assert packed[20 : 20 + len(first)] == first


def test_raw_snappy_block_is_read() -> None:
    """Old librdkafka and Go clients write this format."""
    assert unpack(Compression.SNAPPY, bytes(cramjam.snappy.compress_raw(TEXT))) == TEXT


def test_snappy_fails_at_once_when_a_block_has_a_size_of_four_gigabytes() -> None:
    claim = b"\xff\xff\xff\xff\x0f" + b"\0a"

    for data in (claim, compress(Compression.SNAPPY, b"")[:16] + len(claim).to_bytes(4, "big") + claim):
        with too_large():
            unpack(Compression.SNAPPY, data)


def test_snappy_limit_applies_to_all_blocks_together() -> None:
    packed = compress(Compression.SNAPPY, bytes(4 * 32_768))

    assert len(unpack(Compression.SNAPPY, packed, 4 * 32_768)) == 4 * 32_768
    with too_large():
        unpack(Compression.SNAPPY, packed, 4 * 32_768 - 1)


@pytest.mark.parametrize("length", [-1, -(2**31), 2**31 - 1])
def test_snappy_fails_when_a_block_length_is_impossible(length: int) -> None:
    header = compress(Compression.SNAPPY, b"")
    with refused():
        unpack(Compression.SNAPPY, header + length.to_bytes(4, "big", signed=True) + b"abc")


def test_lz4_is_written_in_javas_format() -> None:
    """Java reads frame version 1 with independent blocks. It writes blocks of 64 KiB without checksums."""
    head = compress(Compression.LZ4, TEXT)[:7]

    assert head[:6] == b"\x04\x22\x4d\x18\x60\x40"
    assert head[6] == xxhash32_short(head[4:6]) >> 8 & 0xFF


@pytest.mark.parametrize("size", [0, 1, 65_535, 65_536, 65_537, 200_000])
@pytest.mark.parametrize("packs", [True, False])
def test_lz4_is_readable_by_another_library_when_it_has_several_blocks(size: int, packs: bool) -> None:
    data = bytes(size) if packs else random.Random(7).randbytes(size)

    packed = compress(Compression.LZ4, data)

    assert bytes(cramjam.lz4.decompress(packed)) == data
    assert unpack(Compression.LZ4, packed) == data


@pytest.mark.parametrize("options", [{}, {"content_checksum": True}, {"level": 9}])
def test_lz4_frames_of_other_libraries_are_read(options: dict[str, Any]) -> None:
    compressor = cramjam.lz4.Compressor(block_linked=False, **options)
    compressor.compress(TEXT)

    assert unpack(Compression.LZ4, bytes(compressor.finish())) == TEXT


def lz4_frame(block: bytes, *, is_packed: bool) -> bytes:
    size = len(block) | (0 if is_packed else 1 << 31)
    return compress(Compression.LZ4, b"")[:7] + size.to_bytes(4, "little") + block + bytes(4)


@given(
    blocks=st.lists(st.tuples(st.binary(min_size=1, max_size=40), st.booleans()), min_size=1, max_size=3),
    damage=st.lists(st.tuples(st.integers(0, 150), st.integers(0, 2), st.binary(max_size=4)), max_size=2),
)
def test_lz4_reader_of_plain_frames_agrees_with_liblz4(
    blocks: list[tuple[bytes, bool]], damage: list[tuple[int, int, bytes]]
) -> None:
    frame = bytearray(compress(Compression.LZ4, b"")[:7])
    for data, is_packed in blocks:
        block = bytes(cramjam.lz4.compress_block(b"text" + data, store_size=False)) if is_packed else data
        frame += lz4_frame(block, is_packed=is_packed)[7:-4]
    frame += bytes(4)
    for place, length, replacement in damage:
        position = place % (len(frame) + 1)
        frame[position : position + length] = replacement
    output = memoryview(bytearray(BYTES_MAX))

    size = read_plain_frame(bytes(frame), output)

    assert size is not None or damage
    if size is not None:
        require_java_frame(frame)
        assert output[:size] == bytes(cramjam.lz4.decompress(frame))


def test_lz4_fails_when_a_block_exceeds_64_kib() -> None:
    packed = bytes(cramjam.lz4.compress_block(bytes(65_537), store_size=False))

    for frame in (lz4_frame(packed, is_packed=True), lz4_frame(bytes(65_537), is_packed=False)):
        with refused():
            unpack(Compression.LZ4, frame)


def test_lz4_fails_when_a_block_begins_with_its_size() -> None:
    """Libraries write such blocks outside of frames. No consumer can read them inside one."""
    with refused():
        unpack(Compression.LZ4, lz4_frame(bytes(cramjam.lz4.compress_block(TEXT[:300])), is_packed=True))


def test_lz4_block_is_read_when_its_first_bytes_look_like_a_size() -> None:
    assert unpack(Compression.LZ4, lz4_frame(b"\x50\x08\0\0ab", is_packed=True)) == b"\x08\0\0ab"


@pytest.mark.parametrize("codec", PACKED)
@pytest.mark.parametrize("size", [REUSED_BYTES, REUSED_BYTES + 1, 8 * REUSED_BYTES + 1])
def test_result_is_complete_and_stays_when_buffers_grow_or_are_reused(codec: Compression, size: int) -> None:
    data = (TEXT * 90)[:size]

    unpacked = unpack(codec, compress(codec, data), size)
    unpack(codec, compress(codec, bytes(1000)))

    assert unpacked == data


@pytest.mark.parametrize(
    ("data", "expected"),
    [(b"", 0x02CC5D05), (b"a", 0x550D7456), (b"abc", 0x32D153FF), (b"message digest", 0x7C948494)],
)
def test_xxhash32_returns_the_published_values(data: bytes, expected: int) -> None:
    assert xxhash32_short(data) == expected


def test_lz4_header_checksum_is_converted_in_both_directions() -> None:
    """KAFKA-3160: the first Kafka clients included the magic in the checksum."""
    frame = compress(Compression.LZ4, TEXT)

    wrong = with_kafka_0_8_checksum(frame)

    assert wrong != frame
    with refused():
        unpack(Compression.LZ4, wrong)
    assert with_standard_checksum(wrong) == frame
    assert with_standard_checksum(frame) == frame


@given(data=st.binary(max_size=24))
def test_lz4_header_checksum_is_not_changed_when_the_data_is_not_a_frame(data: bytes) -> None:
    frame = b"\x04\x22\x4d\x18" + data

    assert len(with_standard_checksum(frame)) == len(frame)
    assert with_standard_checksum(data) == data or data.startswith(b"\x04\x22\x4d\x18")
