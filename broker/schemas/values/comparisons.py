"""Compares the value of a field with a bound, such as the 50 in `total>50`.

The bound alone chooses the comparison. A field that cannot be read as its kind fulfils none, not even `!=`, like the
result of SQL's TRY_CAST. docs/reference/searches.md has the rules for users.

| bound | a field is read as | from |
|---|---|---|
| `50`, `-1.5e3` | an exact number | a number, a text that is one, or the stored number of an Avro time |
| `2026-01-31T12:00:00Z` | a time, to the nanosecond | a text in ISO 8601, or an Avro timestamp in nanoseconds |
| `null`, `[1, 2]`, `{"a": 1}` | JSON, only for `=` and `!=` | any value. Null is only compared with null |
| `paid`, `"50"`, all after `~` | a text | a text, or the JSON of another value than null |
"""

from __future__ import annotations

import datetime
import json
import operator
import re
from array import array
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from functools import partial
from typing import Any, NamedTuple

from millstream.broker.schemas.values.expressions import Expression
from millstream.broker.schemas.values.field_paths import QUOTED, unquoted
from millstream.broker.text.times import EPOCH, iso_time

_QUOTED = re.compile(QUOTED, re.DOTALL)
_NUMBER = re.compile(r"\s*+[+-]?(?:(?:\d++\.?\d*+|\.\d++)(?:[eE][+-]?\d{1,9})?|Infinity)\s*+", re.ASCII)
# A day without hyphens would also be a number. The group has the digits that `datetime` drops.
_TIME = re.compile(r"\s*+\d{4}-\d\d-\d\d(?:[^.,]*+[.,]\d{6}(\d{1,3}))?", re.ASCII)
_USUAL_TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,6})?(?:Z|[-+]\d\d:\d\d)", re.ASCII)
# As texts, these would be ordered wrongly: 2026-1-31, 31.01.2026, and 20260131T12, -5m and @1769860800000 of `--from`.
_LIKE_TIME = re.compile(r"\d{4}[-/]\d\d?[-/]\d|\d\d?[./]\d\d?[./]\d{4}|\d{8}T\d|-\d+[a-z]+$|@\d+$", re.ASCII)
_EQUALITIES = ("=", "==", "!=")
# For each sign, the operator that takes the bound first.
_MIRRORED: dict[str, Callable[[Any, Any], bool]] = {
    "=": operator.eq,
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.gt,
    "<=": operator.ge,
    ">": operator.lt,
    ">=": operator.le,
}

# A time, and the nanoseconds after its last microsecond.
Time = tuple[datetime.datetime, int]


class TimeAsText(str):
    """A date or time of Avro, with the `number` that is stored for it."""

    __slots__ = ("number",)
    number: int


class Nanoseconds(int):
    """A timestamp of Avro that is shown as its number."""

    __slots__ = ()


class Float32(float):
    """A `float` of Avro. It stores 0.1 as 0.10000000149011612, and equals both."""

    __slots__ = ()


class Comparison(NamedTuple):
    """`read` converts the value of a field to the `kind` of the bound, or returns None. `test` gets its result."""

    kind: str
    read: Callable[[Any], Any]
    test: Callable[[Any], bool]


EXISTS = Comparison("a value", lambda value: True, bool)


def comparison_of(sign: str, bound: str) -> Comparison:
    """Without a `sign`, every value fulfils it. Raises ValueError, or KafkaError for a regular expression."""
    is_quoted = _QUOTED.fullmatch(bound) is not None
    if not sign:
        return EXISTS
    if sign == "~":
        return Comparison("a text", _as_text, Expression(bound[1:-1] if is_quoted else bound).is_in)
    text, compare, is_order = unquoted(bound) if is_quoted else bound, _MIRRORED[sign], sign not in _EQUALITIES
    # SQL needs quotes around a time, and the order of its characters is of no use.
    if (is_order or not is_quoted) and (time := _as_time(text)) is not None:
        return Comparison("a time", _as_time, partial(compare, time))
    if not is_quoted:
        if _NUMBER.fullmatch(text):
            number = Decimal(text)
            return Comparison("a number", partial(_as_number, number), partial(compare, number))
        if is_order and _LIKE_TIME.match(text):
            raise ValueError("Write a time as 2026-01-31 or 2026-01-31T12:00:00+01:00, and a text in double quotes")
        if not is_order and (text == "null" or text.startswith(("[", "{"))):
            with suppress(ValueError, ArithmeticError, RecursionError):
                is_equal = partial(_equals_json, json.loads(text, parse_float=Decimal))
                return Comparison("a value other than null", is_equal, partial(compare, True))
    return Comparison("a text", _as_text, partial(compare, text))


def _as_number(bound: Decimal, value: Any) -> int | Decimal | None:
    kind = type(value)
    if kind is int or kind is Decimal or kind is Nanoseconds:
        return value  # type: ignore[no-any-return]
    if kind is str:
        return Decimal(value) if _NUMBER.fullmatch(value) else None
    if kind is float:  # of Avro or Protobuf. It counts with the digits that are printed
        return Decimal(repr(value))
    if kind is Float32:
        return bound if value == array("f", [float(bound)])[0] else Decimal(repr(value))
    return value.number if kind is TimeAsText else None


def _as_time(value: object) -> Time | None:
    if isinstance(value, Nanoseconds):
        return EPOCH + datetime.timedelta(microseconds=value // 1000), value % 1000
    if not isinstance(value, str):
        return None
    try:
        if _USUAL_TIME.fullmatch(value):  # fast path
            return datetime.datetime.fromisoformat(value), 0
        if (digits := _TIME.match(value)) is None:
            return None
        return iso_time(value), int(digits[1].ljust(3, "0")) if digits[1] else 0
    except ValueError:
        return None


def _as_text(value: object) -> str | None:
    if isinstance(value, str) or value is None:
        return value
    if isinstance(value, list | dict):
        return json.dumps(value, ensure_ascii=False, separators=(",", ":"), default=float)
    return str(value).lower()  # JSON's `true`, and the `e` of an exponent


def _equals_json(bound: object, value: object) -> bool | None:
    return None if value is None and bound is not None else _is_same_json(bound, value)


def _is_same_json(bound: object, value: object) -> bool:
    """Unlike Python's `==`, it takes no boolean for a number, and a binary fraction for the number that is printed."""
    if isinstance(bound, list):
        return isinstance(value, list) and len(value) == len(bound) and all(map(_is_same_json, bound, value))
    if isinstance(bound, dict):
        if not isinstance(value, dict) or value.keys() != bound.keys():
            return False
        return all(_is_same_json(bound[name], value[name]) for name in bound)
    if isinstance(bound, bool) or isinstance(value, bool):
        return value is bound
    if isinstance(bound, int | Decimal) and isinstance(value, float):
        return _as_number(Decimal(bound), value) == bound
    return value == bound
