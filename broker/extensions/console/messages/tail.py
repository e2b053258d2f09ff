"""New messages of a topic as they arrive, as server-sent events.

A busy topic has more messages than a person can read, so each event has only the newest ones. Whatever an event leaves
out becomes a mark in the list. The id of an event is a bookmark, with which a browser continues after a pause.

The pauses between polls are chosen so that following a topic takes about the fraction `BUSY_SHARE` of the node's time.
"""

from __future__ import annotations

import asyncio
import json
from bisect import bisect_right
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field, replace
from enum import StrEnum
from itertools import accumulate

from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.messages.found_records import RECORD_OBJECT_BYTES, FoundRecord, Search
from millstream.broker.extensions.console.messages.message_section import gap_mark, message_row
from millstream.broker.extensions.console.messages.messages import BYTES_MAX, MessageQuery, present
from millstream.broker.extensions.console.messages.positions import Bookmark
from millstream.broker.extensions.console.messages.topic_client import TopicClient
from millstream.broker.extensions.console.rendering.html import join
from millstream.broker.extensions.console.rendering.layout import as_sentence
from millstream.broker.metadata import TopicImage
from millstream.broker.network.http import HttpError
from millstream.broker.schemas.values.decoding import Schemas
from millstream.broker.schemas.values.framing import schema_names
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.list_offsets import EARLIEST, LATEST

# Enough for what a person can follow, also after the longest pause between two polls.
MESSAGES_PER_EVENT = 200
# A search that is more offsets behind in a partition than the first number continues with the newest ones.
BEHIND_MAX, NEWEST_SEARCHED = 100_000, 5_000
INTERVAL_S = 0.5
# The longest pause between two polls. The pause grows with the time that a poll took, such as on a slow node.
INTERVAL_S_MAX = 5.0
BUSY_SHARE = 0.005
# While polls find no message, a server-sent comment line is written once in this many polls. The write detects a
# browser that has left. If the first poll finds nothing, it writes a comment too, which shows the client that the
# stream has started.
IDLE_EVENTS_MAX = 30
FOLLOWING = "Following."


class Gap(StrEnum):
    """Why the list lacks messages."""

    TOO_MANY = "There were too many messages to show them all"
    UNSEARCHED = "There were too many messages to search them all"
    UNREADABLE = "Some messages could not be read or searched"
    DELETED = "Messages were deleted before they could be shown"
    COMPACTED = "Compaction has removed some messages before they could be shown"
    TRUNCATED = "The topic has lost its newest messages, and others get their offsets"
    RECREATED = "The topic was deleted and created again. The messages below are those of the former topic"
    TOO_WIDE = "Messages can be missing here, because the topic has too many partitions to continue after a pause"


@dataclass(slots=True)
class _News:
    """The result of one poll. `gaps` has the offsets by partition."""

    found: list[FoundRecord] = field(default_factory=list)
    gaps: dict[Gap, dict[int, range]] = field(default_factory=dict)
    is_behind: bool = False

    def add_gap(self, gap: Gap, partition: int, first: int, end: int) -> None:
        if first < end:
            known = self.gaps.setdefault(gap, {}).get(partition, range(first, end))
            self.gaps[gap][partition] = range(min(first, known.start), max(end, known.stop))

    def add(self, found: list[FoundRecord], bytes_max: int) -> None:
        """Keep the newest messages that fit into an event."""
        newest = sorted(self.found + found, key=lambda each: (each.record.timestamp, each.record.offset), reverse=True)
        sizes = list(accumulate(each.size_bytes for each in newest[:MESSAGES_PER_EVENT]))
        count = max(1, bisect_right(sizes, bytes_max))
        self.found = newest[:count]
        for each in newest[count:]:
            self.add_gap(Gap.TOO_MANY, each.partition, each.record.offset, each.record.offset + 1)


async def follow(
    visitor: Visitor,
    topic: TopicImage,
    find_topic: Callable[[], Awaitable[TopicImage | None]],
    query: MessageQuery,
    bookmark: Bookmark | None,
    bytes_max: Callable[[], int],
) -> AsyncIterator[bytes]:
    """Without a `bookmark`, it begins at `query.since`, or else at the end. `find_topic` is called for each poll."""
    clock = asyncio.get_running_loop().time
    follower = _Follower(visitor, topic, query, bookmark)
    sent_status, idle = FOLLOWING, 0
    try:
        while not visitor.has_client_left():
            began, news, status, html = clock(), _News(), "The topic was deleted.", ""
            if (present := await find_topic()) is not None:
                status = await follower.poll(present, news, bytes_max())
            if news.found or news.gaps:
                known = await visitor.schemas.load(topic.name, schema_names(each.record for each in news.found))
                html = await asyncio.to_thread(_rows, topic.name, news, query, known)
            idle = 0 if html or follower.has_advanced or status != sent_status else idle + 1
            if not idle:
                sent_status = status
                yield f"id: {follower.bookmark()}\ndata: {json.dumps({'html': html, 'status': status})}\n\n".encode()
            elif idle % IDLE_EVENTS_MAX == 1:
                yield b": waiting\n\n"
            can_catch_up = news.is_behind and not news.gaps
            pause_s = 0 if can_catch_up else (clock() - began) / BUSY_SHARE
            await asyncio.sleep(min(max(INTERVAL_S, pause_s), INTERVAL_S_MAX))
    except HttpError:
        return  # the visitor has just lost the permission
    except KafkaError as error:
        yield f"event: refused\ndata: {json.dumps(as_sentence(error.message))}\n\n".encode()
    finally:
        follower.close()


