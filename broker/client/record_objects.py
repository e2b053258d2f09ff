"""Records as JSON objects, as `millstream consume --json` prints them and the console downloads them."""

from __future__ import annotations

import base64
import json
import zlib
from collections.abc import Callable
from typing import Any, Literal, NamedTuple

from millstream.broker.client.exact_json import read_exactly, write_exactly
from millstream.broker.client.number_types import NumberType
from millstream.protocol.records import Record


class Decoded(NamedTuple):
    """Data with a schema, or else a number of the type that the user chose. `text` is JSON.

    With the `original` bytes, an import needs no schema, and writes exactly these."""

    schema: int | None
    text: str
    number_type: NumberType | None = None
    original: bytes | None = None


# Decodes the key or the value of a record of a topic. Returns None for data without a schema.
Decode = Callable[[str, Record, Literal["key", "value"]], Decoded | None]


def no_schema(topic: str, record: Record, side: str) -> None:
    """The `Decode` function to use if there is no schema registry. It decodes nothing and returns None."""


def record_line(topic: str, partition: int, record: Record, decode: Decode, **more: object) -> str:
    """A record as one line of JSON: its topic, its partition, `more` and the fields of `record_object`.

    Numbers in keys and values with a schema are written with all their digits, without rounding to a float."""
    fields = {"topic": topic, "partition": partition, **more, **record_object(record, decode, topic)}
    has_schema = "value_schema" in fields or "key_schema" in fields
    return write_exactly(fields) if has_schema else json.dumps(fields, ensure_ascii=False)


def record_object(record: Record, decode: Decode = no_schema, topic: str = "") -> dict[str, Any]:
    """A record as a JSON object. Bytes that are not UTF-8 are encoded in base64, in `key_base64` or `value_base64`.

    Data with a schema is JSON instead of text, and `key_schema` or `value_schema` has the id of the schema. If such
    data decodes to null, `key_is_encoded_null` or `value_is_encoded_null` is set. This distinguishes it from a record
    that has no key or no value. A number has its type in `key_number_type` or `value_number_type`."""
    fields: dict[str, Any] = {"offset": record.offset, "timestamp": record.timestamp}
    fields |= _decoded_fields("key", decode(topic, record, "key")) or plain_field("key", record.key)
    fields |= _decoded_fields("value", decode(topic, record, "value")) or plain_field("value", record.value)
    fields["headers"] = [{"key": name, **plain_field("value", value)} for name, value in record.headers]
    return fields


def _decoded_fields(name: str, decoded: Decoded | None) -> dict[str, Any] | None:
    if decoded is None:
        return None
    try:
        value = read_exactly(decoded.text)
    except (ValueError, RecursionError):
        # Python cannot parse so many digits or nesting levels, so the caller shows the raw bytes.
        return None
    if decoded.number_type is not None:
        return {name: value, f"{name}_number_type": decoded.number_type}
    fields = {name: value, f"{name}_schema": decoded.schema}
    if decoded.original is not None:
        fields[f"{name}_original"] = {"base64": base64.b64encode(decoded.original).decode(), "check": _check(value)}
    return {**fields, f"{name}_is_encoded_null": True} if value is None else fields


def original_of(fields: dict[str, Any], name: str) -> bytes | None:
    """The bytes from which the key or value of a line was decoded. Raises ValueError.

    None if the line lacks them, or if somebody has edited the decoded JSON."""
    original = fields.get(f"{name}_original")
    if original is None:
        return None
    if not isinstance(original, dict) or not isinstance(original.get("base64"), str):
        raise ValueError(f'"{name}_original" must be as the console has written it')
    is_unchanged = original.get("check") == _check(fields.get(name))
    return base64.b64decode(original["base64"], validate=True) if is_unchanged else None


def _check(value: Any) -> int:
    return zlib.crc32(write_exactly(value).encode())


def plain_field(name: str, data: bytes | None) -> dict[str, str | None]:
    if data is None:
        return {name: None}
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data).decode()}
