"""Prints blocks of records as text: a template has a place for each field, and a field is one list for the block."""

from __future__ import annotations

import datetime
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import chain, islice, repeat
from typing import TYPE_CHECKING, NamedTuple, cast

import msgspec

from millstream.broker.text.number_types import NumberType
from millstream.broker.text.printing import plain_text
from millstream.protocol.records import Header, RecordColumns

if TYPE_CHECKING:
    from millstream.broker.schemas.values.framing import Side

_TOKEN = re.compile(rb"%(.?)|\\(x[0-9a-fA-F]{1,2}|.)", re.DOTALL)
_ESCAPES = {b"n": b"\n", b"t": b"\t", b"r": b"\r", b"0": b"\0", b"\\": b"\\"}
_LINE_PARTS = re.compile(r"[^\n\t]+")
_encode_lines = msgspec.json.Encoder().encode_lines


class Block(NamedTuple):
    """Records of one partition. `partition_count` is that of their topic."""

    topic: str
    partition: int
    records: RecordColumns
    partition_count: int

    def data(self, side: Side) -> list[bytes | None]:
        return self.records.keys if side == "key" else self.records.values


class Decoded(NamedTuple):
    """Data with a schema, or else a number of the type that the user chose. `text` is JSON.

    With the `original` bytes, an import needs no schema, and writes exactly these."""

    schema: int | None
    text: str
    number_type: NumberType | None = None
    original: bytes | None = None


Printer = Callable[[Block], bytes]
# One text for all records of a block, or else a text for each of them.
Column = bytes | Sequence[bytes]
Field = Callable[[Block], Column]
# Decodes the keys or the values of a block. An item is None for data without a schema, and the result if all are.
Decode = Callable[[Block, "Side"], Sequence[Decoded | None] | None]


def no_schema(block: Block, side: Side) -> None:
    """The `Decode` function to use if there is no schema registry."""


@dataclass(frozen=True, slots=True)
class Style:
    """How data is printed. A `NumberType` applies to the data that has its size.

    With `for_terminal`, characters that would change the terminal are escaped."""

    null: bytes = b""
    empty: bytes = b""
    after_header_name: bytes = b"="
    between_headers: bytes = b","
    no_headers: bytes = b""
    key_type: NumberType | None = None
    value_type: NumberType | None = None
    header_type: NumberType | None = None
    for_terminal: bool = False


def joined(columns: Sequence[Column], count: int) -> bytes:
    """The texts of `count` records, record by record."""
    row: list[Column] = []
    for column in columns:
        if row and isinstance(row[-1], bytes) and isinstance(column, bytes):
            row[-1] += column
        elif column:
            row.append(column)
    texts = row * count
    for index, column in enumerate(row):
        if not isinstance(column, bytes):
            texts[index :: len(row)] = column
    return b"".join(cast("list[bytes]", texts))


def digits(numbers: Sequence[int]) -> list[bytes]:
    return _encode_lines(numbers).split()


def by_record(texts: Iterable[bytes], headers: Sequence[Sequence[Header]], separator: bytes) -> list[bytes]:
    """Joins the `texts` of each record's headers."""
    return list(map(separator.join, map(islice, repeat(iter(texts)), map(len, headers))))


def printer_of(parts: Sequence[bytes | Field]) -> Printer:
    """Prints these texts and fields for each record."""
    return lambda block: joined([each(block) if callable(each) else each for each in parts], len(block.records))


def parse_template(text: str, fields: Mapping[bytes, Field]) -> list[bytes | Field]:
    """The parts of a template such as `%k: %s\\n`. Raises ValueError."""
    parts: list[bytes | Field] = []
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
            raise ValueError(
                f"{token[0].decode(errors='replace')!r} is unknown. Use %k key, %s value, %h headers, %t topic, "
                "%p partition, %o offset, %T timestamp, %K and %S sizes in bytes, or %% for a percent sign"
            )
        elif escape[:1] == b"x" and len(escape) > 1:
            parts.append(bytes([int(escape[1:], 16)]))
        else:
            parts.append(_ESCAPES.get(escape, token[0]))
    return [*parts, template[position:]]


def fields_of(style: Style, decode: Decode) -> dict[bytes, Field]:
    """The field for each letter of a template. The letters are those of kcat, and %v from rpk."""
    return {
        **dict.fromkeys((b"s", b"v"), lambda block: _contents(block, "value", style, decode)),
        b"k": lambda block: _contents(block, "key", style, decode),
        b"S": lambda block: digits([-1 if each is None else len(each) for each in block.records.values]),
        b"K": lambda block: digits([-1 if each is None else len(each) for each in block.records.keys]),
        b"t": lambda block: block.topic.encode(),
        b"p": lambda block: b"%d" % block.partition,
        b"o": lambda block: digits(block.records.offsets),
        b"T": lambda block: digits(block.records.timestamps),
        b"h": lambda block: _headers(block.records.headers, style),
    }


def _contents(block: Block, side: Side, style: Style, decode: Decode) -> Column:
    texts, number_type = block.data(side), style.key_type if side == "key" else style.value_type
    if number_type is not None:
        texts = [each and _number(each, number_type) for each in texts]
    if decoded := decode(block, side):
        pairs = zip(texts, decoded, strict=True)
        texts = [text if each is None else each.text.encode("utf-8", "surrogatepass") for text, each in pairs]
    if style.for_terminal:
        texts = [each and _terminal_text(each) for each in texts]
    null, empty = style.null, style.empty
    return cast("Column", texts) if all(texts) else [null if each is None else each or empty for each in texts]


def _headers(column: Sequence[Sequence[Header]], style: Style) -> Column:
    headers = list(chain.from_iterable(column))
    if style.header_type is not None:
        headers = [(name, value and _number(value, style.header_type)) for name, value in headers]
    start, null = cache(lambda name: name.encode("utf-8", "surrogateescape") + style.after_header_name), style.null
    texts = [start(name) + (null if value is None else value) for name, value in headers]
    lines = by_record(map(_terminal_text, texts) if style.for_terminal else texts, column, style.between_headers)
    return [line or style.no_headers for line in lines]


def _number(data: bytes, number_type: NumberType) -> bytes:
    return (number_type.read(data) or "").encode() or data


def _terminal_text(data: bytes) -> bytes:
    """The data with escapes for what would change the terminal. Line breaks and tabs stay."""
    text = data.decode("utf-8", "backslashreplace")
    return text.encode() if text.isprintable() else _LINE_PARTS.sub(lambda part: plain_text(part[0]), text).encode()


def summaries(decode: Decode, block: Block) -> list[bytes]:
    """For people: one line with all fields of each record."""
    nothing = [None] * len(block.records)
    keys, values = decode(block, "key") or nothing, decode(block, "value") or nothing
    lines = []
    for record, key, value in zip(block.records, keys, values, strict=True):
        parts = [f"{block.topic}-{block.partition} @{record.offset}", _time(record.timestamp)]
        if record.key is not None:
            parts.append(f"key={_text(record.key, key)}")
        parts += [f"{name}:{'-' if data is None else _text(data)}" for name, data in record.headers]
        parts.append("null" if record.value is None else _text(record.value, value))
        lines.append(plain_text("  ".join(parts)).encode())
    return lines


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
