"""Many messages at once: each line of a text is one of them."""

from __future__ import annotations

import asyncio
import marshal
import shlex
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from functools import partial
from http import HTTPStatus
from typing import Any, Generic, NamedTuple, TypeVar

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.new_records import NewRecord, NewRecords
from millstream.broker.client.partitioners import Partitioner, PartitionerCheck
from millstream.broker.client.producer import FIRST_SEND_BYTES, Producer
from millstream.broker.exact_json import read_exactly
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.messages.import_partitions import placed
from millstream.broker.extensions.console.messages.message_section import partitioner_field
from millstream.broker.extensions.console.own_thread import on_own_thread
from millstream.broker.extensions.console.parameters import chosen_partitioner, is_checked
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import action, labelled, select, text_field
from millstream.broker.extensions.record_files.formats import InputFormat
from millstream.broker.extensions.record_files.json_import import is_exported
from millstream.broker.extensions.record_files.line_checks import InvalidLine, LineChecks, Lines
from millstream.broker.extensions.record_files.lines import lines_of
from millstream.broker.extensions.record_files.parsing import Encoders, Parser, Reporter, parsed, require_partitions
from millstream.broker.extensions.record_files.value_lines import ValueRules
from millstream.broker.extensions.schemas.values.decoding import Schemas, decode
from millstream.broker.extensions.schemas.values.framing import SIDES, Framed, SchemaUse, framed
from millstream.broker.metadata import TopicImage
from millstream.broker.network.http import HttpError
from millstream.broker.operations.retention import RetentionCheck
from millstream.broker.security import DESCRIBE_TOPIC, WRITE_TOPIC
from millstream.broker.text import marked_encoding
from millstream.protocol.errors import KafkaError

CLIENT_TIMEOUT_S = 10.0
# How many requests may send lines or read keys at once. Each one occupies a thread until the brokers have answered.
SENDERS_MAX = 2
# The size limit of a file with lines. Form encoding can make the file four times as large, and the result must fit the
# admin port's limit for a request body (`MESSAGE_BYTES_MAX`).
FILE_BYTES_MAX = 1_000_000
PARTITIONS_MAX = 2**31
FORMATS = {
    "": "A value, or a downloaded message",
    InputFormat.VALUE: "A value",
    InputFormat.JSON: 'JSON: {"key": "7", "value": "paid"}',
}
AUTO = "auto"
_FOR_VALUES = ", without the format if each line is only a value."
_ESCAPE = 'choose "As written"'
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

    topic: str
    partition_count: int | None
    decoded: dict[SchemaUse, tuple[Framed, object]]


class LineSender:
    """Sends lines as messages, and chooses the partition of a single message."""

    def __init__(self) -> None:
        self._senders = asyncio.Semaphore(SENDERS_MAX)

    async def partition_for(
        self, visitor: Visitor, topic: TopicImage, key: bytes | None, value: bytes | None, chosen: Partitioner | None
    ) -> int:
        """Raises HttpError if no partitioner is `chosen`, and the topic's keys speak against Java's."""
        if key is None or len(topic.partitions) == 1:
            return 0
        if chosen is None:
            message = NewRecords([1], [key], [value], [()], [None], [None])
            async with self._senders:
                with closing(visitor.blocking_client(CLIENT_TIMEOUT_S)) as client:
                    await on_own_thread(lambda: _check_partitioner(client, topic.name, [message]))
        return (chosen or Partitioner.JAVA).partition_of(key, len(topic.partitions))

    async def send(
        self, visitor: Visitor, topic: TopicImage, form: Mapping[str, str], encoders: Encoders, warn: Warn
    ) -> None:
        """Send each line of a form as a message.

        The fields are `lines`, `file_name`, `as_written`, `format`, `key_separator` and `partitioner`.

        Raises HttpError. If a line is wrong, nothing is sent. If the brokers refuse some, all others are sent."""
        visitor.require(WRITE_TOPIC, topic.name)
        kind = next((each for each in InputFormat if each == (form.get("format") or InputFormat.VALUE)), None)
        if kind is None:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"format must be one of {', '.join(InputFormat)}")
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
            records, source = await on_own_thread(lambda: _records(text, form, encoders, len(topic.partitions), warn))
            if source is not None:
                known = await visitor.schemas.load(topic.name, source.decoded)
                await on_own_thread(lambda: _check_schemas(source, known))
                place = partial(
                    placed,
                    partition_count=len(topic.partitions),
                    warn=warn,
                    may_move=not form.get("format") and not _has_same_partitions(visitor, source.topic, topic),
                    source_count=source.partition_count,
                    chosen=chosen,
                )
                records = await on_own_thread(lambda: _placed(records, place))
            with closing(visitor.blocking_client(CLIENT_TIMEOUT_S)) as client:
                await on_own_thread(lambda: _check_target(client, topic.name, records, chosen))
                await on_own_thread(lambda: _send(client, topic.name, records, chosen or Partitioner.JAVA))


