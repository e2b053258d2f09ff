"""Sends messages from the console: the form for a new or edited message.

The form has a format for the key and one for the value. The format decides which bytes the typed text becomes:

| format | bytes |
|---|---|
| text | UTF-8 |
| hex | the bytes that the hexadecimal digits stand for |
| text:HEADER, hex:HEADER | as text or hex; HEADER is the hexadecimal value of the header that names the schema |
| schema:SUBJECT | the typed JSON, encoded with the subject's latest schema |
| id:NUMBER | the same, with the schema that has this id |
| guid:GUID | the same, with the schema that has this GUID. A header names it, and the data has no prefix |
| auto | only for lines: the bytes that a download has, or else as `schema:` with the topic's own subject |

With the field `avro_json`, or `format=avro-json` for lines, the typed JSON is Avro's own.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from urllib.parse import quote
from uuid import UUID

from millstream.broker.client.new_records import NewRecord
from millstream.broker.extensions.console.confirmation import Form
from millstream.broker.extensions.console.gateway.visitor import REGISTRY_TIMEOUT_S, Visitor
from millstream.broker.extensions.console.messages.contents import Content, Format, read_content, read_side
from millstream.broker.extensions.console.messages.line_sending import AUTO, Warn, lines_form, send_one
from millstream.broker.extensions.console.messages.message_section import partitioner_field
from millstream.broker.extensions.console.messages.messages import CHARACTERS_MAX, read_record
from millstream.broker.extensions.console.own_thread import CHECKERS
from millstream.broker.extensions.console.parameters import headers_of, is_checked, whole_number
from millstream.broker.extensions.console.rendering.html import Html, address, element
from millstream.broker.extensions.console.rendering.layout import (
    check_box,
    folded,
    form,
    labelled,
    link_up,
    page,
    partition_field,
    select,
)
from millstream.broker.metadata import SCHEMAS, TopicImage
from millstream.broker.network.http import HttpError
from millstream.broker.record_files.formats import InputFormat
from millstream.broker.record_files.parsing import Encoders
from millstream.broker.schemas.json_schema.engine import JsonEngine
from millstream.broker.schemas.values.decoding import Decoder, Schemas
from millstream.broker.schemas.values.doubts import DoubtReport
from millstream.broker.schemas.values.encoding import Encoder
from millstream.broker.schemas.values.framing import (
    HEADERS,
    SIDES,
    Framed,
    SchemaName,
    Side,
    data_of,
    framed,
    schema_header,
    schema_names,
    with_schema_header,
)
from millstream.broker.schemas.values.schemas import AskRegistry, ValueSchema, find_schema, find_version
from millstream.broker.security import READ_TOPIC, WRITE_TOPIC
from millstream.broker.text.exact_json import read_exactly
from millstream.protocol.records import Header, Record

TEXT, HEX, SUBJECT, ID, GUID = "text", "hex", "schema:", "id:", "guid:"
_SCHEMAS = (SUBJECT, ID, GUID)
_NEEDS_SCHEMA = "nothing was sent, because Avro's own JSON needs a schema. Choose one for the value"
SUBJECTS_MAX = 200
VERSION_TIMEOUT_S = 30.0
_WITH_HEADER = re.compile(f"({TEXT}|{HEX}):((?:[0-9a-f][0-9a-f])+)")


@dataclass(slots=True)
class NewMessage:
    """The initial values of the form that sends a message.

    If the form is filled from an existing message, `notes` say which parts of it are missing.

    `schemas` are the texts of the chosen schemas, by subject."""

    topic: str
    partitions: int
    key: str = ""
    key_format: str = TEXT
    keeps_empty_key: bool = False
    value: str | None = ""
    value_format: str = TEXT
    headers: list[tuple[str, str]] = field(default_factory=list)
    subjects: list[str] = field(default_factory=list)
    schemas: dict[str, str] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)


async def new_message(visitor: Visitor, topic: TopicImage, parameters: Mapping[str, str]) -> NewMessage:
    """The initial fields of the page for a new message.

    With `partition` and `offset`, they have that message's content."""
    view = NewMessage(topic.name, len(topic.partitions))
    ask = visitor.registry_to_read() if visitor.may(READ_TOPIC, SCHEMAS) else None
    if ask is not None:
        try:
            async with asyncio.timeout(REGISTRY_TIMEOUT_S):
                await _find_schemas(view, ask)
        except TimeoutError:
            view.notes.append("The schema registry does not answer, so schemas cannot be chosen.")
    partition, offset = whole_number(parameters, "partition"), whole_number(parameters, "offset")
    if partition is None or offset is None:
        return view
    record = await _existing(visitor, topic, partition, offset)
    schemas = await visitor.schemas.load(topic.name, schema_names([record]))
    (key, view.key_format), (value, view.value_format) = [
        await asyncio.wrap_future(CHECKERS.submit(_typeable, record, side, schemas)) for side in SIDES
    ]
    view.key, view.value = key.text or "", value.text
    view.notes += [each.note for each in (key, value) if each.note]
    view.keeps_empty_key = record.key == b""
    if key.is_truncated or value.is_truncated:
        reason = 'this message is too long to be changed here. Use "Send this message again"'
        raise HttpError(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, reason)
    # Leave out the headers that name a schema. Sending adds them again, from the format of the key or value.
    written_again = [HEADERS[side] for side in SIDES if _is_named_in_header(record, side)]
    for name, data in record.headers:
        if name in written_again:
            continue
        text = (data or b"").decode("utf-8", "surrogateescape")
        line = f"{name}: {text}"
        if data is None or not line.isprintable() or headers_of({"headers": line}) != [(name, text)]:
            view.notes.append(f"The header {name} is left out, because its bytes cannot be typed.")
        else:
            view.headers.append((name, text))
    return view


