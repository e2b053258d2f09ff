"""What a search for messages looks for: one key (see `exact_key.py`), a text, or both.

| `find_in` | a message is found if |
|---|---|
| anywhere, key, value, headers | that part contains the text; A to Z in any case |
| regex | its key, value or headers have a part that matches this regular expression |
| field | it fulfils this condition: see `schemas/values/conditions.py` |

Keys and values are searched as the list shows them: decoded with their schema, or as numbers. Text and regular
expressions also match without the escapes of JSON. A text also matches hexadecimal digits, and JSON with other white
space. With `anywhere`, a text that is a condition also finds what it would find with `field`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum

from millstream.broker.extensions.console.messages.contents import DECODING, Format, read_content
from millstream.broker.extensions.console.messages.json_escapes import readings
from millstream.broker.schemas.values.conditions import parse_condition
from millstream.broker.schemas.values.decoding import Schemas, decode
from millstream.broker.schemas.values.exact_key import ExactKey
from millstream.broker.schemas.values.expressions import Expression
from millstream.broker.schemas.values.field_search import Decoding, Tally, matching_rows
from millstream.broker.schemas.values.framing import SIDES, Side, framed
from millstream.broker.text.number_types import NumberType
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import Record, RecordColumns

# A part of a text that a person may have meant as a comparison: a path without spaces, a sign, and a value.
_LIKE_COMPARISON = re.compile(r"(?i)(?:^|&&|\|\||\s(?:and|or)\s)[\s(]*+[\w$@][\w$@./\[\]-]*+\s*+(?:!=|[=<>~]).")
_HEXADECIMAL = re.compile(r"[0-9a-fA-F]{2}(?: [0-9a-fA-F]{2})*")
_PART_OF_JSON = re.compile(r'"\s?:|[{}\[\],]')
_WHITE_SPACE = b" \t\r\n"

Selector = Callable[[list[Record]], list[Record]]


class Place(StrEnum):
    ANYWHERE = "anywhere"
    KEY = "key"
    VALUE = "value"
    HEADERS = "headers"
    REGEX = "regex"
    FIELD = "field"


_SEARCHED_SIDES: dict[Place, tuple[Side, ...]] = {
    Place.KEY: ("key",),
    Place.VALUE: ("value",),
    Place.FIELD: ("value",),
    Place.HEADERS: (),
}


@dataclass(frozen=True, slots=True)
class Condition:
    """`key_text` is `key` as it was typed. `format` and the number types say how the list shows keys and values."""

    text: str
    place: Place = Place.ANYWHERE
    key: ExactKey | None = None
    key_text: str = ""
    key_type: NumberType | None = None
    value_type: NumberType | None = None
    format: Format = Format.AUTO

    @property
    def sides_with_schema(self) -> tuple[Side, ...]:
        """The parts of a record whose schemas the search needs."""
        sides: set[Side] = set()
        if self.text and self.format in DECODING:
            sides.update(_SEARCHED_SIDES.get(self.place, SIDES))
        if self.compares_fields:
            sides.update(SIDES if "@key" in self.text else ["value"])
        if self.key is not None:
            sides.add("key")
        return tuple(sides - {"key"} if self.key_type else sides)

    @property
    def compares_fields(self) -> bool:
        if self.place is Place.ANYWHERE:
            return _LIKE_COMPARISON.search(self.text) is not None
        return self.place is Place.FIELD and bool(self.text)

    def check(self) -> list[str]:
        """Notes for the user. Call it on a worker thread. Raises KafkaError if the text cannot be searched for."""
        self.selector({}, Tally())
        try:
            if self.compares_fields:
                parse_condition(self.text)
        except KafkaError as error:  # the place is ANYWHERE, so it may be meant as a text, such as a line of a log
            return [f"This was only searched as a text: {error.message}."]
        return []

    def notes(self, tally: Tally) -> list[str]:
        """What the user must know about a finished search. Without any JSON, a text was not meant as a condition."""
        if self.place is not Place.FIELD and not tally.fields:
            return []
        return tally.notes_about_unsearched() + tally.notes_about_fields()

    def selector(self, schemas: Schemas, tally: Tally) -> Selector:
        """Return a function that filters records by this condition, and adds to `tally`.

        Call this method and the function on a worker thread. Both raise KafkaError if the condition is invalid, or if a
        regular expression takes too long."""
        by_text = self._by_text(schemas, tally) if self.text else list
        if (key := self.key) is None:
            return by_text
        known = {name: decoder.schema for name, decoder in schemas.items() if decoder is not None}
        return lambda records: by_text(key.select(records, known.get if known else None))

    def _by_text(self, schemas: Schemas, tally: Tally) -> Selector:
        if self.place is Place.FIELD:
            return self._by_fields(schemas, tally)
        if self.place is Place.REGEX:
            expression = Expression(self.text)
            return self._with_part(schemas, lambda part: expression.is_in(part.decode("utf-8", "replace")))
        by_text = self._with_part(schemas, self._contains_text())
        if self.compares_fields:
            with suppress(KafkaError):  # `check` reports it
                return _either(by_text, self._by_fields(schemas, tally))
        return by_text

    def _by_fields(self, schemas: Schemas, tally: Tally) -> Selector:
        condition = parse_condition(self.text)
        decoding = Decoding(schemas.get, {"key": self.key_type, "value": self.value_type})
        return lambda records: [
            records[row] for row in matching_rows(condition, RecordColumns.of(records), decoding, tally)
        ]

    def _contains_text(self) -> Callable[[bytes], bool]:
        wanted = self.text.encode("utf-8", "surrogateescape").lower()
        if _HEXADECIMAL.fullmatch(self.text):
            data = bytes.fromhex(self.text)
            return lambda part: (
                wanted in part.lower() or (data in part and read_content(part, self.format, None).format is Format.HEX)
            )
        if _PART_OF_JSON.search(self.text):
            compact = wanted.translate(None, _WHITE_SPACE)
            return lambda part: (
                compact in part.lower().translate(None, _WHITE_SPACE)
                if part.startswith((b"{", b"["))
                else wanted in part.lower()
            )
        return lambda part: wanted in part.lower()

    def _with_part(self, schemas: Schemas, is_wanted: Callable[[bytes], bool]) -> Selector:
        sides = _SEARCHED_SIDES.get(self.place, SIDES)
        has_key, has_value = "key" in sides, "value" in sides
        has_headers = self.place not in (Place.KEY, Place.VALUE)
        decoders = schemas if self.format in DECODING else {}

        def parts(record: Record) -> Iterator[bytes]:
            if has_value and record.value is not None:
                yield _as_shown(record.value, record, "value", self.value_type, decoders)
            if has_key and record.key is not None:
                yield _as_shown(record.key, record, "key", self.key_type, decoders)
            for name, value in record.headers if has_headers else ():
                yield name.encode("utf-8", "surrogateescape")
                if value is not None:
                    yield value

        def is_in(part: bytes) -> bool:
            return any(map(is_wanted, readings(part))) if b"\\" in part else is_wanted(part)

        return lambda records: [record for record in records if any(map(is_in, parts(record)))]


def _either(first: Selector, second: Selector) -> Selector:
    def select(records: list[Record]) -> list[Record]:
        found = {id(record) for record in (*first(records), *second(records))}
        return [record for record in records if id(record) in found]

    return select


def _as_shown(data: bytes, record: Record, side: Side, number_type: NumberType | None, schemas: Schemas) -> bytes:
    if number_type is not None and (number := number_type.read(data)) is not None:
        return number.encode()
    named = framed(data, record.headers, side) if schemas else None
    reading = None if named is None else decode(named, side, schemas).reading
    return data if reading is None else reading.text.encode("utf-8", "surrogatepass")
