"""Keys, values and headers as text: with their schema, as a number, JSON, text or hexadecimal."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from enum import StrEnum

import msgspec

from millstream.broker.schemas.values.decoding import Schemas, decode
from millstream.broker.schemas.values.framing import Side, data_of, framed
from millstream.broker.text.number_types import NumberType
from millstream.protocol.records import Record

# JSON that is nested deeper than this is not indented further. Otherwise the spaces would grow quadratically, and fill
# the screen of a phone.
INDENTED_LEVELS_MAX = 12
_VISIBLE = re.compile(r"\S")
# Matches one JSON token. The closing quote of a string is optional, because `indent` cuts long strings off. The
# quantifiers `*+` do not backtrack, which is faster.
_TOKEN = re.compile(r'"[^"\\]*+(?>(?:\\.[^"\\]*+)*)"?|[{}\[\],:]|[^\s{}\[\],:"]+')
_CONTROL = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]")


class Format(StrEnum):
    AUTO = "auto"
    JSON = "json"
    TEXT = "text"
    HEX = "hex"
    AVRO = "avro"
    PROTOBUF = "protobuf"
    NUMBER = "number"
    NULL = "null"


# The formats in which a user can ask to see keys and values.
CHOICES = (Format.AUTO, Format.JSON, Format.TEXT, Format.HEX)
# The choices with which schemas are used.
DECODING = (Format.AUTO, Format.JSON)


@dataclass(frozen=True, slots=True)
class Content:
    """A key, value or header as text.

    `format` is the actual format of `text`, which differs from the requested one if the data does not fit that. `size`
    counts bytes. `schema` is the id of the schema with which the data was decoded. `note` says why decoding failed, or
    what the text lacks."""

    format: Format
    text: str | None
    size: int
    is_truncated: bool = False
    schema: int | None = None
    note: str | None = None


def read_side(
    record: Record,
    side: Side,
    wanted: Format,
    characters_max: int | None,
    schemas: Schemas,
    number_type: NumberType | None = None,
) -> Content:
    """The record's key or value as text, decoded with its schema if it has one. Call it on a worker thread."""
    data = data_of(record, side)
    if data is not None and number_type is not None:
        if (number := number_type.read(data)) is not None:
            return Content(Format.NUMBER, number, len(data))
        return replace(read_side(record, side, wanted, characters_max, schemas), note=number_type.mismatch(side))
    named = framed(data, record.headers, side)
    if data is None or named is None or wanted not in DECODING:
        return read_content(data, wanted, characters_max)
    schema, reading, note = decode(named, side, schemas)
    if schema is None or reading is None:
        return replace(read_content(data, wanted, characters_max), note=note)
    text = _document(reading.text, characters_max)
    shown = text[:characters_max]
    return Content(Format(schema.type.lower()), shown, len(data), len(shown) < len(text), schema.id, note)


def read_content(data: bytes | None, wanted: Format, characters_max: int | None) -> Content:
    """The data as text. With a `characters_max`, JSON is indented. Without one, it stays as it is."""
    if data is None:
        return Content(Format.NULL, None, 0)
    found, text = _decode(data, wanted, characters_max)
    shown = text[:characters_max]
    return Content(found, shown, len(data), len(shown) < len(text))


def _decode(data: bytes, wanted: Format, characters_max: int | None) -> tuple[Format, str]:
    if wanted is not Format.HEX:
        try:
            text = data.decode()
        except UnicodeDecodeError:
            text = None
        if text is not None:
            if wanted is Format.TEXT:
                return Format.TEXT, text
            if (wanted is Format.JSON or text.lstrip()[:1] in ("{", "[")) and _is_json(text):
                return Format.JSON, _document(text, characters_max)
            if not _CONTROL.search(text, 0, len(text) if characters_max is None else characters_max):
                return Format.TEXT, text
    return Format.HEX, data[: None if characters_max is None else characters_max // 2 + 1].hex(" ")


def _document(text: str, characters_max: int | None) -> str:
    return text if characters_max is None else indent(text, characters_max)


def _is_json(text: str) -> bool:
    """Whether the text is valid JSON.

    It only validates. Building Python objects for a long value would hold the GIL, and delay the node's clients."""
    try:
        msgspec.json.decode(text, type=msgspec.Raw)
    except (msgspec.DecodeError, RecursionError):
        return False
    return True


def indent(text: str, characters_max: int) -> str:
    """Indent valid JSON, and stop a little after `characters_max`.

    Numbers, duplicate keys and escapes stay as they are, which `json.dumps` would change."""
    parts: list[str] = []
    level, last, size, position = 0, "", 0, 0
    while size <= characters_max and (visible := _VISIBLE.search(text, position)):
        # Limit the length of the match: it holds the GIL, so scanning a long string would stall the whole node.
        begin = visible.start()
        found = _TOKEN.match(text, begin, begin + characters_max + 2)
        assert found is not None
        token, position = found[0], found.end()
        if token in ("}", "]"):
            level -= 1
            if last not in ("{", "["):
                parts.append(_new_line(level))
        elif last in ("{", "[", ","):
            parts.append(_new_line(level))
        parts.append(": " if token == ":" else token)
        level += token in ("{", "[")
        last = token
        size += len(token)
    return "".join(parts)


def _new_line(level: int) -> str:
    return "\n" + "  " * min(level, INDENTED_LEVELS_MAX)
