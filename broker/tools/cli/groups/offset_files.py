"""The CSV files of kafka-consumer-groups with `--export` and `--from-file`.

A line is `topic,partition,offset`, or `group,topic,partition,offset` for several groups. A name that a spreadsheet
would take for a formula has an apostrophe before it.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Mapping, Sequence

import typer

from millstream.broker.text.files import TextFileError, read_text_file
from millstream.broker.text.printing import plain_text
from millstream.broker.text.spreadsheets import harmless, original
from millstream.protocol import TopicPartition
from millstream.protocol.primitives import STRING_SIZE_MAX

DELIMITERS = (",", ";", "\t")
HEADING = ["topic", "partition", "offset"]
# The maximum length of a line. The protocol cannot carry a longer name.
LINE_BYTES_MAX = STRING_SIZE_MAX

_LINE_BREAK = re.compile(r"\r\n|\r|\n")
# Data frames write 7.0. Other forms are refused: 1.000 is ambiguous, and 1.2E+11 has lost digits.
_NUMBER = re.compile(r"\d{1,19}(\.0)?")

# Offsets by group. The key None has the offsets for all groups that the file does not name.
GroupOffsets = dict[str | None, dict[TopicPartition, int]]


def line_of(group: str | None, partition: TopicPartition, offset: int, *, as_written: bool) -> str:
    """The CSV line for one offset.

    A group name is quoted if it contains a delimiter, a quotation mark or white space. Topic names never do."""
    names = [partition[0]] if group is None else [group, partition[0]]
    if not as_written:
        names = [harmless(plain_text(name)) for name in names]
    return ",".join([*map(_quoted, names), str(partition[1]), str(offset)])


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"' if set(name) & set(',;" \t\n\r') else name


def offsets_of(group: str, offsets: GroupOffsets) -> Mapping[TopicPartition, int]:
    """The offsets that a file has for this group. Empty if there are none."""
    # An exported name has escapes for characters that do not print.
    return offsets.get(group) or offsets.get(plain_text(group)) or offsets.get(None, {})


def read_group_offsets(path: str) -> GroupOffsets:
    """Read a CSV file of offsets. Lines without a group are stored under the key None.

    Raises OSError and typer.BadParameter."""
    found: GroupOffsets = {}
    try:
        lines = _LINE_BREAK.split(read_text_file(path))
    except TextFileError as error:
        raise typer.BadParameter(f"{path} {error}") from None
    for number, line in enumerate(lines, 1):
        if len(line.encode()) > LINE_BYTES_MAX:
            raise typer.BadParameter(f"{path}, line {number} is too long for the form topic,partition,offset")
    if lines[0] in [f"sep={each}" for each in DELIMITERS]:  # a hint for Excel
        lines[0] = ""
    delimiter = _delimiter(lines)
    for number, line in enumerate(lines, 1):
        fields = _fields(line, delimiter)
        if not fields or (not found and _is_heading(fields)):
            continue
        if not _is_offset(fields):
            raise typer.BadParameter(
                f"{path}, line {number} must have the form topic,partition,offset, with numbers in plain digits"
            )
        names = fields[:-2]
        partition, offset = (int(each.partition(".")[0]) for each in fields[-2:])
        offsets = found.setdefault(names[0] if len(names) == 2 else None, {})
        offsets[original(names[-1].strip()), partition] = offset
    # In a file without guards, such as one of Kafka's tool, =a and '=a are two groups.
    unguarded = {group for group in found if group and original(group) == group}
    return {
        original(group) if group and original(group) not in unguarded else group: offsets
        for group, offsets in found.items()
    }


def _delimiter(lines: Sequence[str]) -> str:
    """Detect the delimiter of a CSV file. In many countries, spreadsheets write semicolons into CSV files."""
    # Try the first two lines that have content, because the first may be a heading.
    first = [line for line in lines if line.strip("".join(DELIMITERS) + " ")][:2]
    return next((each for each in DELIMITERS if any(_is_offset(_fields(line, each)) for line in first)), ",")


def _fields(line: str, delimiter: str) -> list[str]:
    """The fields of a CSV line, without the empty columns that spreadsheets add at the end."""
    fields = next(csv.reader([line], delimiter=delimiter, skipinitialspace=True), [])
    while fields and not fields[-1].strip():
        fields.pop()
    return fields


def _is_heading(fields: Sequence[str]) -> bool:
    return [field.strip().lower() for field in fields] in (HEADING, ["group", *HEADING])


def _is_offset(fields: Sequence[str]) -> bool:
    return len(fields) in (3, 4) and all(_NUMBER.fullmatch(field.strip()) for field in fields[-2:])
