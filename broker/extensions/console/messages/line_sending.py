"""Many messages at once: each line of a text is one of them."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Mapping, Sequence
from contextlib import closing
from functools import partial
from http import HTTPStatus

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.producer import InvalidRecord, Producer
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.own_thread import on_own_thread
from millstream.broker.extensions.console.rendering.html import Html, address, element
from millstream.broker.extensions.console.rendering.layout import action, labelled, select, text_field
from millstream.broker.extensions.schemas.record_lines import (
    Encoders,
    InputFormat,
    InputRecord,
    LineParser,
    line_parser,
)
from millstream.broker.metadata import TopicImage
from millstream.broker.network.http import HttpError
from millstream.broker.security import WRITE_TOPIC
from millstream.protocol.errors import KafkaError

CLIENT_TIMEOUT_S = 10.0
# How many requests may send lines at the same time. Each one occupies a thread until the brokers have answered.
SENDERS_MAX = 2
# The size limit of a file with lines. Form encoding can make the file four times as large, and the result must fit the
# admin port's limit for a request body (`MESSAGE_BYTES_MAX`).
FILE_BYTES_MAX = 1_000_000
FORMATS = {InputFormat.VALUE: "A value", InputFormat.JSON: 'JSON: {"key": "7", "value": "paid"}'}


class LineSender:
    """Sends lines as messages."""

    def __init__(self) -> None:
        self._senders = asyncio.Semaphore(SENDERS_MAX)

    async def send(self, visitor: Visitor, topic: TopicImage, form: Mapping[str, str], encoders: Encoders) -> None:
        """Send each line of a form as a message.

        The fields are `lines`, `format` and `key_separator`. Raises HttpError.

        If a line is wrong, nothing is sent. If the brokers refuse some messages, all others are sent."""
        visitor.require(WRITE_TOPIC, topic.name)
        kind = next((each for each in InputFormat if each == (form.get("format") or InputFormat.VALUE)), None)
        if kind is None:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"format must be one of {', '.join(InputFormat)}")
        if kind is InputFormat.JSON and form.get("key_separator"):
            reason = 'nothing was sent. JSON lines have a field "key", so leave the text between key and value empty'
            raise HttpError(HTTPStatus.BAD_REQUEST, reason)
        parse = line_parser(kind, key_separator=form.get("key_separator") or None, tombstones=False, encoders=encoders)
        # Browsers send line breaks as CR LF.
        text = form.get("lines", "").replace("\r\n", "\n").encode("utf-8", "surrogateescape")
        if len(text) > FILE_BYTES_MAX:
            reason = f"nothing was sent, because the lines have more than {FILE_BYTES_MAX:,} bytes"
            raise HttpError(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"{reason}. Use {_command(topic.name)}")
        async with self._senders:
            with closing(visitor.blocking_client(CLIENT_TIMEOUT_S)) as client:
                await on_own_thread(lambda: self._send(client, topic, text, parse))

    def _send(self, client: Client, topic: TopicImage, text: bytes, parse: LineParser) -> None:
        records = _read(text, parse, len(topic.partitions))
        written_count, refused = 0, {}
        try:
            producer = Producer(client, topic.name)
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


def _read(text: bytes, parse: LineParser, partitions: int) -> list[tuple[int, InputRecord]]:
    """The messages with the numbers of their lines. Raises HttpError if one is wrong."""
    records = []
    for number, line in enumerate(text.split(b"\n"), start=1):
        if not line:
            continue
        try:
            record = parse(line)
            if record is None:
                continue
            if record.partition is not None and not 0 <= record.partition < partitions:
                raise InvalidRecord(f"the topic has no partition {record.partition}")
        except InvalidRecord as error:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"nothing was sent. Line {number}: {error}") from None
        records.append((number, record))
    if not records or text.isspace():
        raise HttpError(HTTPStatus.BAD_REQUEST, "type a message in each line")
    return records


def _write(producer: Producer, records: Sequence[tuple[int, InputRecord]]) -> dict[int, str]:
    """Produce the records. Returns the reason for each refused record, by its line number."""
    return producer.write_all(
        partial(
            producer.add,
            record.key,
            record.value,
            record.headers,
            partition=record.partition,
            timestamp=record.timestamp,
            number=number,
        )
        for number, record in records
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
        labelled("Each line is", select("format", [(each.value, text) for each, text in FORMATS.items()], "")),
        labelled("Text between key and value", text_field("key_separator", placeholder="no keys")),
        key_format,
        value_format,
        button="Send all",
    )
