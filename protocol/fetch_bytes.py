"""Fetch messages as bytes: splits a full request without decoding its partitions, and joins a response from parts.

A client without a fetch session names all of its partitions in each request, and most of them with the same bytes as
before. A server that compares the bytes has to decode only the others.

    request   fields of fixed size | number of topics | topics | forgotten topics, rack, tagged fields
    topic     name or id | number of partitions | partitions | tagged fields (since v12)

All partitions of a version have the same size, unless they have tagged fields. Consumers send none.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, lru_cache

from millstream.protocol.decoding import decoder, element_decoder
from millstream.protocol.encoding import element_encoder, encode
from millstream.protocol.errors import ProtocolError
from millstream.protocol.messages.fetch import (
    FINAL_EPOCH,
    INITIAL_EPOCH,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionData,
)
from millstream.protocol.primitives import read_uvarint, uvarint

LOG_START_MIN_VERSION = 5
SESSIONS_MIN_VERSION = 7
PREFERRED_REPLICA_MIN_VERSION = 11
TOPIC_ID_MIN_VERSION = 13
# Longer requests are not split, because that is done without a pause. This is enough for 15,000 partitions.
SPLIT_BYTES_MAX = 512 * 1024
SPLIT_TOPICS_MAX = 10_000
# The limit of what follows the topics.
TAIL_BYTES_MAX = 1024
# The fields around the topics are a consumer's settings. So many different ones are cached for each version.
KEPT_SETTINGS_MAX = 64

# High watermark, last stable offset and log start offset.
Offsets = tuple[int, int, int]

_INT32 = struct.Struct(">i")
# Index, no error, offsets, the number of aborted transactions; since v11 the preferred replica; until v11 the size of
# the records.
_pack_partition_v5 = struct.Struct(">i2xqqqii").pack
_pack_partition_v11 = struct.Struct(">i2xqqqiii").pack
_pack_partition_v12 = struct.Struct(">i2xqqqBi").pack
# No throttle time, no error, session id.
_pack_response_v7 = struct.Struct(">6xi").pack


@dataclass(slots=True)
class SplitFetch:
    """A request whose `topics` are still encoded. `request` has its other fields, and `body` is all of it.

    Other splits share `request`, so it must not be changed.
    The split is valid only if `FetchLayout.split_topic` accepts each of the topics."""

    request: FetchRequest
    topics: list[bytes]
    body: bytes


class FetchLayout:
    """The positions and sizes in the requests and responses of one version."""

    def __init__(self, version: int) -> None:
        self._version = version
        self._is_flexible = version >= FetchRequest.__schema__.flexible_since
        decode = decoder(FetchRequest, version)
        self._decode_settings = lru_cache(KEPT_SETTINGS_MAX)(lambda encoded: decode(memoryview(encoded), 0)[0])
        self._decode_topic = element_decoder(FetchRequest, FetchTopic, version)
        self.decode_partition = element_decoder(FetchRequest, FetchPartition, version)
        self.encode_partition = element_encoder(FetchResponse, PartitionData, version)
        # What ends a topic, in requests and responses.
        self.topic_end = b"\0" if self._is_flexible else b""
        self._no_elements = self.count(0)
        self.one_topic = self.count(1)
        self.around_topics = lru_cache(KEPT_SETTINGS_MAX)(self._around_topics)
        no_topic, one_topic, one_partition = (
            encode(FetchRequest(topics=topics), version)
            for topics in ([], [FetchTopic()], [FetchTopic(partitions=[FetchPartition()])])
        )
        count_end = next(at for at, byte in enumerate(no_topic, 1) if byte != one_topic[at - 1])
        self._head_bytes = count_end - len(self._no_elements)
        self._partition_bytes = len(one_partition) - len(one_topic)
        self._split_partitions: Callable[[bytes, int], list[bytes]]
        self._split_partitions = re.compile(b".{%d}" % self._partition_bytes, re.DOTALL).findall
        self.empty_response = encode(FetchResponse(), version)
        # Where the topics begin in a response, and where they end if there are none.
        end = len(self.empty_response) - len(self.topic_end)
        self.response_topics = end - len(self._no_elements), end

    def count(self, count: int) -> bytes:
        """The encoded number of elements of an array."""
        if not self._is_flexible:
            return _INT32.pack(count)
        return (count + 1).to_bytes() if count < 127 else uvarint(count + 1)

    def split(self, frame: memoryview, position: int) -> SplitFetch | None:
        """Split the request at `position`. None if it is incremental, unusual or malformed: it must then be decoded."""
        head_end = position + self._head_bytes
        if not head_end < len(frame) <= SPLIT_BYTES_MAX:
            return None
        if self._version >= SESSIONS_MIN_VERSION:
            (epoch,) = _INT32.unpack_from(frame, head_end - _INT32.size)
            if epoch not in (FINAL_EPOCH, INITIAL_EPOCH):
                return None
        body = bytes(frame[position:])
        try:
            topics, end = self._split_topics(body)
            if not topics or not 0 <= len(body) - end <= TAIL_BYTES_MAX:
                return None
            request = self._decode_settings(body[: self._head_bytes] + self._no_elements + body[end:])
        except (IndexError, struct.error, ProtocolError):
            return None
        return None if request.forgotten_topics_data else SplitFetch(request, topics, body)

    def _split_topics(self, body: bytes) -> tuple[list[bytes], int]:
        """Returns the topics and their end. Hot path: the loop runs for each topic of each request."""
        topic_count, start = self._count_at(body, self._head_bytes)
        topics: list[bytes] = []
        partition_bytes, end_bytes = self._partition_bytes, len(self.topic_end)
        has_ids = self._version >= TOPIC_ID_MIN_VERSION
        for _ in range(topic_count if topic_count <= SPLIT_TOPICS_MAX else 0):
            if has_ids and (count := body[start + 16] - 1) < 127:
                first = start + 17
            else:
                count, first = self._count_at(body, self._name_end(body, start))
            if count <= 0:
                return [], 0
            topics.append(body[start : (start := first + count * partition_bytes + end_bytes)])
        return topics, start

    def split_topic(self, topic: bytes) -> tuple[bytes, list[bytes]] | None:
        """Returns the bytes before the partitions, and each partition. None if there are tagged fields.

        The first are the same in a response that has all of these partitions."""
        _, first = self._count_at(topic, self._name_end(topic, 0))
        partitions = self.partitions_of(topic, first)
        return None if partitions is None else (topic[:first], partitions)

    def partitions_of(self, topic: bytes, first: int) -> list[bytes] | None:
        """Like `split_topic`, if the position of the first partition is known."""
        size = self._partition_bytes
        if self._is_flexible and (topic[-1] or topic[first + size - 1 :: size].strip(b"\0")):
            return None
        return self._split_partitions(topic, first)

    def name_of(self, topic: bytes) -> str | bytes:
        """The name of an encoded topic, or its id since v13. Raises ProtocolError."""
        name = topic[: self._name_end(topic, 0)]
        if self._version >= TOPIC_ID_MIN_VERSION:
            return name
        return self._decode_topic(memoryview(name + self._no_elements + self.topic_end), 0)[0].topic

    def _around_topics(
        self, max_wait_ms: int, min_bytes: int, max_bytes: int, is_committed: bool, session_id: int, rack: str
    ) -> tuple[bytes, bytes]:
        """The bytes before and after the topics of a consumer's request. In a session, the first lack the epoch."""
        request = FetchRequest(max_wait_ms=max_wait_ms, min_bytes=min_bytes, max_bytes=max_bytes, rack_id=rack)
        request.isolation_level, request.session_id = is_committed, session_id
        body, end = encode(request, self._version), self._head_bytes
        return body[: end - _INT32.size if session_id else end], body[end + len(self._no_elements) :]

    def incremental_topics(self, encoded: bytes, epoch: int) -> list[FetchTopic] | None:
        """Decode the bytes within `around_topics`. None unless they are exactly this session epoch and the topics."""
        topics, view = [], memoryview(encoded)
        try:
            count, position = self._count_at(encoded, _INT32.size)
            for _ in range(count):
                topic, position = self._decode_topic(view, position)
                topics.append(topic)
        except (IndexError, struct.error, ProtocolError):
            return None
        return topics if count >= 0 and position == len(encoded) and _INT32.unpack_from(encoded)[0] == epoch else None

    def plain_partition(self, index: int, offsets: Offsets, is_committed: bool, records: bytes) -> bytes:
        """The encoding of the function `plain_partition`. Hot path."""
        end, stable, start = offsets
        if self._is_flexible:
            head = _pack_partition_v12(index, end, stable, start, is_committed, -1)
            return b"".join((head, self.count(len(records)), records, b"\0"))
        if self._version >= PREFERRED_REPLICA_MIN_VERSION:
            return _pack_partition_v11(index, end, stable, start, is_committed - 1, -1, len(records)) + records
        if self._version >= LOG_START_MIN_VERSION:
            return _pack_partition_v5(index, end, stable, start, is_committed - 1, len(records)) + records
        self.encode_partition(plain_partition(index, offsets, is_committed, records), out := bytearray())
        return bytes(out)

    def topic(self, name: str | bytes, partitions: list[bytes]) -> bytes:
        """A topic of a response, from its name or id and its encoded partitions."""
        if isinstance(name, str):
            name = name.encode()
            name = (self.count(len(name)) if self._is_flexible else len(name).to_bytes(2)) + name
        return b"".join([name, self.count(len(partitions)), *partitions, self.topic_end])

    def response(self, session_id: int, topic_count: int, pieces: list[bytes]) -> bytes:
        """A response without an error or a throttle time. `pieces` together are its topics."""
        has_session = self._version >= SESSIONS_MIN_VERSION
        head = _pack_response_v7(session_id) if has_session else self.empty_response[: self.response_topics[0]]
        return b"".join([head, self.count(topic_count), *pieces, self.topic_end])

    def _name_end(self, data: bytes, start: int) -> int:
        if not self._is_flexible:
            return start + 2 + (data[start] << 8 | data[start + 1])
        if self._version >= TOPIC_ID_MIN_VERSION:
            return start + 16
        length, first = self._count_at(data, start)
        return first + max(length, 0)

    def _count_at(self, data: bytes, position: int) -> tuple[int, int]:
        if not self._is_flexible:
            return _INT32.unpack_from(data, position)[0], position + 4
        if data[position] < 128:
            return data[position] - 1, position + 1
        count, position = read_uvarint(memoryview(data), position)
        return count - 1, position


def plain_partition(index: int, offsets: Offsets, is_committed: bool, records: bytes = b"") -> PartitionData:
    """The result for a partition without an error and without aborted transactions."""
    return PartitionData(
        partition_index=index,
        high_watermark=offsets[0],
        last_stable_offset=offsets[1],
        log_start_offset=offsets[2],
        aborted_transactions=[] if is_committed else None,
        records=records,
    )


@cache
def fetch_layout(version: int) -> FetchLayout:
    return FetchLayout(version)
