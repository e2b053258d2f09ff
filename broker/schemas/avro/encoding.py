"""Writes JSON as Avro.

The value of a union can be written in three ways:
- Plain: `"a@b.c"`. The value belongs to the first branch that accepts it.
- With the name of its type, as in Avro's own JSON: `{"string": "a@b.c"}`.
- As `{"@type": "string", "value": "a@b.c"}`, where the second way could also mean a map or record of the union.

Dates, times and decimal numbers are text, or the numbers that Avro stores. `{"@bytes": TEXT}` gives the raw bytes of
any logical type. doubts.py finds the values that fit only by accident. avro_json.py reads Avro's own JSON.

fastavro decodes values, but does not encode them. It chooses other branches of unions, such as a float that rounds the
number, and writes some wrong values without an error, such as "false" for a boolean. So this module would still have to
choose each branch, convert each logical type, and check each value to name a wrong field. That is nearly all of it.
"""

from __future__ import annotations

import json
import struct
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal, InvalidOperation
from typing import Any
from uuid import UUID

from millstream.broker.schemas.avro.doubts import NUMBER_WITH_POINT, is_refused, logical_doubt, map_doubt
from millstream.broker.schemas.avro.schema import NOT_FINITE, AvroType
from millstream.broker.schemas.values.doubts import Doubt, rounding_doubt, wrong
from millstream.broker.text.printing import excerpt
from millstream.protocol.records.varint import encode_varint

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)
# Microseconds per unit, by the suffix of a logical type such as `timestamp-millis`.
_UNITS = {"millis": 1000, "micros": 1}
# A decimal context that never rounds. The default one rounds to 28 digits.
_EXACT = Context(prec=MAX_PREC, Emax=MAX_EMAX, Emin=MIN_EMIN, traps=[])
DURATION = struct.Struct("<III")
DURATION_PARTS = ("months", "days", "milliseconds")
RAW_BYTES = "@bytes"
_NUMBER_KINDS = ("int", "long", "float", "double")
DECIMAL_DIGITS_MAX = 4000
# How many levels of a nested value are checked to choose its branch of a union. Without a limit, recursive types take
# exponential time.
COMPARED_LEVELS_MAX = 6
NAMES_IN_ERRORS_MAX = 20

# Hints for error messages on how to write a value: by the kind of its type, and by the logical type of a number.
_FORMS = {
    "null": "null",
    "boolean": "true or false",
    "int": f"a whole number from {-(2**31)} to {2**31 - 1}, without quotation marks",
    "long": "a whole number of at most 64 bits, without quotation marks",
    "float": "a number from -3.4e38 to 3.4e38, without quotation marks",
    "double": "a number without quotation marks",
    "string": "a text in quotation marks",
    "bytes": r"a text with one character from \u0000 to \u00ff for each byte",
    "array": "a list in [ ]",
    "map": "an object in { }",
}
_TIME_FORMS = {
    "date": 'a date such as "2026-01-31", or the number of days since 1970',
    "time-millis": 'a time such as "12:00:00.123", or the number of milliseconds since midnight',
    "time-micros": 'a time such as "12:00:00.123456", or the number of microseconds since midnight',
    "timestamp-millis": 'a time such as "2026-01-31T12:00:00Z", or the number of milliseconds since 1970',
    "timestamp-micros": 'a time such as "2026-01-31T12:00:00Z", or the number of microseconds since 1970',
    "timestamp-nanos": "the number of nanoseconds since 1970",
    "local-timestamp-millis": 'a time such as "2026-01-31T12:00:00", or the number of milliseconds since 1970',
    "local-timestamp-micros": 'a time such as "2026-01-31T12:00:00", or the number of microseconds since 1970',
    "local-timestamp-nanos": "the number of nanoseconds since 1970",
}
_NO_UNICODE = wrong("has half of a surrogate pair, which is not UTF-8: write whole characters")
_NAME_AS_KEY = wrong(
    'fits a map or record, but its key also names a branch of the union: write {"@type": NAME, "value": VALUE}',
    is_about_choice=True,
)
_NUMBER_OR_BYTES = wrong(
    "can be a number, or the bytes of Avro's own JSON: remove the quotation marks, or choose the format avro-json",
    is_about_choice=True,
)

# Collects the doubts about a value. None turns the search off, as for the defaults of a schema.
Doubts = list[Doubt] | None


class Typed:
    """Base class of a text or number that stands for a Python object, such as a `datetime`.

    If a union has branches of the object's logical type, only these can get the value. `logical_type` has no unit and
    no "local-"."""

    logical_type: str


