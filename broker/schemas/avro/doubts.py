"""Finds the Avro values that fit only by a reading which their author probably did not mean.

Each logical type also accepts the form of its underlying type, as Avro's own JSON has it. So a mistyped decimal is
valid as raw bytes, and a time in the wrong unit is a valid number. Likewise, a mistyped record is a valid map.

| input | result |
|---|---|
| text that is no number as a decimal; printable text as a `uuid`, `duration` or `big-decimal` in bytes | refused |
| a time in quotation marks that would be misread, or has a zone that its type lacks | refused |
| a wrapped or nearly matching record that a union would read as a map | refused |
| a time in another unit, or with too many digits; a `uuid` string that is no UUID | a warning |
| a mistyped decimal, time or symbol in a union with a string | the string |
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import date, datetime, time
from decimal import Decimal, InvalidOperation
from typing import Any

from millstream.broker.schemas.avro.schema import AvroType
from millstream.broker.schemas.values.doubts import Doubt, count_near_fields, wrong

_UUID = re.compile(r"[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")

# By the suffix of a logical type: the name of the unit, and its digits in the fraction of a second.
_UNITS = {"millis": ("milliseconds", 3), "micros": ("microseconds", 6), "nanos": ("nanoseconds", 9)}
# A time from 1973 to the year 33658, in seconds. With a unit that is wrong by 1,000, today is outside.
_USUAL_SECONDS = range(10**8, 10**12)
_SECONDS_PER_DAY = 86_400
_DAYS_MAX = (date.max - date(1970, 1, 1)).days
# The largest int and long often stand for "never".
_NEVER = (2**31 - 1, 2**63 - 1)
# Python reads some of these as a date before 1900.
_QUOTED_TIMESTAMP = re.compile(r"1[0-8][0-9]{8,}(?:\.[0-9]+)?")
_DATE_AS_NUMBER = re.compile(r"(?:19|20)[0-9]{2}(?:0[1-9]|1[0-2])(?:0[1-9]|[12][0-9]|3[01])")
_DAY = re.compile(r"[0-9]{4}-?(?:[0-9]{2}-?[0-9]{2}|W[0-9]{2}(?:-?[0-9])?)")
_USUAL_TIMESTAMP = re.compile(r"....-..-..T..:..:..(?:\.[0-9]{1,3}0*)?(?:Z|[+-]..:..)?")
_FRACTION = re.compile(r"([0-9:]+)[.,]([0-9]+)")
# Nobody writes nine as "09", but those are the two bytes of 123.45. A file with fixed widths has "0012.50".
_PADDED_NUMBER = re.compile(r"(?!.*[0-9]\.[0-9])(?:[-+]?0[0-9].*| .*|.* )")
NUMBER_WITH_POINT = re.compile(r"-?[0-9]+\.[0-9]+")

_RAW_FORM = 'Raw bytes need the form {"@bytes": TEXT}, or the format avro-json'
_NO_DECIMAL = wrong(f'is no decimal number: write only digits and a point, such as "12.50". {_RAW_FORM}')
_LIKE_BYTES = wrong(f"can be a number or bytes: remove its leading zeros and its spaces. {_RAW_FORM}")
_UUID_FORM = 'write a UUID such as "123e4567-e89b-12d3-a456-426614174000"'
_RAW_FORMS = {
    "uuid": _UUID_FORM,
    "duration": 'write an object such as {"months": 0, "days": 1, "milliseconds": 0}',
    "big-decimal": "a big-decimal can only be written as bytes",
}


def logical_doubt(schema: AvroType, value: Any) -> Doubt | None:
    """The doubt about a value that `schema` accepts, or None."""
    logical = str(schema.properties.get("logicalType"))
    if schema.kind in ("int", "long"):
        return _time_text_doubt(logical, value) if isinstance(value, str) else _time_number_doubt(logical, value)
    if schema.kind == "string" and logical == "uuid" and not _UUID.fullmatch(value):
        return Doubt(f"is stored as it is, but consumers may fail to read it: {_UUID_FORM}")
    if schema.kind == "fixed" and isinstance(value, dict) and any(isinstance(each, bool) for each in value.values()):
        return wrong("has true or false as a part of its duration: write whole numbers")
    if schema.kind not in ("bytes", "fixed") or not isinstance(value, str):
        return None
    if logical == "decimal":
        if not _is_decimal(value):
            return _NO_DECIMAL
        return _LIKE_BYTES if _PADDED_NUMBER.fullmatch(value) else None
    is_raw = logical == "big-decimal" or (schema.kind == "fixed" and len(value) == schema.size)
    if logical in _RAW_FORMS and is_raw and value.isascii() and value.isprintable():
        return wrong(f"would be stored as raw bytes, one for each character: {_RAW_FORMS[logical]}. {_RAW_FORM}")
    return None


def is_refused(schema: AvroType, text: str) -> bool:
    """Whether a text that fits `schema` would be stored as something else."""
    doubt = logical_doubt(schema, text)
    return doubt is not None and doubt.is_wrong


def map_doubt(passed_over: Iterable[AvroType], value: dict[str, Any]) -> Doubt | None:
    """The doubt about an object that becomes a union's map, because the branches `passed_over` have refused it."""
    for branch in passed_over:
        fields = {field.name for field in branch.fields}
        # The first test spares a large map the comparison of its keys.
        if len(value) < 2 * len(fields) and len(value) < 2 * count_near_fields(value.keys(), fields):
            return wrong(
                f"would be stored as a map, although it nearly matches the record {branch.name}: "
                'correct its fields, or write {"@type": "map", "value": VALUE}',
                is_about_choice=True,
            )
    return None


