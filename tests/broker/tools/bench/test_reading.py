"""Consume, round-trip and metadata runs against a minimal broker, and prepared Fetch requests."""

from __future__ import annotations

import itertools
import time

import pytest
from support.bench.wire_server import WireServer, options_of
from support.exhaustive import mostly_exhaustive

from millstream.broker.client.topics import create_topic
from millstream.broker.tools.bench.cluster import BenchError, new_client
from millstream.broker.tools.bench.fetch_frames import (
    FETCH_VERSION,
    FetchFrame,
    TimestampReader,
    next_offset,
    parse_fetch_response,
    walk_batches,
)
from millstream.broker.tools.bench.load import Second
from millstream.broker.tools.bench.metadata_mode import _SharedState
from millstream.broker.tools.bench.payload import IDENTITY, IDENTITY_BYTES
from millstream.broker.tools.bench.results import SilentObserver
from millstream.broker.tools.bench.run import run_benchmark
from millstream.broker.tools.bench.value_sizes import BatchSampler, ValueShare
from millstream.protocol import ErrorCode, KafkaError, ProtocolError, decode, encode
from millstream.protocol.framing import frame
from millstream.protocol.headers import decode_request_header, response_header
from millstream.protocol.messages.fetch import FetchableTopicResponse, FetchRequest, FetchResponse, PartitionData
from millstream.protocol.records import Compression, Record, build_batch


def batch_sent_at(instant_ns: int, *, base_offset: int = 0, records: int = 1) -> bytes:
    value = IDENTITY.pack(1, 0, instant_ns) + bytes(20)
    rows = [Record(offset=base_offset + i, timestamp=1, key=None, value=value) for i in range(records)]
    return build_batch(rows, base_offset=base_offset)


def answer_frame(response: FetchResponse) -> bytes:
    return frame(response_header(1, FETCH_VERSION, 9), encode(response, FETCH_VERSION))


def test_patched_fetch_request_has_the_given_offsets_and_isolation_level() -> None:
    fetch = FetchFrame("bench", [4, 2], max_wait_ms=100, min_bytes=1, max_bytes=1000, read_committed=True)

    fetch.patch(77, {4: 1234, 2: 99})

    body = memoryview(bytes(fetch.buffer))[4:]
    header, position = decode_request_header(body)
    request = decode(FetchRequest, FETCH_VERSION, body[position:])
    assert (header.correlation_id, request.isolation_level) == (77, 1)
    assert [(part.partition, part.fetch_offset) for part in request.topics[0].partitions] == [(4, 1234), (2, 99)]


def test_fetch_response_parser_returns_the_positions_of_records() -> None:
    records = batch_sent_at(5) + batch_sent_at(6, base_offset=1, records=3)
    partitions = [
        PartitionData(partition_index=3, records=records, aborted_transactions=[]),
        PartitionData(partition_index=5, error_code=ErrorCode.OFFSET_OUT_OF_RANGE, records=None),
    ]
    response = answer_frame(FetchResponse(responses=[FetchableTopicResponse(topic="bench", partitions=partitions)]))

    (index, error, begin, end), refused = parse_fetch_response(response, 9)

    assert (index, error, response[begin:end]) == (3, 0, records)
    assert refused[:2] == (5, 1)


def test_fetch_response_parser_raises_when_there_is_a_top_level_error() -> None:
    with pytest.raises(KafkaError):
        list(parse_fetch_response(answer_frame(FetchResponse(error_code=ErrorCode.UNKNOWN_SERVER_ERROR)), 9))


def test_incomplete_batch_is_ignored() -> None:
    whole = batch_sent_at(5, records=2)
    data = whole + batch_sent_at(6, base_offset=2)[:-1]

    positions = walk_batches(data, 0, len(data))

    assert positions == [0, len(whole)]
    assert next_offset(data, positions[-2]) == 2


@pytest.mark.parametrize("length", [-12, -1, 0])
def test_invalid_batch_length_is_an_error(length: int) -> None:
    data = bytearray(batch_sent_at(5))
    data[8:12] = length.to_bytes(4, "big", signed=True)

    with pytest.raises(ProtocolError, match=f"an invalid length of {length} bytes"):
        walk_batches(data, 0, len(data))


def test_timestamp_reader_returns_the_send_times() -> None:
    data = batch_sent_at(5) + batch_sent_at(6, base_offset=1) + batch_sent_at(7, base_offset=2, records=4)

    assert TimestampReader().read(data, walk_batches(data, 0, len(data))) == [5, 6, 7]


def test_timestamp_reader_skips_batches_without_a_send_time() -> None:
    data = build_batch([Record(offset=0, timestamp=1, key=None, value=bytes(IDENTITY_BYTES - 1))])

    assert TimestampReader().read(data, walk_batches(data, 0, len(data))) == []


def estimated_value_bytes(data: bytes) -> int:
    share = ValueShare()
    sampler = BatchSampler(lambda parts: share.add_sample(b"".join(parts)))
    list(sampler.sample(data, walk_batches(data, 0, len(data)), 0))
    return share.value_bytes(len(data))