def encode_avro(schema: AvroType, value: Any, doubts: Doubts = None) -> bytes:
    """Encode a JSON value as Avro. Raises ValueError, which names the wrong field and says what it accepts."""
    out = bytearray()
    _write(out, schema, value, "", doubts)
    return bytes(out)


def takes_literal(schema: AvroType, value: float | bool | None) -> bool:
    """Whether the schema has a type for numbers, for true and false, or for null, whichever `value` is."""
    branches = schema.branches or [schema]
    if not _is_number(value):
        return any(each.kind == ("null" if value is None else "boolean") for each in branches)
    return any(each.kind in _NUMBER_KINDS or is_decimal(each) for each in branches)


def keeps_type(schema: AvroType, former: AvroType, value: Any) -> bool:
    """Whether `value` keeps its types if it is written with `schema` instead of `former`.

    Its records, enums and fixed types must keep their names, and its numbers must not lose more precision than with
    `former`. `value` must be valid for both schemas."""
    former, content = _write_union(bytearray(), former, value, "", []) if former.branches else (former, value)
    schema, value = _write_union(bytearray(), schema, value, "", []) if schema.branches else (schema, value)
    # As for Avro's readers, the namespace does not count.
    has_name = schema.name.rpartition(".")[2] == former.name.rpartition(".")[2] or former.name in schema.aliases
    if value is not content or not has_name:
        return False
    if schema.items is not None and former.items is not None:
        items = value.values() if isinstance(value, dict) else value
        return all(keeps_type(schema.items, former.items, each) for each in items)
    if _is_number(value):
        return _change(schema.kind, value) <= max(_change(former.kind, value), 1)
    types = {field.name: field.type for field in schema.fields}
    given = [field for field in former.fields if field.name in value and field.name in types]
    return all(keeps_type(types[field.name], field.type, value[field.name]) for field in given)


def _write(out: bytearray, schema: AvroType, value: Any, place: str, doubts: Doubts) -> None:
    match schema.kind:
        case "null" if value is None:
            pass
        case "boolean" if isinstance(value, bool):
            out.append(value)
        case "int" | "long":
            bits = 32 if schema.kind == "int" else 64
            number = _stored_number(schema, value)
            if type(number) is not int or not -(1 << bits - 1) <= number < 1 << bits - 1:
                raise unfit(schema, value, place)
            out += encode_varint(number)
        case "float" | "double" if value in NOT_FINITE or _is_number(value):
            try:
                out += struct.pack("<f" if schema.kind == "float" else "<d", float(value))
            except OverflowError:
                raise unfit(schema, value, place) from None
            _note(doubts, rounding_doubt(value, schema.kind))
        case "bytes" | "fixed":
            data = _stored_bytes(schema, value)
            if data is None or (schema.kind == "fixed" and len(data) != schema.size):
                raise unfit(schema, value, place)
            if schema.kind == "bytes":
                out += encode_varint(len(data))
            out += data
        case "string" if isinstance(value, str):
            data = _utf_8(value, doubts)
            out += encode_varint(len(data))
            out += data
        case "enum" if value in schema.symbols:
            out += encode_varint(schema.symbols.index(value))
        case "array" if isinstance(value, list):
            assert schema.items is not None
            if value:
                out += encode_varint(len(value))
            for index, item in enumerate(value):
                _write(out, schema.items, item, f"{place}[{index}]", doubts)
            out.append(0)
        case "map" if isinstance(value, dict):
            assert schema.items is not None
            if value:
                out += encode_varint(len(value))
            for key, item in value.items():
                _write(out, AvroType("string"), key, place, doubts)
                _write(out, schema.items, item, inside(place, key), doubts)
            out.append(0)
        case "record" | "error" if isinstance(value, dict):
            _write_record(out, schema, value, place, doubts)
        case "union":
            _write_union(out, schema, value, place, doubts)
        case _:
            raise unfit(schema, value, place)
    if schema.properties and doubts is not None:
        _note(doubts, logical_doubt(schema, value))


def _note(doubts: Doubts, doubt: Doubt | None) -> None:
    if doubts is not None and doubt is not None:
        doubts.append(doubt)


def _utf_8(text: str, doubts: Doubts) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError:
        _note(doubts, _NO_UNICODE)
        return text.encode("utf-8", "surrogatepass")


