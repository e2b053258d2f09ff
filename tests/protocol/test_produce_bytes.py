"""The fast codec for Produce requests must return the same as the message classes, in every version."""

from __future__ import annotations

import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.protocol import decode, encode
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.headers import response_header
from millstream.protocol.messages.produce import (
    PRODUCE_VERSIONS,
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)
from millstream.protocol.produce_bytes import (
    MIN_VERSION,
    PARTITIONS_MAX,
    produce_response,
    read_produce,
)
from millstream.protocol.records import Compression, Record, build_batch

VERSIONS = range(MIN_VERSION, max(PRODUCE_VERSIONS) + 1)
TOPIC_ID = bytes(range(16))

NAMES = st.text("abc.-_XYZ09", min_size=1, max_size=126)
# The sizes from which a compact length takes another byte.
SIZES = st.integers(1, 400) | st.sampled_from([126, 127, 128, 16_382, 16_383, 16_384])
PARTITIONS = st.lists(st.tuples(st.integers(-(2**31), 2**31 - 1), SIZES), min_size=1, max_size=20)
# By topic name: (index, size of the records) of each partition.
TOPICS = st.lists(st.tuples(NAMES, PARTITIONS), min_size=1, max_size=4)

Topics = list[tuple[str, list[tuple[int, int]]]]
ONE: Topics = [("orders", [(3, 70)])]


def request(version: int, topics: Topics = ONE, **changes: object) -> ProduceRequest:
    message = ProduceRequest(acks=-1, timeout_ms=1500)
    for name, partitions in topics:
        topic = TopicProduceData(name=name, topic_id=TOPIC_ID if version >= 13 else bytes(16))
        topic.partition_data = [PartitionProduceData(index=index, records=bytes(size)) for index, size in partitions]
        message.topic_data.append(topic)
    for field, value in changes.items():
        setattr(message, field, value)
    return message


def read(frame: bytes, version: int) -> object:
    return read_produce(frame, 0, len(frame), version)


@given(version=st.sampled_from(VERSIONS), topics=TOPICS, before=st.binary(max_size=20), behind=st.binary(max_size=20))
def test_request_is_read_like_the_message(version: int, topics: Topics, before: bytes, behind: bytes) -> None:
    message = encode(request(version, topics), version)
    data = before + message + behind
    spans = read_produce(data, len(before), len(before) + len(message), version)
    assert spans is not None
    acks, timeout_ms, found = spans
    assert (acks, timeout_ms) == (-1, 1500)
    assert [(topic, index, data[start:end]) for topic, index, start, end, _ in found] == [
        (TOPIC_ID if version >= 13 else name.encode(), index, bytes(size))
        for name, partitions in topics
        for index, size in partitions
    ]


def test_reader_returns_none_when_the_version_has_another_format() -> None:
    frame = encode(request(MIN_VERSION), MIN_VERSION)
    assert read(frame, MIN_VERSION) is not None
    assert read(frame, MIN_VERSION - 1) is None


@pytest.mark.parametrize("version", VERSIONS)
def test_reader_returns_none_when_a_request_is_unusual(version: int) -> None:
    for other in (
        request(version, topic_data=[]),
        request(version, [("orders", [])]),
        request(version, transactional_id="tx"),
        request(version, [("orders", [(0, 0)])]),
        request(version, [("orders", [(0, 70), (1, 0)])]),
        request(version, [("orders", [(0, 1)] * (PARTITIONS_MAX + 1))]),
    ):
        assert read(encode(other, version), version) is None
    null = request(version)
    null.topic_data[0].partition_data[0].records = None
    assert read(encode(null, version), version) is None


@pytest.mark.parametrize("version", VERSIONS)
def test_reader_returns_none_when_the_version_forbids_zstd(version: int) -> None:
    message = request(version)
    message.topic_data[0].partition_data[0].records = build_batch(
        [Record(0, 0, None, b"")], compression=Compression.ZSTD
    )
    frame = encode(message, version)

    assert (read(frame, version) is None) == (version < 7)


