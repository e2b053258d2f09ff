"""Output formats of `millstream consume`: how a record is printed."""

from __future__ import annotations

import datetime
import re
from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum

import typer

from millstream.broker.client.number_types import NumberType
from millstream.broker.client.record_objects import Decode, Decoded, no_schema, record_line
from millstream.broker.extensions.schemas.values.framing import Side
from millstream.broker.text import plain_text
from millstream.broker.tools.cli.output import say_no_effect, visible_json
from millstream.broker.tools.cli.records.console_properties import Properties
from millstream.protocol.records import Record

Formatter = Callable[[str, int, Record], bytes]
_NUMBERS = {
    "ShortDeserializer": NumberType.INT16,
    "IntegerDeserializer": NumberType.INT32,
    "LongDeserializer": NumberType.INT64,
    "DoubleDeserializer": NumberType.DOUBLE,
}


class Format(StrEnum):
    VALUE = "value"
    KEY_VALUE = "key-value"
    FULL = "full"
    JSON = "json"


class Template(str):
    """A text with a place for each field of a record, such as `%k: %s\\n`. It is not followed by a newline."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class Style:
    """How nulls, empty data and headers are printed by default."""

    null: str = ""
    empty: bytes = b""
    after_header_name: bytes = b"="
    no_headers: bytes = b""


OWN_STYLE = Style()
KCAT_STYLE = Style(null="NULL", empty=b"NULL")
KAFKA_STYLE = Style(null="null", after_header_name=b":", no_headers=b"NO_HEADERS")


def parse_format(text: str) -> Format | Template:
    """The value of --format. Raises typer.BadParameter."""
    if "%" in text:
        return Template(text)
    try:
        return Format(text)
    except ValueError:
        raise typer.BadParameter(
            f"{text!r} is not one of {', '.join(Format)}, or a template such as '%t %p %o %k %s\\n'",
            param_hint="--format",
        ) from None


def formatter(
    kind: Format | Template,
    separator: str,
    *,
    properties: Properties | None = None,
    decode: Decode = no_schema,
    for_terminal: bool = False,
    style: Style = OWN_STYLE,
) -> Formatter:
    """A function that formats (topic, partition, record), without a newline at the end. Raises typer.BadParameter.

    The `properties` of Kafka's DefaultMessageFormatter can add columns to VALUE and KEY_VALUE. `decode` is
    for data with a schema. With `for_terminal`, characters that would change the terminal are escaped; otherwise keys
    and values are printed as they are."""
    if kind is Format.FULL or kind is Format.JSON:
        line_of = _full if kind is Format.FULL else _json
        return lambda topic, partition, record: line_of(topic, partition, record, decode)
    properties = properties or Properties({})
    fields = _fields(properties, decode, style, for_terminal=for_terminal)
    if isinstance(kind, Template):
        return _template(kind, fields)
    for name in ("print.epoch", "print.delivery"):
        if properties.flag(name):
            raise typer.BadParameter(f"{name}=true is not supported", param_hint="--formatter-property")
    printable: dict[str, Formatter] = {
        "timestamp": lambda topic, partition, record: b"CreateTime:%d" % record.timestamp,
        "partition": lambda topic, partition, record: b"Partition:%d" % partition,
        "offset": lambda topic, partition, record: b"Offset:%d" % record.offset,
        "headers": fields[b"h"],
        "key": fields[b"k"],
        "value": fields[b"s"],
    }
    # KEY_VALUE prints the key in spite of print.key=false.
    names = [
        name
        for name in printable
        if properties.flag(f"print.{name}", default=name == "value") or (name, kind) == ("key", Format.KEY_VALUE)
    ]
    if separator != "\t" and names != ["key", "value"]:
        say_no_effect("--key-separator", "keys are printed with --format key-value")
        separator = "\t"
    columns = [printable[name] for name in names]
    if separator == "\t" and (len(columns) > 1 or style is KAFKA_STYLE):
        may_be_empty = style is KAFKA_STYLE or names == ["key", "value"]
        separator = properties.text("key.separator", separator) or ("" if may_be_empty else separator)
    if len(columns) == 1:
        return columns[0]
    between = separator.encode("utf-8", "surrogateescape")
    if len(columns) == 2:  # faster than a join
        first, second = columns
        return lambda *record: first(*record) + between + second(*record)
    return lambda topic, partition, record: between.join([column(topic, partition, record) for column in columns])


def _fields(properties: Properties, decode: Decode, style: Style, *, for_terminal: bool) -> dict[bytes, Formatter]:
    """The formatter for each letter of a template. The letters are those of kcat, and %v from rpk."""
    null, between_headers = properties.data("null.literal", style.null), properties.data("headers.separator", ",")

    def content(side: Side) -> Formatter:
        text_of = _deserializer(properties.text(f"{side}.deserializer"))

        def field(topic: str, partition: int, record: Record) -> bytes:
            data = record.key if side == "key" else record.value
            if decoded := decode(topic, record, side):
                text = decoded.text.encode("utf-8", "surrogatepass")
            elif data is None:
                return null
            else:
                text = text_of(data) or style.empty
            return _terminal_text(text) if for_terminal else text

        return field

    header_text = _deserializer(properties.text("headers.deserializer"))

    def header(name: str, value: bytes | None) -> bytes:
        text = name.encode("utf-8", "surrogateescape") + style.after_header_name
        text += null if value is None else header_text(value)
        return _terminal_text(text) if for_terminal else text

    return {
        **dict.fromkeys((b"s", b"v"), content("value")),
        b"k": content("key"),
        b"S": lambda topic, partition, record: _size(record.value),
        b"K": lambda topic, partition, record: _size(record.key),
        b"t": lambda topic, partition, record: topic.encode(),
        b"p": lambda topic, partition, record: b"%d" % partition,
        b"o": lambda topic, partition, record: b"%d" % record.offset,
        b"T": lambda topic, partition, record: b"%d" % record.timestamp,
        b"h": lambda topic, partition, record: (
            between_headers.join([header(*each) for each in record.headers]) or style.no_headers
        ),
    }


def _deserializer(java_class: str) -> Callable[[bytes], bytes]:
    """Data whose size is not that of the number stays as it is."""
    kind = number_type_of(java_class)
    if kind is None:
        return lambda data: data
    return lambda data: (kind.read(data) or "").encode() or data


def number_type_of(java_class: str) -> NumberType | None:
    """The type that one of Kafka's deserializers reads. None without a class. Raises typer.BadParameter."""
    name = java_class.strip().rpartition(".")[2]
    if name and name not in _NUMBERS:
        known = ", ".join(["StringDeserializer", *_NUMBERS])
        raise typer.BadParameter(f"{name} is not one of {known}. --json shows other bytes as value_base64")
    return _NUMBERS.get(name)


