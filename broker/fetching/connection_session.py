"""The session that the broker keeps for a client that uses none, such as librdkafka.

Such a client names all of its partitions in each request, and expects all of them in each response. The session
compares a request with the previous one of the connection, and decodes only the partitions whose bytes differ. It keeps
the encoded result of each quiet partition. Built-in functions compare and join these bytes, so no Python code runs for
a quiet partition.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import chain, compress, count
from operator import attrgetter, not_
from typing import Any, cast

from millstream.broker.event_loop.slices import Steps
from millstream.broker.fetching.session import EncodedFetch, FetchSession, FetchTarget, Found, Newest, add_partition
from millstream.broker.network.request import PartlyEncoded
from millstream.protocol.encoding import Detached, Encoder
from millstream.protocol.errors import ProtocolError
from millstream.protocol.fetch_bytes import TOPIC_ID_MIN_VERSION, FetchLayout, Offsets, SplitFetch, fetch_layout
from millstream.protocol.messages.fetch import NO_SESSION, FetchResponse

_encoded = attrgetter("encoded")


@dataclass(slots=True, eq=False)
class _Border:
    """The bytes before or after the partitions of a topic."""

    encoded: bytes


_Part = FetchTarget | _Border


class ConnectionSession(FetchSession):
    """All its requests have the same `version` and `isolation_level`. They arrive one after the other."""

    def __init__(self, version: int, isolation_level: int, principal: str) -> None:
        super().__init__(NO_SESSION, version >= TOPIC_ID_MIN_VERSION, principal)
        self.version = version
        self.isolation_level = isolation_level
        self._layout = fetch_layout(version)
        # The parts of the response to the last request: in their order, and for each encoded topic of that request.
        self._parts: list[_Part] = []
        self._by_topic: dict[bytes, list[_Part]] = {}
        # The targets by their topic and their `encoded_request`.
        self._by_request: dict[str | bytes, dict[bytes, FetchTarget]] = {}
        # The first bytes of the topic that has changed last, and its name or id.
        self._last_topic: tuple[bytes, str | bytes] = b"", ""

    def move_offsets(self, layout: FetchLayout, encoded: bytes) -> bool:
        """Like `replace_partitions`, for the same partitions of one topic as before, in any order. Hot path."""
        if len(self._by_topic) != 1 or not encoded.startswith(layout.one_topic):
            return False
        encoded, [former], parts = encoded[len(layout.one_topic) :], self._by_topic, self._parts
        head = parts[0].encoded
        if len(encoded) != len(former) or not encoded.startswith(head):
            return False
        if (partitions := layout.partitions_of(encoded, len(head))) is None:
            return False
        [(topic, known)] = self._by_request.items()
        moved: list[Any] = [parts[0], *map(known.get, partitions), parts[-1]]
        index = 0
        for _ in range(moved.count(None)):
            index = moved.index(None, index)
            moved[index] = self._changed_partition(topic, known, partitions[index - 1])
        if moved != parts and set(moved) != set(parts):
            self._by_topic = {}  # its targets have changed
            return False
        self._parts, self._by_topic = moved, {encoded: moved}
        return True

    def replace_partitions(self, request: SplitFetch) -> Steps[bool]:
        """Adopt the partitions of a request.

        Returns False if it is malformed, has tagged fields, or names a partition twice. Close the session then."""
        topics: list[Any] = list(map(self._by_topic.get, request.topics))
        for index in _places(map(not_, topics)):
            topics[index] = yield from self._changed_topic(request.topics[index])
            if topics[index] is None:
                return False
        self._by_topic = dict(zip(request.topics, topics, strict=True))
        self._parts = topics[0] if len(topics) == 1 else list(chain.from_iterable(topics))
        named = set(self._parts)
        if len(named) < len(self._parts):
            return False
        if len(self.targets) > len(named) - 2 * len(topics):
            for target in set(self.targets.values()) - named:
                self._forget(target.key)
                known = self._by_request[target.topic]
                del known[target.encoded_request]
                if not known:
                    del self._by_request[target.topic]
                yield
        return True

    def _changed_topic(self, encoded: bytes) -> Steps[list[_Part] | None]:
        layout = self._layout
        try:
            if (split := layout.split_topic(encoded)) is None:
                return None
            head, partitions = split
            if head != self._last_topic[0]:
                self._last_topic = head, layout.name_of(head)
        except ProtocolError:
            return None
        topic = self._last_topic[1]
        if isinstance(topic, str) and not topic.isascii():
            return None  # no topic has this name, and the response must not repeat bytes that are not UTF-8
        known = self._by_request.setdefault(topic, {})
        targets: list[Any] = list(map(known.get, partitions))
        for index in _places(map(not_, targets)):
            targets[index] = self._changed_partition(topic, known, partitions[index])
            yield
        return [_Border(head), *targets, _Border(layout.topic_end)]

    def _changed_partition(self, topic: str | bytes, known: dict[bytes, FetchTarget], encoded: bytes) -> FetchTarget:
        target = self._requested(topic, self._layout.decode_partition(memoryview(encoded), 0)[0])
        known.pop(target.encoded_request, None)
        known[encoded], target.encoded_request = target, encoded
        return target

    def request_ended(self) -> None:
        """Do nothing: this session ends with its connection."""

    def _news_in_order(self) -> list[FetchTarget]:
        """The client chooses the order (KIP-74)."""
        return cast("list[FetchTarget]", list(filter(self.news.__contains__, self._parts)))

    def respond(self, found: Found, is_committed: bool) -> Steps[FetchResponse]:
        """The response with all partitions of the request."""
        unsent, self.unsent = self.unsent, {}
        for target, offsets in unsent.items():
            if target not in found:
                self._encode_quiet(target, offsets, is_committed)
                yield
        response = FullResponse(self._layout, len(self._by_topic), self._parts, found)
        for target, data in found.items():
            add_partition(response, target.topic, data)
            yield
        return response

    def respond_encoded(self, layout: FetchLayout, newest: Newest, is_committed: bool) -> EncodedFetch:
        parts = self._parts
        while self.unsent:
            target, offsets = self.unsent.popitem()
            if target not in newest:
                self._encode_quiet(target, offsets, is_committed)
        pieces = [*map(_encoded, parts)]
        for index in map(parts.index, newest) if len(newest) == 1 else _places(map(newest.__contains__, parts)):
            part: Any = parts[index]
            offsets, records = newest[part]
            pieces[index] = layout.plain_partition(part.request.partition, offsets, is_committed, records)
        return EncodedFetch(layout.response(NO_SESSION, len(self._by_topic), pieces), newest)

    def _encode_quiet(self, target: FetchTarget, offsets: Offsets, is_committed: bool) -> None:
        target.encoded = self._layout.plain_partition(target.request.partition, offsets, is_committed, b"")
        target.sent_offsets = offsets


class FullResponse(FetchResponse, PartlyEncoded):
    """A response whose `responses` lack the quiet partitions. They are added when it is encoded."""

    __slots__ = ("_found", "_layout", "_parts", "_topic_count")

    def __init__(self, layout: FetchLayout, topic_count: int, parts: list[_Part], found: Found) -> None:
        FetchResponse.__init__(self)
        self._layout = layout
        self._topic_count = topic_count
        self._parts = parts
        self._found = found

    def encode(self, encode_message: Encoder[Any], out: bytearray, detached: list[Detached]) -> Steps[None]:
        layout, parts, found = self._layout, self._parts, self._found
        frame: bytes | bytearray = layout.empty_response
        if self.throttle_time_ms or self.node_endpoints:
            empty = FetchResponse(throttle_time_ms=self.throttle_time_ms, node_endpoints=self.node_endpoints)
            encode_message(empty, frame := bytearray())
        topics_start, topics_end = layout.response_topics
        out += frame[:topics_start] + layout.count(self._topic_count)
        start = 0
        for target, data in found.items():  # they are in the order of `parts`
            index = parts.index(target, start)
            if index > start:
                out += b"".join(map(_encoded, parts[start:index]))
            layout.encode_partition(data, out, detached)
            start = index + 1
            yield
        out += b"".join(map(_encoded, parts[start:]))
        out += frame[topics_end:]


def _places(flags: Iterable[bool]) -> Iterable[int]:
    """The indexes of the true flags."""
    return compress(count(), flags)
