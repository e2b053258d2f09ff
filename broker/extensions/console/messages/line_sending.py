"""Many messages at once: each line of a text is one of them."""

from __future__ import annotations

import asyncio
import json
import marshal
import shlex
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, nullcontext, suppress
from functools import partial
from http import HTTPStatus
from itertools import islice
from typing import Any

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.line_files import InvalidLine, LineChecks, numbered_lines_of
from millstream.broker.client.producer import InvalidRecord, Producer
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.messages.import_partitions import placed
from millstream.broker.extensions.console.own_thread import on_own_thread
from millstream.broker.extensions.console.parameters import is_true
from millstream.broker.extensions.console.rendering.html import Html, address, element
from millstream.broker.extensions.console.rendering.layout import action, labelled, select, text_field
from millstream.broker.extensions.schemas.values.framing import SIDES
from millstream.broker.extensions.schemas.values.record_lines import (
    Encoders,
    InputFormat,
    InputRecord,
    LineParser,
    is_exported,
    line_parser,
)
from millstream.broker.metadata import TopicImage
from millstream.broker.network.http import HttpError
from millstream.broker.security import DESCRIBE_TOPIC, WRITE_TOPIC
from millstream.broker.text import marked_encoding
from millstream.protocol.errors import KafkaError

CLIENT_TIMEOUT_S = 10.0
# How many requests may send lines at the same time. Each one occupies a thread until the brokers have answered.
SENDERS_MAX = 2
# The size limit of a file with lines. Form encoding can make the file four times as large, and the result must fit the
# admin port's limit for a request body (`MESSAGE_BYTES_MAX`).
FILE_BYTES_MAX = 1_000_000
PARTITIONS_MAX = 2**31
# The most lines or records that exist as objects at once.
ITEMS_PER_PART = 1000
FORMATS = {
    "": "A value, or a downloaded message",
    InputFormat.VALUE: "A value",
    InputFormat.JSON: 'JSON: {"key": "7", "value": "paid"}',
}
_SCHEMA_ADVICE = {side: f'choose a schema in "{side.capitalize()} written as" ({side}_format)' for side in SIDES}

Warn = Callable[[str], None]


class _Packed:
    """A compressed list of tuples. As objects, short lines would need a hundred times the size of their file."""

    def __init__(self, items: Iterable[tuple[Any, ...]] = ()) -> None:
        self._parts: list[bytes] = []
        self._count = 0
        rest = iter(items)
        while part := list(islice(rest, ITEMS_PER_PART)):
            self._parts.append(zlib.compress(marshal.dumps(part), 1))
            self._count += len(part)

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Any]:
        return (each for part in self._parts for each in marshal.loads(zlib.decompress(part)))


# Each item has the number of a line, and then its bytes or the fields of its InputRecord.
Lines = _Packed
Records = _Packed


class LineSender:
    """Sends lines as messages."""

    def __init__(self) -> None:
        self._senders = asyncio.Semaphore(SENDERS_MAX)

    async def send(
        self, visitor: Visitor, topic: TopicImage, form: Mapping[str, str], encoders: Encoders, warn: Warn
    ) -> None:
        """Send each line of a form as a message.

        The fields are `lines`, `file_name`, `as_written`, `format` and `key_separator`. Raises HttpError.

        If a line is wrong, nothing is sent. If the brokers refuse some messages, all others are sent."""
        visitor.require(WRITE_TOPIC, topic.name)
        kind = next((each for each in InputFormat if each == (form.get("format") or InputFormat.VALUE)), None)
        if kind is None:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"format must be one of {', '.join(InputFormat)}")
        if kind is InputFormat.JSON and form.get("key_separator"):
            reason = 'nothing was sent. JSON lines have a field "key", so leave the text between key and value empty'
            raise HttpError(HTTPStatus.BAD_REQUEST, reason)
        text = form.get("lines", "").encode("utf-8", "surrogateescape")
        if marked_encoding(text)[0] == "utf-8":  # in UTF-16, the same two bytes can be a letter
            text = text.replace(b"\r\n", b"\n")  # browsers send line breaks as CR LF
        if len(text) > FILE_BYTES_MAX:
            reason = f"nothing was sent, because the lines have more than {FILE_BYTES_MAX:,} bytes"
            raise HttpError(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"{reason}. Use {_command(topic.name)}")
        async with self._senders:
            records, source = await on_own_thread(lambda: _records(text, form, encoders, len(topic.partitions), warn))
            if source is not None:
                may_move = not form.get("format") and not _has_same_partitions(visitor, source, topic)
                records = await on_own_thread(lambda: _placed(records, topic, warn, may_move=may_move))
            with closing(visitor.blocking_client(CLIENT_TIMEOUT_S)) as client:
                await on_own_thread(lambda: self._send(client, topic, records, warn))

    def _send(self, client: Client, topic: TopicImage, records: Records, warn: Warn) -> None:
        written_count, refused = 0, {}
        try:
            producer = Producer(client, topic.name, warn=warn, collected_count_max=ITEMS_PER_PART)
            try:
                refused = _write(producer, records)
            finally:
                written_count = producer.written_count
        except (ClientError, KafkaError) as error:
            reason = f"only {written_count:,} of {len(records):,} messages were certainly sent: {error}"
            raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, reason) from None
        if refused:
            line, reason = next(iter(refused.items()))
            count = f"{len(refused):,} of {len(records):,} messages were refused, and all others were sent"
            raise HttpError(HTTPStatus.BAD_REQUEST, f"{count}. Line {line}: {reason}")