def _write_record(out: bytearray, schema: AvroType, value: dict[str, Any], place: str, doubts: Doubts) -> None:
    names = {field.name for field in schema.fields}
    if not value.keys() <= names:
        unknown = inside(place, next(name for name in value if name not in names))
        raise ValueError(f"{schema.name} has no field '{excerpt(unknown)}', only {_listed(sorted(names))}")
    for field in schema.fields:
        if field.name not in value and not field.has_default:
            raise missing(place, field.name)
        found: Doubts = [] if doubts is not None and field.name in value else None
        _write(out, field.type, value.get(field.name, field.default), inside(place, field.name), found)
        for doubt in found or ():
            _note(doubts, doubt.inside(field.name))


def _write_union(out: bytearray, schema: AvroType, value: Any, place: str, doubts: Doubts) -> tuple[AvroType, Any]:
    """Append the value of a union to `out`. Returns the chosen branch, and the value without the branch's name."""
    branches = schema.branches
    if (typed := _typed_branch(schema, value)) is not None:
        out += encode_varint(typed)
        _write(out, branches[typed], value["value"], place, doubts)
        return branches[typed], value["value"]
    failures = []
    indexes = _branches_to_try(schema, value)
    if len(indexes) > 1 and isinstance(value, str) and doubts is not None:
        indexes.sort(key=lambda index: _fits_by_accident(branches[index], value))
    for index in indexes:
        if len(indexes) > 1 and isinstance(value, dict | list) and not _may_fit(branches[index], value):
            continue
        part = bytearray()
        found: Doubts = None if doubts is None else []
        try:
            _write(part, branches[index], value, place, found)
        except ValueError as error:
            failures.append(error)
            continue
        for doubt in found or ():
            _note(doubts, doubt)
        if doubts is not None:
            _note(doubts, _choice_doubt(schema, index, value))
        out += encode_varint(index)
        out += part
        return branches[index], value
    if (named := branch_of_key(schema, value)) is not None:
        [content] = value.values()
        out += encode_varint(named)
        _write(out, branches[named], content, place, doubts)
        if _is_number_or_bytes(branches[named], content):
            _note(doubts, _NUMBER_OR_BYTES)
        return branches[named], content
    raise failures[0] if len(indexes) == 1 else unfit(schema, value, place)


def _is_number_or_bytes(branch: AvroType, content: Any) -> bool:
    """Whether `{name: content}` is a decimal both here and in Avro's own JSON, where "09" stands for 12345."""
    if not is_decimal(branch) or not isinstance(content, str) or NUMBER_WITH_POINT.fullmatch(content):
        return False
    is_bytes = content.isascii() and not exceeds_precision(branch, content.encode())
    return is_bytes and (branch.kind == "bytes" or len(content) == branch.size) and not is_refused(branch, content)


def _fits_by_accident(branch: AvroType, text: str) -> bool:
    return bool(branch.properties) and _may_fit(branch, text) and is_refused(branch, text)


def _choice_doubt(schema: AvroType, index: int, value: Any) -> Doubt | None:
    """The doubt whether a plain value that fits branch `index` of the union `schema` was meant for another branch."""
    if not isinstance(value, dict):
        return None
    if (named := branch_of_key(schema, value)) is not None and _may_fit(schema.branches[named], *value.values()):
        return _NAME_AS_KEY
    return map_doubt(schema.branches[:index], value) if schema.branches[index].kind == "map" else None


def in_union(schema: AvroType, index: int, value: Any) -> Any:
    """The shortest JSON for `value` that the encoder writes as branch `index` of the union `schema`.

    That is the plain value, `{name: value}` or `{"@type": name, "value": value}`."""
    if _typed_branch(schema, value) is None and _choice_doubt(schema, index, value) is None:
        order = _branches_to_try(schema, value)
        if not any(_may_fit(schema.branches[other], value) for other in order[: order.index(index)]):
            return value
    name = schema.branches[index].name or schema.branches[index].kind
    is_ambiguous = _is_number_or_bytes(schema.branches[index], value)
    if is_ambiguous or any(_may_fit(branch, {name: value}) for branch in schema.branches):
        return {"@type": name, "value": value}
    return {name: value}


def _typed_branch(schema: AvroType, value: Any) -> int | None:
    is_typed = isinstance(value, dict) and value.keys() == {"@type", "value"}
    return _branch_named(schema, value["@type"]) if is_typed else None


def branch_of_key(schema: AvroType, value: Any) -> int | None:
    return _branch_named(schema, *value) if isinstance(value, dict) and len(value) == 1 else None


def _branch_named(schema: AvroType, name: Any) -> int | None:
    return next((index for index, each in enumerate(schema.branches) if name == (each.name or each.kind)), None)


