"""Turns blocks of lines into blocks of records: the options of the parsers, and how they report a line."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from millstream.broker.client.errors import InvalidRecord
from millstream.broker.client.new_records import NewRecord, NewRecords
from millstream.broker.record_files.lines import InvalidLine, Lines

if TYPE_CHECKING:
    from millstream.broker.schemas.values.doubts import DoubtReport
    from millstream.broker.schemas.values.encoding import Encoder
    from millstream.broker.schemas.values.framing import Side

# Raises InvalidLine. Lines that are skipped, such as blank ones, have no record.
Parser = Callable[[Lines], NewRecords]
_SCHEMA_OPTIONS: Mapping[Side, str] = {
    "key": "use --schema-registry, with --key-schema-id or a subject TOPIC-key",
    "value": "use --schema-registry, with --schema-id or a subject TOPIC-value",
}


class Encoders(NamedTuple):
    """The encoders that write keys and values with a schema. None leaves the text as it is."""

    key: Encoder | None = None
    value: Encoder | None = None


NO_SCHEMAS = Encoders()


def _raise(error: InvalidLine) -> None:
    raise error


@dataclass(slots=True)
class Reporter:
    """Reports doubtful lines. A parser sets `number` to the line that it passes to a schema.

    `warn` gets a line's number, and a sentence about what its record loses. `refuse` gets a line whose schema would
    store a wrong value, or that would lose its form. If it returns, the record is written like that.

    `escape` tells the user how to accept a line of the second kind, and is None if the user has."""

    warn: Callable[[int, str], None] = lambda number, sentence: None
    refuse: Callable[[InvalidLine], None] = _raise
    escape: str | None = "add --as-written"
    schema_advice: Mapping[Side, str] = field(default_factory=lambda: _SCHEMA_OPTIONS)
    number: int = 0

    def doubt(self, number: int, reason: str) -> None:
        if self.escape is not None:
            self.refuse(InvalidLine(number, f"{reason}. If that is meant, {self.escape}"))

    def of_schema(self, side: Side) -> DoubtReport:
        # Imported late: most topics have no schema.
        from millstream.broker.schemas.values.doubts import DoubtReport

        return DoubtReport(
            side,
            lambda sentence: self.warn(self.number, sentence),
            lambda reason: self.refuse(InvalidLine(self.number, reason)),
        )


def parsed(lines: Lines, parse: Parser) -> Iterator[tuple[Lines, NewRecords]]:
    """Yields a block with its records. If lines are invalid, it yields the part before the first one, and then raises.

    A parser checks one thing after the other for all lines, so the line that it names need not be the first."""
    try:
        records = parse(lines)
    except InvalidLine as error:
        before = lines.where([number < error.number for number in lines.numbers])
        yield from parsed(before._replace(last_number=error.number - 1), parse)
        raise
    yield lines, records


def each_line(parse: Callable[[int, bytes], NewRecord | None], lines: Lines) -> NewRecords:
    """A `Parser` with a function that gets the number and text of one line, and raises InvalidRecord."""
    records = []
    for number, text in zip(lines.numbers, lines.texts, strict=True):
        try:
            records.append(parse(number, text))
        except InvalidRecord as error:
            raise InvalidLine(number, str(error)) from None
    return NewRecords.of(filter(None, records))


def require_partitions(records: NewRecords, partition_count: int) -> None:
    """Raises InvalidLine for a record that names a partition which the topic lacks."""
    if (index := records.first_outside(partition_count)) is not None:
        raise InvalidLine(records.numbers[index], f"the topic has no partition {records.partitions[index]}")
