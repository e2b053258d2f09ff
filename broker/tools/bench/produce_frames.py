"""Prepared Produce requests. They are encoded before the run starts; only a few bytes change between sends.

Produce v7 is supported by every broker since Kafka 2.1. It is the last version without record errors, so its responses
have a fixed length. Before each send, these fields are overwritten:

    correlation id    number of the request on its connection, from 0
    identity          sender, request number and send time, in every batch; with a producer id, base_sequence instead
    CRC-32C           of the batch

All batches of a request contain the same bytes for different partitions, so their checksum is computed only once.
"""

from __future__ import annotations

import struct

from millstream.broker.client.requests import produce_request
from millstream.broker.tools.bench.payload import IDENTITY, IDENTITY_BYTES, PreparedBatch
from millstream.checksum import crc32c
from millstream.protocol import ApiKey, encode
from millstream.protocol.framing import frame
from millstream.protocol.headers import RequestHeader, encode_request_header

PRODUCE_VERSION = 7
CLIENT_ID = "millstream-bench"
CORRELATION_ID_MAX = 0x7FFF_FFFF

_CORRELATION_ID_AT = 8  # after size, api key and version
_CRC_AT = 17
_CHECKED_FROM = 21
_PRODUCER_ID_AT = 43
_BASE_SEQUENCE_AT = 53

_pack_producer = struct.Struct(">qh").pack_into
_pack_int32 = struct.Struct(">i").pack_into
_pack_uint32 = struct.Struct(">I").pack_into
_pack_identity = IDENTITY.pack_into


class ProduceFrame:
    """An encoded Produce request that is patched and sent repeatedly. Do not patch it while it is being sent."""

    __slots__ = (
        "_checked", "_connection_id", "_copies", "_crc_at", "_first_sequence", "_producer_at", "_record_count",
        "_stamp_at", "_stamped", "_uses_sequence", "buffer", "size_bytes",
    )  # fmt: skip

    def __init__(
        self,
        batch: PreparedBatch,
        *,
        connection_id: int,
        topic: str,
        partitions: list[int],
        acks: int,
        timeout_ms: int,
    ) -> None:
        request = produce_request(
            {(topic, index): batch.data for index in partitions}, acks=acks, timeout_ms=timeout_ms
        )
        header = RequestHeader(ApiKey.PRODUCE, PRODUCE_VERSION, 0, CLIENT_ID)
        self.buffer = bytearray(frame(encode_request_header(header), encode(request, PRODUCE_VERSION)))
        self.size_bytes = len(self.buffer)
        positions = _find_all(self.buffer, batch.data)
        assert len(positions) == len(partitions), "every partition has its batch"
        self._connection_id = connection_id
        self._record_count = batch.record_count
        self._uses_sequence = batch.identity_at < 0
        self._first_sequence = 0  # number of the first request with the current producer id
        first = positions[0]
        self._producer_at = first + _PRODUCER_ID_AT
        self._stamp_at = first + (_BASE_SEQUENCE_AT if self._uses_sequence else batch.identity_at)
        self._crc_at = first + _CRC_AT
        self._checked = memoryview(self.buffer)[first + _CHECKED_FROM : first + len(batch.data)]
        # `patch` changes these bytes of the first batch, and then copies them to the other batches.
        length = self._stamp_at + (4 if self._uses_sequence else IDENTITY_BYTES) - self._crc_at
        self._stamped = memoryview(self.buffer)[self._crc_at : self._crc_at + length]
        self._copies = [
            memoryview(self.buffer)[position + _CRC_AT : position + _CRC_AT + length] for position in positions[1:]
        ]

    def begin_producer(self, producer_id: int, producer_epoch: int, first_sequence: int) -> None:
        """Use a new producer id from request `first_sequence` on. Its base sequences start at 0."""
        self._first_sequence = first_sequence
        _pack_producer(self.buffer, self._producer_at, producer_id, producer_epoch)

    def patch(self, sequence: int, sent_at_ns: int) -> None:
        """Prepare the frame to be sent as request number `sequence` of its connection."""
        buffer = self.buffer
        _pack_int32(buffer, _CORRELATION_ID_AT, sequence & CORRELATION_ID_MAX)
        if self._uses_sequence:
            base_sequence = (sequence - self._first_sequence) * self._record_count
            _pack_int32(buffer, self._stamp_at, base_sequence & CORRELATION_ID_MAX)
        else:
            _pack_identity(buffer, self._stamp_at, self._connection_id, sequence, sent_at_ns)
        _pack_uint32(buffer, self._crc_at, crc32c(self._checked))
        if self._copies:
            stamped = self._stamped
            for copy in self._copies:
                copy[:] = stamped


class FramesInTurn:
    """Rotates through Produce requests with different records. It has the interface of one `ProduceFrame`."""

    __slots__ = ("_frames", "buffer", "size_bytes")

    def __init__(self, frames: list[ProduceFrame]) -> None:
        self._frames = frames
        self.buffer, self.size_bytes = frames[0].buffer, frames[0].size_bytes

    def begin_producer(self, producer_id: int, producer_epoch: int, first_sequence: int) -> None:
        for each in self._frames:
            each.begin_producer(producer_id, producer_epoch, first_sequence)

    def patch(self, sequence: int, sent_at_ns: int) -> None:
        chosen = self._frames[sequence % len(self._frames)]
        chosen.patch(sequence, sent_at_ns)
        self.buffer, self.size_bytes = chosen.buffer, chosen.size_bytes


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
