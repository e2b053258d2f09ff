"""Messages as a file: JSON lines, or CSV for a spreadsheet. It is sent while the topic is read.

A file has the partitions one after the other, each in the order of its offsets, so an import keeps the last value of
each key. It ends where the topic ended at the request.

The JSON lines are those of `millstream consume --json`, with what an import needs to write the same bytes to the same
partitions. Cells of CSV are guarded against formulas.

A download that fails ends without the last chunk of HTTP, which browsers and curl report. A saved file shows it too:
until the end, each part stops within a line, and a known reason is the last line.
"""

from __future__ import annotations

import asyncio
import csv
import io
import re
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing, closing
from functools import partial
from http import HTTPStatus
from typing import NamedTuple

from millstream.broker.event_loop.background import in_interruptible_worker
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.messages.contents import DECODING, Content, Format, read_content, read_side
from millstream.broker.extensions.console.messages.found_records import FoundRecord, Search, in_blocks
from millstream.broker.extensions.console.messages.messages import MESSAGES_MAX, MessageQuery, Messages, ranges_of
from millstream.broker.extensions.console.messages.topic_reader import TopicReader
from millstream.broker.extensions.console.parameters import Parameters, download_query, holes_of, one_of, whole_number
from millstream.broker.extensions.console.rendering.layout import as_sentence
from millstream.broker.extensions.console.rendering.times import time_text
from millstream.broker.metadata import TopicImage
from millstream.broker.network.http import HttpError
from millstream.broker.partition import IsolationLevel
from millstream.broker.record_files.csv_rows import CSV_COLUMNS
from millstream.broker.record_files.json_export import json_lines
from millstream.broker.record_files.templates import Block, Decoded
from millstream.broker.schemas.values.decoding import Schemas, decode
from millstream.broker.schemas.values.framing import Side, framed, schema_names
from millstream.broker.security import READ_TOPIC
from millstream.broker.text.printing import plain_text
from millstream.broker.text.spreadsheets import harmless
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.list_offsets import EARLIEST, LATEST
from millstream.protocol.records import Header, RecordColumns

PART_BYTES = 256 * 1024
# The end of each part waits for the next part. These bytes close the last line, in JSON and in CSV.
HELD_BYTES = 3
# How long a download waits for another one to end, and for the transactions that were open at its request.
SLOT_WAIT_S = 10.0
TRANSACTION_WAIT_S, TRANSACTION_POLL_S = 2.0, 0.1
# Excel reads a CSV file as UTF-8 only if it begins with this mark.
BYTE_ORDER_MARK = "\ufeff"
_LINE_BREAK = re.compile(r"[\r\n][ \t\r\n]*")
_DOCUMENTS = (Format.JSON, Format.AVRO, Format.PROTOBUF)

ReadPage = Callable[[Visitor, TopicImage, MessageQuery], Awaitable[Messages]]