@pytest.mark.parametrize("version", VERSIONS)
def test_reader_returns_none_when_a_request_is_truncated_or_too_long(version: int) -> None:
    message = encode(request(version, [("orders", [(0, 40), (1, 150)]), ("payments", [(2, 9)])]), version)
    for end in range(len(message)):
        assert read_produce(message[:end], 0, end, version) is None
        # The decoder must not read into the next request.
        assert read_produce(message, 0, end, version) is None
    assert read(message + b"\0", version) is None


@given(version=st.sampled_from(VERSIONS), garbage=st.binary(max_size=200))
def test_reader_raises_no_error_when_data_is_random(version: int, garbage: bytes) -> None:
    read(garbage, version)


@given(
    version=st.sampled_from(VERSIONS),
    topics=st.lists(st.tuples(NAMES, st.just(1) | st.integers(1, 150)), min_size=1, max_size=4),
    correlation_id=st.integers(-(2**31), 2**31 - 1),
    offset=st.integers(0, 2**62),
    time_ms=st.integers(-1, 2**62),
)
def test_response_is_written_like_the_message(
    version: int, topics: list[tuple[str, int]], correlation_id: int, offset: int, time_ms: int
) -> None:
    response = ProduceResponse()
    for name, count in topics:
        partitions = [
            PartitionProduceResponse(
                index=index, base_offset=offset + index, log_append_time_ms=time_ms, log_start_offset=5
            )
            for index in range(count)
        ]
        response.responses.append(TopicProduceResponse(name=name, topic_id=TOPIC_ID, partition_responses=partitions))
    asked = request(version, [(name, [(index, 70) for index in range(count)]) for name, count in topics])
    _, _, spans = read(encode(asked, version), version)
    answers = [(heading, offset + index, time_ms, 5) for _, index, _, _, heading in spans]
    expected = response_header(ApiKey.PRODUCE, version, correlation_id) + encode(response, version)
    frame = produce_response(version, correlation_id, answers)
    assert frame == struct.pack(">i", len(expected)) + expected


@pytest.mark.parametrize("version", VERSIONS)
def test_response_is_written_like_the_message_when_there_are_many_topics(version: int) -> None:
    _, _, spans = read(encode(request(version, [("t", [(0, 70)])] * 200), version), version)
    topics = [(heading, 1, -1, 0) for *_, heading in spans]
    response = ProduceResponse()
    for _ in topics:
        appended = PartitionProduceResponse(index=0, base_offset=1, log_start_offset=0)
        response.responses.append(TopicProduceResponse(name="t", topic_id=TOPIC_ID, partition_responses=[appended]))
    expected = response_header(ApiKey.PRODUCE, version, 9) + encode(response, version)
    assert produce_response(version, 9, topics) == struct.pack(">i", len(expected)) + expected


@pytest.mark.parametrize("version", [MIN_VERSION - 1, *VERSIONS])
@pytest.mark.parametrize("size", [1, 70, 200])
def test_damaged_request_is_never_read_differently_than_by_the_decoder(version: int, size: int) -> None:
    message = encode(request(version, [("orders", [(3, size)])]), max(version, MIN_VERSION))
    places = [at for at in range(len(message)) if at < 45 or at >= len(message) - 4]
    damaged = [
        message[:at] + bytes([byte]) + message[at + 1 :] for at in places for byte in (0, 1, 2, 3, 127, 128, 255)
    ]
    for data, end in [
        *[(data, len(data)) for data in damaged],
        *[(message[:end], end) for end in range(len(message))],
        *[(message + bytes(9), end) for end in range(len(message) + 9)],
    ]:
        spans = read_produce(data, 0, end, version)
        if spans is None:
            continue
        acks, timeout_ms, [(topic, index, start, records_end, _)] = spans
        if version >= 13 or topic.isascii():  # no topic has another name, so the general path gets such a request
            decoded = decode(ProduceRequest, version, data[:end])
            [expected] = decoded.topic_data
            assert (acks, timeout_ms) == (decoded.acks, decoded.timeout_ms)
            assert topic == (expected.topic_id if version >= 13 else expected.name.encode())
            assert expected.partition_data == [PartitionProduceData(index=index, records=data[start:records_end])]