async def _find_schemas(view: NewMessage, ask: AskRegistry) -> None:
    """Fill `view` with the subjects to choose from. TOPIC-key and TOPIC-value come first, and are preselected."""
    names = await ask("/subjects", "") or []
    own = {part: f"{view.topic}-{part}" for part in ("key", "value")}
    for part, subject in own.items():
        latest = await ask(f"/subjects/{quote(subject, safe='')}/versions/latest", "")
        if latest is not None:
            view.schemas[subject] = latest["schema"]
            setattr(view, f"{part}_format", SUBJECT + subject)
    view.subjects = [*view.schemas, *[name for name in names if name not in view.schemas]][:SUBJECTS_MAX]


def _is_named_in_header(record: Record, side: Side) -> bool:
    named = framed(data_of(record, side), record.headers, side)
    return named is not None and named.is_in_header


def _typeable(record: Record, side: Side, schemas: Schemas) -> tuple[Content, str]:
    """A record's key or value as text for the send form, and the format with which the form writes it back.

    Sending the text must give the same data again, so JSON without a schema is not indented."""
    data = data_of(record, side)
    named = framed(data, record.headers, side)
    decoder = None if named is None else schemas.get(named.schema)
    content = read_side(record, side, Format.AUTO, CHARACTERS_MAX, schemas)
    note = content.note
    if named is not None and decoder is not None and content.schema is not None:
        written_as = f"{GUID}{decoder.schema.guid}" if named.is_in_header else f"{ID}{content.schema}"
        try:
            if content.is_truncated or _is_written_back(named, side, decoder):
                return content, written_as
        except (ValueError, RecursionError) as error:
            return replace(content, note=f"The {side} must be changed before it is sent: {error}"), written_as
        note = f"The {side} is shown as bytes, because writing it from JSON would change it."
    is_text = content.schema is None and content.format is not Format.HEX and b"\r" not in (data or b"")
    content = read_content(data, Format.TEXT if is_text else Format.HEX, CHARACTERS_MAX)
    written_as = HEX if content.format is Format.HEX else TEXT
    if named is not None and named.is_in_header:
        written_as += f":{(schema_header(record.headers, side) or b'').hex()}"
    return replace(content, note=note), written_as


def _is_written_back(data: Framed, side: Side, decoder: Decoder) -> bool:
    """Whether decoding `data` to JSON and encoding it again preserves it.

    A value must decode to the same JSON. A key must have the same bytes, which partitioning and compaction compare.

    Raises ValueError if the schema refuses the JSON."""
    reading = decoder.read(data.payload)
    if reading.loss:
        return False
    encoded = Encoder(decoder.schema, engine=JsonEngine()).encode_text(reading.text)
    payload = encoded.place + encoded.data
    if payload == data.payload:
        return True
    if side == "key" or not data.payload.startswith(encoded.place):
        return False
    return bool(read_exactly(decoder.read(payload).text) == read_exactly(reading.text))


