"""Malformed messages raise ProtocolError and no other exception, quickly and without allocating much memory."""

from __future__ import annotations

import random
import tracemalloc

import pytest
from support.codecs.generated import Generator, all_messages, versions_of

from millstream.protocol import ProtocolError, decode, decoder
from millstream.protocol.decoding import REQUEST_ELEMENTS_MAX
from millstream.protocol.encoding import encode
from millstream.protocol.headers import decode_request_header
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.groups import HeartbeatRequest
from millstream.protocol.messages.metadata import MetadataRequest, MetadataResponse
from millstream.protocol.messages.produce import ProduceRequest
from millstream.protocol.messages.replicas import DescribableLogDirTopic, DescribeLogDirsRequest
from millstream.protocol.messages.sasl import SaslAuthenticateRequest
from millstream.protocol.primitives import TAGGED_FIELDS_MAX, uvarint
from millstream.protocol.schema import Message

CUTS_MAX = 300
INT_MAX = b"\x7f\xff\xff\xff"
VARINT_MAX = b"\xff\xff\xff\xff\x07"
FLIPS = 40


def versions_to_try(cls: type[Message]) -> set[int]:
    """The oldest version, which often is not flexible, and the newest, which has all fields."""
    versions = versions_of(cls)
    return {versions[0], versions[-1]}


@pytest.mark.parametrize("cls", all_messages(), ids=lambda cls: cls.__name__)
def test_decoder_fails_when_a_message_is_truncated(cls: type[Message]) -> None:
    for version in versions_to_try(cls):
        encoded = encode(Generator((cls.__name__, version)).message(cls, version), version)
        cuts = range(len(encoded))
        for cut in cuts if len(cuts) <= CUTS_MAX else random.Random(cut_seed(cls, version)).sample(cuts, CUTS_MAX):
            with pytest.raises(ProtocolError):
                decode(cls, version, encoded[:cut])


@pytest.mark.exhaustive
@pytest.mark.parametrize("cls", all_messages(), ids=lambda cls: cls.__name__)
def test_decoder_fails_or_returns_an_encodable_message_when_bits_are_flipped(cls: type[Message]) -> None:
    for version in versions_to_try(cls):
        rng = random.Random(cut_seed(cls, version))
        encoded = encode(Generator((cls.__name__, version, "flip")).message(cls, version), version)
        for _ in range(FLIPS if encoded else 0):
            mutated = bytearray(encoded)
            for _ in range(rng.choice([1, 1, 2, 5])):
                mutated[rng.randrange(len(mutated))] = rng.choice([0, 1, 0x7F, 0x80, 0xFE, 0xFF, rng.randrange(256)])
            try:
                message = decode(cls, version, mutated)
            except ProtocolError:
                continue
            # The bytes may differ, for example by a padded varint or a repeated tag, but the values must not. The
            # text is compared, because a NaN does not equal itself.
            again = encode(message, version)
            assert encode(decode(cls, version, again), version) == again


@pytest.mark.parametrize("cls", all_messages(), ids=lambda cls: cls.__name__)
def test_decoder_raises_only_protocol_errors_when_data_is_random(cls: type[Message]) -> None:
    for version in versions_to_try(cls):
        rng = random.Random(cut_seed(cls, version))
        decode_message = decoder(cls, version)
        for length in (1, 4, 16, 64, 256):
            try:
                _, end = decode_message(memoryview(rng.randbytes(length)), 0)
            except ProtocolError:
                continue
            assert end <= length


def cut_seed(cls: type[Message], version: int) -> str:
    return f"{cls.__name__} {version}"


@pytest.mark.parametrize(
    ("cls", "version", "data"),
    [
        pytest.param(MetadataRequest, 1, INT_MAX + bytes(100), id="array"),
        pytest.param(MetadataRequest, 9, VARINT_MAX + bytes(100), id="compact array"),
        pytest.param(MetadataResponse, 0, bytes(4) + b"\0\0\0\1\0\0\0\1t\0\0\0\1" + bytes(10) + INT_MAX, id="int32s"),
        pytest.param(SaslAuthenticateRequest, 0, INT_MAX + bytes(100), id="bytes"),
        pytest.param(SaslAuthenticateRequest, 2, VARINT_MAX + bytes(100), id="compact bytes"),
        pytest.param(HeartbeatRequest, 4, VARINT_MAX + bytes(100), id="compact string"),
        pytest.param(HeartbeatRequest, 4, b"\1\0\0\0\0\1\0" + VARINT_MAX + bytes(100), id="tagged fields"),
        pytest.param(HeartbeatRequest, 4, b"\1\0\0\0\0\1\0\1\0" + VARINT_MAX + bytes(100), id="tagged field"),
        pytest.param(ProduceRequest, 3, b"\xff\xff\0\0\0\0\0\0\0\0\0\1\0\1t\0\0\0\1\0\0\0\0" + INT_MAX, id="records"),
    ],
)
def test_decoder_allocates_nothing_when_a_length_is_2_gb(cls: type[Message], version: int, data: bytes) -> None:
    check_refused_without_allocating(cls, version, data, ".")


