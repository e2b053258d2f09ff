"""Many messages at once: each line of a text is one of them."""

from __future__ import annotations

import asyncio
import codecs
import marshal
import shlex
import zlib
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import cache, partial
from http import HTTPStatus
from typing import Any, Generic, NamedTuple, TypeVar

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.new_records import NewRecord, NewRecords
from millstream.broker.client.producer import FIRST_SEND_BYTES, RecordsRefused
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.messages.message_section import partitioner_field
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.own_thread import on_own_thread
from millstream.broker.extensions.console.parameters import chosen_partitioner, is_checked, one_of
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import action, check_box, labelled, select, text_field
from millstream.broker.metadata import TopicImage
from millstream.broker.network.http import HttpError
from millstream.broker.operations.imports import Import, Origin, Wish
from millstream.broker.operations.old_records import TooOld
from millstream.broker.operations.partitioners import Partitioner, UnknownPartition
from millstream.broker.record_files.formats import InputFormat, origin_of
from millstream.broker.record_files.json_import import is_exported
from millstream.broker.record_files.layouts import settled
from millstream.broker.record_files.lines import InvalidLine, Layout, Lines
from millstream.broker.record_files.parsing import Encoders, Parser, Reporter, parsed, require_partitions
from millstream.broker.record_files.readers import lines_of, parts_of
from millstream.broker.record_files.value_lines import ValueRules
from millstream.broker.schemas.values.decoding import Schemas, UnansweredSchemas, decode
from millstream.broker.schemas.values.framing import SIDES, Framed, SchemaUse, Side, framed
from millstream.broker.security import READ_TOPIC, WRITE_TOPIC
from millstream.broker.text.exact_json import read_exactly
from millstream.broker.text.printing import count_text, marked_encoding
from millstream.protocol.errors import KafkaError

# How many requests may send lines at once. Each one occupies a thread until the brokers have answered.
SENDERS_MAX = 2
# The size limit of a file with lines. Form encoding can make the file four times as large, and the result must fit the
# admin port's limit for a request body (`MESSAGE_BYTES_MAX`).
FILE_BYTES_MAX = 1_000_000
PARTITIONS_MAX = 2**31
FORMATS = {
    "": "A value, or a downloaded message",
    InputFormat.VALUE: "A value",
    InputFormat.JSON: 'JSON: {"key": "7", "value": "paid"}',
    InputFormat.AVRO_JSON: "A value in Avro's own JSON",
}
LAYOUTS = {
    "": "By the name of the file, or else lines",
    Layout.LINES: "lines: each line is a message",
    Layout.JSON: "json: each JSON document is a message",
    Layout.CSV: "csv: each row of a table is a message",
}
AUTO = "auto"
_FOR_VALUES = ", without the format if each line is only a value."
_ESCAPE = 'choose "As written"'
_CHOOSE_LAYOUT = 'choose the "Layout" {}'
_CHOOSE = f'To send the message, choose the "Partitioner for keys" (partitioner={" or ".join(Partitioner)})'
_SCHEMA_ADVICE = {side: f'choose a schema in "{side.capitalize()} written as" ({side}_format)' for side in SIDES}

Warn = Callable[[str], None]
Block = TypeVar("Block", bound=tuple[Any, ...])


class _Packed(Generic[Block]):
    """Compressed blocks. As objects, short lines would need a hundred times the size of their file."""

    def __init__(self, kind: Callable[..., Block], blocks: Iterable[Block]) -> None:
        self._kind = kind
        self._parts: list[bytes] = []
        self._count = 0
        for numbers, *fields in blocks:
            if numbers:
                self._parts.append(zlib.compress(marshal.dumps((list(numbers), *fields)), 1))
                self._count += len(numbers)

    def __len__(self) -> int:
        """The number of lines or records."""
        return self._count

    def __iter__(self) -> Iterator[Block]:
        return (self._kind(*marshal.loads(zlib.decompress(part))) for part in self._parts)


Records = _Packed[NewRecords]