@pytest.mark.parametrize("codec", [Compression.NONE, Compression.ZSTD])
def test_sampler_counts_only_the_values_as_they_were_produced(codec: Compression) -> None:
    records = [Record(index, 1, b"key", bytes(20_000), [("name", b"header")]) for index in range(10)]
    data = build_batch(records, compression=codec) * 3

    assert estimated_value_bytes(data) == 600_000


def test_sampler_counts_the_fetched_bytes_when_it_cannot_decode_them() -> None:
    data = batch_sent_at(5)[:-30] + b"\xff" * 30

    assert estimated_value_bytes(data) == len(data)


@pytest.mark.slow
@pytest.mark.parametrize(
    "changes", mostly_exhaustive([{"consumers": 1}, {"consumers": 2}, {"consumers": 2, "processes": 2}]), ids=str
)
def test_consumers_together_read_message_count_records(changes: dict[str, object]) -> None:
    with WireServer() as server:
        run_benchmark(options_of(server), SilentObserver())
        result = run_benchmark(options_of(server, mode="consume", **changes), SilentObserver())

    assert (result.total_messages, result.total_bytes) == (40, 40 * 32)
    assert result.latency_us["max"] > 0


@pytest.mark.slow
def test_warning_when_no_records_were_read_after_the_warm_up() -> None:
    with WireServer() as server:
        create_topic(new_client(server.bootstrap), "bench", partitions=1)
        result = run_benchmark(options_of(server, mode="consume", message_count=0, duration_s=0.2), SilentObserver())

    assert not result.is_clean
    assert "--warmup-duration 0s" in result.warnings[-1]


@pytest.mark.slow
def test_every_consumer_reads_all_records_with_fan_out() -> None:
    with WireServer() as server:
        run_benchmark(options_of(server), SilentObserver())
        options = options_of(server, mode="consume", consumers=3, fan_out=True)
        result = run_benchmark(options, SilentObserver())

    assert result.total_messages == 120


@pytest.mark.exhaustive
def test_round_trip_measures_latency_and_verifies_records() -> None:
    class Counting(SilentObserver):
        records = 0

        def on_second(self, second: Second) -> None:
            self.records += second.records

    observer = Counting()
    with WireServer() as server:
        options = options_of(
            server, mode="round-trip", message_count=0, rate_limit=200.0, duration_s=600.0, consumers=2
        )
        result = run_benchmark(options, observer, should_stop=lambda: observer.records > 0)

    assert result.verification is not None and result.verification.is_clean
    assert result.total_bytes == 32 * result.total_messages > 0
    assert result.latency_us["p50"] > 0


def test_consume_fails_immediately_when_the_topic_does_not_exist() -> None:
    with WireServer() as server, pytest.raises(BenchError, match="topic bench does not exist"):
        run_benchmark(options_of(server, mode="consume", request_timeout_ms=600_000), SilentObserver())


@pytest.mark.parametrize("step", ["create", "auto-create", "delete", "create-delete"])
def test_metadata_mode_leaves_no_topics(step: str) -> None:
    with WireServer() as server:
        options = options_of(server, mode="metadata", metadata_step=step, message_count=6)
        result = run_benchmark(options, SilentObserver())

        assert not server.topics
    assert (result.total_messages, result.failed_messages, result.errors) == (6, 0, {})


def test_metadata_client_reconnects_when_its_connection_breaks() -> None:
    """Regression: it retried on the broken connection."""
    broken = itertools.count(1)

    def store(batch: bytes, log: list[bytes]) -> None:
        if next(broken) == 3:
            raise ConnectionError("as if the broker was killed")

    with WireServer(store=store) as server:
        options = options_of(server, mode="metadata", metadata_step="auto-create", message_count=6)
        result = run_benchmark(options, SilentObserver())

        assert not server.topics
    assert (result.total_messages, result.failed_messages, result.errors) == (6, 0, {})


def test_metadata_mode_deletes_topics_of_failed_operations() -> None:
    with WireServer() as server:
        refused = itertools.count(1)
        server.error = lambda number: ErrorCode.INVALID_RECORD if next(refused) == 2 else ErrorCode.NONE
        options = options_of(server, mode="metadata", metadata_step="auto-create", message_count=6)
        result = run_benchmark(options, SilentObserver())

        assert not server.topics
    assert (result.total_messages, result.errors) == (5, {str(int(ErrorCode.INVALID_RECORD)): 1})


@pytest.mark.exhaustive
def test_metadata_mode_does_not_count_the_warm_up(monkeypatch: pytest.MonkeyPatch) -> None:
    counted = _SharedState.reset
    created_before = 0

    def end_warm_up(shared: _SharedState) -> None:
        nonlocal created_before
        while not shared.latencies.count:
            time.sleep(0.01)  # the clients are other threads
        counted(shared)
        created_before = server.produce_count

    monkeypatch.setattr(_SharedState, "reset", end_warm_up)
    with WireServer() as server:
        changes: dict[str, object] = {"metadata_step": "auto-create", "message_count": 0}
        options = options_of(server, mode="metadata", duration_s=600.0, **changes)
        result = run_benchmark(
            options, SilentObserver(), should_stop=lambda: server.produce_count > created_before + options.concurrency
        )

    assert 0 < result.total_messages < server.produce_count