def _terminal_text(data: bytes) -> bytes:
    """The data with escapes for what would change the terminal. Line breaks and tabs stay."""
    text = data.decode("utf-8", "backslashreplace")
    return text.encode() if text.isprintable() else _LINE_PARTS.sub(lambda part: plain_text(part[0]), text).encode()


_LINE_PARTS = re.compile(r"[^\n\t]+")


# --- templates ---------------------------------------------------------------------------------------------------

_TOKEN = re.compile(rb"%(.?)|\\(x[0-9a-fA-F]{1,2}|.)", re.DOTALL)
_ESCAPES = {b"n": b"\n", b"t": b"\t", b"r": b"\r", b"0": b"\0", b"\\": b"\\"}


def _template(text: str, fields: dict[bytes, Formatter]) -> Formatter:
    parts: list[bytes | Formatter] = []
    position = 0
    template = text.encode("utf-8", "surrogateescape")
    for token in _TOKEN.finditer(template):
        parts.append(template[position : token.start()])
        position = token.end()
        letter, escape = token[1], token[2]
        if letter in fields:
            parts.append(fields[letter])
        elif letter == b"%":
            parts.append(b"%")
        elif letter is not None:
            raise typer.BadParameter(
                f"{token[0].decode(errors='replace')!r} is unknown. Use %k key, %s value, %h headers, %t topic, "
                "%p partition, %o offset, %T timestamp, %K and %S sizes in bytes, or %% for a percent sign",
                param_hint="--format",
            )
        elif escape[:1] == b"x" and len(escape) > 1:
            parts.append(bytes([int(escape[1:], 16)]))
        else:
            parts.append(_ESCAPES.get(escape, token[0]))
    parts.append(template[position:])
    return lambda topic, partition, record: b"".join(
        [part if isinstance(part, bytes) else part(topic, partition, record) for part in parts]
    )


def _size(data: bytes | None) -> bytes:
    return b"-1" if data is None else b"%d" % len(data)


# --- lines for people and for programs -----------------------------------------------------------------------------


def _full(topic: str, partition: int, record: Record, decode: Decode) -> bytes:
    parts = [f"{topic}-{partition} @{record.offset}", _time(record.timestamp)]
    if record.key is not None:
        parts.append(f"key={_text(record.key, decode(topic, record, 'key'))}")
    parts += [f"{name}:{'-' if value is None else _text(value)}" for name, value in record.headers]
    parts.append("null" if record.value is None else _text(record.value, decode(topic, record, "value")))
    return plain_text("  ".join(parts)).encode()


def _json(topic: str, partition: int, record: Record, decode: Decode) -> bytes:
    return visible_json(record_line(topic, partition, record, decode)).encode("utf-8", "surrogateescape")


def _text(data: bytes, decoded: Decoded | None = None) -> str:
    if decoded is not None:
        return decoded.text
    try:
        return data.decode()
    except UnicodeDecodeError:
        return f"0x{data.hex()}"


def _time(timestamp_ms: int) -> str:
    if timestamp_ms < 0:
        return "no timestamp"
    try:
        moment = datetime.datetime.fromtimestamp(timestamp_ms / 1000, datetime.UTC)
    except (ValueError, OverflowError, OSError):
        return f"@{timestamp_ms}"  # after the year 9999: some producers write microseconds
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
