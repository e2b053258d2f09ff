"""Prepared Produce requests. They are encoded before the run starts; only a few bytes change between sends.

Produce v7 is supported by every broker since Kafka 2.1. It is the last version without record errors, so its responses
have a fixed length. Before each send, these fields are overwritten:

    correlation id    number of the request on its connection, from 0
    keys              unless they repeat (see batch_series.py)
    identity          stream, request number and send time, in every batch; with a producer id, base_sequence instead
    timestamps        when they are older than TIMESTAMP_AGE_NS_MAX
    CRC-32C           of the batch

All batches of a request contain the same bytes for different partitions, so their checksum is computed only once.

Events and lines of a file cannot hold the identity. The last record of their batch carries it in the header `bench-id`,
unless the batch has a producer id.
"""

from __future__ import annotations

import os
import struct
import time

from millstream.broker.tools.bench.batch_series import BatchSeries, key_half
from millstream.broker.tools.bench.payload import IDENTITY, IDENTITY_BYTES, IDENTITY_HEADER, KEY_BYTES, SEQUENTIAL_KEY
from millstream.broker.wire.requests import produce_request
from millstream.checksum import crc32c
from millstream.protocol import ApiKey, encode
from millstream.protocol.framing import frame
from millstream.protocol.headers import RequestHeader, encode_request_header
from millstream.protocol.records import Compression, Record, build_batch

PRODUCE_VERSION = 7
CLIENT_ID = "millstream-bench"
CORRELATION_ID_MAX = 0x3FFF_FFFF  # Python computes faster with up to 30 bits
_BASE_SEQUENCE_MAX = 0x7FFF_FFFF
# Retention and segment.ms go by the timestamps, so they must advance during a run.
TIMESTAMP_AGE_NS_MAX = 500_000_000
# The timestamps of events and lines advance by a millisecond after these many records.
_RECORDS_PER_MS = 20

# These mark positions in an encoded batch. They are random, so that they occur nowhere else.
_IDENTITY_MARK = os.urandom(IDENTITY_BYTES)
_KEY_MARK = os.urandom(KEY_BYTES)

_CORRELATION_ID_AT = 8  # after size, api key and version
_CORRELATION_ID_END = 12
_PARTITION_BEFORE = 8  # the partition index and the size precede each batch
_CRC_AT = 17
_CHECKED_FROM = 21
_TIMESTAMPS_AT = 27
_PRODUCER_ID_AT = 43
_BASE_SEQUENCE_AT = 53

_pack_producer = struct.Struct(">qh").pack_into
_pack_timestamps = struct.Struct(">qq").pack_into
_pack_int32 = struct.Struct(">i").pack_into
_pack_identity = IDENTITY.pack_into


