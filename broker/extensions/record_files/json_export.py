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
from itertools import chain, islice
from typing import Any

import msgspec

from millstream.broker.extensions.record_files.templates import Block, Decode, Decoded, filled
from millstream.broker.text.exact_json import read_exactly, rewrite_exactly, write_exactly
from millstream.protocol.records import Header

_encode = msgspec.json.Encoder().encode


def json_lines(block: Block, decode: Decode) -> bytes:
    """Each line has the topic, the partition, the partition count, and the fields of its record."""
    place = {"topic": block.topic, "partition": block.partition, "partition_count": block.partition_count}
    records, start = block.records, write_exactly(place)
    fields = b', "offset": %d, "timestamp": %d, "key%b": %b, "value%b": %b, "headers": [%b]}\n'
    columns: list[Sequence[object]] = [
        records.offsets,
        records.timestamps,
        *_side("key", records.keys, decode(block, "key")),
        *_side("value", records.values, decode(block, "value")),
        _headers(records.headers),
    ]
    return filled(start[:-1].encode().replace(b"%", b"%%") + fields, columns, len(records))


def _side(name: str, column: list[bytes | None], decoded: Sequence[Decoded | None] | None) -> tuple[list[bytes], ...]:
    if not decoded:
        return _plain(column)
    texts = [each and _decoded_fields(name, each) for each in decoded]
    suffixes, contents = _plain([None if text else data for text, data in zip(texts, column, strict=True)])
    return suffixes, [text or content for text, content in zip(texts, contents, strict=True)]


def _plain(column: Sequence[bytes | None]) -> tuple[list[bytes], list[bytes]]:
    """For each item, the suffix of its field's name, and its JSON. msgspec writes bytes in base64."""
    try:
        return [b""] * len(column), [b"null" if each is None else _encode(each.decode()) for each in column]
    except UnicodeDecodeError:
        items = list(map(_text_if_possible, column))
        return [b"_base64" if type(each) is bytes else b"" for each in items], list(map(_encode, items))


def _text_if_possible(data: bytes | None) -> str | bytes | None:
    try:
        return None if data is None else data.decode()
    except UnicodeDecodeError:
        return data


def _headers(column: Sequence[Sequence[Header]]) -> list[bytes]:
    if not any(column):
        return [b""] * len(column)
    headers = list(chain.from_iterable(column))
    names = [name for name, _ in headers]
    quoted = {name: write_exactly(name).encode() for name in set(names)}
    columns = [[quoted[name] for name in names], *_plain([value for _, value in headers])]
    # JSON has no raw line breaks, so they can separate the headers.
    objects = iter(filled(b'{"key": %b, "value%b": %b}\n', columns, len(headers)).split(b"\n"))
    return [b", ".join(islice(objects, len(each))) for each in column]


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
    if data is None:
        return {name: None}
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data).decode()}
