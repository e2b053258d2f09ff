"""Conditions on the fields of a value, such as `total>50 && status!=paid`.

| comparison | is true if the field |
|---|---|
| `customer.id`, `items[0].name` | exists. `items[].name` is that of any element |
| `=`, `!=`, `<`, `<=`, `>`, `>=` | compares so with the number, text or JSON after the sign |
| `~` | has a part that matches the regular expression |

A text that is a number is compared as a number, because Avro's decimals and Protobuf's 64-bit integers are decoded to
text. Other texts are compared by character, which also orders dates. Double quotes make the wanted value a text.

Fields are found in JSON, and in values that a schema decodes. A path can leave out the names of the branches of unions.
"""

from __future__ import annotations

import json
import operator
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import msgspec

from millstream.broker.schemas.values.decoding import Schemas
from millstream.broker.schemas.values.expressions import Expression
from millstream.broker.schemas.values.field_paths import Step, parse_path, values_at
from millstream.broker.schemas.values.framing import framed
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import Record

_QUOTED = re.compile(r'"(?:[^"\\]|\\.)*+"', re.DOTALL)
# The groups are the path, the sign, the wanted value, and the `&&` if another comparison follows.
_COMPARISON = re.compile(rf"(.*?)(?:(!=|<=|>=|==?|<|>|~)\s*+({_QUOTED.pattern}\s*+|.*?))?(&&|\Z)", re.DOTALL)
# What people know from other query languages, in a path, in a wanted value, and in a regular expression.
_WRONG_PATH = re.compile(r"""^[(!'"]|\|\||\[(?!\d{0,9}\])|(?i:^not\s|\s(?:and|or|not|is|in|like|contains)(?:\s|$))""")
_WRONG_EXPRESSION = re.compile(r"^'.*'$|\|\||\s(?:AND|OR|and(?=\s\S+[=<>~])|or(?=\s\S+[=<>~]))\s")
_WRONG_VALUE = re.compile(
    rf'{_WRONG_EXPRESSION.pattern}|^["=<>~“„‘]|(?:^[\w.-]*+\s*+[&|,;]|\s)[\w$@][\w$@.\[\]-]*+\s*+(?:!=|[=<>~])'
)
_WRONG_BOUND = re.compile(r"^$|[<>]|^-?\d+,\d")
_SYNTAX = 'Write total>50 && status="paid": only && joins comparisons, and only double quotes enclose a text'
_NUMBER_AS_TEXT = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:E-[0-9]{1,9})?")
_BOUND = re.compile(r"[+-]?[0-9]*\.?[0-9]+(?:[eE][+-]?[0-9]{1,9})?")
_ORDERS: dict[str, Callable[[Any, Any], bool]] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_DECODER = msgspec.json.Decoder(float_hook=Decimal)
_NOT_JSON = (ValueError, ArithmeticError, msgspec.DecodeError, RecursionError)


@dataclass(frozen=True, slots=True)
class Comparison:
    """`steps` is the path of the field, and can lead to several values. One of them has to match."""

    steps: list[Step]
    matches: Callable[[object], bool]


def parse_comparisons(text: str) -> list[Comparison]:
    """Call it on a worker thread. Raises KafkaError if the text is no condition."""
    comparisons = []
    for found in _COMPARISON.finditer(text):
        path, sign, wanted = [(each or "").strip() for each in found.group(1, 2, 3)]
        if not (path or sign) or _WRONG_PATH.search(path) or _is_wrong(sign, wanted):
            part = found[0].removesuffix("&&").strip() or "&&"
            raise KafkaError(ErrorCode.INVALID_REQUEST, f"the condition is not understood at: {part}. {_SYNTAX}")
        comparisons.append(Comparison(parse_path(path), _matcher(sign, wanted)))
        if not found[4]:
            break
    return comparisons


def with_fields(records: Iterable[Record], wanted: list[Comparison], schemas: Schemas) -> list[Record]:
    """The records for whose values all comparisons are true."""
    names = [step.encode() for each in wanted for step in each.steps if isinstance(step, str)]
    found = []
    for record in records:
        value = record.value
        named = framed(value, record.headers, "value")
        decoder = None if named is None else schemas.get(named.schema)
        try:
            if named is not None and decoder is not None:
                reading = decoder.read(named.payload)
                documents = [_document(text) for text in (reading.unnamed, reading.text) if text is not None]
            # To save time, parse a value only if it contains the field names, or a backslash that could escape them.
            elif value is not None and (b"\\" in value or all(name in value for name in names)):
                documents = [_document(value.decode())]
            else:
                continue
        except _NOT_JSON:
            continue
        if all(any(map(each.matches, values_at(documents, each.steps))) for each in wanted):
            found.append(record)
    return found


def _document(text: str) -> object:
    try:
        return _DECODER.decode(text)
    except msgspec.DecodeError:
        # Slower, but it accepts NaN and half of a surrogate pair.
        return json.loads(text, parse_float=Decimal, parse_constant=str)


def _is_wrong(sign: str, wanted: str) -> bool:
    if _QUOTED.fullmatch(wanted):
        return False
    wrong = _WRONG_EXPRESSION if sign == "~" else _WRONG_VALUE
    return bool(wrong.search(wanted) or (sign in _ORDERS and _WRONG_BOUND.search(wanted)))


def _matcher(sign: str, wanted: str) -> Callable[[object], bool]:
    text = wanted[1:-1] if _QUOTED.fullmatch(wanted) else wanted
    if not sign:
        return lambda value: True
    if sign == "~":
        return _has_part(Expression(text))
    as_json: object = text
    with suppress(*_NOT_JSON):
        # This also decodes the escapes of a text, which the user may have copied from a JSON message.
        as_json = _DECODER.decode(wanted)
    if sign in _ORDERS:
        bound = Decimal(wanted) if _BOUND.fullmatch(wanted) else None
        return _ordered(_ORDERS[sign], bound, as_json if isinstance(as_json, str) else text)
    number = None if isinstance(as_json, str) else _number(as_json)

    def is_equal(value: object) -> bool:
        if number is not None:
            return _number(value) == number or value == text
        # In Python, 1 equals True, but a search for `true` must not find it.
        return value == text or (value == as_json and isinstance(value, bool) is isinstance(as_json, bool))

    return (lambda value: not is_equal(value)) if sign == "!=" else is_equal


def _number(value: object) -> int | Decimal | None:
    if isinstance(value, str):
        return Decimal(value) if _NUMBER_AS_TEXT.fullmatch(value) else None
    return value if isinstance(value, int | Decimal) and not isinstance(value, bool) else None


def _ordered(compare: Callable[[Any, Any], bool], bound: Decimal | None, text: str) -> Callable[[object], bool]:
    def matches(value: object) -> bool:
        if bound is not None and (number := _number(value)) is not None:
            return compare(number, bound)
        return isinstance(value, str) and compare(value, text)

    return matches


def _has_part(expression: Expression) -> Callable[[object], bool]:
    def matches(value: object) -> bool:
        if isinstance(value, int | Decimal):
            value = str(value).lower()  # JSON's `true`, and the `e` of an exponent
        return isinstance(value, str) and expression.is_in(value)

    return matches