def sending_page(view: NewMessage) -> Html:
    def formats(part: str, *bytes_of_one: tuple[str, str]) -> Html:
        chosen = view.key_format if part == "key" else view.value_format
        choices = [(TEXT, "Text"), *bytes_of_one]
        if not bytes_of_one and chosen == f"{SUBJECT}{view.topic}-{part}":
            chosen = AUTO
            choices.insert(0, (AUTO, f"As downloaded, or JSON for {view.topic}-{part}"))
        elif not bytes_of_one:
            chosen = TEXT
        elif chosen.startswith(ID):
            choices.append((chosen, f"JSON with the schema {chosen.removeprefix(ID)}"))
        elif chosen.startswith(GUID):
            choices.append((chosen, "JSON with the schema of the original"))
        elif with_header := _WITH_HEADER.fullmatch(chosen):
            kind = "Text" if with_header[1] == TEXT else "Hexadecimal"
            choices.append((chosen, f"{kind}, with the header that names the schema of the original"))
        choices += [(SUBJECT + subject, f"JSON for {subject}") for subject in view.subjects]
        return labelled(f"{part.capitalize()} written as", select(f"{part}_format", choices, chosen))

    hexadecimal = (HEX, "Hexadecimal")
    lines = (view.value or "").count("\n")
    headers = "\n".join([f"{name}: {text}" for name, text in view.headers])
    keeps_key = "Without a text, send an empty key, as the original has, instead of no key (null)"
    return page(
        f"Send a message to {view.topic}",
        link_up(view.topic, address("topics", view.topic)),
        element("h1", "Send a message"),
        *[element("p", note, class_="problem") for note in view.notes],
        form(
            address("topics", view.topic, "messages"),
            labelled("Key", element("textarea", view.key, name="key", rows=min(view.key.count("\n") + 1, 8))),
            formats("key", hexadecimal),
            check_box("keeps_empty_key", keeps_key, checked=True) if view.keeps_empty_key else None,
            labelled("Partition", partition_field(view.partitions, "By key")),
            partitioner_field() if view.partitions > 1 else None,
            labelled("Value", element("textarea", view.value or "", name="value", rows=min(max(lines + 2, 6), 30))),
            formats("value", hexadecimal),
            check_box("avro_json", "The JSON is Avro's own, as kafka-avro-console-consumer prints it")
            if view.subjects
            else None,
            check_box(
                "is_null", "No value (null), which deletes the key in a compacted topic", checked=view.value is None
            ),
            labelled(
                "Headers, one in each line",
                element("textarea", headers, name="headers", rows=max(2, len(view.headers)), placeholder="name: value"),
            ),
            button="Send",
        ),
        lines_form(view.topic, formats("key"), formats("value")),
        *[folded(f"Schema {subject}", element("pre", text, tabindex="0")) for subject, text in view.schemas.items()],
        section="topics",
    )


async def send_message(visitor: Visitor, topic: TopicImage, form: Form, warn: Warn) -> tuple[int, int]:
    """Returns the partition and offset of the new message."""
    if is_checked(form, "is_null") and form.get("value"):
        reason = 'nothing was sent, because there is a value and "No value (null)" is chosen. Remove one of them'
        raise HttpError(HTTPStatus.BAD_REQUEST, reason)
    if is_checked(form, "avro_json") and not any(_written_as(form, side).startswith(_SCHEMAS) for side in SIDES):
        raise HttpError(HTTPStatus.BAD_REQUEST, _NEEDS_SCHEMA)
    headers: list[Header] = [(name, text.encode("utf-8", "surrogateescape")) for name, text in headers_of(form)]
    key: bytes | None
    value = None
    engine = JsonEngine()
    key, key_header = await _content(visitor, topic.name, form, "key", warn, engine)
    if key_header is not None:
        headers = with_schema_header(headers, "key", key_header)
    elif not key and not is_checked(form, "keeps_empty_key"):
        key = None
    if not is_checked(form, "is_null"):
        value, value_header = await _content(visitor, topic.name, form, "value", warn, engine)
        if value_header is not None:
            headers = with_schema_header(headers, "value", value_header)
    record = NewRecord(1, key, value, headers, whole_number(form, "partition"), visitor.view.now_ms())
    return await send_one(visitor, topic, record, form, warn)


async def copy_message(visitor: Visitor, topic: TopicImage, form: Form, warn: Warn) -> tuple[str, int, int]:
    """Send a message again, to the topic `to`. Returns the topic, partition and offset of the copy."""
    name = form.get("to") or topic.name
    to = visitor.view.topic(name, WRITE_TOPIC)
    if to is None:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"there is no topic {name}")
    partition, offset = whole_number(form, "partition") or 0, whole_number(form, "offset") or 0
    record = await _existing(visitor, topic, partition, offset)
    copy = NewRecord(1, record.key, record.value, record.headers, None, visitor.view.now_ms())
    return name, *await send_one(visitor, to, copy, form, warn)


async def _existing(visitor: Visitor, topic: TopicImage, partition: int, offset: int) -> Record:
    if partition >= len(topic.partitions):
        raise HttpError(HTTPStatus.BAD_REQUEST, f"topic {topic.name} has no partition {partition}")
    record = await read_record(topic, partition, offset, visitor.connect)
    if record is None:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"partition {partition} has no message at offset {offset} any more")
    return record


