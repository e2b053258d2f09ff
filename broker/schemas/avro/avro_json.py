"""Avro's own JSON, as the specification defines it under "JSON Encoding", and as Confluent's console tools use it.

| type | in Avro's own JSON |
|---|---|
| union | `null`, or an object whose only key names the branch |
| a logical type | the form of its underlying type: a time is a number, and a decimal is bytes |
| record | an object with all fields, also those that have a default |
"""

from __future__ import annotations

from typing import Any

from millstream.broker.schemas.avro.encoding import (
    RAW_BYTES,
    branch_of_key,
    exceeds_precision,
    inside,
    is_decimal,
    missing,
    unfit,
)
from millstream.broker.schemas.avro.schema import AvroType


def from_avro_json(schema: AvroType, value: Any, place: str = "") -> Any:
    """Convert Avro's own JSON to the forms of encoding.py that have only one reading. Raises ValueError.

    It refuses only what `encode_avro` would accept, and leaves the other mistakes to that function."""
    match schema.kind, value:
        case "union", None:
            pass
        case "union", _:
            if (index := branch_of_key(schema, value)) is None:
                names = [each.name or each.kind for each in schema.branches if each.kind != "null"]
                form = f'{{"{names[0]}": VALUE}}' if names else "null"
                raise unfit(schema, value, place, f"the name of a branch, as in {form}")
            [(name, content)] = value.items()
            return {"@type": name, "value": from_avro_json(schema.branches[index], content, place)}
        case "record" | "error", dict():
            fields = {each.name: each.type for each in schema.fields}
            if left_out := [name for name in fields if name not in value]:
                raise missing(place, left_out[0])
            return value | {name: from_avro_json(fields[name], value[name], inside(place, name)) for name in fields}
        case "array", list() if schema.items:
            return [from_avro_json(schema.items, each, f"{place}[{index}]") for index, each in enumerate(value)]
        case "map", dict() if schema.items:
            return {key: from_avro_json(schema.items, each, inside(place, key)) for key, each in value.items()}
        case "int" | "long", _ if type(value) is not int:
            raise unfit(schema, value, place, "a whole number without quotation marks")
        case "bytes" | "fixed", _ if "logicalType" in schema.properties:
            return {RAW_BYTES: _checked_bytes(schema, value, place)}
    return value


def _checked_bytes(schema: AvroType, value: Any, place: str) -> str:
    is_bytes = isinstance(value, str) and max(value, default="") <= "\xff"
    if not is_bytes or (schema.kind == "fixed" and len(value) != schema.size):
        count = f"its {schema.size} bytes" if schema.kind == "fixed" else "its bytes"
        raise unfit(schema, value, place, rf"a text with one character from \u0000 to \u00ff for each of {count}")
    if is_decimal(schema) and exceeds_precision(schema, value.encode("latin-1")):
        raise unfit(schema, value, place, "the bytes of a number within its precision, not the digits")
    return str(value)
