"""The reader of CSV and TSV. The module `csv` finds the end of each row, and the row keeps its bytes.

A quotation mark in a quoted cell is doubled (RFC 4180), or follows a backslash (Spark, MySQL). The RFC applies wherever
the lines follow it. MySQL also writes a backslash before a line break in a cell. Such lines are one row if they then
have as many cells as the rows before them, because a cell of other writers can end with a backslash. If no other row
can show that, the file is refused.
"""

from __future__ import annotations

import csv
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain, pairwise

from millstream.broker.record_files.lines import LINE_BYTES_MAX, Lines, WrongFormat

# The columns of the console's download.
CSV_COLUMNS = ("partition", "offset", "time", "key", "value", "headers")
# A quotation mark that is not closed within so many bytes does not begin a cell.
ROW_BYTES_MAX = 1024 * 1024
# If more lines with a backslash at their end are no row together, each is one. Trying all beginnings is quadratic.
RETRIED_LINES_MAX = 16
# Only the ends of rows matter. So all delimiters become commas, and spaces around quoted cells are left out.
_CSV, _TSV = bytes.maketrans(b";\t|", b",,,"), bytes.maketrans(b",\t", b"_,")
_QUOTED_CELL = re.compile(r'(?<![^,\n])(?:"[^"]*")+')
ESCAPED = re.compile(rb'\\[\\"]')
# A quotation mark that can begin a cell, which then does not end in its line.
_OPEN_CELL = re.compile(rb'"(?<![^,;\t|\r\n ]")(?>(?:[^"\n]++|"")*)(?:\n|\Z)')
_BACKSLASH_AT_END = re.compile(rb"\\\r?$", re.MULTILINE)
# A line that MySQL continues. Unlike a path of Windows, it has no backslash before a letter or digit, except \N and \0.
_CONTINUED = re.compile(rb"(?>(?:[^\\]++|\\(?:[^A-Za-z1-9\x80-\xff]|N\b))*)\\")
# The delimiters inside these parts of a row are text.
_NO_DELIMITERS = re.compile(rb'\\.|(?<![^,;\t| ])(?:"[^"]*")+', re.DOTALL)
_TAB = ord("\t")
_NOT_CLOSED = "a quoted cell is not closed"
_MAY_CONTINUE = "it ends with a backslash, and no other row shows whether that continues the row, as MySQL's does"

# The delimiters of a row, each with its number.
_Shape = set[tuple[int, int]]