def _records(
    text: bytes, form: Mapping[str, str], encoders: Encoders, partitions: int, warn: Warn
) -> tuple[Records, str | None]:
    """The messages. If they are imported as a download, also the name of the topic that they come from."""
    is_as_written, separator = is_true(form, "as_written"), form.get("key_separator") or None
    if text.isspace():
        lines = Lines()
    elif is_as_written:
        lines = Lines(numbered_lines_of(text, "", None))
    else:
        lines = _checked_lines(text, form, encoders, warn)
    parser = partial(
        line_parser, key_separator=separator, tombstones=False, encoders=encoders, schema_advice=_SCHEMA_ADVICE
    )
    source = _source_of(lines)
    if source is not None and not (form.get("format") or separator or is_as_written):
        # A download that needs a schema, and got none, becomes values with a warning. Only the form sends an empty
        # format, and its user can still choose the schema.
        with nullcontext() if "format" in form else suppress(HttpError):
            warnings: list[str] = []
            records = _read(lines, parser(InputFormat.JSON, warn=warnings.append), PARTITIONS_MAX)
            for each in [*warnings, "the lines are a download, so the messages have its keys, headers and times"]:
                warn(each)
            return records, source
    kind = InputFormat(form.get("format") or InputFormat.VALUE)
    return _read(lines, parser(kind, warn=warn), partitions), source if kind is InputFormat.JSON else None


def _source_of(lines: Lines) -> str | None:
    if lines and all(is_exported(line) for _, line in lines):
        return str(json.loads(next(iter(lines))[1].decode(errors="replace"))["topic"])
    return None


def _has_same_partitions(visitor: Visitor, name: str, target: TopicImage) -> bool:
    """A download with the target's own name proves nothing, because it often comes from another cluster."""
    source = visitor.view.topic(name) if name != target.name and visitor.may(DESCRIBE_TOPIC, name) else None
    return source is not None and len(source.partitions) == len(target.partitions)


def _placed(records: Records, topic: TopicImage, warn: Warn, *, may_move: bool) -> Records:
    found = placed([InputRecord(*fields) for _, *fields in records], len(topic.partitions), warn, may_move=may_move)
    return Records((number, *record) for (number, *_), record in zip(records, found, strict=True))


def _checked_lines(text: bytes, form: Mapping[str, str], encoders: Encoders, warn: Warn) -> Lines:
    """The records by the rules for files. What those refuse gets a warning, because this form has always taken it."""
    file = form.get("file_name") or "the text"
    checks = LineChecks(
        'choose "As written"',
        warn,
        keeps_blank=not text.lstrip().startswith((b"[", b"{")),
        has_schema=encoders.value is not None,
        needs_objects=form.get("format") == InputFormat.JSON,
    )
    try:
        return Lines(each for each in numbered_lines_of(text, file, checks) if each[1])
    except InvalidLine as error:
        warn(f"each line became a message, but check line {error.number}: {error}")
        return Lines(each for each in numbered_lines_of(text, file, None) if each[1])


def _read(lines: Lines, parse: LineParser, partitions: int) -> Records:
    """The messages with the numbers of their lines. Raises HttpError if one is wrong."""
    records = Records(_parsed(lines, parse, partitions))
    if not records:
        raise HttpError(HTTPStatus.BAD_REQUEST, "type a message in each line")
    return records


def _parsed(lines: Lines, parse: LineParser, partitions: int) -> Iterator[tuple[Any, ...]]:
    for number, line in lines:
        try:
            record = parse(line)
            if record is None:
                continue
            if record.partition is not None and not 0 <= record.partition < partitions:
                raise InvalidRecord(f"the topic has no partition {record.partition}")
        except InvalidRecord as error:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"nothing was sent. Line {number}: {error}") from None
        yield number, *record


def _write(producer: Producer, records: Records) -> dict[int, str]:
    """Produce the records. Returns the reason for each refused record, by its line number."""
    return producer.write_all(
        partial(producer.add, key, value, headers, partition=partition, timestamp=timestamp, number=number)
        for number, key, value, headers, partition, timestamp in records
    )


def _command(topic: str) -> str:
    return f"millstream produce {shlex.quote(topic)} --file FILE"


def lines_form(topic: str, key_format: Html, value_format: Html) -> Html:
    """The form that sends many messages.

    The field for a file is hidden until the page's JavaScript shows it. That script copies the file into `lines`."""
    command = _command(topic)
    return action(
        "Send many messages at once",
        address("topics", topic, "lines"),
        element(
            "p", "Each line is one message. For more than 1 MB, use ", element("code", command), ".", class_="quiet"
        ),
        labelled("Lines", element("textarea", name="lines", rows=10, required=True)),
        element(
            "label",
            element("span", "From a file"),
            element(
                "input", type="file", data_fills="lines", data_max=FILE_BYTES_MAX, title=f"Use {command} for this file."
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
        button="Send all",
    )