class _Source(NamedTuple):
    """The topic of a download. `decoded` has one key or value of each schema, with the JSON that it stood for."""

    origin: Origin | None
    decoded: dict[SchemaUse, tuple[Framed, object]]


class LineSender:
    """Sends lines as messages."""

    def __init__(self) -> None:
        self._senders = asyncio.Semaphore(SENDERS_MAX)

    async def send(
        self, visitor: Visitor, topic: TopicImage, form: Mapping[str, str], encoders: Encoders, warn: Warn
    ) -> str:
        """Send each line of a form as a message, and return a sentence that says so.

        The fields are `lines`, `file_name`, `as_written`, `format`, `layout`, `key_separator` and `partitioner`.

        Raises HttpError. If a line is wrong, nothing is sent. If the brokers refuse some, all others are sent."""
        visitor.require(WRITE_TOPIC, topic.name)
        kind = one_of(form, "format", list(InputFormat), InputFormat.VALUE)
        if kind is InputFormat.JSON and form.get("key_separator"):
            reason = 'nothing was sent. JSON lines have a field "key", so leave the text between key and value empty'
            raise HttpError(HTTPStatus.BAD_REQUEST, reason)
        text = form.get("lines", "").encode("utf-8", "surrogateescape")
        if marked_encoding(text) == "utf-8":  # in UTF-16, the same two bytes can be a letter
            text = text.replace(b"\r\n", b"\n")  # browsers send line breaks as CR LF
        if len(text) > FILE_BYTES_MAX:
            reason = f"nothing was sent, because the lines have more than {FILE_BYTES_MAX:,} bytes"
            raise HttpError(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"{reason}. Use {_command(topic.name)}{_FOR_VALUES}")
        chosen = chosen_partitioner(form)
        async with self._senders:
            read = partial(_records, text, form, encoders, len(topic.partitions), cache(warn))
            records, source = await on_own_thread(read)
            if source is not None:
                known = await visitor.schemas.load(topic.name, source.decoded)
                if foreign := await on_own_thread(partial(_foreign_sides, source, known, form, encoders)):
                    del records  # the limit of memory allows for only one copy
                    records, _ = await on_own_thread(partial(read, foreign))
            origin = source.origin if source else None
            unreadable = _unreadable(visitor, topic.name, origin.topic if origin else topic.name)
            wish = Wish(chosen, is_checked(form, "as_written"), warn, unreadable)
            count = await run_operation(visitor, lambda client: _send(client, topic.name, records, wish, origin))
        return f"Sent {count_text(count, 'message')} to {topic.name}."


async def send_one(
    visitor: Visitor, topic: TopicImage, record: NewRecord, form: Mapping[str, str], warn: Warn
) -> tuple[int, int]:
    """Returns the partition and the offset of the new message. Raises HttpError."""
    if (record.partition or 0) >= len(topic.partitions):
        raise HttpError(HTTPStatus.BAD_REQUEST, f"topic {topic.name} has no partition {record.partition}")
    chosen = chosen_partitioner(form) if record.partition is None else None
    wish = Wish(chosen, note=warn, unreadable=_unreadable(visitor, topic.name))

    def write(client: Client) -> tuple[int, int]:
        # A copied record may only have fitted because its original producer compressed it.
        producer = Import(client, topic.name, wish, compresses_too_large=True)
        try:
            producer.write(NewRecords.of([record]))
        except UnknownPartition as error:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"nothing was sent: {error}. {_CHOOSE}") from None
        except RecordsRefused as error:
            reason = f"{topic.name} refused the message: {error.reasons[record.number]}"
            raise HttpError(HTTPStatus.BAD_REQUEST, reason) from None
        return min(producer.last_offsets.items())

    return await run_operation(visitor, write)


def _unreadable(visitor: Visitor, *topics: str) -> list[str]:
    return [each for each in topics if not visitor.may(READ_TOPIC, each)]