def _is_decimal(text: str) -> bool:
    try:
        Decimal(text)
    except InvalidOperation:
        return False
    # Python ignores underscores, and control characters that are white space.
    return "_" not in text and text.isprintable()


def _time_number_doubt(logical: str, number: int) -> Doubt | None:
    kind, _, suffix = logical.removeprefix("local-").partition("-")
    if number in _NEVER:
        return None
    if logical == "date" and number > _DAYS_MAX:
        return Doubt('counts days since 1970, so it is after the year 9999: write a date such as "2026-01-31"')
    if suffix not in _UNITS:
        return None
    unit, digits = _UNITS[suffix]
    seconds = number // 10**digits
    if kind == "time" and not 0 <= seconds < _SECONDS_PER_DAY:
        return Doubt(f'counts {unit} since midnight, so it is outside the day: write a time such as "12:00:00"')
    if kind == "timestamp" and number >= _USUAL_SECONDS.start and seconds not in _USUAL_SECONDS:
        when = "before 1974" if seconds < _USUAL_SECONDS.start else "after the year 9999"
        return Doubt(f"is stored as a time {when}: check that it counts {unit} since 1970")
    if kind == "timestamp" and number < _USUAL_SECONDS.start and _DATE_AS_NUMBER.fullmatch(str(number)):
        return Doubt(f'looks like a date, but counts {unit} since 1970: write a time such as "2026-01-31T12:00:00"')
    return None


def _time_text_doubt(logical: str, text: str) -> Doubt | None:
    """Python's parser accepts more than ISO 8601, such as any character between date and time."""
    if logical.startswith("timestamp-") and _USUAL_TIMESTAMP.fullmatch(text):
        return None
    if "time-" in logical:
        if text.isdecimal():
            return wrong('is a number in quotation marks: remove them, or write a time such as "12:00:00"')
        if time.fromisoformat(text).utcoffset():
            return wrong(f"would lose its time zone, because a {logical} has none: leave out the zone")
        return _fraction_doubt(logical, text)
    if _QUOTED_TIMESTAMP.fullmatch(text):
        return wrong("is a number in quotation marks: remove them, or write it in ISO 8601")
    rest = _DAY.sub("", text, count=1)
    if logical == "date":
        return wrong('would lose its last characters: write a date such as "2026-01-31"') if rest else None
    if rest and rest[0] in "+-0123456789":
        return wrong('has no T after its date: write "2026-01-31T12:00:00"')
    if logical.startswith("local-") and datetime.fromisoformat(text).utcoffset():
        return wrong(f"would be converted to UTC, because a {logical} has no time zone: leave out the zone")
    return _fraction_doubt(logical, rest[1:])


def _fraction_doubt(logical: str, time_of_day: str) -> Doubt | None:
    found = _FRACTION.search(time_of_day)
    if found is None or not (fraction := found[2].rstrip("0")):
        return None
    if len(found[1]) < len("120000"):
        return wrong('has a point before its seconds: write "12:30:00"')
    unit, digits = _UNITS[logical.rpartition("-")[2]]
    if len(fraction) > digits:
        return Doubt(f"is cut to whole {unit}: write at most {digits} digits after the point")
    return None
