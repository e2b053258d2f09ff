"""Settles the layout of a file for which neither the options nor the suffix name one.

Only the whole file counts, so it must be one that can be read again:

| the file | result |
|---|---|
| the JSON reader accepts it as objects, with or without keys | they are its records |
| its lines end with a carriage return alone | refused: they can be records, or parts of one |
| the CSV reader accepts it with equal columns, and its rows are not its lines | refused, for the same reason |
| any other | it is read like a pipe |
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import islice

from millstream.broker.record_files.csv_rows import are_whole_rows, have_equal_columns
from millstream.broker.record_files.json_documents import JsonDocuments, are_objects
from millstream.broker.record_files.keyed_documents import value_of
from millstream.broker.record_files.lines import (
    BLANK,
    Chunks,
    Content,
    InvalidLine,
    Layout,
    LineLimit,
    Lines,
    ReadOptions,
    WrongFormat,
    holds_for_all_lines,
    plain_lines,
)
from millstream.broker.record_files.readers import (
    documents_of,
    first_line,
    given_layout,
    has_returns_as_ends,
    is_text,
    rows_of,
    text_of,
)

# Most files are no table, and show that within so many rows.
FIRST_ROWS = 100
# A line feed that can be inside an object or before a byte order mark, and two objects without one between them.
_INNER_BREAK = re.compile(rb"\n(?:(?<!\}\n)(?<!\}\r\n)|[\s,\]}\xef])")
_JOINED_OBJECTS = re.compile(rb"\}[ \t\r]*+\{")


def settled(parts: Callable[[], Iterator[bytes]], file: str | None, options: ReadOptions, choose: str) -> ReadOptions:
    """The options with which to read the file. `parts` reads it from its start.

    `choose` tells the user how to name a layout, which takes the place of its `{}`. Raises WrongFormat."""

    def chunks() -> Chunks:
        return text_of(parts(), "replace")[1]

    if given_layout(file, options) is not None or not is_text(text_of(parts())[0]) or first_line(chunks(), options)[1]:
        return options
    if holds_for_all_lines(chunks(), partial(_are_single_objects, options.key_separator)):
        return options._replace(content=Content.LINES)
    if (for_objects := _for_objects(chunks(), options)) is not None:
        # If only blank lines are unusual, the reader of lines skips them, and says so.
        return options if for_objects.layout and _has_object_in_each_line(chunks(), options) else for_objects
    as_rows, as_lines = choose.format(Layout.CSV), choose.format(Layout.LINES)
    if has_returns_as_ends(chunks(), Layout.CSV)[0]:
        advice = f"If they are rows of a table, {as_rows}. If each is meant as a record, {as_lines}"
        raise WrongFormat(1, f"the lines end with a carriage return alone. {advice}")
    if number := _first_row_of_several_lines(chunks, file, options):
        advice = f"If each row is meant as a record, {as_rows}. If each line is, {as_lines}"
        raise WrongFormat(number, f"the file is a table, and a cell has a line break. {advice}")
    return options


def _are_single_objects(separator: bytes | None, lines: bytes) -> bool:
    """Fast path of `_for_objects`: the first line is an object, and the others end like one.

    The JSON reader then gives these lines, or refuses them. Only objects that commas join in a later line escape it."""
    first = lines[1 : lines.index(b"\n", 1)]
    value = first if separator is None else value_of(first, separator)
    return are_objects([value or b""]) and not _INNER_BREAK.search(lines, 1) and not _JOINED_OBJECTS.search(lines)


def _for_objects(chunks: Chunks, options: ReadOptions) -> ReadOptions | None:
    """The options for a file that has JSON objects, and nothing else."""
    separator = options.key_separator
    if options.content is Content.KEYS_AND_VALUES and separator is None:
        return None
    has_objects, is_verbatim = False, True
    try:
        for lines in documents_of(chunks, options, JsonDocuments(options, is_proof=True)):
            if lines.is_verbatim:
                has_objects = has_objects or bool(lines.texts)
                continue
            is_verbatim, values = False, _used(lines, options)
            if separator is not None:
                values = [value for text in values if (value := value_of(text, separator))]
            if not all(value.lstrip().startswith(b"{") for value in values):
                return None
            has_objects = has_objects or bool(values)
    except InvalidLine:
        return None
    if not has_objects:
        return None
    # If each line is an object, the JSON need not be parsed again.
    return options._replace(content=Content.LINES) if is_verbatim else options._replace(layout=Layout.JSON)


def _has_object_in_each_line(chunks: Chunks, options: ReadOptions) -> bool:
    texts = (text for lines in plain_lines(chunks, LineLimit) for text in _used(lines, options))
    return are_objects(text.removeprefix(codecs.BOM_UTF8) for text in texts)


def _first_row_of_several_lines(chunks: Callable[[], Chunks], file: str | None, options: ReadOptions) -> int:
    """Its number. 0 if there is none, or if the file is no table. The cheapest checks come first."""

    def blocks() -> Iterator[Lines]:
        return rows_of(chunks(), file, options, LineLimit)

    def rows() -> Iterator[bytes]:
        return (row for lines in blocks() for row in _used(lines, options))

    with suppress(InvalidLine):
        if not have_equal_columns(islice(rows(), FIRST_ROWS)) or holds_for_all_lines(chunks(), are_whole_rows):
            return 0
        for lines in blocks():
            for number, row in () if lines.is_verbatim else zip(lines.numbers, lines.texts, strict=True):
                if b"\n" in row and number > options.skipped_lines:
                    return number if have_equal_columns(rows()) else 0
    return 0


def _used(lines: Lines, options: ReadOptions) -> list[bytes]:
    pairs = zip(lines.numbers, lines.texts, strict=True)
    return [text for number, text in pairs if number > options.skipped_lines and text.strip(BLANK)]
