"""The reader of CSV and TSV. The module `csv` finds the end of each row, and the row keeps its bytes.

A quotation mark in a quoted cell is doubled (RFC 4180), or follows a backslash (Spark, MySQL). Few rows are valid in
both ways but end differently. For those, the last row that was valid in only one way decides. Before such a row,
the RFC applies, unless the lines in question break it.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Iterator, Sequence
from itertools import chain

from millstream.broker.extensions.record_files.lines import (
    LINE_BYTES_MAX,
    Chunks,
    LineLimit,
    Lines,
    WrongFormat,
    plain_lines,
)

# The columns of the console's download.
CSV_COLUMNS = ("partition", "offset", "time", "key", "value", "headers")
# A quotation mark that is not closed within so many bytes does not begin a cell.
ROW_BYTES_MAX = 1024 * 1024
# Only the ends of rows matter. So all delimiters become commas, and spaces around quoted cells are left out.
_CSV, _TSV = bytes.maketrans(b";\t|", b",,,"), bytes.maketrans(b",\t", b"_,")
_QUOTED_CELL = re.compile(r'(?<![^,\n])(?:"[^"]*"?)+')
_ESCAPED = re.compile(rb'\\[\\"]')


class _Unfinished(Exception):
    """The row goes on in lines that are not read yet."""


class CsvRows:
    """Reads one input."""

    def __init__(self, *, is_tsv: bool) -> None:
        self._table = _TSV if is_tsv else _CSV
        self._has_backslashes: bool | None = None
        self._is_at_end = False
        csv.field_size_limit(max(LINE_BYTES_MAX, csv.field_size_limit()))

    def read(self, chunks: Chunks, limit: Callable[[], LineLimit]) -> Iterator[Lines]:
        """Raises InvalidLine after the rows before a mistake."""
        lines: list[bytes] = []
        count = 0
        for block in chain(plain_lines(chunks, limit, line_end=b""), [Lines((), (), 0)]):
            lines += block.texts
            self._is_at_end = not block.texts
            starts, end, is_wrong = self._row_starts(lines)
            if len(starts) == end:
                yield Lines.after(count, [each.removesuffix(b"\r") for each in lines[:end]], block.read_bytes)
            else:
                rows = [
                    b"\n".join(lines[a:b]).removesuffix(b"\r") for a, b in zip(starts, [*starts[1:], end], strict=True)
                ]
                yield Lines([count + each + 1 for each in starts], rows, count + end, block.read_bytes)
            lines, count = lines[end:], count + end
            if is_wrong:
                raise WrongFormat(count + 1, "a quoted cell is not closed")

    def _row_starts(self, lines: list[bytes]) -> tuple[Sequence[int], int, bool]:
        """The index of each row's first line, the end of the last row, and whether an invalid row follows."""
        text = b"\n".join(lines)
        if b'"' not in text or (b'\\"' not in text and self._are_rows(text, len(lines))):
            return range(len(lines)), len(lines), False
        starts: list[int] = []
        end = 0
        while end < len(lines):
            try:
                if not (length := self._row_length(lines, end) if b'"' in lines[end] else 1):
                    return starts, end, True
            except _Unfinished:
                break
            starts.append(end)
            end += length
        return starts, end, False

    def _are_rows(self, text: bytes, count: int) -> bool:
        """Fast path of `_row_length`: whether each line is a valid row."""
        try:
            return sum(1 for _ in csv.reader(self._outline(text).split("\n"), strict=True)) == count
        except csv.Error:
            return False

    def _row_length(self, lines: list[bytes], start: int) -> int:
        """The number of lines of the row that begins at `start`. 0 if it is invalid. Raises _Unfinished."""
        doubled, escaped = (self._parsed_length(lines, start, has_backslashes=each) for each in (False, True))
        if bool(doubled) != bool(escaped):
            self._has_backslashes = bool(escaped)
        has_backslashes = self._has_backslashes
        if has_backslashes is None and doubled != escaped:
            has_backslashes = not self._follows_rfc(lines, start, start + max(doubled, escaped))
        if length := escaped if has_backslashes else doubled:
            return length
        # Writers that never quote leave quotation marks in cells, as in "Big" nail. Databases write TSV like that.
        line = lines[start]
        is_closed = len(list(csv.reader([self._outline(line), ""]))) == 2
        tabs = {each.count(b"\t") for each in lines[start : start + 2] if each.strip()}
        is_whole = self._table is _TSV and len(tabs) == 1
        return int(is_closed or is_whole or _ESCAPED.sub(b"", line).count(b'"') % 2 == 0)

    def _follows_rfc(self, lines: list[bytes], start: int, end_min: int) -> bool:
        end = start
        while end < end_min and (length := self._parsed_length(lines, end, has_backslashes=False)):
            end += length
        return end >= end_min and '"' not in _QUOTED_CELL.sub("", self._outline(b"\n".join(lines[start:end])))

    def _parsed_length(self, lines: list[bytes], start: int, *, has_backslashes: bool) -> int:
        def outlines() -> Iterator[str]:
            size = 0
            for index in range(start, len(lines)):
                yield self._outline(_ESCAPED.sub(b"_", lines[index]) if has_backslashes else lines[index])
                if (size := size + len(lines[index]) + 1) > ROW_BYTES_MAX:
                    return
            if not self._is_at_end:
                raise _Unfinished

        reader = csv.reader(outlines(), strict=True)
        try:
            cells = next(reader)
        except csv.Error:
            return 0
        # In TSV, two stray quotation marks can seem to enclose several rows, each of which has all its tabs.
        tabs = {each.count(b"\t") for each in lines[start : start + reader.line_num]}
        is_stray = self._table is _TSV and len(tabs) == 1 and any("," in each for each in cells)
        return 1 if is_stray and b"".join(lines[start : start + reader.line_num]).count(b'"') == 2 else reader.line_num

    def _outline(self, text: bytes) -> str:
        return text.translate(self._table, b" \r").decode("latin-1")
