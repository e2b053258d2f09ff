"""Prepared Produce requests are valid after patching."""

from __future__ import annotations

import pytest

from millstream.broker.tools.bench.batch_series import BatchSeries
from millstream.broker.tools.bench.payload import IDENTITY, Payload
from millstream.broker.tools.bench.produce_frames import (
    PRODUCE_VERSION,
    TIMESTAMP_AGE_NS_MAX,
    PreparedBatch,
    ProduceFrame,
    ProduceResponseFormat,
)
from millstream.protocol import ErrorCode, decode, encode
from millstream.protocol.headers import decode_request_header, response_header
from millstream.protocol.messages.produce import (
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceResponse,
)
from millstream.protocol.records import Compression, read_batch_header, read_records, verify_crc


def prepared_batch(record_count, payload=None, compression=Compression.NONE) -> PreparedBatch:
    series = BatchSeries(
        payload or Payload(64),
        connection_id=0x12340005,
        senders=8,
        record_count=record_count,
        is_compressed=bool(compression),
    )
    return PreparedBatch(series, 0, compression=compression, has_producer_id=bool(compression))


def prepared_frame(batch: PreparedBatch, partitions: list[int], producer=(-1, -1)) -> ProduceFrame:
    frame = ProduceFrame(batch, topic="bench", partition_count=len(partitions), acks=1, timeout_ms=1000)
    frame.assign(0x12340005, partitions, producer, 0)
    return frame


def request_in(frame: ProduceFrame) -> tuple[int, ProduceRequest]:
    body = memoryview(bytes(frame.buffer))[4:]
    header, position = decode_request_header(body)
    return header.correlation_id, decode(ProduceRequest, PRODUCE_VERSION, body[position:])


@pytest.mark.parametrize("record_count", [1, 100])
@pytest.mark.parametrize("partitions", [[0], [3, 1, 2]])
@pytest.mark.parametrize("keys", ["random", "sequential", "fixed"])
def test_patched_frame_is_a_valid_request(record_count: int, partitions: list[int], keys: str) -> None:
    batch = prepared_batch(record_count, Payload(64, key_pattern=keys, headers=("share=5%d",)))
    frame = prepared_frame(batch, partitions)

    for sequence in (0, 1, 77):
        frame.patch(sequence + 3, sequence, 2 * sequence, 123_456_789)

        correlation_id, request = request_in(frame)
        assert correlation_id == sequence + 3
        found = request.topic_data[0].partition_data
        assert [data.index for data in found] == partitions
        for data in found:
            assert data.records is not None
            header = read_batch_header(data.records)
            verify_crc(data.records, 0, header)
            records = read_records(data.records, 0, header, decompressed_bytes_max=1 << 20)
            assert [each.key for each in records] == [batch.series.key(2 * sequence, at) for at in range(record_count)]
            assert IDENTITY.unpack_from(records[0].value or b"") == (0x12340005, sequence, 123_456_789)


def test_timestamps_advance_with_the_run(monkeypatch) -> None:
    frame = prepared_frame(prepared_batch(2), [0, 1])
    frame.patch(0, 0, 0, 0)

    with monkeypatch.context() as patch:
        patch.setattr("time.time_ns", lambda: 7_000_000)
        frame.patch(1, 1, 1, TIMESTAMP_AGE_NS_MAX)

    headers = [read_batch_header(data.records) for data in request_in(frame)[1].topic_data[0].partition_data]
    assert [(header.base_timestamp, header.max_timestamp) for header in headers] == [(7, 7)] * 2


def test_compressed_batch_is_identified_by_producer_id_and_base_sequence() -> None:
    batch = prepared_batch(record_count=10, compression=Compression.LZ4)
    frame = prepared_frame(batch, [0, 1], producer=(42, 0))

    frame.patch(5, 5, 5, 0)

    for data in request_in(frame)[1].topic_data[0].partition_data:
        assert data.records is not None
        header = read_batch_header(data.records)
        verify_crc(data.records, 0, header)
        assert (header.producer_id, header.base_sequence) == (42, 50)


@pytest.mark.parametrize("pattern", ["random", "zeros", "text"])
def test_record_values_have_the_requested_size(pattern: str) -> None:
    batch = prepared_batch(record_count=3, payload=Payload(1000, pattern))

    records = read_records(batch.data, 0, read_batch_header(batch.data), decompressed_bytes_max=1 << 20)

    assert [len(record.value or b"") for record in records] == [1000, 1000, 1000]


def test_response_format_matches_an_encoded_response() -> None:
    response_format = ProduceResponseFormat("bench", 2)
    codes = [ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER]
    response = ProduceResponse(
        responses=[
            TopicProduceResponse(
                name="bench",
                partition_responses=[PartitionProduceResponse(index=i, error_code=c) for i, c in enumerate(codes)],
            )
        ]
    )
    body = response_header(0, PRODUCE_VERSION, 99) + encode(response, PRODUCE_VERSION)
    data = len(body).to_bytes(4) + body

    assert len(data) == response_format.size_bytes
    assert response_format.unpack_from(data)[1:] == (99, 0, 6)
