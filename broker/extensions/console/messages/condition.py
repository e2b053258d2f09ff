"""What a search for messages looks for.

| `find_in` | a message is found if |
|---|---|
| anywhere, key, value, headers | that part contains the text; A to Z in any case |
| exact_key | its key is this text, number or value of a schema: see `exact_key.py` |
| regex | its key, value or headers have a part that matches this regular expression |
| field | its value has this field with this value: `customer.id=42`, `items[0].name=pen` |

Text and regular expressions match the bytes as they are, and also without the escapes of JSON. With `anywhere`, a text
that is a comparison of fields also finds what it would find with `field`. A key or value that is shown as a
number is searched as that number's text.

Fields can also be compared with `!=`, `<`, `<=`, `>`, `>=`, and `~` for a regular expression. A field alone only has to
exist. `items[].name` is that of any element. With `&&` between them, all comparisons must be true:
`total>50 && status!=paid`. Fields are found in JSON, and in values that a schema of the registry decodes. A path
can leave out the names of the branches of unions.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

import msgspec

from millstream.broker.client.exact_json import read_exactly
from millstream.broker.client.number_types import NumberType
from millstream.broker.extensions.console.messages.expressions import Expression
from millstream.broker.extensions.console.messages.field_paths import Step, parse_path, values_at
from millstream.broker.extensions.console.messages.json_escapes import readings
from millstream.broker.extensions.schemas.values.decoding import Schemas
from millstream.broker.extensions.schemas.values.exact_key import ExactKey
from millstream.broker.extensions.schemas.values.framing import Side, framed
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import Record

_COMPARISON = re.compile(r"(!=|<=|>=|==?|<|>|~)")
# A part of a text that a person may have meant as a comparison: a path without spaces, a sign, and a value.
_LIKE_COMPARISON = re.compile(r"\s*[\w$@][\w$@.\[\]-]*\s*(!=|[=<>~]).")
_INTEGER = re.compile(r"0|-?[1-9][0-9]{0,19}")

Selector = Callable[[Iterable[Record]], list[Record]]


class Place(StrEnum):
    ANYWHERE = "anywhere"
    EXACT_KEY = "exact_key"
    KEY = "key"
    VALUE = "value"
    HEADERS = "headers"
    REGEX = "regex"
    FIELD = "field"


@dataclass(frozen=True, slots=True)
class Condition:
    """`key` is set if `place` is EXACT_KEY."""

    text: str
    place: Place = Place.ANYWHERE
    key: ExactKey | None = None
    key_type: NumberType | None = None
    value_type: NumberType | None = None

    @property
    def sides_with_schema(self) -> tuple[Side, ...]:
        """The parts of a record whose schemas the search needs."""
        if self.key is not None:
            return ("key",) if self.key.can_have_schema else ()
        return ("value",) if self.compares_fields else ()

    @property
    def compares_fields(self) -> bool:
        if self.place is Place.ANYWHERE:
            return any(map(_LIKE_COMPARISON.match, self.text.split("&&")))
        return self.place is Place.FIELD

    def selector(self, schemas: Schemas) -> Selector:
        """Return a function that filters records by this condition.

        Call this method and the function on a worker thread. Both raise KafkaError if a regular expression is invalid
        or takes too long."""
        if (key := self.key) is not None:
            known = {name: decoder.schema for name, decoder in schemas.items() if decoder is not None}
            return lambda records: key.select(records, known.get if known else None)
        if self.place is Place.FIELD:
            return self._by_fields(schemas)
        if self.place is Place.REGEX:
            expression = Expression(self.text)
            return _with_part(self._parts, lambda part: expression.is_in(part.decode("utf-8", "replace")))
        wanted = self.text.encode("utf-8", "surrogateescape").lower()
        by_text = _with_part(self._parts, lambda part: wanted in part.lower())
        if self.compares_fields:
            # If what follows a `~` is no regular expression, the text was not meant as a comparison.
            with suppress(KafkaError):
                return _either(by_text, self._by_fields(schemas))
        return by_text

    def _parts(self, record: Record) -> Iterator[bytes | None]:
        """The parts of a record in which a text or a regular expression is searched."""
        is_anywhere = self.place in (Place.ANYWHERE, Place.REGEX)
        if is_anywhere or self.place is Place.VALUE:
            yield _as_shown(record.value, self.value_type)
        if is_anywhere or self.place is Place.KEY:
            yield _as_shown(record.key, self.key_type)
        if is_anywhere or self.place is Place.HEADERS:
            yield from _headers(record)

    def _by_fields(self, schemas: Schemas) -> Selector:
        comparisons = [_Comparison.parse(part) for part in self.text.split("&&")]
        return lambda records: _with_fields(records, comparisons, schemas)


def _either(first: Selector, second: Selector) -> Selector:
    def select(records: Iterable[Record]) -> list[Record]:
        searched = list(records)
        found = {id(record) for record in (*first(searched), *second(searched))}
        return [record for record in searched if id(record) in found]

    return select


def _with_part(parts: Callable[[Record], Iterable[bytes | None]], is_wanted: Callable[[bytes], bool]) -> Selector:
    def is_in(part: bytes | None) -> bool:
        if part is None:
            return False
        return any(map(is_wanted, readings(part))) if b"\\" in part else is_wanted(part)

    return lambda records: [record for record in records if any(map(is_in, parts(record)))]


def _headers(record: Record) -> Iterator[bytes | None]:
    for name, value in record.headers:
        yield name.encode("utf-8", "surrogateescape")
        yield value


def _as_shown(data: bytes | None, number_type: NumberType | None) -> bytes | None:
    number = None if data is None or number_type is None else number_type.read(data)
    return data if number is None else number.encode()


def _with_fields(records: Iterable[Record], wanted: list[_Comparison], schemas: Schemas) -> list[Record]:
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
        except (ValueError, msgspec.DecodeError, RecursionError):
            continue
        if all(each.is_true(documents) for each in wanted):
            found.append(record)
    return found


def _document(text: str) -> object:
    try:
        return msgspec.json.decode(text)
    except msgspec.DecodeError:
        return read_exactly(text)  # slower, but it accepts NaN and half of a surrogate pair


@dataclass(frozen=True, slots=True)
class _Comparison:
    """One comparison in a search by field, such as `total>50`.

    `steps` is the path of the field, and can lead to several values, as in `items[].name`. The comparison holds if
    `matches(value, wanted)` is true for at least one of them."""

    steps: list[Step]
    matches: Callable[[object, str], bool]
    wanted: str

    @classmethod
    def parse(cls, text: str) -> _Comparison:
        path, sign, wanted = (*_COMPARISON.split(text, maxsplit=1), "", "")[:3]
        steps = parse_path(path)
        return cls(steps, _has_part(Expression(wanted.strip())) if sign == "~" else _MATCHES[sign], wanted.strip())

    def is_true(self, documents: list[object]) -> bool:
        return any(self.matches(each, self.wanted) for each in values_at(documents, self.steps))


def _is_equal(value: object, wanted: str) -> bool:
    if isinstance(value, str):
        return value in (wanted.strip('"'), _unquoted(wanted))
    try:
        other = msgspec.json.decode(wanted)
    except msgspec.DecodeError:
        return False
    # Also compare the types, because in Python True equals 1, and a search for 1 must not find `true`.
    return isinstance(value, bool) is isinstance(other, bool) and value == other


def _unquoted(wanted: str) -> str:
    """The search text without its quotation marks.

    JSON escapes are decoded, because the user may have copied the text from a JSON message."""
    if "\\" in wanted:
        with suppress(msgspec.DecodeError):
            return msgspec.json.decode(wanted, type=str)
    return wanted.strip('"')


def _has_part(expression: Expression) -> Callable[[object, str], bool]:
    def matches(value: object, _: str) -> bool:
        if isinstance(value, int | float):
            value = msgspec.json.encode(value).decode()
        return isinstance(value, str) and expression.is_in(value)

    return matches


def _ordered(compare: Callable[[Any, Any], bool]) -> Callable[[object, str], bool]:
    """Return a function that applies `compare`, such as `<`, to the value of a field and the search text.

    Numbers are compared numerically. Strings are compared by character, which also orders dates such as 2026-01-31. Two
    strings that are both integers are compared numerically, because Protobuf's JSON has 64-bit integers as strings."""

    def matches(value: object, wanted: str) -> bool:
        if isinstance(value, str):
            if _INTEGER.fullmatch(value) and _INTEGER.fullmatch(wanted):
                return compare(int(value), int(wanted))
            return compare(value, _unquoted(wanted))
        try:
            return not isinstance(value, bool) and isinstance(value, int | float) and compare(value, float(wanted))
        except ValueError:
            return False

    return matches


_MATCHES: dict[str, Callable[[object, str], bool]] = {
    "": lambda value, wanted: True,
    "=": _is_equal,
    "==": _is_equal,
    "!=": lambda value, wanted: not _is_equal(value, wanted),
    "<": _ordered(operator.lt),
    "<=": _ordered(operator.le),
    ">": _ordered(operator.gt),
    ">=": _ordered(operator.ge),
}