class PreparedBatch:
    """Batch `number` of a series, encoded with marks in place of its identity and its new keys."""

    def __init__(self, series: BatchSeries, number: int, *, compression: Compression, has_producer_id: bool) -> None:
        payload, first = series.payload, series.first_record(number)
        self.series = series
        self.key_mark = _KEY_MARK if payload.key_pattern == "sequential" else _KEY_MARK[: KEY_BYTES // 2]
        records = []
        for index in range(series.record_count):
            key, value, headers = payload.record(first + index)
            if series.has_new_keys:
                key = self.key_mark + series.key(number, index)[len(self.key_mark) :]
            records.append(Record(index, index // _RECORDS_PER_MS if payload.varies else 0, key, value, headers))
        if not payload.varies:
            assert payload.size >= IDENTITY_BYTES, "the identity must fit into a value"
            records[0].value = _IDENTITY_MARK + (records[0].value or b"")[IDENTITY_BYTES:]
        elif not has_producer_id:
            records[-1].headers.append((IDENTITY_HEADER, _IDENTITY_MARK))
        self.span_ms = records[-1].timestamp
        self.value_bytes = sum([len(record.value or b"") for record in records])
        self.data = build_batch(records, compression=compression)
        # With a producer id, the base sequence in the batch header identifies the batch.
        self.identity_at = -1 if has_producer_id else self.data.find(_IDENTITY_MARK)
        assert has_producer_id or self.identity_at > 0, "a compressed batch needs a producer id"


class ProduceFrame:
    """An encoded Produce request that is patched and sent repeatedly. Do not patch it while it is being sent."""

    __slots__ = (
        "_after_key", "_before_crc", "_between_keys", "_checked", "_copies", "_first_sequence", "_key_at", "_keys",
        "_numbered_keys", "_pack_id_and_crc", "_pack_key_and_identity", "_positions", "_record_count", "_series",
        "_span_ms", "_stale_ns", "_stamp_at", "_stamped", "_stream_id", "_uses_sequence", "buffer", "size_bytes",
    )  # fmt: skip

    def __init__(self, batch: PreparedBatch, *, topic: str, partition_count: int, acks: int, timeout_ms: int) -> None:
        request = produce_request(
            {(topic, index): batch.data for index in range(partition_count)}, acks=acks, timeout_ms=timeout_ms
        )
        header = RequestHeader(ApiKey.PRODUCE, PRODUCE_VERSION, 0, CLIENT_ID)
        self.buffer = bytearray(frame(encode_request_header(header), encode(request, PRODUCE_VERSION)))
        self.size_bytes = len(self.buffer)
        self._positions = _find_all(self.buffer, batch.data)
        assert len(self._positions) == partition_count, "every partition has its batch"
        self._series = batch.series
        self._record_count = batch.series.record_count
        self._span_ms = batch.span_ms
        self._stale_ns = 0
        self._uses_sequence = batch.identity_at < 0
        view, first = memoryview(self.buffer), self._positions[0]
        stamp_at = _BASE_SEQUENCE_AT if self._uses_sequence else batch.identity_at
        self._stamp_at = first + stamp_at
        # One call for two fields and the bytes between them is cheaper than two calls.
        self._pack_id_and_crc = struct.Struct(f">i{first + _CRC_AT - _CORRELATION_ID_END}sI").pack_into
        self._checked = view[first + _CHECKED_FROM : first + len(batch.data)]
        keys_end = self._find_keys(batch, view[first:])
        # `patch` changes these bytes of the first batch, and then copies them to the other batches.
        end = max(keys_end, stamp_at + (4 if self._uses_sequence else IDENTITY_BYTES))
        self._stamped, *self._copies = [view[position + _CRC_AT : position + end] for position in self._positions]

    def _find_keys(self, batch: PreparedBatch, view: memoryview) -> int:
        """Prepare to write all keys of the batch in one step. Returns the end of the last one, or 0 if keys repeat."""
        self._after_key = b""  # up to the identity, if the only key is random and the value begins with the identity
        self._between_keys: list[bytes] = []
        self._numbered_keys = b""
        if not batch.series.has_new_keys:
            return 0
        start, end = batch.data.find(batch.key_mark), batch.data.rfind(batch.key_mark) + len(batch.key_mark)
        self._keys = view[start:end]
        between = batch.data[start:end].split(batch.key_mark)
        if batch.series.payload.key_pattern == "sequential":
            self._numbered_keys = SEQUENTIAL_KEY.join([each.replace(b"%", b"%%") for each in between])
        elif self._record_count > 1 or self._uses_sequence or batch.series.payload.varies:
            self._between_keys = between
        else:
            self._key_at, self._after_key = self._positions[0] + start, batch.data[end : batch.identity_at]
            fields = f">{end - start}s{len(self._after_key)}s{IDENTITY.format.lstrip('>')}"
            self._pack_key_and_identity = struct.Struct(fields).pack_into
        return end

    def assign(self, stream_id: int, partitions: list[int], producer: tuple[int, int], first_sequence: int) -> None:
        """Use the frame for a stream. `producer` is an id and an epoch, which began with request `first_sequence`."""
        self._stream_id, self._first_sequence = stream_id, first_sequence
        _pack_producer(self.buffer, self._positions[0] + _PRODUCER_ID_AT, *producer)
        for place, position in enumerate(self._positions):
            _pack_int32(self.buffer, position - _PARTITION_BEFORE, partitions[place])
        self._before_crc = bytes(self.buffer[_CORRELATION_ID_END : self._positions[0] + _CRC_AT])

    def patch(self, correlation_id: int, sequence: int, number: int, sent_at_ns: int) -> None:
        """Prepare the frame to be sent as request `sequence` of its stream, with batch `number` of its series."""
        buffer = self.buffer
        if self._between_keys:
            self._keys[:] = key_half(number).join(self._between_keys)
        elif self._numbered_keys:
            first = self._series.first_record(number)
            self._keys[:] = self._numbered_keys % tuple(range(first, first + self._record_count))
        if self._after_key:
            self._pack_key_and_identity(
                buffer, self._key_at, key_half(number), self._after_key, self._stream_id, sequence, sent_at_ns
            )
        elif self._uses_sequence:
            base_sequence = (sequence - self._first_sequence) * self._record_count
            _pack_int32(buffer, self._stamp_at, base_sequence & _BASE_SEQUENCE_MAX)
        else:
            _pack_identity(buffer, self._stamp_at, self._stream_id, sequence, sent_at_ns)
        if sent_at_ns >= self._stale_ns:
            self._stale_ns, now_ms = sent_at_ns + TIMESTAMP_AGE_NS_MAX, time.time_ns() // 1_000_000
            _pack_timestamps(buffer, self._positions[0] + _TIMESTAMPS_AT, now_ms - self._span_ms, now_ms)
        self._pack_id_and_crc(
            buffer, _CORRELATION_ID_AT, correlation_id & CORRELATION_ID_MAX, self._before_crc, crc32c(self._checked)
        )
        if self._copies:
            stamped = self._stamped
            for copy in self._copies:
                copy[:] = stamped


class ProduceResponseFormat:
    """Format of the response to a ProduceFrame. The length is fixed, so one `unpack_from` reads all needed fields.

    size int32 · correlation id int32 · topics int32 · name string · partitions int32, of each: index int32,
    error int16, base offset int64, log append time int64, log start offset int64 · throttle time int32
    """

    def __init__(self, topic: str, partition_count: int) -> None:
        name_bytes = len(topic.encode())
        per_partition = 4 + 2 + 8 + 8 + 8
        self.size_bytes = 4 + 4 + 4 + 2 + name_bytes + 4 + partition_count * per_partition + 4
        errors = "4xh24x" * partition_count
        self._struct = struct.Struct(f">ii{4 + 2 + name_bytes + 4}x{errors}4x")
        assert self._struct.size == self.size_bytes
        self.no_errors = (0,) * partition_count
        # (size, correlation id, error of every partition …)
        self.unpack_from = self._struct.unpack_from
        # For the fast path: the same without the size, for exactly one response.
        self.unpack_outcome = struct.Struct(f">4xi{4 + 2 + name_bytes + 4}x{errors}4x").unpack
        self.size_field = self.size_bytes - 4
        self._size = self.size_field.to_bytes(4)

    def may_begin(self, data: bytes) -> bool:
        """Whether `data` can be the start of a response. Checks only the size field."""
        return self._size.startswith(data[:4])


def _find_all(buffer: bytearray, part: bytes) -> list[int]:
    positions = []
    at = buffer.find(part)
    while at >= 0:
        positions.append(at)
        at = buffer.find(part, at + len(part))
    return positions