def _records(
    text: bytes, form: Mapping[str, str], encoders: Encoders, partitions: int, warn: Warn
) -> tuple[Records, _Source | None]:
    """The messages. If they are imported as a download, also the topic that they come from."""
    is_as_written, separator = is_checked(form, "as_written"), form.get("key_separator") or None
    lines = _lines(b"" if text.isspace() else text, form, encoders, warn)
    kind = InputFormat(form.get("format") or InputFormat.VALUE)
    # The first line decides, so that a download with a cut or damaged line is refused.
    is_download = bool(lines) and is_exported(next(iter(lines)).texts[0])
    if is_download and not (form.get("format") or separator or is_as_written):
        kind, partitions = InputFormat.JSON, PARTITIONS_MAX
        warn("the lines are a download, so the messages have its keys, headers and times")
    is_meant = is_as_written or (is_download and form.get("format") == InputFormat.VALUE)
    is_download = is_download and kind is InputFormat.JSON
    if is_download:
        chosen = zip(SIDES, encoders, strict=True)
        encoders = Encoders(*[None if form.get(f"{side}_format") == AUTO else each for side, each in chosen])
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
    first = fields_of(lines[min(lines)])
    count = first.get("partition_count")
    return _Source(str(first["topic"]), count if type(count) is int and count > 0 else None, decoded)


def _check_schemas(source: _Source, known: Schemas) -> None:
    """Raises HttpError if the download is from another registry, so that its bytes would mean something else here."""
    for use, (named, meant) in source.decoded.items():
        if known.get(use) is not None:
            reading = decode(named, use.side, known).reading
            if reading is None or read_exactly(reading.text) != meant:
                reason = f"nothing was sent. The schema {use.name} of this registry is not that of the download"
                raise HttpError(HTTPStatus.BAD_REQUEST, f"{reason}: {_SCHEMA_ADVICE[use.side]}")


def _has_same_partitions(visitor: Visitor, name: str, target: TopicImage) -> bool:
    """A download with the target's own name proves nothing, because it often comes from another cluster."""
    source = visitor.view.topic(name) if name != target.name and visitor.may(DESCRIBE_TOPIC, name) else None
    return source is not None and len(source.partitions) == len(target.partitions)


def _rows(records: Records) -> Iterator[NewRecord]:
    return (row for block in records for row in block.rows())


def _placed(records: Records, place: Callable[[Sequence[NewRecord]], Sequence[NewRecord]]) -> Records:
    return _Packed(NewRecords, [NewRecords.of(place(list(_rows(records))))])


def _lines(text: bytes, form: Mapping[str, str], encoders: Encoders, warn: Warn) -> _Packed[Lines]:
    """The lines that are messages. Raises HttpError."""
    if is_checked(form, "as_written"):
        return _Packed(Lines, lines_of(text, "", None))
    checks = LineChecks(
        _ESCAPE,
        warn,
        keeps_blank=not text.lstrip().startswith((b"[", b"{")),
        has_schema=encoders.value is not None,
        list_depth=encoders.list_depth,
        needs_objects=form.get("format") == InputFormat.JSON,
    )
    with _naming_the_line():
        blocks = lines_of(text, form.get("file_name") or "the text", checks)
        return _Packed(Lines, (block.where(block.texts) for block in blocks))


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
    except InvalidLine as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"nothing was sent. Line {error.number}: {error}") from None


def _check_target(client: Client, topic: str, records: Records, chosen: Partitioner | None) -> None:
    """Raises HttpError if retention would delete a record at once, or if a key could go to a wrong partition."""
    retention = RetentionCheck(client, topic)
    with _naming_the_line():
        for block in records:
            if refused := retention.refused_among(block.numbers, block.timestamps):
                raise InvalidLine(*refused)
    if chosen is None:
        _check_partitioner(client, topic, records)


def _check_partitioner(client: Client, topic: str, records: Iterable[NewRecords]) -> None:
    try:
        refused = next(filter(None, map(PartitionerCheck(client, topic).refused_among, records)), None)
    except (HttpError, ClientError, KafkaError):  # for example, the user may only write
        return
    if refused:
        advice = f'Choose the "Partitioner for keys" (partitioner={" or ".join(Partitioner)})'
        raise HttpError(HTTPStatus.BAD_REQUEST, f"nothing was sent: {refused[1]}. {advice}")


def _send(client: Client, topic: str, records: Records, partitioner: Partitioner) -> None:
    written_count, refused = 0, {}
    try:
        producer = Producer(client, topic, partitioner=partitioner, send_bytes_max=FIRST_SEND_BYTES)
        try:
            for block in records:
                producer.add_all(block)
            refused = producer.drain()
        finally:
            written_count = producer.written_count
    except (ClientError, KafkaError) as error:
        reason = f"only {written_count:,} of {len(records):,} messages were certainly sent: {error}"
        raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, reason) from None
    if refused:
        line, reason = next(iter(refused.items()))
        count = f"{len(refused):,} of {len(records):,} messages were refused, and all others were sent"
        raise HttpError(HTTPStatus.BAD_REQUEST, f"{count}. Line {line}: {reason}")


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
                title=f"For this file, use {command}{_FOR_VALUES}",
            ),
            hidden=True,
        ),
        labelled("Each line is", select("format", [(str(each), text) for each, text in FORMATS.items()], "")),
        labelled("Text between key and value", text_field("key_separator", placeholder="no keys; \\t is a tab")),
        element("input", type="hidden", name="file_name"),
        element(
            "label",
            element("input", type="checkbox", name="as_written", value="true"),
            "As written: also blank lines, and parts of JSON or CSV",
            class_="check",
        ),
        key_format,
        value_format,
        partitioner_field(),
        button="Send all",
    )
