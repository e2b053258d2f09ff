"""Reads Avro as the JSON that encoding.py writes back, or as Avro's own JSON.

fastavro reads the bytes, with a schema that has the same binary form. That schema has no logical types, so that a time
which Python cannot represent does not fail the whole value. Each branch of its unions is a record with one field, whose
name tells the branch.
"""

from __future__ import annotations

import json
import math
from contextlib import suppress
from io import BytesIO
from itertools import count
from typing import Any

from fastavro import parse_schema, schemaless_reader
from fastavro.read import LOGICAL_READERS

from millstream.broker.schemas.avro.doubts import is_refused
from millstream.broker.schemas.avro.encoding import (
    DURATION,
    DURATION_PARTS,
    RAW_BYTES,
    decimal_text,
    in_union,
    is_duration,
)
from millstream.broker.schemas.avro.schema import AvroType
from millstream.broker.schemas.values.comparisons import Float32, Nanoseconds, TimeAsText


class AvroReader:
    def __init__(self, schema: AvroType, *, avro_json: bool = False) -> None:
        self._schema = schema
        self._avro_json = avro_json
        form = _StoredForm()
        self._stored = parse_schema(form.of(schema))
        self._has_unions = form.has_unions

    def read(self, data: bytes) -> tuple[str, str | None]:
        """The value as JSON. If it names branches of unions, also the value without these names.

        Raises ValueError and RecursionError."""
        stored = self._read_stored(data)
        if self._avro_json:
            return json.dumps(_as_avro_json(self._schema, stored), ensure_ascii=False, separators=(",", ":")), None
        named: list[AvroType] = []
        text = json.dumps(_shown(self._schema, stored, named), ensure_ascii=False)
        return text, json.dumps(_shown(self._schema, stored, None)) if named else None

    def documents(self, data: bytes) -> list[object]:
        """Like `read`, but as objects, and first without the names. Times keep their stored numbers there."""
        stored = self._read_stored(data)
        named: list[AvroType] = []
        with_names = _shown(self._schema, stored, named) if self._has_unions else None
        return [_shown(self._schema, stored, None), *([with_names] if named else [])]

    def _read_stored(self, data: bytes) -> Any:
        stream = BytesIO(data)
        try:
            stored = schemaless_reader(stream, self._stored, None)
        except UnicodeDecodeError:
            raise ValueError("have a string that is not UTF-8") from None
        except (EOFError, IndexError, ValueError, OverflowError, MemoryError):
            raise ValueError("are cut off, or were not written with it") from None
        if stream.read(1):
            raise ValueError("have more bytes than it describes")
        return stored


class _StoredForm:
    """Writes the schema for fastavro. Types get new names, because fastavro resolves namespaces differently."""

    def __init__(self) -> None:
        self.has_unions = False
        self._names: dict[AvroType, str] = {}
        self._new_names = (f"T{number}" for number in count())

    def of(self, schema: AvroType) -> Any:
        if schema in self._names:
            return self._names[schema]
        if schema.kind == "union":
            self.has_unions = True
            return [
                {"type": "record", "name": next(self._new_names), "fields": [{"name": f"_{at}", "type": self.of(each)}]}
                for at, each in enumerate(schema.branches)
            ]
        if schema.items is not None:
            return {"type": schema.kind, "items" if schema.kind == "array" else "values": self.of(schema.items)}
        if not schema.name:
            return schema.kind
        name = self._names[schema] = next(self._new_names)
        if schema.kind == "fixed":
            return {"type": "fixed", "name": name, "size": schema.size}
        if schema.kind == "enum":
            return {"type": "enum", "name": name, "symbols": [f"_{at}" for at in range(len(schema.symbols))]}
        fields = [{"name": each.name, "type": self.of(each.type)} for each in schema.fields]
        return {"type": "record", "name": name, "fields": fields}


def _shown(schema: AvroType, stored: Any, named: list[AvroType] | None) -> Any:
    """Convert a value that fastavro has read to its JSON form.

    An ambiguous value of a union gets the name of its branch, and that branch is added to `named`. If `named` is None,
    no value gets a name."""
    match schema.kind:
        case "string" | "null" | "boolean":
            return stored
        case "int" | "long":
            if not schema.properties:
                return stored
            return _typed_time(schema, stored) if named is None else _time(schema, stored)
        case "float" | "double":
            if not math.isfinite(stored):
                return json.dumps(stored)
            return Float32(stored) if named is None and schema.kind == "float" else stored
        case "record" | "error":
            return {each.name: _shown(each.type, stored[each.name], named) for each in schema.fields}
        case "union":
            [(field, content)] = stored.items()
            index = int(field[1:])
            value = _shown(schema.branches[index], content, named)
            if named is None:
                return value
            written = in_union(schema, index, value)
            if written is not value:
                named.append(schema.branches[index])
            return written
        case "enum":
            return schema.symbols[int(stored[1:])]
        case "bytes" | "fixed":
            return _bytes(schema, stored)
    assert schema.items is not None
    if schema.kind == "array":
        return [_shown(schema.items, each, named) for each in stored]
    return {key: _shown(schema.items, each, named) for key, each in stored.items()}


def _as_avro_json(schema: AvroType, stored: Any) -> Any:
    """Like `_shown`, for the form that avro_json.py describes."""
    match schema.kind:
        case "int" | "long":
            return stored
        case "bytes" | "fixed":
            return stored.decode("latin-1")
        case "record" | "error":
            return {each.name: _as_avro_json(each.type, stored[each.name]) for each in schema.fields}
        case "union":
            [(field, content)] = stored.items()
            branch = schema.branches[int(field[1:])]
            return None if branch.kind == "null" else {branch.name or branch.kind: _as_avro_json(branch, content)}
        case "array" if schema.items:
            return [_as_avro_json(schema.items, each) for each in stored]
        case "map" if schema.items:
            return {key: _as_avro_json(schema.items, each) for key, each in stored.items()}
    return _shown(schema, stored, None)


def _time(schema: AvroType, number: int) -> int | str:
    """A stored date or time as ISO 8601 text.

    A time outside the years 1 to 9999, or outside the day, stays a number."""
    logical = str(schema.properties.get("logicalType"))
    read = LOGICAL_READERS.get(f"{schema.kind}-{logical}")
    is_before_midnight = number < 0 and logical.startswith("time-")
    if read is not None and not is_before_midnight and not logical.endswith("nanos"):
        with suppress(ValueError, OverflowError):
            return str(read(number, None, None).isoformat())
    return number


def _typed_time(schema: AvroType, number: int) -> int | str:
    """Like `_time`, but a search can compare the result both with a time and with the stored number."""
    if isinstance(shown := _time(schema, number), str):
        text = TimeAsText(shown)
        text.number = number
        return text
    is_timestamp = schema.properties.get("logicalType") in ("timestamp-nanos", "local-timestamp-nanos")
    return Nanoseconds(number) if is_timestamp and schema.kind == "long" else number


def _bytes(schema: AvroType, data: bytes) -> str | dict[str, int] | dict[str, str]:
    if is_duration(schema):
        return dict(zip(DURATION_PARTS, DURATION.unpack(data), strict=True))
    text = data.decode("latin-1")  # as in Avro's own JSON
    if schema.properties.get("logicalType") == "decimal":
        return decimal_text(schema, data) or {RAW_BYTES: text}
    return {RAW_BYTES: text} if schema.properties and is_refused(schema, text) else text
