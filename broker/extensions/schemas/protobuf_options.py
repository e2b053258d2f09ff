"""Writes Confluent's Protobuf options, such as `confluent.field_meta`, as .proto text.

These options hold the tags by which serializers find the fields to encrypt. A descriptor has them only as unparsed
bytes.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any

from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

# The field number of Confluent's option, and its name in each class of options.
META = 1088
META_NAMES = {
    "FileOptions": "file_meta",
    "MessageOptions": "message_meta",
    "FieldOptions": "field_meta",
    "EnumOptions": "enum_meta",
    "EnumValueOptions": "enum_value_meta",
}
# The fields of Confluent's option, by field number. A string field has its name. A nested message has its name and its
# own fields.
_PARTS: Mapping[int, Any] = {
    1: "doc",
    2: ("params", {1: "key", 2: "value"}),
    3: "tags",
    4: ("rules", {1: "name", 2: "doc", 3: "expr", 4: "sql"}),
}


def meta_option(options: Any) -> Iterator[str]:
    """Yield Confluent's option in `options` as an `option` statement. Yields nothing if it is not set."""
    for number, data in _fields(options.SerializeToString()):
        if number == META:
            yield f"option (confluent.{META_NAMES[type(options).__name__]}) = {_text(data, _PARTS)};"


def _text(data: bytes, parts: Mapping[int, Any]) -> str:
    texts = []
    for number, value in _fields(data):
        part = parts.get(number)
        if isinstance(part, str):
            texts.append(f"{part}: {json.dumps(value.decode(), ensure_ascii=False)}")
        elif part is not None:
            texts.append(f"{part[0]}: {_text(value, part[1])}")
    return f"{{ {', '.join(texts)} }}"


def _fields(data: bytes) -> Iterator[tuple[int, Any]]:
    """The numbers and values in a message of unknown type."""
    return ((each.field_number, each.data) for each in UnknownFieldSet(Empty.FromString(data)))