def _branches_to_try(schema: AvroType, value: Any) -> list[int]:
    """The indexes of a union's branches.

    They are in the schema's order, but those that would change a number come last. See also `Typed`."""
    branches = schema.branches
    indexes = [index for index, each in enumerate(branches) if each.kind != "null" or value is None]
    if isinstance(value, Typed):
        indexes = [index for index in indexes if _logical_family(branches[index]) == value.logical_type] or indexes
    if len(indexes) > 1 and _is_number(value):
        indexes.sort(key=lambda index: _change(branches[index].kind, value))
    return indexes


def _logical_family(schema: AvroType) -> str:
    return str(schema.properties.get("logicalType")).removeprefix("local-").partition("-")[0]


def _change(kind: str, number: float) -> int:
    """A rank of how much `number` changes when it is stored as the Avro type `kind`.

    0: unchanged. 1: an integer becomes an equal float. 2: rounded to a double. 3: rounded to a 32-bit float."""
    if kind not in ("float", "double") or number != number:
        return 0
    with suppress(OverflowError, InvalidOperation):
        stored = struct.unpack("<f", struct.pack("<f", float(number)))[0] if kind == "float" else float(number)
        if Decimal(repr(stored)) == Decimal(str(number)):
            return int(isinstance(number, int))
    return 3 if kind == "float" else 2


def _may_fit(schema: AvroType, value: Any, levels: int = COMPARED_LEVELS_MAX) -> bool:
    """A quick check whether `value` may be valid for `schema`.

    False is certain, but `_write` can still refuse the value after True. Only `levels` levels of nesting are checked.
    """
    if not levels:
        return True
    if schema.kind == "union":
        if _typed_branch(schema, value) is not None or branch_of_key(schema, value) is not None:
            return True
        return any(_may_fit(schema.branches[each], value, levels) for each in _branches_to_try(schema, value))
    if schema.items is not None:
        if not isinstance(value, list if schema.kind == "array" else dict):
            return False
        items = value.values() if isinstance(value, dict) else value
        return all(_may_fit(schema.items, each, levels - 1) for each in items)
    if schema.kind in ("record", "error"):
        if not isinstance(value, dict) or not value.keys() <= {each.name for each in schema.fields}:
            return False
        return all(
            _may_fit(each.type, value[each.name], levels - 1) if each.name in value else each.has_default
            for each in schema.fields
        )
    if isinstance(value, dict | list):
        return is_duration(schema) or _is_raw(schema, value)
    try:
        _write(bytearray(), schema, value, "", None)
    except ValueError:
        return False
    return True


def _stored_number(schema: AvroType, value: Any) -> Any:
    """The number that Avro stores for a date or time. Other values are returned unchanged."""
    logical = str(schema.properties.get("logicalType", ""))
    if not isinstance(value, str) or not logical:
        return value
    kind, _, unit = logical.removeprefix("local-").rpartition("-")
    try:
        if logical == "date":
            return date.fromisoformat(value).toordinal() - _EPOCH.toordinal()
        if kind == "time" and unit in _UNITS:
            moment = datetime.combine(_EPOCH, time.fromisoformat(value), UTC)
        elif kind == "timestamp" and unit in _UNITS:
            moment = datetime.fromisoformat(value)
            moment = moment if moment.tzinfo else moment.replace(tzinfo=UTC)
        else:
            return value
    except ValueError:
        return value
    return (moment - _EPOCH) // _MICROSECOND // _UNITS[unit]


def _stored_bytes(schema: AvroType, value: Any) -> bytes | None:
    """The bytes that Avro stores for a value of a bytes or fixed type. None if the value is not valid for it.

    As in Avro's own JSON, each character of a text stands for one byte."""
    logical = schema.properties.get("logicalType")
    if _is_raw(schema, value):
        logical, value = None, value[RAW_BYTES]
    elif logical == "decimal":
        with suppress(InvalidOperation):
            return _decimal_bytes(schema, Decimal(str(value)))
    if is_duration(schema) and isinstance(value, dict) and value.keys() == set(DURATION_PARTS):
        with suppress(struct.error):
            return DURATION.pack(*[value[part] for part in DURATION_PARTS])
    if not isinstance(value, str):
        return None
    try:
        if logical == "uuid" and schema.kind == "fixed" and len(value) != schema.size:
            return UUID(value).bytes
        data = value.encode("latin-1")
    except ValueError:
        return None
    return None if logical == "decimal" and exceeds_precision(schema, data) else data


