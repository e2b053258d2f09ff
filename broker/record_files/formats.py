"""Chooses the parser for the format of a file, and connects it with the placement of its records."""

from __future__ import annotations

from collections.abc import Callable
from enum import StrEnum

from millstream.broker.client.new_records import NewRecords
from millstream.broker.operations.imports import Origin, Placement
from millstream.broker.operations.partitioners import UnknownPartition
from millstream.broker.record_files.json_import import JsonParser, is_exported
from millstream.broker.record_files.lines import Content, InvalidLine, Layout, Lines, ReadOptions
from millstream.broker.record_files.parsing import Encoders, Parser, Reporter
from millstream.broker.record_files.value_lines import ValueParser, ValueRules, separator_bytes
from millstream.broker.text.exact_json import read_exactly


class InputFormat(StrEnum):
    VALUE = "value"
    JSON = "json"
    AVRO_JSON = "avro-json"

    def read_options(
        self,
        escape: str,
        layout: Layout | None,
        key_separator: str | None,
        encoders: Encoders,
        warn: Callable[[str], None],
        *,
        keeps_blank: bool = False,
    ) -> ReadOptions:
        """The parameters are as in `ReadOptions`. Call `check_layout` before."""
        content = Content.VALUES if key_separator is None else Content.KEYS_AND_VALUES
        return ReadOptions(
            escape,
            Content.WHOLE_RECORDS if self is InputFormat.JSON else content,
            layout,
            separator_bytes(key_separator),
            keeps_blank,
            warn=warn,
            list_depth=encoders.value.list_depth if encoders.value else 0,
            takes_deeper_list=encoders.value is not None and encoders.value.takes_deeper_list,
        )

    def check_layout(self, layout: Layout | None) -> None:
        """Raises ValueError."""
        if layout is Layout.CSV and self is not InputFormat.VALUE:
            raise ValueError(f"the format {self} cannot have the layout csv")

    def parser(self, reporter: Reporter, encoders: Encoders, rules: ValueRules) -> Parser:
        """`rules` do not apply to JSON. For AVRO_JSON, the caller creates the `encoders` with `avro_json`."""
        if self is not InputFormat.JSON:
            return ValueParser(reporter, encoders, rules)
        return JsonParser(reporter, encoders)


def placing(parse: Parser, placement: Placement, advice: str = "") -> Parser:
    """The first record decides whether the lines are an export. `advice` says how to choose a partitioner."""
    is_first = True

    def parse_block(lines: Lines) -> NewRecords:
        nonlocal is_first
        records = parse(lines)
        if is_first and records.numbers:
            is_first = False
            if records.partitions[0] is not None:
                placement.origin = origin_of(lines.texts[lines.numbers.index(records.numbers[0])])
        try:
            return placement.place(records)
        except UnknownPartition as error:
            raise InvalidLine(error.number, f"{error}. {advice}") from None

    return parse_block


def origin_of(line: bytes) -> Origin | None:
    """None if the line is not exported, or does not name its topic."""
    if not is_exported(line):
        return None
    fields = read_exactly(line.decode("utf-8-sig", "replace"))
    if "topic" not in fields:  # Kafka UI does not save it
        return None
    count = fields.get("partition_count")  # kcat does not print it
    return Origin(str(fields["topic"]), count if type(count) is int and count > 0 else None)