class Download:
    """One file. `begin` sets `name`, and adds to `warnings`."""

    def __init__(self, visitor: Visitor, topic: TopicImage, parameters: Parameters) -> None:
        """Raises HttpError."""
        visitor.require(READ_TOPIC, topic.name)
        self._file = _FILES[one_of(parameters, "type", _FILES, "json")]
        self._visitor, self._topic, self._parameters = visitor, topic, parameters
        self._query = query = download_query(parameters)
        self._partitions = [each.partition for each in topic.partitions if query.partition in (None, each.partition)]
        if not self._partitions:
            raise HttpError(HTTPStatus.NOT_FOUND, f"topic {topic.name} has no partition {query.partition}")
        # By default, a file has all committed messages, also those that an open transaction hides from consumers.
        self._passes_transactions = query.is_committed_only and not parameters.get("committed")
        self._isolation = IsolationLevel.READ_UNCOMMITTED if self._passes_transactions else query.isolation
        self._holes = holes_of(parameters)
        self._reader = TopicReader(visitor, topic, self._isolation)
        self._search = Search(topic.name, query.selection, visitor.schemas)
        self.media_type = self._file.media_type
        self.name = f"{topic.name}.{self._file.ending}"
        self.warnings: list[str] = []

    async def begin(self, slots: asyncio.Semaphore, read_page: ReadPage) -> AsyncGenerator[bytes]:
        """Returns the content. Raises HttpError if its first part cannot be read."""
        content = self._content(slots, read_page)
        await anext(content)
        return content

    async def _content(self, slots: asyncio.Semaphore, read_page: ReadPage) -> AsyncGenerator[bytes]:
        """The first item is empty, and only says that the download can begin."""
        try:
            await asyncio.wait_for(slots.acquire(), SLOT_WAIT_S)
        except TimeoutError:
            reason = "this node is busy with other downloads. Try again later, or use millstream consume --json"
            raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, reason) from None
        held, has_begun = self._file.heading, False
        try:
            with closing(self._reader):
                async with aclosing(self._parts(await self._ranges(read_page))) as parts:
                    async for part in parts:
                        if not has_begun:
                            has_begun = True
                            yield b""
                        data = held + part
                        held = data[-HELD_BYTES:]
                        yield data[:-HELD_BYTES]
            yield held
        except (HttpError, KafkaError) as error:
            failure = error if isinstance(error, HttpError) else HttpError(HTTPStatus.BAD_REQUEST, error.message)
            if not has_begun:
                raise failure from None
            yield held + f"This download is incomplete. {as_sentence(str(failure))}\n".encode("utf-8", "replace")
            raise ConnectionAbortedError from None
        finally:
            slots.release()

    async def _ranges(self, read_page: ReadPage) -> Mapping[int, range]:
        """The offsets to read, by partition."""
        query, given = self._query, self._parameters
        if query.condition is not None:
            self.warnings += await asyncio.to_thread(query.condition.check)
        if query.time_ms is not None and query.offset is not None:
            self.warnings.append("The offset is not used, because there is also a time.")
        offsets = partial(self._reader.offsets, self._partitions, isolation=self._isolation)
        has_open = self._passes_transactions and not await self._transactions_end()
        if has_open:
            self.warnings.append("The messages of open transactions are left out.")
        if query.before and query.since:
            ends, since = await offsets(LATEST), query.since
            both = sorted(ends.keys() & since.keys() & query.before.keys())
            return {each: range(since[each], min(query.before[each], ends[each])) for each in both}
        if query.before or query.since or given.get("count"):
            if has_open:
                self._mark_partial("An open transaction hides the newest messages from a page.")
            return self._ranges_of(await read_page(self._visitor, self._topic, query))
        ends = await offsets(LATEST)
        firsts = await offsets(EARLIEST if query.time_ms is None else query.time_ms)
        least = (query.offset or 0) if query.time_ms is None else 0
        # ListOffsets answers -1 if all messages are older than the time.
        return {each: range(max(firsts[each], least), ends[each]) for each in self._partitions if firsts[each] >= 0}

    async def _transactions_end(self) -> bool:
        """Wait for the open transactions, because the markers of a commit can follow its response."""
        hidden = await self._reader.offsets(self._partitions, LATEST, IsolationLevel.READ_UNCOMMITTED)
        for _ in range(round(TRANSACTION_WAIT_S / TRANSACTION_POLL_S)):
            stable = await self._reader.offsets(list(hidden), LATEST, IsolationLevel.READ_COMMITTED)
            if not (hidden := {each: end for each, end in hidden.items() if stable[each] < end}):
                return True
            await asyncio.sleep(TRANSACTION_POLL_S)
        return False

    def _ranges_of(self, page: Messages) -> Mapping[int, range]:
        if page.unread_partitions:
            reason = f"messages would be missing in the file. {' '.join(page.notes)} Choose another partition"
            raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, reason)
        if len(page.messages) == MESSAGES_MAX < (whole_number(self._parameters, "count") or 0):
            raise HttpError(HTTPStatus.BAD_REQUEST, f"count can be up to {MESSAGES_MAX}. Leave it out for all messages")
        if page.is_partial:
            self._mark_partial("The page has reached a limit. Leave out count, before and since for all messages.")
        return ranges_of(page.messages)

    def _mark_partial(self, reason: str) -> None:
        self.name = f"{self._topic.name}.partial.{self._file.ending}"
        self.warnings.append(reason)

    async def _parts(self, ranges: Mapping[int, range]) -> AsyncGenerator[bytes]:
        """Whole lines. There is at least one part, and an empty one for each response without a match."""
        query = self._query
        fetch = self._reader.fetch_committed if self._passes_transactions else self._reader.fetch
        for partition, wanted in _without(ranges, self._holes):
            offset = wanted.start
            while offset < wanted.stop:
                # Without a search, the next write shows whether the client has left.
                if query.is_search and self._visitor.has_client_left():
                    raise HttpError(HTTPStatus.BAD_REQUEST, "the client has closed the connection")
                first, fetched = await fetch(partition, offset, ranges[partition].stop)
                if wanted.start < offset < first:
                    reason = f"messages of partition {partition} were deleted before they were read"
                    raise HttpError(HTTPStatus.CONFLICT, reason)
                part = await self._search.find(fetched, partition, first, wanted.stop)
                if part.notes:
                    raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, f"partition {partition}: {part.notes[0]}")
                lines = self._file.lines(self._topic, part.found, query, await self._schemas_of(part.found))
                while data := await in_interruptible_worker(_next_part, lines):
                    yield data
                yield b""
                offset = part.next_offset
        yield b""

    async def _schemas_of(self, found: list[FoundRecord]) -> Schemas:
        if self._query.format not in DECODING:
            return {}
        if not await self._search.load(await in_interruptible_worker(schema_names, (each.record for each in found))):
            reason = 'the schema registry does not answer. For the bytes alone, choose "Hexadecimal" (as=hex)'
            raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, reason)
        return self._search.schemas


