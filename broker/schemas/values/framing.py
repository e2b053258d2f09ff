"""How a key or value names its schema, as in Confluent's serializers.

| bytes | content |
|---|---|
| 0 | 0 for an id, 1 for a GUID |
| 1 to 4, or 1 to 16 | the id or the GUID of the schema |
| the rest | only for Protobuf: the place of the message in the schema |

These bytes are the value of the record header `__key_schema_id` or `__value_schema_id`. If the record has no such
header, they are a prefix of the key or value itself. A prefix always has an id, and never a GUID.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Literal, NamedTuple
from uuid import UUID

from millstream.protocol.records import Header, Record

Side = Literal["key", "value"]
# The id of a schema, or its GUID.
SchemaName = int | UUID

SIDES: tuple[Side, ...] = ("key", "value")
HEADERS: dict[Side, str] = {"key": "__key_schema_id", "value": "__value_schema_id"}
_ID, _GUID = b"\0", b"\1"
_ID_END, _GUID_END = 5, 17


class SchemaUse(NamedTuple):
    """A schema as the keys or the values of one topic name it.

    Each context of a registry has its own ids, so only the subject TOPIC-key or TOPIC-value says which is meant."""

    side: Side
    name: SchemaName


class Framed(NamedTuple):
    """A key or value, split into the id or GUID of its schema and the `payload` that follows it."""

    schema: SchemaUse
    payload: bytes
    is_in_header: bool


def data_of(record: Record, side: Side) -> bytes | None:
    return record.key if side == "key" else record.value


def framed(data: bytes | None, headers: Sequence[Header], side: Side) -> Framed | None:
    """Split a key or value into the id or GUID of its schema and its payload. None if it has neither.

    Data without a schema can begin with bytes that look like an id, so decoding the payload may still fail."""
    if data is None:
        return None
    header = schema_header(headers, side)
    if header is not None and header.startswith(_GUID) and len(header) >= _GUID_END:
        return Framed(SchemaUse(side, UUID(bytes=header[1:_GUID_END])), header[_GUID_END:] + data, True)
    if header is not None and (number := _id(header)):
        return Framed(SchemaUse(side, number), header[_ID_END:] + data, True)
    number = _id(data)
    return Framed(SchemaUse(side, number), data[_ID_END:], False) if number else None


def schema_header(headers: Sequence[Header], side: Side) -> bytes | None:
    """The header that names the schema of the key or value. The last one counts, as in Java."""
    for name, value in reversed(headers):
        if name == HEADERS[side]:
            return value
    return None


def _id(data: bytes) -> int:
    """The schema id with which the data begins, or 0 if there is none. No schema has the id 0."""
    return int.from_bytes(data[1:_ID_END], "big") if data.startswith(_ID) and len(data) >= _ID_END else 0


def schema_names(records: Iterable[Record], sides: Sequence[Side] = SIDES) -> set[SchemaUse]:
    found = (framed(data_of(record, side), record.headers, side) for record in records for side in sides)
    return {each.schema for each in found if each is not None}


def name_bytes(schema: SchemaName) -> bytes:
    return _GUID + schema.bytes if isinstance(schema, UUID) else _ID + schema.to_bytes(_ID_END - 1, "big")


def with_schema_header(headers: Sequence[Header], side: Side, header: bytes) -> list[Header]:
    """A copy of `headers` in which the schema header of the key or value (`side`) is set to `header`."""
    name = HEADERS[side]
    if all(each != name for each, _ in headers):
        return [*headers, (name, header)]
    return [(each, header if each == name else value) for each, value in headers]
