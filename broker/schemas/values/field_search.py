"""Finds the records that fulfil a condition on their fields, for `consume --where` and the console.

It works on a block of records, with one list for each field. Of a JSON value, only the fields are built that the
condition names. A path can leave out the names of the branches of Avro's unions.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from enum import IntEnum, StrEnum
from functools import lru_cache
from itertools import compress
from typing import Any, NamedTuple, TypedDict

import msgspec

from millstream.broker.schemas.values.conditions import FieldCondition, FieldTest, Source
from millstream.broker.schemas.values.decoding import Decoder, parse_document
from millstream.broker.schemas.values.field_paths import Column, Name, Steps, column_at, first_names
from millstream.broker.schemas.values.framing import SchemaUse, Side, framed
from millstream.broker.text.number_types import NumberType
from millstream.broker.text.printing import count_text
from millstream.protocol.records import RecordColumns

CACHED_TYPES_MAX = 256
_NOT_JSON = (ValueError, ArithmeticError, msgspec.DecodeError, RecursionError)
# How other tools begin a path, and what a user needs instead.
_OF_OTHER_TOOLS = {
    "key": "The key of a record is @key",
    "header": "A header is @headers.NAME",
    "@header": "A header is @headers.NAME",
    "headers": "A header is @headers.NAME",
}


class Obstacle(StrEnum):
    """Why a key or value cannot be searched."""

    NO_JSON = "the data is not valid JSON in UTF-8"
    NO_SCHEMA = "the data seems to name a schema that is not available"
    NOT_DECODED = "the data cannot be decoded with its schema"


class _Seen(IntEnum):
    """The most that a record had of a field."""

    NOTHING = 0
    FIELD = 1
    COMPARABLE = 2


@dataclass(slots=True)
class Tally:
    """What a user must know to trust the result of a search. `fields` is by path and kind of bound."""

    unsearched: Counter[tuple[Side, Obstacle]] = field(default_factory=Counter)
    fields: dict[tuple[str, str], _Seen] = field(default_factory=dict)

    def add(self, other: Tally) -> None:
        self.unsearched += other.unsearched
        for use, seen in other.fields.items():
            self.see(use, seen)

    def see(self, use: tuple[str, str], seen: _Seen) -> None:
        self.fields[use] = max(seen, self.fields.get(use, seen))

    def notes_about_unsearched(self) -> list[str]:
        counts = self.unsearched.items()
        return [f"{count_text(count, side)} could not be searched, because {why}." for (side, why), count in counts]

    def notes_about_fields(self) -> list[str]:
        notes = []
        for (path, kind), seen in self.fields.items():
            if seen is _Seen.NOTHING:
                advice = _OF_OTHER_TOOLS.get(path.partition(".")[0])
                notes.append(f"No searched record has the field {path}." + (f" {advice}." if advice else ""))
            elif seen is _Seen.FIELD:
                notes.append(f"No searched record has {kind} in the field {path}.")
        return list(dict.fromkeys(notes))


class Decoding(NamedTuple):
    """How keys and values are read. `decoder_of` returns None for a schema that is not available."""

    decoder_of: Callable[[SchemaUse], Decoder | None]
    number_types: Mapping[Side, NumberType | None]


class _Documents(NamedTuple):
    """`with_branches` has those values of Avro again that name the branch of a union."""

    plain: Column
    with_branches: Column = Column((), ())


def matching_rows(condition: FieldCondition, records: RecordColumns, decoding: Decoding, tally: Tally) -> list[int]:
    """The indexes of the records that fulfil the condition. Call it on a worker thread.

    Raises KafkaError if a regular expression takes too long."""
    return sorted(_Block(condition, records, decoding, tally).rows(condition, range(len(records))))


class _Block:
    def __init__(self, condition: FieldCondition, records: RecordColumns, decoding: Decoding, tally: Tally) -> None:
        self._records, self._decoding, self._tally = records, decoding, tally
        paths: defaultdict[tuple[Source, bool], set[Steps]] = defaultdict(set)
        for test in condition.tests():
            paths[test.source, _is_whole_key(test)].add(test.steps)
        self._documents = {use: self._read(use[0], frozenset(paths[use]), as_text=use[1]) for use in paths}

    def rows(self, condition: FieldCondition, among: Collection[int]) -> set[int]:
        found: set[int] = set()
        for parts in condition.alternatives:
            left = among
            for part in parts:
                left = self.rows(part, left) if isinstance(part, FieldCondition) else self._passing(part, left)
            found.update(left)
        return found

    def _passing(self, test: FieldTest, among: Collection[int]) -> set[int]:
        documents = self._documents[test.source, _is_whole_key(test)]
        column = _fields(documents, test.steps)
        kind, read, is_true = test.comparison
        if documents.plain.rows:
            is_comparable = any(read(value) is not None for value in column.values)
            self._tally.see((test.path, kind), _Seen(bool(column.rows) + is_comparable))
        if len(among) < len(self._records):
            column = column.where([row in among for row in column.rows])
        return set(compress(column.rows, [value is not None and is_true(value) for value in map(read, column.values)]))

    def _read(self, source: Source, paths: frozenset[Steps], *, as_text: bool) -> _Documents:
        if source == "headers":
            return _Documents(_headers(self._records))
        rows: list[int] = []
        documents: list[object] = []
        with_branches: dict[int, object] = {}
        column = self._records.keys if source == "key" else self._records.values
        read_usual = _refuse if self._decoding.number_types[source] else _reader_of_objects(paths)
        for row, data in enumerate(column):
            if data is None and not as_text:
                continue
            try:
                documents.append(read_usual(data))
            except _NOT_JSON:
                readings = self._read_unusual(source, data, row, as_text=as_text)
                if not readings:
                    continue
                documents.append(readings[0])
                if len(readings) > 1:
                    with_branches[row] = readings[1]
            rows.append(row)
        return _Documents(Column(rows, documents), Column(list(with_branches), list(with_branches.values())))

    def _read_unusual(self, side: Side, data: bytes | None, row: int, *, as_text: bool) -> Sequence[object]:
        """Like `Decoder.documents`, for any key or value. Empty if it cannot be searched."""
        if data is None:
            return [None]
        number_type = self._decoding.number_types[side]
        if number_type is not None and (number := number_type.read(data)) is not None:
            return [number]
        named = framed(data, self._records.headers[row], side)
        decoder = None if named is None else self._decoding.decoder_of(named.schema)
        try:
            if named is not None and decoder is not None:
                return decoder.documents(named.payload)
            # A key with a header can be a text nevertheless, but one with a prefix cannot be compared as it is.
            is_text = as_text and (named is None or named.is_in_header)
            return [_text(data) if is_text else parse_document(data)]
        except _NOT_JSON:
            obstacle = Obstacle.NO_JSON
            if named is not None:
                obstacle = Obstacle.NO_SCHEMA if decoder is None else Obstacle.NOT_DECODED
            self._tally.unsearched[side, obstacle] += 1
            return []


def _is_whole_key(test: FieldTest) -> bool:
    """Such a key is a text, and need not be JSON."""
    return test.source == "key" and not test.steps


def _fields(documents: _Documents, steps: Steps) -> Column:
    column = column_at(documents.plain, steps)
    if not documents.with_branches.rows:
        return column
    known = set(column.rows)
    others = [pair for pair in zip(*column_at(documents.with_branches, steps), strict=True) if pair[0] not in known]
    return Column([*column.rows, *[row for row, _ in others]], [*column.values, *[value for _, value in others]])


def _headers(records: RecordColumns) -> Column:
    """Each header as an object with one field, because a name can be repeated. An empty object stands for none."""
    rows, objects = [], []
    for row, headers in enumerate(records.headers):
        for name, data in headers:
            rows.append(row)
            objects.append({name: None if data is None else _text(data)})
    return Column(rows or [0], objects or [{}]) if records else Column((), ())


def _text(data: bytes) -> str:
    return data.decode("utf-8", "surrogateescape")


def _refuse(data: bytes | None) -> object:
    raise ValueError("there is no fast path")


@lru_cache(CACHED_TYPES_MAX)
def _reader_of_objects(paths: frozenset[Steps]) -> Callable[[Any], object]:
    """Fast path of `parse_document`, which skips the fields that no path leads to. It raises for unusual data."""
    shape = _shape_for(paths)
    return _refuse if shape is Any else msgspec.json.Decoder(shape, float_hook=Decimal).decode


@lru_cache(CACHED_TYPES_MAX)
def _shape_for(paths: frozenset[Steps]) -> Any:
    """The type for msgspec of an object that has only the fields on these paths. `Any` if a path needs all of it."""
    inner: defaultdict[str, set[Steps]] = defaultdict(set)
    for steps in paths:
        if not steps or not isinstance(steps[0], Name):
            return Any
        for name, rest in first_names(steps):
            inner[name].add(rest)
    if not all(map(str.isprintable, inner)):  # msgspec refuses half of a surrogate pair
        return Any
    shapes = {name: _shape_for(frozenset(rests)) for name, rests in inner.items()}
    fields = {name: shape if shape is Any else shape | None for name, shape in shapes.items()}
    return TypedDict("Fields", fields, total=False)  # type: ignore[operator]