def exceeds_precision(schema: AvroType, data: bytes) -> bool:
    return bool(abs(int.from_bytes(data, "big", signed=True)) >= 10 ** _precision(schema))


def _is_raw(schema: AvroType, value: Any) -> bool:
    has_raw_form = schema.kind in ("bytes", "fixed") and "logicalType" in schema.properties
    return has_raw_form and isinstance(value, dict) and value.keys() == {RAW_BYTES}


def is_decimal(schema: AvroType) -> bool:
    return schema.kind in ("bytes", "fixed") and schema.properties.get("logicalType") == "decimal"


def is_duration(schema: AvroType) -> bool:
    return schema.size == DURATION.size and schema.properties.get("logicalType") == "duration"


def _decimal_bytes(schema: AvroType, number: Decimal) -> bytes | None:
    """A decimal number as Avro stores it. None if it has more digits than the type."""
    scaled = number.scaleb(_scale(schema), _EXACT)
    if not scaled.is_finite() or scaled != scaled.to_integral_value(context=_EXACT):
        return None
    if (scaled and scaled.adjusted() >= _precision(schema)) or (number and not scaled):
        return None
    digits = int(scaled)
    try:
        size = schema.size if schema.kind == "fixed" else (digits.bit_length() + 8) // 8
        return digits.to_bytes(size, "big", signed=True)
    except OverflowError:
        return None


def decimal_text(schema: AvroType, data: bytes) -> str | None:
    """The inverse of `_decimal_bytes`. None if the bytes are no number of this type."""
    digits = Decimal(int.from_bytes(data, "big", signed=True))
    if data and digits.adjusted() < _precision(schema):
        with suppress(ValueError):  # the scale is no number
            return str(digits.scaleb(-_scale(schema), _EXACT))
    return None


def _precision(schema: AvroType) -> int:
    """The number of digits of a decimal type, including those after the point."""
    precision = schema.properties.get("precision")
    return precision if isinstance(precision, int) and 0 < precision < DECIMAL_DIGITS_MAX else DECIMAL_DIGITS_MAX


def _scale(schema: AvroType) -> int:
    """The number of digits after the point."""
    return int(str(schema.properties.get("scale") or 0))


def _is_number(value: Any) -> bool:
    return isinstance(value, int | float | Decimal) and not isinstance(value, bool)


def inside(place: str, name: str) -> str:
    return f"{place}.{name}" if place else name


def missing(place: str, name: str) -> ValueError:
    return ValueError(f"the field '{excerpt(inside(place, name))}' is missing")


def unfit(schema: AvroType, value: Any, place: str, forms: str = "") -> ValueError:
    types = (schema.branches or [schema])[:NAMES_IN_ERRORS_MAX]
    kinds = " or ".join(str(each.name or each.properties.get("logicalType") or each.kind) for each in types)
    forms = forms or "; or ".join(dict.fromkeys(map(_form, types)))
    text = json.dumps(value) if value is None or isinstance(value, bool) else str(value)
    where = f" in the field '{excerpt(place)}'" if place else ""
    return ValueError(f"'{excerpt(text)}'{where} is not of the type {kinds}: use {forms}")


def _form(schema: AvroType) -> str:
    """A hint for an error message on how to write a value of this type."""
    logical = str(schema.properties.get("logicalType"))
    match schema.kind:
        case "int" | "long" if logical in _TIME_FORMS:
            return _TIME_FORMS[logical]
        case "bytes" | "fixed" if logical == "decimal":
            precision, scale = _precision(schema), _scale(schema)
            digits = f"{precision - scale} digits before the point and {scale} after it"
            return f"a number with at most {digits} (precision {precision}, scale {scale})"
        case "string" | "fixed" if logical == "uuid":
            return 'a UUID such as "123e4567-e89b-12d3-a456-426614174000"'
        case "fixed" if is_duration(schema):
            return 'months, days and milliseconds, such as {"months": 0, "days": 1, "milliseconds": 0}'
        case "fixed":
            return rf"a text of exactly {schema.size} characters from \u0000 to \u00ff, one for each byte"
        case "enum":
            return f"one of the symbols {_listed(schema.symbols)}"
        case "record" | "error":
            return f"an object with the fields {_listed([field.name for field in schema.fields])}"
    return _FORMS.get(schema.kind, "another schema, because this union is empty")


def _listed(names: list[str]) -> str:
    more = len(names) - NAMES_IN_ERRORS_MAX
    return (", ".join(names[:NAMES_IN_ERRORS_MAX]) or "(none)") + (f" and {more} more" if more > 0 else "")
