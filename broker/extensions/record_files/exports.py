"""Connects a parser with the placement of its records, which must know whether the lines are an export."""

from __future__ import annotations

from millstream.broker.client.new_records import NewRecords
from millstream.broker.extensions.record_files.lines import InvalidLine, Lines
from millstream.broker.extensions.record_files.parsing import Parser
from millstream.broker.operations.imports import Origin, Placement
from millstream.broker.operations.partitioners import UnknownPartition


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
    # Imported late: most imports have no JSON.
    from millstream.broker.extensions.record_files.json_import import is_exported
    from millstream.broker.text.exact_json import read_exactly

    if not is_exported(line):
        return None
    fields = read_exactly(line.decode("utf-8-sig", "replace"))
    if "topic" not in fields:  # Kafka UI does not save it
        return None
    count = fields.get("partition_count")  # kcat does not print it
    return Origin(str(fields["topic"]), count if type(count) is int and count > 0 else None)