def _written_as(form: Form, side: Side) -> str:
    return form.get(f"{side}_format") or form.get("format") or TEXT


async def _content(
    visitor: Visitor, topic: str, form: Form, name: Side, warn: Warn, engine: JsonEngine
) -> tuple[bytes, bytes | None]:
    """The bytes of the key or value in the form, and the value of the header that names its schema, or None."""
    # Browsers send line breaks as CR LF.
    text = form.get(name, "").replace("\r\n", "\n")
    written_as, avro_json = _written_as(form, name), is_checked(form, "avro_json")
    header = None
    if with_header := _WITH_HEADER.fullmatch(written_as):
        written_as, header = with_header[1], bytes.fromhex(with_header[2])
    if written_as == TEXT:
        return text.encode("utf-8", "surrogateescape"), header
    if written_as == HEX:
        with suppress(ValueError):
            return bytes.fromhex(text), header
        raise HttpError(HTTPStatus.BAD_REQUEST, f"the {name} is not hexadecimal. Type two digits for each byte: 00 ff")
    if name == "key" and not text:
        return b"", None
    try:
        encoder = await _find_encoder(visitor, written_as, f"{topic}-{name}", engine, avro_json=avro_json)
        text.encode()  # raises a ValueError if the form had bytes that are not UTF-8
        encoded = await asyncio.wrap_future(CHECKERS.submit(encoder.encode_text, text, DoubtReport(name, warn)))
    except ValueError as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"the {name} was not sent: {error}") from None
    return (encoded.data, encoded.header()) if written_as.startswith(GUID) else (encoded.with_prefix(), None)


async def _find_encoder(
    visitor: Visitor, written_as: str, subject: str, engine: JsonEngine, *, avro_json: bool
) -> Encoder:
    """The encoder for the schema that `written_as` names. `subject` gives an id its context. Raises ValueError."""
    wanted, ask = _wanted_schema(written_as), visitor.registry_to_read()
    if ask is None:
        raise ValueError("this cluster has no schema registry (schema.registry.enable)")
    schema = await find_schema(ask, wanted, subject)
    if schema is None:
        raise ValueError(f"there is no {'subject' if isinstance(wanted, str) else 'schema'} {wanted}")
    loop = asyncio.get_running_loop()

    def version(number: int) -> ValueSchema | None:
        """The version of the subject `wanted` whose schema id is `number`, or None.

        The encoder calls this on a worker thread, so the request to the registry is handed to the event loop."""
        finding = asyncio.run_coroutine_threadsafe(find_version(ask, str(wanted), number), loop)  # noqa: TID251
        try:
            return finding.result(VERSION_TIMEOUT_S)
        except TimeoutError:
            finding.cancel()
            raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, "nothing was sent: the registry does not answer") from None

    return await asyncio.to_thread(
        Encoder, schema, version if isinstance(wanted, str) else None, engine, avro_json=avro_json
    )


def _wanted_schema(written_as: str) -> str | SchemaName:
    """The subject, id or GUID in a format such as `schema:SUBJECT` or `id:NUMBER`. Raises ValueError."""
    name = written_as.partition(":")[2]
    if written_as.startswith(SUBJECT):
        return name
    if written_as.startswith(ID) and name.isdecimal():
        return int(name)
    if written_as.startswith(GUID):
        with suppress(ValueError):
            return UUID(name)
    raise ValueError(f"{written_as} is no format. Use text, hex, schema:SUBJECT or id:NUMBER, or guid:GUID")


async def line_encoders(visitor: Visitor, topic: str, form: Form) -> Encoders:
    """The encoders for sending many messages at once.

    The fields are `key_format` and `value_format`: text or a schema."""
    task = asyncio.current_task()
    engine = JsonEngine(lambda: task and task.cancelling())
    avro_json = form.get("format") == InputFormat.AVRO_JSON
    if avro_json and (form.get("value_format") or TEXT) == TEXT:
        raise HttpError(HTTPStatus.BAD_REQUEST, _NEEDS_SCHEMA)

    async def encoder(side: Side) -> Encoder | None:
        written_as = form.get(f"{side}_format") or TEXT
        if written_as == AUTO:
            written_as = f"{SUBJECT}{topic}-{side}"
        if written_as == TEXT:
            return None
        try:
            return await _find_encoder(visitor, written_as, f"{topic}-{side}", engine, avro_json=avro_json)
        except ValueError as error:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"nothing was sent: {error}") from None

    return Encoders(await encoder("key"), await encoder("value"))