def _without(ranges: Mapping[int, range], holes: Mapping[int, list[range]]) -> Iterator[tuple[int, range]]:
    for partition, whole in ranges.items():
        start = whole.start
        for hole in holes.get(partition, ()):
            yield partition, range(start, min(hole.start, whole.stop))
            start = max(start, hole.stop)
        yield partition, range(start, whole.stop)


def _next_part(lines: Iterator[bytes]) -> bytes:
    part = bytearray()
    while len(part) < PART_BYTES and (some := next(lines, b"")):
        part += some
    return bytes(part)


def _json_lines(
    topic: TopicImage, found: Sequence[FoundRecord], query: MessageQuery, known: Schemas
) -> Iterator[bytes]:
    """`found` is of one partition."""

    def decode_one(side: Side, data: bytes | None, headers: Sequence[Header]) -> Decoded | None:
        named = framed(data, headers, side)
        schema, reading, _ = (None, None, None) if named is None else decode(named, side, known)
        return None if schema is None or reading is None else Decoded(schema.id, reading.text, original=data)

    def decode_all(block: Block, side: Side) -> list[Decoded | None] | None:
        if not known or (query.key_type if side == "key" else query.value_type):
            return None
        return list(map(partial(decode_one, side), block.data(side), block.records.headers))

    for records in map(RecordColumns.of, in_blocks(found, PART_BYTES)):
        yield json_lines(Block(topic.name, found[0].partition, records, len(topic.partitions)), decode_all)


def _csv_lines(topic: TopicImage, found: Sequence[FoundRecord], query: MessageQuery, known: Schemas) -> Iterator[bytes]:
    for each in found:
        record = each.record
        key = read_side(record, "key", query.format, None, known, query.key_type)
        value = read_side(record, "value", query.format, None, known, query.value_type)
        texts = [(plain_text(name), read_content(data, Format.AUTO, None).text) for name, data in record.headers]
        headers = harmless("\n".join([f"{name}: {text or ''}" for name, text in texts]))
        yield _row([each.partition, record.offset, time_text(record.timestamp), _cell(key), _cell(value), headers])


def _row(cells: Iterable[object]) -> bytes:
    text = io.StringIO(newline="")
    csv.writer(text, quoting=csv.QUOTE_ALL).writerow(cells)
    return text.getvalue().encode("utf-8", "backslashreplace")


def _cell(content: Content) -> str:
    text = content.text or ""
    # Strings in JSON have no line breaks, so all line breaks are only indentation.
    return harmless(_LINE_BREAK.sub(" ", text) if content.format in _DOCUMENTS else text)


class _File(NamedTuple):
    media_type: str
    ending: str
    heading: bytes
    lines: Callable[[TopicImage, Sequence[FoundRecord], MessageQuery, Schemas], Iterator[bytes]]


# By the value of the parameter `type`.
_FILES = {
    "json": _File("application/x-ndjson", "jsonl", b"", _json_lines),
    "csv": _File("text/csv; charset=utf-8", "csv", BYTE_ORDER_MARK.encode() + _row(CSV_COLUMNS), _csv_lines),
}
