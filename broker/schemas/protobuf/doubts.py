"""Finds the values that Protobuf's JSON parser for Python accepts, but changes without an error.

For example, that parser drops the characters that Base64 lacks, and takes an empty text for an empty message.

These values are refused. A time out of range is stored as it is, and gets a warning. A word that is correct Base64 is
accepted, because an export can contain it. So is an unnamed number of an open enum.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from decimal import Decimal, InvalidOperation
from functools import partial
from typing import Any, NamedTuple

from google.protobuf.descriptor import FieldDescriptor

from millstream.broker.schemas.values.doubts import Doubt, rounding_doubt, wrong
from millstream.broker.text.exact_json import is_same_json

_BASE64 = re.compile(r"[A-Za-z0-9+/_\s-]*+[=\s]*+")
_STANDARD_ALPHABET = bytes.maketrans(b"-_", b"+/")
_FLOATS = {FieldDescriptor.TYPE_FLOAT: "float", FieldDescriptor.TYPE_DOUBLE: "double"}
_WRAPPERS, _STRUCTS = "google/protobuf/wrappers.proto", "google/protobuf/struct.proto"
_ANY, _TIMESTAMP, _DURATION = "google.protobuf.Any", "google.protobuf.Timestamp", "google.protobuf.Duration"
_WRITTEN_AS_TEXT = (_TIMESTAMP, _DURATION, "google.protobuf.FieldMask")
_SECONDS_AT_YEAR_10000 = 253_402_300_800
_NANOS_MAX = 999_999_999

Check = Callable[[Any], Iterable[Doubt]]


class _Field(NamedTuple):
    """`check` is None if the parser is strict about the field's type."""

    name: str
    check: Check | None


class MessageChecks:
    """Checks the values of one schema. It chooses the check of each field only once, because descriptors are slow."""

    def __init__(self) -> None:
        self._fields: dict[Any, dict[str, _Field]] = {}

    def doubts(self, message: Any, value: Any) -> list[Doubt]:
        """The doubts about JSON that the parser has accepted for the descriptor `message`."""
        return list(check(value)) if (check := self._message_check(message)) else []

    def _object_doubts(self, message: Any, value: Any) -> list[Doubt]:
        if not isinstance(value, dict):
            return [wrong("is no object: write null for no message, or {} for one with 0 in all fields")]
        fields = self._fields_of(message)
        found = []
        for name, content in value.items():
            if (field := fields.get(name)) is None:
                continue  # "@type"
            is_second_name = name != field.name and field.name in value and fields.get(field.name) is field
            if is_second_name and not is_same_json(content, value[field.name]):
                found.append(wrong(f"is also given as {name!r}: remove one of them").inside(field.name))
            if field.check is not None and content is not None:
                for doubt in field.check(content):
                    found.append(doubt.inside(field.name))
        return found

    def _fields_of(self, message: Any) -> dict[str, _Field]:
        """The fields by all names that JSON may use."""
        if message not in self._fields:
            fields = {each.name: self._field(each) for each in message.fields}
            fields |= {each.json_name: fields[each.name] for each in message.fields}
            for each in message.file.pool.FindAllExtensions(message):
                fields[f"[{each.full_name}]"] = self._field(each)
            self._fields[message] = fields
        return self._fields[message]

    def _field(self, field: Any) -> _Field:
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            key, value = (field.message_type.fields_by_name[name] for name in ("key", "value"))
            return _Field(field.name, partial(_map_doubts, key, self._item_check(value)))
        check = self._item_check(field)
        return _Field(field.name, partial(_list_doubts, check) if check and _is_repeated(field) else check)

    def _item_check(self, field: Any) -> Check | None:
        if field.message_type is not None:
            return self._message_check(field.message_type)
        if field.type in _FLOATS:
            return partial(_float_doubts, _FLOATS[field.type])
        if _is_integer(field):
            return _integer_doubts
        checks: dict[int, Check] = {field.TYPE_BYTES: _bytes_doubts, field.TYPE_ENUM: _enum_doubts}
        return checks.get(field.type)

    def _message_check(self, message: Any) -> Check | None:
        if message.file.name == _WRAPPERS:
            return self._item_check(message.fields_by_name["value"])
        if message.file.name == _STRUCTS:
            return _struct_doubts
        if message.full_name == _ANY:
            return partial(self._any_doubts, message.file.pool)
        if message.full_name in _WRITTEN_AS_TEXT:
            return None
        # A Timestamp or Duration that is written as an object has a longer name, see values.py.
        is_time = message.full_name.startswith((_TIMESTAMP, _DURATION))
        return partial(self._time_doubts if is_time else self._object_doubts, message)

    def _any_doubts(self, pool: Any, value: dict[str, Any]) -> Iterator[Doubt]:
        if not value:
            return
        message = pool.FindMessageTypeByName(value["@type"].rpartition("/")[2])
        has_own_form = message.file.name in (_WRAPPERS, _STRUCTS) or message.full_name in (_ANY, *_WRITTEN_AS_TEXT)
        if has_own_form and value.keys() - {"@type", "value"}:
            yield wrong('would lose its fields other than "@type" and "value": leave them out')
        if (check := self._message_check(message)) is not None:
            yield from check(value.get("value") if has_own_form else value)

    def _time_doubts(self, message: Any, value: Any) -> Iterator[Doubt]:
        yield from self._object_doubts(message, value)
        seconds, nanos = (float((value or {}).get(name) or 0) for name in ("seconds", "nanos"))
        is_timestamp = message.full_name.startswith(_TIMESTAMP)
        if abs(nanos) > _NANOS_MAX or (nanos < 0 if is_timestamp else nanos * seconds < 0):
            yield Doubt('has "nanos" out of range, so consumers may fail to read it: write the fraction of one second')
        if is_timestamp and seconds >= _SECONDS_AT_YEAR_10000:
            yield Doubt("is stored as a time after the year 9999: check that it counts seconds since 1970")