@pytest.mark.parametrize("count", [b"\xff\xff\xff\xfe", b"\x80\x00\x00\x00"])
def test_decoder_fails_when_a_count_is_below_minus_one(count: bytes) -> None:
    with pytest.raises(ProtocolError, match="negative length"):
        decode(MetadataRequest, 1, count)


def test_decoder_fails_when_the_items_cannot_fit_the_remaining_bytes() -> None:
    # In Fetch v0, a partition takes 24 bytes, and 16 are left.
    topic = b"\0\1t" + b"\0\0\0\1" + bytes(8)
    with pytest.raises(ProtocolError, match="array of 1 items exceeds the 8 remaining bytes"):
        decode(FetchRequest, 0, b"\xff\xff\xff\xff" + bytes(8) + b"\0\0\0\1" + topic)


def test_decoder_allocates_nothing_when_a_request_has_too_many_elements() -> None:
    keys = b"\1" * REQUEST_ELEMENTS_MAX
    of_groups = b"\0"
    body = of_groups + uvarint(REQUEST_ELEMENTS_MAX + 2) + keys + b"\1\0"
    check_refused_without_allocating(FindCoordinatorRequest, 4, body, "more than 100000 elements")


def test_element_limit_applies_to_nested_arrays_together() -> None:
    partitions = [0] * (REQUEST_ELEMENTS_MAX // 10)
    topics = [DescribableLogDirTopic(topic="t", partitions=partitions) for _ in range(10)]
    with pytest.raises(ProtocolError, match="more than 100000 elements"):
        decode(DescribeLogDirsRequest, 2, encode(DescribeLogDirsRequest(topics=topics), 2))


def test_decoder_accepts_a_request_with_40_000_partitions() -> None:
    topics = [FetchTopic(topic=str(number), partitions=[FetchPartition()]) for number in range(40_000)]
    assert len(decode(FetchRequest, 12, encode(FetchRequest(topics=topics), 12)).topics) == 40_000


def test_decoder_fails_when_a_struct_has_more_tagged_fields_than_kafka_allows() -> None:
    flood = uvarint(TAGGED_FIELDS_MAX + 1) + b"\0\0" * (TAGGED_FIELDS_MAX + 1)
    check_refused_without_allocating(HeartbeatRequest, 4, b"\2g\0\0\0\1\1\0" + flood, "10001 tagged fields")
    # Messages with known tagged fields use another code path.
    fetch = encode(FetchRequest(), 12)
    check_refused_without_allocating(FetchRequest, 12, fetch[:-1] + flood, "10001 tagged fields")
    header = b"\0\x12\0\3\0\0\0\1\xff\xff"
    with pytest.raises(ProtocolError, match="10001 tagged fields"):
        decode_request_header(memoryview(header + flood))


def check_refused_without_allocating(cls: type[Message], version: int, data: bytes, why: str) -> None:
    decode_message = decoder(cls, version)
    tracemalloc.start()
    try:
        with pytest.raises(ProtocolError, match=why):
            decode_message(memoryview(data), 0)
        assert tracemalloc.get_traced_memory()[1] < 100_000
    finally:
        tracemalloc.stop()


def test_decoder_replaces_bytes_that_are_not_utf_8() -> None:
    for version, data in ((0, b"\0\2\xc3\x28\0\0\0\1\0\0"), (4, b"\3\xc3\x28\0\0\0\1\1\0\0")):
        assert decode(HeartbeatRequest, version, data).group_id == "\ufffd("


def test_decoder_fails_when_a_varint_has_six_bytes() -> None:
    with pytest.raises(ProtocolError, match="more than five bytes"):
        decode(HeartbeatRequest, 4, b"\x81\x80\x80\x80\x80\x00" + bytes(20))


def test_decoder_fails_when_a_varint_has_more_than_31_bits() -> None:
    with pytest.raises(ProtocolError, match="out of range"):
        decode(HeartbeatRequest, 4, b"\xff\xff\xff\xff\x0f" + bytes(20))


def test_decoder_accepts_a_padded_varint_of_five_bytes() -> None:
    # Kafka's readers accept it, too.
    assert decode(HeartbeatRequest, 4, b"\x82\x80\x80\x80\x00g\0\0\0\1\1\0\0").group_id == "g"


def test_decoder_fails_when_a_string_has_more_than_32767_bytes() -> None:
    data = b"\x81\x80\x02" + bytes(32768) + b"\0\0\0\1\1\0\0"
    with pytest.raises(ProtocolError, match="string of 32768 bytes"):
        decode(HeartbeatRequest, 4, data)