class CsvRows:
    """Reads one input. Inside, EOFError means that a row goes on in lines that are not read yet."""

    def __init__(self, suffix: str, skipped_lines: int = 0) -> None:
        self._skipped_lines = skipped_lines
        self._first = self._previous = b""  # the first row, and the row before those that are being read
        self._table = _TSV if suffix == ".tsv" else _CSV
        self._lines: list[bytes] = []
        self._is_last = False
        self._unjoined_end = 0  # no backslash continues a line before the one with this number
        self._first_tabs = -1  # how many tabs the first line has
        csv.field_size_limit(max(LINE_BYTES_MAX, csv.field_size_limit()))

    def read(self, blocks: Iterator[Lines]) -> Iterator[Lines]:
        """The `blocks` have their carriage returns. Raises WrongFormat."""
        count, lines = 0, self._lines
        for block in chain(blocks, [Lines((), (), 0)]):
            lines += block.texts
            self._is_last = not block.texts
            if lines and not count:
                self._first_tabs = lines[0].count(b"\t")
            starts = list(range(len(lines) + 1)) if self._are_rows() else [0]
            length = 1
            with suppress(EOFError):
                while starts[-1] < len(lines) and (length := self._length(starts[-1], count + starts[-1] + 1)):
                    self._previous = b"\n".join(lines[starts[-1] : starts[-1] + length])
                    self._first = self._first or self._previous
                    starts.append(starts[-1] + length)
            end = starts[-1]
            is_verbatim = end == len(starts) - 1
            rows = lines[:end] if is_verbatim else [b"\n".join(lines[a:b]) for a, b in pairwise(starts)]
            numbers, rows = [count + each + 1 for each in starts[:-1]], [each.removesuffix(b"\r") for each in rows]
            yield Lines(numbers, rows, count := count + end, block.read_bytes, is_verbatim)
            if not length:
                raise WrongFormat(count + 1, _NOT_CLOSED if self._length_by_quotes(end) == 0 else _MAY_CONTINUE)
            if rows:
                self._first, self._previous = self._first or rows[0], rows[-1]
            del lines[:end]

    def _are_rows(self) -> bool:
        """Fast path of `_length`: whether each line is a valid row."""
        text = b"\n".join(self._lines)
        if are_whole_rows(text):
            return True
        if b'\\"' in text or _BACKSLASH_AT_END.search(text):
            return False
        with suppress(csv.Error):
            return sum(1 for _ in csv.reader(self._outline(text).split("\n"), strict=True)) == len(self._lines)
        return False

    def _length(self, start: int, number: int) -> int:
        """The number of lines of the row that begins at `start`, which is the line `number`. 0 if it is invalid."""
        length = self._length_by_quotes(start)
        if length <= 1 and number >= self._unjoined_end and _is_continued(self._lines[start]):
            if number <= self._skipped_lines and not _shape_of(self._previous) and not _shape_of(self._lines[start]):
                return 1  # a title, with which the first row must not be skipped
            joined, line_count = self._length_by_backslashes(start)
            if joined != 1:
                length = joined
            elif line_count > RETRIED_LINES_MAX:
                self._unjoined_end = number + line_count - 1
        return length or int(number <= self._skipped_lines)

    def _length_by_backslashes(self, start: int) -> tuple[int, int]:
        """0 if the lines can be one row or several. Also returns how many lines the backslashes connect."""
        # A delimiter that only one of these rows has is text.
        wanted = self._delimiters(_shape_of(self._first) & _shape_of(self._previous) or _shape_of(self._previous))
        lines = self._continued(start, wanted)
        if not wanted:  # there is no row before, or only a title
            wanted = self._delimiters(_shape_of(b"\n".join(self._continued(start + len(lines), wanted))))
        return _length_of_row(lines, wanted), len(lines)

    def _delimiters(self, shape: _Shape) -> _Shape:
        """In TSV, the other delimiters are text also in a row without tabs."""
        return {(sign, count) for sign, count in _preferring_tabs(shape) if sign == _TAB or self._table is _CSV}

    def _continued(self, start: int, wanted: _Shape) -> list[bytes]:
        """The lines that backslashes join, until they are too many for a row of the `wanted` shape."""
        lines: list[bytes] = []
        size, counts = 0, Counter[int]()
        for line in map(self._lines.__getitem__, range(start, len(self._lines))):
            lines.append(line)
            size += len(line) + 1
            counts.update(dict(_shape_of(line)))
            has_too_many = bool(wanted) and all(counts[sign] > count for sign, count in wanted)
            if not _is_continued(line) or size > ROW_BYTES_MAX or has_too_many:
                return lines
        if not self._is_last:
            raise EOFError
        return lines

    def _length_by_quotes(self, start: int) -> int:
        if b'"' not in self._lines[start]:
            return 1
        doubled, escaped = self._parsed_length(start), self._parsed_length(start, has_backslashes=True)
        if doubled and escaped and doubled != escaped:
            end = start
            while end < start + max(doubled, escaped) and (length := self._parsed_length(end)):
                end += length
            unquoted = _QUOTED_CELL.sub("", self._outline(b"\n".join(self._lines[start:end])))
            return doubled if length and '"' not in unquoted else escaped
        # Writers that never quote leave quotation marks in cells, as in "Big" nail. Databases write TSV like that.
        line, *others = self._lines[start : start + (doubled or escaped or 2)]
        parts, tabs = b"".join([line, *others]).split(b'"'), {each.count(b"\t") for each in (line, *others)}
        encloses_rows = len(parts) == 3 and b"\t" in parts[1] and tabs == {self._first_tabs}
        if self._table is _TSV and (
            encloses_rows if doubled or escaped else len(tabs) == 1 or not b"".join(others).strip()
        ):
            return 1
        is_closed = len(list(csv.reader([self._outline(line), ""]))) == 2
        return doubled or escaped or int(is_closed or ESCAPED.sub(b"", line).count(b'"') % 2 == 0)

    def _parsed_length(self, start: int, *, has_backslashes: bool = False) -> int:
        def outlines() -> Iterator[str]:
            size = 0
            for line in map(self._lines.__getitem__, range(start, len(self._lines))):
                yield self._outline(ESCAPED.sub(b"_", line) if has_backslashes else line)
                if (size := size + len(line) + 1) > ROW_BYTES_MAX:
                    return
            if not self._is_last:
                raise EOFError

        with suppress(csv.Error):
            next(reader := csv.reader(outlines(), strict=True))
            return reader.line_num
        return 0

    def _outline(self, text: bytes) -> str:
        return text.translate(self._table, b" \r").decode("latin-1")


def are_whole_rows(lines: bytes) -> bool:
    """A quick proof that no cell of these lines has a line break. False proves nothing."""
    if b"\\" in lines and (_BACKSLASH_AT_END.search(lines) or _OPEN_CELL.search(ESCAPED.sub(b"_", lines))):
        return False
    return b'"' not in lines or not _OPEN_CELL.search(lines)


def have_equal_columns(rows: Iterable[bytes]) -> bool:
    """Whether one of the delimiters divides all rows into the same number of cells. It stops as soon as none can."""
    common: _Shape | None = None
    for row in rows:
        # In one form, a backslash is only text.
        counts = _shape_of(row) | _shape_of(row.replace(b"\\", b"_")) if b"\\" in row else _shape_of(row)
        common = counts if common is None else common & counts
        if not common:
            return False
    return True


def _length_of_row(lines: list[bytes], wanted: _Shape) -> int:
    """The result of `_length_by_backslashes` for lines that backslashes connect, beside rows of the `wanted` shape."""
    if wanted:
        fitting, fitting_alone = wanted & _shape_of(b"\n".join(lines)), wanted & _shape_of(lines[0])
        if fitting_alone and lines[0].endswith(b"\r"):  # MySQL writes its backslash directly before the line feed
            return 1
        return len(lines) if fitting and fitting_alone <= fitting else 1
    if _is_continued(lines[-1]):  # MySQL ends its last row
        return 1
    shapes = [_preferring_tabs(_shape_of(line)) for line in lines]
    return 0 if all(shape == shapes[0] for shape in shapes) else len(lines)


def _is_continued(line: bytes) -> bool:
    line = line.removesuffix(b"\r")
    return line.endswith(b"\\") and _CONTINUED.fullmatch(line) is not None


def _shape_of(row: bytes) -> _Shape:
    outline = _NO_DELIMITERS.sub(b"", row)
    return {(sign, outline.count(sign)) for sign in b",;\t|" if sign in outline}


def _preferring_tabs(shape: _Shape) -> _Shape:
    """Beside tabs, the other delimiters are text."""
    return {(sign, count) for sign, count in shape if sign == _TAB} or shape