def _map_doubts(key: Any, check: Check | None, content: dict[str, Any]) -> Iterator[Doubt]:
    if _is_integer(key):
        stored = {_integer(name): each for name, each in content.items()}
        if not all(is_same_json(each, stored[_integer(name)]) for name, each in content.items()):
            yield wrong("has two spellings of the same key: remove one of them")
    if check is not None:
        yield from _list_doubts(check, content.values())


def _list_doubts(check: Check, items: Iterable[Any]) -> Iterator[Doubt]:
    for each in items:
        yield from check(each)


def _struct_doubts(value: Any) -> Iterator[Doubt]:
    if isinstance(value, dict | list):
        yield from _list_doubts(_struct_doubts, value.values() if isinstance(value, dict) else value)
    elif isinstance(value, int | float) and (doubt := rounding_doubt(value, "double")):
        yield doubt


def _float_doubts(kind: str, value: Any) -> Iterator[Doubt]:
    if isinstance(value, bool):
        yield wrong("is true or false: write a number")
    elif doubt := rounding_doubt(value, kind):
        yield doubt


def _integer_doubts(value: Any) -> Iterator[Doubt]:
    if str(value).isdecimal():
        return
    with suppress(InvalidOperation):
        exact = Decimal(str(value))
        if exact != (_integer(value) if isinstance(value, str) else int(exact)):
            yield wrong("would be rounded: write a whole number without a point or an exponent")


def _enum_doubts(value: Any) -> Iterator[Doubt]:
    if isinstance(value, bool):
        yield wrong("is true or false: write a name of its enum")
    elif isinstance(value, float) and not value.is_integer():
        yield wrong("has a fraction: write a name of its enum, or a whole number")


def _bytes_doubts(value: str | bytes) -> Iterator[Doubt]:
    text = value if isinstance(value, str) else value.decode("latin-1")
    if _BASE64.fullmatch(text):
        plain = text.encode().translate(_STANDARD_ALPHABET, delete=b"=\r\n")
        if base64.b64encode(base64.b64decode(plain + b"==")).rstrip(b"=") == plain:
            return
    yield wrong('is not Base64: write bytes in Base64, such as "aGk=" for hi')


def _integer(text: str) -> int:
    """The number that the parser stores for a text."""
    try:
        return int(text)
    except ValueError:
        return int(float(text))


def _is_integer(field: Any) -> bool:
    return field.cpp_type in (field.CPPTYPE_INT32, field.CPPTYPE_INT64, field.CPPTYPE_UINT32, field.CPPTYPE_UINT64)


def _is_repeated(field: Any) -> bool:
    """Older releases of Protobuf have only `label`, and newer ones only `is_repeated`."""
    return bool(field.is_repeated if hasattr(field, "is_repeated") else field.label == field.LABEL_REPEATED)
