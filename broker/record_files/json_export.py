"""Records as lines of JSON, as `millstream consume --json` prints them and the console downloads them.

Bytes that are not UTF-8 are encoded in base64, in `key_base64` or `value_base64`. Data with a schema is JSON instead of
text, with all digits of its numbers, and `key_schema` or `value_schema` has the id of the schema. If such data decodes
to null, `key_is_encoded_null` or `value_is_encoded_null` distinguishes it from a record that has no key or no value. A
number has its type in `key_number_type` or `value_number_type`.
"""

from __future__ import annotations

import base64
import json
import zlib
from collections.abc import Sequence
from functools import cache
from itertools import chain
from operator import itemgetter
from typing import Any

import msgspec

from millstream.broker.record_files.templates import (
    Block,
    Column,
    Decode,
    Decoded,
    by_record,
    digits,
    joined,
)
from millstream.broker.text.exact_json import read_exactly, rewrite_exactly, write_exactly
from millstream.protocol.records import Header

_encode = msgspec.json.Encoder().encode


def json_lines(block: Block, decode: Decode) -> bytes:
    """Each line has the topic, the partition, the partition count, and the fields of its record."""
    place = {"topic": block.topic, "partition": block.partition, "partition_count": block.partition_count}
    records = block.records
    columns: list[Column] = [write_exactly(place)[:-1].encode(), b', "offset": ', digits(records.offsets)]
    columns += b', "timestamp": ', digits(records.timestamps)
    columns += b', "key', *_side("key", records.keys, decode(block, "key"))
    columns += b', "value', *_side("value", records.values, decode(block, "value"))
    return joined([*columns, b', "headers": [', _headers(records.headers), b"]}\n"], len(records))


def _side(name: str, column: list[bytes | None], decoded: Sequence[Decoded | None] | None) -> tuple[Column, Column]:
    if not decoded:
        return _plain(column)
    texts = [each and _decoded_fields(name, each) for each in decoded]
    ends, contents = _plain([None if text else data for text, data in zip(texts, column, strict=True)])
    return ends, [text or content for text, content in zip(texts, contents, strict=True)]


def _plain(column: Sequence[bytes | None]) -> tuple[Column, list[bytes]]:
    """The end of the field's name, and the JSON of each item. msgspec writes bytes in base64."""
    try:
        return b'": ', [b"null" if each is None else _encode(each.decode()) for each in column]
    except UnicodeDecodeError:
        items = list(map(_text_if_possible, column))
        return [b'_base64": ' if type(each) is bytes else b'": ' for each in items], list(map(_encode, items))


def _text_if_possible(data: bytes | None) -> str | bytes | None:
    try:
        return None if data is None else data.decode()
    except UnicodeDecodeError:
        return data


def _headers(column: Sequence[Sequence[Header]]) -> Column:
    if not (headers := list(chain.from_iterable(column))):
        return b""
    start = cache(lambda name: b'{"key": %b, "value' % write_exactly(name).encode())
    columns = [list(map(start, map(itemgetter(0), headers))), *_plain(list(map(itemgetter(1), headers))), b"}\n"]
    # JSON has no raw line breaks, so they can separate the headers.
    return by_record(joined(columns, len(headers)).split(b"\n"), column, b", ")


def _decoded_fields(name: str, decoded: Decoded) -> bytes | None:
    """The JSON, followed by the fields that describe it."""
    if decoded.number_type is not None:
        return f'{json.dumps(read_exactly(decoded.text))}, "{name}_number_type": "{decoded.number_type}"'.encode()
    try:
        text = rewrite_exactly(decoded.text)
    except (ValueError, RecursionError):
        # Python cannot parse so many digits or nesting levels, so the caller shows the raw bytes.
        return None
    more = f', "{name}_schema": {decoded.schema}'
    if decoded.original is not None:
        original = base64.b64encode(decoded.original).decode()
        more += f', "{name}_original": {{"base64": "{original}", "check": {zlib.crc32(text)}}}'
    return text + (f'{more}, "{name}_is_encoded_null": true' if text == b"null" else more).encode()


def original_of(fields: dict[str, Any], name: str) -> bytes | None:
    """The bytes from which the key or value of a line was decoded. Raises ValueError.

    None if the line lacks them, or if somebody has edited the decoded JSON."""
    original = fields.get(f"{name}_original")
    if original is None:
        return None
    if not isinstance(original, dict) or not isinstance(original.get("base64"), str):
        raise ValueError(f'"{name}_original" must be as the console has written it')
    is_unchanged = original.get("check") == zlib.crc32(write_exactly(fields.get(name)).encode())
    return base64.b64decode(original["base64"], validate=True) if is_unchanged else None


def plain_field(name: str, data: bytes | None) -> dict[str, str | None]:
    item = _text_if_possible(data)
    return {f"{name}_base64": base64.b64encode(item).decode()} if isinstance(item, bytes) else {name: item}
