"""Reads messages of a topic: the newest ones, or those from an offset or a time on.

Messages of several partitions are in the order of their times. The partition that can have the next message in this
order is read further, in small steps. Reading ends when enough messages are found, when the page has read `BYTES_MAX`
or taken too long, or when the browser has left. The result says where the next page goes on.

Records of open and aborted transactions are marked, or left out.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush
from itertools import islice
from math import inf

from millstream.broker.client.offsets import found_or_end
from millstream.broker.extensions.console.messages.chosen_fields import chosen_fields
from millstream.broker.extensions.console.messages.condition import Condition
from millstream.broker.extensions.console.messages.contents import Content, Format, read_content, read_side
from millstream.broker.extensions.console.messages.found_records import (
    Fetched,
    FoundRecord,
    Part,
    Search,
    Selection,
    Transaction,
    find_records,
)
from millstream.broker.extensions.console.messages.positions import Bookmark, Positions, positions_text
from millstream.broker.extensions.console.messages.topic_client import TopicClient
from millstream.broker.handler_support.end_offsets import Connect
from millstream.broker.metadata import TopicImage
from millstream.broker.operations.time_range import TimeRange
from millstream.broker.partition import IsolationLevel
from millstream.broker.schemas.values.decoding import Reasons, SchemaCache, Schemas
from millstream.broker.schemas.values.exact_key import ExactKey
from millstream.broker.schemas.values.framing import schema_names
from millstream.broker.text.number_types import NumberType
from millstream.protocol.messages.list_offsets import EARLIEST, LATEST
from millstream.protocol.records import Record

COUNT_DEFAULT, MESSAGES_MAX = 25, 200
# The most partitions of a page, without and with a search. Its links have an offset for each.
PARTITIONS_MAX = 50
SEARCH_PARTITIONS_MAX = 1_000
# The most bytes of records that are read to build one page, without and with a search.
BYTES_MAX = 8 * 1024 * 1024
SEARCH_BYTES_MAX = 64 * 1024 * 1024
# A search for one key costs little for each byte, and usually has to read the whole topic. It also has `SECONDS_MAX`.
KEY_SEARCH_BYTES_MAX = 1024 * 1024 * 1024
# Time limits for reading one page, without and with a search. A search gets less time, because the user can continue it
# on the next page. A page without a search is only useful if it is complete.
SECONDS_MAX = 10.0
SEARCH_SECONDS_MAX = 3.0
# How much of a value is shown: in a list of messages, and for a single message.
CHARACTERS_IN_LIST = 4_000
CHARACTERS_MAX = 1_000_000
# The newest messages are read backwards from the end of the log, in ranges of offsets. Each range is up to this many
# times as long as the one before, to get across the gaps that compaction leaves.
RANGE_GROWTH = 4
RANGE_BYTES = 512 * 1024


@dataclass(frozen=True, slots=True)
class MessageQuery:
    """Which messages a page shows. `partition` is None for all partitions.

    By default the page goes backwards, newest first, from the end of the log or from the offsets in `before`. With
    `offset`, `time_ms` or `since`, it goes forwards from that position, oldest first. `before` and `since` lead to
    further pages, so they outrank the other two. On every page, `time_ms` and `until_ms` limit the timestamps."""

    partition: int | None = None
    offset: int | None = None
    time_ms: int | None = None
    until_ms: int | None = None
    since: Positions = field(default_factory=dict)
    before: Positions = field(default_factory=dict)
    count: int = COUNT_DEFAULT
    format: Format = Format.AUTO
    condition: Condition | None = None
    is_committed_only: bool = False
    key_type: NumberType | None = None
    value_type: NumberType | None = None
    # The paths of the fields that the list shows.
    fields: tuple[str, ...] = ()
    # A download reads more partitions, and for longer.
    is_download: bool = False

    @property
    def is_newest(self) -> bool:
        return not self.since and (bool(self.before) or (self.offset is None and self.time_ms is None))

    @property
    def exact_key(self) -> ExactKey | None:
        return None if self.condition is None else self.condition.key

    @property
    def selection(self) -> Selection:
        return Selection(self.condition, self.is_committed_only, TimeRange(self.time_ms, self.until_ms))

    @property
    def is_search(self) -> bool:
        """Whether it may have to read the whole topic for one page."""
        return self.condition is not None or self.until_ms is not None

    @property
    def isolation(self) -> IsolationLevel:
        return IsolationLevel.READ_COMMITTED if self.is_committed_only else IsolationLevel.READ_UNCOMMITTED


@dataclass(frozen=True, slots=True)
class Message:
    """One message as the page shows it.

    `transaction` is None if the message is committed, or was written without a transaction. `fields` are the chosen
    fields of the value."""

    partition: int
    offset: int
    timestamp_ms: int
    transaction: Transaction | None
    key: Content
    value: Content
    headers: list[tuple[str, Content]]
    fields: dict[str, str | None] | None


@dataclass(slots=True)
class Messages:
    """One page of messages.

    `notes` say what could not be read, and why. `examined` counts the messages that were read, and `reached_ms` is the
    time that the reading has reached in all partitions.

    `older` and `newer` are the values of `before` and `since` for the pages next to this one. Empty if there are no
    such messages. `end` is the value of `since` for messages that are written after this page. Following begins at
    `bookmark`, which also has the partitions that are too many for the page."""

    messages: list[Message] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    examined: int = 0
    reached_ms: int | None = None
    older: str = ""
    newer: str = ""
    end: str = ""
    bookmark: str = ""
    # Partitions of which messages may be missing. `notes` say why.
    unread_partitions: list[int] = field(default_factory=list)
    # Whether a limit of bytes or time has ended the reading. `older` or `newer` continues it.
    is_partial: bool = False


@dataclass(slots=True)
class _Scan:
    """The progress of reading one partition for a page.

    `start` and `end` are the partition's start and end offsets. The offsets from `low` to `high` were examined. `found`
    has the messages among them that match the query, in the order of the page."""

    partition: int
    start: int
    end: int
    low: int
    high: int
    found: deque[FoundRecord] = field(default_factory=deque)
    # The timestamp of the message that was examined last.
    reached_ms: int | None = None
    range_length: int = 1
    is_lost: bool = False
    has_gap: bool = False


async def read_messages(
    topic: TopicImage,
    query: MessageQuery,
    connect: Connect,
    has_client_left: Callable[[], bool],
    schemas: SchemaCache,
    found_bytes_max: int = SEARCH_BYTES_MAX,
) -> Messages:
    """A search ends early when the messages that it has found take `found_bytes_max`."""
    with closing(TopicClient(topic, connect)) as client:
        reading = _Reading(client, query, has_client_left, schemas, found_bytes_max)
        await reading.begin(topic)
        await reading.run()
    shown = reading.merge()
    known = await schemas.load(topic.name, schema_names(each.record for each in shown))
    return await asyncio.to_thread(reading.result, shown, known)


async def read_record(topic: TopicImage, partition: int, offset: int, connect: Connect) -> Record | None:
    """The record at `offset`. None if it is gone, or if the partition cannot be read. Raises HttpError."""
    with closing(TopicClient(topic, connect)) as client:
        fetched = await client.fetch_within_quota(partition, offset)
    part = await asyncio.to_thread(find_records, fetched or Fetched(b""), partition, offset, offset + 1, Selection())
    return part.found[0].record if part.found else None


class _Reading:
    def __init__(
        self,
        client: TopicClient,
        query: MessageQuery,
        has_client_left: Callable[[], bool],
        schemas: SchemaCache,
        found_bytes_max: int,
    ) -> None:
        self._client = client
        self._query = query
        self._search = Search(client.topic.name, query.selection, schemas)
        is_search = query.is_search
        # A search stops early if the HTTP client closes its side of the connection. Other reads ignore that, because
        # some clients close their side after the request and still wait for the response.
        self._has_client_left = has_client_left if is_search else lambda: False
        self._bytes_left = SEARCH_BYTES_MAX if is_search else BYTES_MAX
        if query.exact_key is not None:
            self._bytes_left = KEY_SEARCH_BYTES_MAX
        self._found_bytes_left = found_bytes_max
        self._clock = asyncio.get_running_loop().time
        ends_early = is_search and not query.is_download and query.exact_key is None
        self._ends_at = self._clock() + (SEARCH_SECONDS_MAX if ends_early else SECONDS_MAX)
        self._scans: list[_Scan] = []
        # Partitions that are not read, because their start or end offset is unknown.
        self._unknown: list[int] = []
        self._ends: Positions = {}
        self._examined = 0
        self._is_cut = False

    async def begin(self, topic: TopicImage) -> None:
        """Find the offset in each partition at which the reading for this page starts."""
        query, client = self._query, self._client
        if query.condition is not None:
            client.notes += await asyncio.to_thread(query.condition.check)
        chosen = [each.partition for each in topic.partitions if query.partition in (None, each.partition)]
        starts = await client.offsets(chosen, EARLIEST)
        ends = self._ends = await client.offsets(starts, LATEST, query.isolation)
        self._unknown = [partition for partition in chosen if partition not in ends]
        limit = PARTITIONS_MAX if query.condition is None else SEARCH_PARTITIONS_MAX
        # A file cannot say that partitions are missing. It only omits them to repeat a page without a search.
        reads_all = query.is_download and (query.condition is not None or not (query.before or query.since))
        if len(ends) > limit and not reads_all:
            ends = self._first_ones(starts, ends, limit)
        if query.time_ms is not None and query.offset is not None:
            client.notes.append("The offset is not used, because there is also a time. Leave one of them empty.")
        if query.time_ms is not None:
            starts = await client.offsets(ends, query.time_ms)
        for partition, end in ends.items():
            if partition not in starts:
                self._unknown.append(partition)
                continue
            start = min(found_or_end(starts[partition], end), end)
            if query.is_newest:
                first = query.before.get(partition, end)
            else:
                first = query.since.get(partition, (query.offset or 0) if query.time_ms is None else start)
            first = min(max(start, first), end)
            self._scans.append(_Scan(partition, start, end, low=first, high=first))

    def _first_ones(self, starts: Positions, ends: Positions, limit: int) -> dict[int, int]:
        """Choose at most `limit` partitions to read, and return their end offsets.

        These are the partitions that the previous page showed, or else the first ones that have messages."""
        shown = self._query.before or self._query.since
        chosen = [partition for partition in sorted(ends) if partition in shown]
        if not chosen:
            # If all partitions are empty, take the first ones, so that the page can follow their new messages.
            chosen = [each for each in sorted(ends) if ends[each] > starts[each]] or sorted(ends)[:limit]
        if len(chosen) > limit or len(shown) >= limit:
            self._client.notes.append(
                f"Only the first {limit:,} partitions with messages were read. Choose one to see the others."
            )
        return {partition: ends[partition] for partition in chosen[:limit]}

    async def run(self) -> None:
        """Read the partitions until it is certain which messages belong on the page, or until a limit is reached."""
        # A heap of the partitions by rank, and the greatest sort keys of the found records.
        unfinished = [(-inf, index) for index, scan in enumerate(self._scans) if not self._is_exhausted(scan)]
        best: list[float] = []
        while unfinished:
            _, index = heappop(unfinished)
            next_scan = self._scans[index]
            if len(best) >= self._query.count and best[-1] >= self._rank(next_scan):
                return
            if self._has_ended() or self._is_cut:
                self._is_cut = True
                return
            known = len(next_scan.found)
            await (self._read_backwards(next_scan) if self._query.is_newest else self._read_on(next_scan))
            best += [self._order(each.record) for each in islice(next_scan.found, known, None)]
            best = sorted(best, reverse=True)[: self._query.count]
            if not self._is_exhausted(next_scan):
                heappush(unfinished, (-self._rank(next_scan), index))

    def _has_ended(self) -> bool:
        is_full = self._bytes_left <= 0 or self._found_bytes_left < 0
        return is_full or self._clock() > self._ends_at or self._has_client_left()

    def _is_exhausted(self, scan: _Scan) -> bool:
        return scan.is_lost or (scan.low <= scan.start if self._query.is_newest else scan.high >= scan.end)

    def _order(self, record: Record) -> float:
        """The sort key of a record. The greatest comes first on the page."""
        return record.timestamp if self._query.is_newest else -record.timestamp

    def _rank(self, scan: _Scan) -> float:
        """The greatest sort key (`_order`) expected among the partition's unread records.

        The partition with the greatest rank is read next, because it can have the next message of the page."""
        if scan.reached_ms is None:
            return inf
        return scan.reached_ms if self._query.is_newest else -scan.reached_ms

    async def _read_on(self, scan: _Scan) -> None:
        part = await self._read(scan, scan.high, scan.high, scan.end, count_max=self._query.count)
        if part is not None:
            scan.found += part.found
            scan.high = part.next_offset
            scan.reached_ms = scan.reached_ms if part.last_ms is None else part.last_ms

    async def _read_backwards(self, scan: _Scan) -> None:
        first = next_offset = max(scan.start, scan.low - scan.range_length)
        found: list[FoundRecord] = []
        first_ms = None
        size_bytes, examined = 0, self._examined
        while next_offset < scan.low:
            if self._has_ended():
                # The page must stop before the offsets from `first` to `scan.low` are all read. Discard what was found
                # in them: the newest of these records are still unread, so the page would have a gap.
                self._is_cut, self._examined = True, examined
                return
            part = await self._read(scan, next_offset, scan.start, scan.low)
            if part is None:
                return
            # The first batch can begin before `first`. Its earlier records were examined too, so extend the range.
            first = min(first, max(scan.start, part.base_offset))
            found += part.found
            first_ms = part.first_ms if first_ms is None else first_ms
            size_bytes += part.size_bytes
            next_offset = part.next_offset
        scan.found.extend(reversed(found))
        scan.reached_ms = scan.reached_ms if first_ms is None else first_ms
        length = scan.low - first
        scan.low = first
        bytes_each = size_bytes // length + 1
        scan.range_length = max(1, min(length * RANGE_GROWTH, RANGE_BYTES // bytes_each))

    async def _read(self, scan: _Scan, offset: int, first: int, end: int, count_max: int | None = None) -> Part | None:
        """Fetch once at `offset`, and find the matching messages with offsets from `first` to `end` in the response.

        Returns None if the partition cannot be read."""
        fetched = await self._client.fetch(scan.partition, offset)
        if fetched is None:
            scan.is_lost = True
            return None
        part = await self._search.find(fetched, scan.partition, first, end, count_max)
        self._bytes_left -= part.size_bytes
        self._found_bytes_left -= sum([each.size_bytes for each in part.found])
        self._examined += part.examined
        for note in part.notes:
            self._client.note(f"Partition {scan.partition}: {note}")
            scan.has_gap = True
        return part

    def result(self, shown: Sequence[FoundRecord], schemas: Schemas) -> Messages:
        """The page with the messages that `merge` returned."""
        query = self._query
        before = {scan.partition: scan.low for scan in self._scans}
        since = {scan.partition: scan.high for scan in self._scans}
        # The next page begins with the messages that were found, but did not fit into this one.
        for scan in self._scans:
            if scan.found and query.is_newest:
                before[scan.partition] = scan.found[0].record.offset + 1
            elif scan.found:
                since[scan.partition] = scan.found[0].record.offset
        has_older = any(before[scan.partition] > scan.start for scan in self._scans)
        has_newer = any(since[scan.partition] < scan.end for scan in self._scans)
        if self._is_cut and not query.is_search and len(shown) < query.count:
            cause = "These messages are long" + ("" if query.time_ms is None else ", or among many older ones")
            self._client.notes.append(f"{cause}, so the page has fewer of them.")
        messages = [present(each, query, schemas) for each in shown]
        reasons = Reasons()
        notes = [content.note for each in messages for content in (each.key, each.value) if content.note]
        if query.exact_key is not None and not shown:
            notes += query.exact_key.problems
        about_fields = [] if query.condition is None else query.condition.notes(self._search.tally)
        notes += about_fields
        if self._search.has_undecoded_values and not about_fields:
            notes.append("Some values seem to have a schema that cannot be used, so only their bytes were searched.")
        return Messages(
            messages=messages,
            notes=[*self._client.notes, *filter(reasons.is_new, notes)],
            examined=self._examined,
            reached_ms=self._reached_ms(),
            older=positions_text(before) if has_older else "",
            newer=positions_text(since) if has_newer else "",
            end=positions_text({scan.partition: scan.end for scan in self._scans}),
            bookmark=str(Bookmark(self._client.topic.topic_id, self._ends)),
            unread_partitions=self._unknown + [scan.partition for scan in self._scans if scan.is_lost or scan.has_gap],
            is_partial=self._is_cut,
        )

    def _reached_ms(self) -> int | None:
        """The time of the partition that is furthest behind. If all are read, that of the last message."""
        least, most = (max, min) if self._query.is_newest else (min, max)
        if unfinished := [scan.reached_ms for scan in self._scans if not self._is_exhausted(scan)]:
            return None if None in unfinished else least(each for each in unfinished if each is not None)
        return most((scan.reached_ms for scan in self._scans if scan.reached_ms is not None), default=None)

    def merge(self) -> Sequence[FoundRecord]:
        """Take the first messages of the page from all partitions. Within a partition, their offsets stay in order."""
        shown: list[FoundRecord] = []
        heads = [(-self._order(scan.found[0].record), index) for index, scan in enumerate(self._scans) if scan.found]
        heapify(heads)
        while heads and len(shown) < self._query.count:
            _, index = heappop(heads)
            found = self._scans[index].found
            shown.append(found.popleft())
            if found:
                heappush(heads, (-self._order(found[0].record), index))
        return shown


def ranges_of(messages: Sequence[Message]) -> dict[int, range]:
    """The offsets from the first to the last of these messages, by partition."""
    ranges: dict[int, range] = {}
    for partition, offset in sorted((each.partition, each.offset) for each in messages):
        ranges[partition] = range(ranges[partition].start if partition in ranges else offset, offset + 1)
    return ranges


def present(found: FoundRecord, query: MessageQuery, schemas: Schemas) -> Message:
    record = found.record
    characters = CHARACTERS_MAX if query.count == 1 else CHARACTERS_IN_LIST
    return Message(
        partition=found.partition,
        offset=record.offset,
        timestamp_ms=record.timestamp,
        transaction=found.transaction,
        key=read_side(record, "key", query.format, characters, schemas, query.key_type),
        value=read_side(record, "value", query.format, characters, schemas, query.value_type),
        headers=[(name, read_content(value, Format.AUTO, characters)) for name, value in record.headers],
        fields=chosen_fields(record, query.fields, schemas),
    )