def _records(
    text: bytes, form: Mapping[str, str], encoders: Encoders, partitions: int, warn: Warn, foreign: Container[Side] = ()
) -> tuple[Records, _Source | None]:
    """The messages. If they are imported as a download, also the topic that they come from.

    With the format `AUTO`, a download keeps its bytes, except for the `foreign` sides."""
    is_as_written, separator = is_checked(form, "as_written"), form.get("key_separator") or None
    lines = _lines(b"" if text.isspace() else text, form, encoders, warn)
    kind = InputFormat(form.get("format") or InputFormat.VALUE)
    # The first line decides, so that a download with a cut or damaged line is refused.
    is_download = bool(lines) and is_exported(next(iter(lines)).texts[0])
    if is_download and not (form.get("format") or separator or is_as_written):
        kind = InputFormat.JSON
        warn("the lines are a download, so the messages have its keys, headers and times")
    is_meant = is_as_written or (is_download and form.get("format") == InputFormat.VALUE)
    is_download = is_download and kind is InputFormat.JSON
    if is_download:
        partitions = partitions if is_as_written else PARTITIONS_MAX
        kept = [side for side in SIDES if form.get(f"{side}_format") == AUTO and side not in foreign]
        encoders = Encoders(*[None if side in kept else getattr(encoders, side) for side in SIDES])
    reporter = Reporter(lambda _, text: warn(text), escape=None if is_meant else _ESCAPE, schema_advice=_SCHEMA_ADVICE)
    records = _read(lines, kind.parser(reporter, encoders, ValueRules(separator)), partitions)
    return records, _source_of(lines, records, encoders) if is_download else None


def _source_of(blocks: Iterable[Lines], records: Records, encoders: Encoders) -> _Source:
    def fields_of(line: bytes) -> dict[str, Any]:
        return dict(read_exactly(line.decode("utf-8-sig", "replace")))

    lines = {number: text for block in blocks for number, text in zip(block.numbers, block.texts, strict=True)}
    decoded: dict[SchemaUse, tuple[Framed, object]] = {}
    for number, key, value, headers, *_ in _rows(records):
        for side, data, encoder in zip(SIDES, (key, value), encoders, strict=True):
            named = None if encoder else framed(data, headers, side)
            if named and named.schema not in decoded and f"{side}_original" in (fields := fields_of(lines[number])):
                decoded[named.schema] = named, fields.get(side)
    return _Source(origin_of(lines[min(lines)]), decoded)


def _foreign_sides(source: _Source, known: Schemas, form: Mapping[str, str], encoders: Encoders) -> set[Side]:
    """The sides of a download from another registry, whose bytes would mean something else here, or nothing.

    They must be encoded again. Raises HttpError if there is no schema for that."""
    foreign: set[Side] = set()
    for use, (named, meant) in source.decoded.items():
        if use not in known:
            if isinstance(known, UnansweredSchemas):
                raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, "nothing was sent: the schema registry does not answer")
            if is_checked(form, "as_written"):
                continue
            reason = f"This registry lacks the schema {use.name} of the download: register it, and then"
        elif known[use] is None:  # there is no registry that the user can ask
            continue
        else:
            reading = decode(named, use.side, known).reading
            if reading is not None and read_exactly(reading.text) == meant:
                continue
            reason = f"The schema {use.name} of this registry is not that of the download:"
        if getattr(encoders, use.side) is None:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"nothing was sent. {reason} {_SCHEMA_ADVICE[use.side]}")
        foreign.add(use.side)
    return foreign


def _rows(records: Records) -> Iterator[NewRecord]:
    return (row for block in records for row in block.rows())


def _lines(text: bytes, form: Mapping[str, str], encoders: Encoders, warn: Warn) -> _Packed[Lines]:
    """The lines that are messages. Raises HttpError."""
    kind, file = InputFormat(form.get("format") or InputFormat.VALUE), form.get("file_name") or "the text"
    layout, separator = _layout(form, kind), form.get("key_separator") or None
    keeps_blank = not text.removeprefix(codecs.BOM_UTF8).lstrip().startswith((b"[", b"{"))
    options = kind.read_options(_ESCAPE, layout, separator, encoders, warn, keeps_blank=keeps_blank)
    with _naming_the_line():
        if is_checked(form, "as_written"):
            return _Packed(Lines, lines_of(text, file, options.as_written()))
        blocks = lines_of(text, file, settled(lambda: parts_of(text), file, options, _CHOOSE_LAYOUT))
        return _Packed(Lines, (block.where(block.texts) for block in blocks))


