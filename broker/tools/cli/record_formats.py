"""Output formats of `millstream consume`: how a record is printed."""

from __future__ import annotations

import datetime
import re
from collections.abc import Callable
from enum import StrEnum

import typer

from millstream.broker.client.record_objects import Decode, Decoded, no_schema, record_line
from millstream.broker.extensions.schemas.value_framing import Side
from millstream.broker.text import plain_text
from millstream.broker.tools.cli.output import visible_json
from millstream.protocol.records import Record

Formatter = Callable[[str, int, Record], bytes]


class Format(StrEnum):
    VALUE = "value"
    KEY_VALUE = "key-value"
    FULL = "full"
    JSON = "json"


class Template(str):
    """A text with a place for each field of a record, such as `%k: %s\\n`. It is not followed by a newline."""

    __slots__ = ()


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
    decode: Decode = no_schema,
    for_terminal: bool = False,
    null: bytes = b"",
) -> Formatter:
    """A function that formats (topic, partition, record), without a newline at the end.

    Only KEY_VALUE uses `separator`. `decode` is for data with a schema. With `for_terminal`, characters that would
    change the terminal are escaped; otherwise keys and values are printed as they are. `null` stands for an empty or
    null key or value, and for a null header."""

    def shown(data: bytes | None) -> bytes:
        if data is None:
            return null
        return terminal_text(data) if for_terminal else data

    def content(record: Record, side: Side) -> bytes:
        decoded = decode(record, side)
        data = record.key if side == "key" else record.value
        return shown(decoded.text.encode("utf-8", "surrogatepass") if decoded else data or None)

    separator_bytes = separator.encode("utf-8", "surrogateescape")
    if isinstance(kind, Template):
        return _template(kind, content, shown)
    match kind:
        case Format.VALUE:
            return lambda topic, partition, record: content(record, "value")
        case Format.KEY_VALUE:
            return lambda topic, partition, record: content(record, "key") + separator_bytes + content(record, "value")
        case Format.FULL:
            return lambda topic, partition, record: _full(topic, partition, record, decode)
        case Format.JSON:
            return lambda topic, partition, record: _json(topic, partition, record, decode)


def terminal_text(data: bytes) -> bytes:
    """The data with escapes for what would change the terminal. Line breaks and tabs stay."""
    text = data.decode("utf-8", "backslashreplace")
    return text.encode() if text.isprintable() else _LINE_PARTS.sub(lambda part: plain_text(part[0]), text).encode()


_LINE_PARTS = re.compile(r"[^\n\t]+")


# --- templates ---------------------------------------------------------------------------------------------------

_TOKEN = re.compile(rb"%(.?)|\\(x[0-9a-fA-F]{1,2}|.)", re.DOTALL)
_ESCAPES = {b"n": b"\n", b"t": b"\t", b"r": b"\r", b"0": b"\0", b"\\": b"\\"}


def _template(text: str, content: Callable[[Record, Side], bytes], shown: Callable[[bytes | None], bytes]) -> Formatter:
    """The formatter for a template. The letters are those of kcat, and %v from rpk."""
    fields: dict[bytes, Formatter] = {
        b"s": lambda topic, partition, record: content(record, "value"),
        b"v": lambda topic, partition, record: content(record, "value"),
        b"k": lambda topic, partition, record: content(record, "key"),
        b"S": lambda topic, partition, record: _size(record.value),
        b"K": lambda topic, partition, record: _size(record.key),
        b"t": lambda topic, partition, record: topic.encode(),
        b"p": lambda topic, partition, record: b"%d" % partition,
        b"o": lambda topic, partition, record: b"%d" % record.offset,
        b"T": lambda topic, partition, record: b"%d" % record.timestamp,
        b"h": lambda topic, partition, record: b",".join(
            [shown(name.encode("utf-8", "surrogateescape")) + b"=" + shown(value) for name, value in record.headers]
        ),
    }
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
        parts.append(f"key={_text(record.key, decode(record, 'key'))}")
    parts += [f"{name}:{'-' if value is None else _text(value)}" for name, value in record.headers]
    parts.append("null" if record.value is None else _text(record.value, decode(record, "value")))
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