class _Follower:
    """The offsets up to which a browser has all messages, or marks for them. A new partition begins at offset 0."""

    def __init__(self, visitor: Visitor, topic: TopicImage, query: MessageQuery, bookmark: Bookmark | None) -> None:
        self._query = query
        self._client = TopicClient(topic, visitor.connect)
        # A start time selects among the stored records only. A new record can have an older timestamp.
        self._search = Search(topic.name, replace(query, time_ms=None).selection, visitor.schemas)
        self._topic_id, positions = bookmark or (b"", query.since or None)
        self._positions = dict(positions or {})
        self._begins_at_end = positions is None
        self._sent = dict(self._positions)

    def close(self) -> None:
        self._client.close()

    @property
    def has_advanced(self) -> bool:
        return self._positions != self._sent

    def bookmark(self) -> Bookmark:
        self._sent = dict(self._positions)
        return Bookmark(self._topic_id, None if self._begins_at_end else self._sent)

    async def poll(self, topic: TopicImage, news: _News, bytes_max: int) -> str:
        """Add to `news` what was written since the last poll. Returns the status for the user."""
        client, query = self._client, self._query
        client.renew(topic)
        wanted = [each.partition for each in topic.partitions if query.partition in (None, each.partition)]
        ends = await client.offsets(wanted, LATEST, query.isolation)
        if self._topic_id not in (b"", topic.topic_id):
            news.gaps[Gap.RECREATED], self._positions = {}, {}
        elif self._begins_at_end:
            self._positions, self._sent = dict(ends), dict(ends)
            if self._topic_id:
                news.gaps[Gap.TOO_WIDE] = {}
        self._topic_id, self._begins_at_end = topic.topic_id, False
        await self._read(client, await self._skip(client, ends, news), news, bytes_max)
        if client.notes:
            return f"Following, but messages can be late. {' '.join(client.notes)}"
        if news.is_behind:
            return "Following. Earlier messages are still being read."
        return " ".join([FOLLOWING, *(query.condition.notes(self._search.tally) if query.condition else ())])

    async def _skip(self, client: TopicClient, ends: dict[int, int], news: _News) -> dict[int, int]:
        """Move past the messages that are gone or too many. Returns the end offsets of the partitions to read."""
        positions = self._positions
        starts = await client.offsets([each for each in ends if positions.get(each, 0) != ends[each]], EARLIEST)
        for partition, start in starts.items():
            known, end = positions.get(partition, 0), ends[partition]
            first = kept = min(max(known, start), end)
            news.add_gap(Gap.TRUNCATED, partition, end, known)
            news.add_gap(Gap.DELETED, partition, known, kept)
            if self._query.condition is None:
                first = max(kept, end - MESSAGES_PER_EVENT)
                news.add_gap(Gap.TOO_MANY, partition, kept, first)
            elif end - kept > BEHIND_MAX:
                first = end - NEWEST_SEARCHED
                news.add_gap(Gap.UNSEARCHED, partition, kept, first)
            positions[partition] = first
        return {each: ends[each] for each in starts if positions[each] < ends[each]}

    async def _read(self, client: TopicClient, ends: dict[int, int], news: _News, bytes_max: int) -> None:
        """Read the partitions in turns, up to `BYTES_MAX`. Quiet ones come first, so that busy ones hide none."""
        positions, bytes_left = self._positions, BYTES_MAX
        waiting = deque(sorted(ends, key=lambda each: ends[each] - positions[each]))
        while waiting and bytes_left > 0:
            partition = waiting.popleft()
            first = positions[partition]
            fetched = await client.fetch(partition, first)
            if fetched is None or not fetched.data:
                continue
            part = await self._search.find(fetched, partition, first, ends[partition])
            end = positions[partition] = min(part.next_offset, ends[partition])
            if part.notes or part.examined + part.markers < end - first:
                news.add_gap(Gap.UNREADABLE if part.notes else Gap.COMPACTED, partition, first, end)
            await asyncio.to_thread(news.add, part.found, bytes_max)
            bytes_left -= part.size_bytes + part.examined * RECORD_OBJECT_BYTES
            if end < ends[partition]:
                waiting.append(partition)
        news.is_behind = bool(waiting)


def _rows(topic: str, news: _News, query: MessageQuery, schemas: Schemas) -> str:
    rows = [message_row(topic, present(each, query, schemas), query) for each in news.found]
    gaps = reversed(news.gaps.items())
    gone = (Gap.DELETED, Gap.TRUNCATED)
    return join(*rows, *[gap_mark(topic, gap, offsets, None if gap in gone else query) for gap, offsets in gaps])
