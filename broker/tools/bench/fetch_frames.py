"""Prepared Fetch requests, and a minimal parser for their responses.

Fetch v11 is the last version that is not flexible, so its fields have fixed positions. There are no fetch sessions:
every request names all partitions of its connection.
"""

from __future__ import annotations

import itertools
import struct
from collections.abc import Iterator

from millstream.broker.tools.bench.payload import IdentityReader, is_compressed
from millstream.protocol import ApiKey, ErrorCode, KafkaError, ProtocolError, encode
from millstream.protocol.framing import frame
from millstream.protocol.headers import RequestHeader, encode_request_header
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic

FETCH_VERSION = 11
CLIENT_ID = "millstream-bench"
BATCHES_AT_ONCE = 256

_CORRELATION_ID_AT = 8
_PLACEHOLDER = 0x7A5B_3C1D_0000_0000  # marks the offset fields; occurs nowhere else in the request

# The start of a Fetch response: size, correlation id, throttle time, error, session id, topics
_HEAD = struct.Struct(">iiihii")
# index, error, high watermark, last stable offset, log start offset, aborted transactions
_PARTITION = struct.Struct(">ihqqqi")
_PREFERRED_AND_SIZE = struct.Struct(">ii")
_BATCH_LENGTH = struct.Struct(">8xi")  # after the base offset
_INT16 = struct.Struct(">h")
_INT32 = struct.Struct(">i")
_INT64 = struct.Struct(">q")
_ABORTED_BYTES = 16
_LOG_OVERHEAD = 12
_LAST_OFFSET_DELTA_AT = 23
_RECORD_COUNT_AT = 57
_ONE_WALK = range(BATCHES_AT_ONCE)

Part = tuple[int, int, int, int]  # partition, error code, start and end position of its records


class FetchFrame:
    """An encoded Fetch request. Before each send, `patch` writes the correlation id and offsets into it."""

    def __init__(
        self,
        topic: str,
        partitions: list[int],
        *,
        max_wait_ms: int,
        min_bytes: int,
        max_bytes: int,
        read_committed: bool = False,
    ) -> None:
        wanted = [
            FetchPartition(partition=index, fetch_offset=_PLACEHOLDER + index, partition_max_bytes=max_bytes)
            for index in partitions
        ]
        request = FetchRequest(
            max_wait_ms=max_wait_ms,
            min_bytes=min_bytes,
            max_bytes=max_bytes,
            isolation_level=int(read_committed),
            topics=[FetchTopic(topic=topic, partitions=wanted)],
        )
        header = RequestHeader(ApiKey.FETCH, FETCH_VERSION, 0, CLIENT_ID)
        self.buffer = bytearray(frame(encode_request_header(header), encode(request, FETCH_VERSION)))
        self._offset_at = {index: self.buffer.find(_INT64.pack(_PLACEHOLDER + index)) for index in partitions}

    def patch(self, correlation_id: int, offsets: dict[int, int]) -> None:
        _INT32.pack_into(self.buffer, _CORRELATION_ID_AT, correlation_id)
        for index, at in self._offset_at.items():
            _INT64.pack_into(self.buffer, at, offsets[index])


def parse_fetch_response(buffer: bytearray | bytes, correlation_id: int) -> Iterator[Part]:
    """The positions of each partition's records. Raises KafkaError if the response has a top-level error."""
    _, found_id, _, error, _, topics = _HEAD.unpack_from(buffer)
    if found_id != correlation_id:
        raise ProtocolError(f"expected correlation id {correlation_id}, received {found_id}")
    if error:
        raise KafkaError(ErrorCode(error), "fetch")
    position = _HEAD.size
    for _ in range(topics):
        (length,) = _INT16.unpack_from(buffer, position)
        (count,) = _INT32.unpack_from(buffer, position + 2 + length)
        position += 6 + length
        for _ in range(count):
            index, error, _, _, _, aborted = _PARTITION.unpack_from(buffer, position)
            position += _PARTITION.size + max(aborted, 0) * _ABORTED_BYTES
            _, size = _PREFERRED_AND_SIZE.unpack_from(buffer, position)
            position += _PREFERRED_AND_SIZE.size
            end = position + max(size, 0)
            yield index, error, position, end
            position = end


def walk_batches(buffer: bytearray | bytes, position: int, end: int) -> list[int]:
    """The start positions of the next BATCHES_AT_ONCE complete batches, followed by the end of the last one.

    Returns only [position] if there is no complete batch. Raises ProtocolError for an invalid batch length.
    """
    positions = [position]
    unpack, starts_end = _BATCH_LENGTH.unpack_from, end - _LOG_OVERHEAD
    if position >= starts_end:
        return positions
    for _ in _ONE_WALK:
        (length,) = unpack(buffer, position)
        if length <= 0:
            raise ProtocolError(f"a fetched batch has an invalid length of {length} bytes")
        position += _LOG_OVERHEAD + length
        positions.append(position)
        if position >= starts_end:
            break
    if position > end:
        positions.pop()
    return positions


def next_offset(buffer: bytearray | bytes, last_batch_at: int) -> int:
    """The offset after the last record of a batch."""
    (base_offset,) = _INT64.unpack_from(buffer, last_batch_at)
    (last_delta,) = _INT32.unpack_from(buffer, last_batch_at + _LAST_OFFSET_DELTA_AT)
    return int(base_offset + last_delta + 1)


def count_records(buffer: bytearray | bytes, positions: list[int]) -> int:
    """The records in the batches at `positions`. After a compaction, they are fewer than their offsets."""
    return sum([_INT32.unpack_from(buffer, position + _RECORD_COUNT_AT)[0] for position in positions[:-1]])


class TimestampReader:
    """Reads when batches were sent. The benchmark's producers write that time into a record of each batch."""

    def __init__(self) -> None:
        self._identities = IdentityReader()

    def read(self, buffer: bytearray | bytes, positions: list[int]) -> list[int]:
        """The send times of the batches at `positions`.

        Compressed batches are skipped, because decoding them would add to the latency of later batches."""
        identities = [
            self._identities.read(buffer, start, end)
            for start, end in itertools.pairwise(positions)
            if not is_compressed(buffer, start)
        ]
        return [identity[2] for identity in identities if identity is not None]