def _layout(form: Mapping[str, str], kind: InputFormat) -> Layout | None:
    layout = Layout(one_of(form, "layout", list(Layout), "")) if form.get("layout") else None
    try:
        kind.check_layout(layout)
    except ValueError as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"nothing was sent, because {error}") from None
    return layout


def _read(lines: Iterable[Lines], parse: Parser, partitions: int) -> Records:
    """The messages with the numbers of their lines. Raises HttpError if one is wrong."""

    def parse_for_topic(block: Lines) -> NewRecords:
        require_partitions(found := parse(block), partitions)
        return found

    with _naming_the_line():
        records = _Packed(NewRecords, (each for block in lines for _, each in parsed(block, parse_for_topic)))
    if not records:
        raise HttpError(HTTPStatus.BAD_REQUEST, "type a message in each line")
    return records


@contextmanager
def _naming_the_line() -> Iterator[None]:
    try:
        yield
    except (InvalidLine, TooOld, UnknownPartition) as error:
        advice = f". {_CHOOSE}" if isinstance(error, UnknownPartition) else ""
        raise HttpError(HTTPStatus.BAD_REQUEST, f"nothing was sent. Line {error.number}: {error}{advice}") from None


def _send(client: Client, topic: str, records: Records, wish: Wish, origin: Origin | None) -> int:
    """Returns how many messages were written. Nothing is sent if one is too old, or if its partition is unknown."""
    producer = Import(client, topic, wish, send_bytes_max=FIRST_SEND_BYTES)
    producer.placement.origin = origin
    with _naming_the_line():
        records = _Packed(NewRecords, map(producer.placement.place, records))
        for block in records:
            producer.retention.add(block)
        producer.retention.end()
    try:
        for block in records:
            producer.add_all(block)
        producer.flush()
    except RecordsRefused as error:
        line, reason = next(iter(error.reasons.items()))
        count = f"{len(error.reasons):,} of {len(records):,} messages were refused, and all others were sent"
        raise HttpError(HTTPStatus.BAD_REQUEST, f"{count}. Line {line}: {reason}") from None
    except (ClientError, KafkaError) as error:
        reason = f"only {producer.written_count:,} of {len(records):,} messages were certainly sent: {error}"
        raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, reason) from None
    return producer.written_count


def _command(topic: str) -> str:
    return f"millstream produce {shlex.quote(topic)} --file FILE --format json"


def lines_form(topic: str, key_format: Html, value_format: Html) -> Html:
    """The form that sends many messages.

    The field for a file is hidden until the page's JavaScript shows it. That script copies the file into `lines`."""
    command = _command(topic)
    advice = join("For more than 1 MB, use ", element("code", command), _FOR_VALUES)
    return action(
        "Send many messages at once",
        address("topics", topic, "lines"),
        element("p", "Each line is one message. ", advice, class_="quiet"),
        labelled("Lines", element("textarea", name="lines", rows=10, required=True)),
        element(
            "label",
            element("span", "From a file"),
            element(
                "input",
                type="file",
                data_fills="lines",
                data_max=FILE_BYTES_MAX,
                title=f"For a file of more than 1 MB, use {command}{_FOR_VALUES}",
            ),
            hidden=True,
        ),
        labelled("Each line is", select("format", [(str(each), text) for each, text in FORMATS.items()], "")),
        labelled("Layout", select("layout", [(str(layout), text) for layout, text in LAYOUTS.items()], "")),
        labelled("Text between key and value", text_field("key_separator", placeholder="no keys; \\t is a tab")),
        element("input", type="hidden", name="file_name"),
        check_box("as_written", "As written: also blank lines, and parts of JSON or CSV"),
        key_format,
        value_format,
        partitioner_field(),
        button="Send all",
    )
