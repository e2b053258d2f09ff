"""The reader of CSV and TSV. The module `csv` finds the end of each row, and the row keeps its bytes.

A quotation mark in a quoted cell is doubled (RFC 4180), or follows a backslash (Spark, MySQL). The RFC applies wherever
the lines follow it.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, pairwise

from millstream.broker.record_files.lines import LINE_BYTES_MAX, Lines, WrongFormat

# The columns of the console's download.
CSV_COLUMNS = ("partition", "offset", "time", "key", "value", "headers")
# A quotation mark that is not closed within so many bytes does not begin a cell.
ROW_BYTES_MAX = 1024 * 1024
# Only the ends of rows matter. So all delimiters become commas, and spaces around quoted cells are left out.
_CSV, _TSV = bytes.maketrans(b";\t|", b",,,"), bytes.maketrans(b",\t", b"_,")
_QUOTED_CELL = re.compile(r'(?<![^,\n])(?:"[^"]*")+')
_ESCAPED = re.compile(rb'\\[\\"]')


class CsvRows:
    """Reads one input. Inside, EOFError means that a row goes on in lines that are not read yet."""

    def __init__(self, suffix: str) -> None:
        self._table = _TSV if suffix == ".tsv" else _CSV
        self._lines: list[bytes] = []
        self._is_last = False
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
                while starts[-1] < len(lines) and (length := self._row_length(starts[-1])):
                    starts.append(starts[-1] + length)
            end = starts[-1]
            is_verbatim = end == len(starts) - 1
            rows = lines[:end] if is_verbatim else [b"\n".join(lines[a:b]) for a, b in pairwise(starts)]
            numbers, rows = [count + each + 1 for each in starts[:-1]], [each.removesuffix(b"\r") for each in rows]
            yield Lines(numbers, rows, count := count + end, block.read_bytes, is_verbatim)
            if not length:
                raise WrongFormat(count + 1, "a quoted cell is not closed")
            del lines[:end]

    def _are_rows(self) -> bool:
        """Fast path of `_row_length`: whether each line is a valid row."""
        text = b"\n".join(self._lines)
        if b'"' not in text or b'\\"' in text:
            return b'"' not in text
        with suppress(csv.Error):
            return sum(1 for _ in csv.reader(self._outline(text).split("\n"), strict=True)) == len(self._lines)
        return False

    def _row_length(self, start: int) -> int:
        """The number of lines of the row that begins at `start`. 0 if it is invalid."""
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
        return doubled or escaped or int(is_closed or _ESCAPED.sub(b"", line).count(b'"') % 2 == 0)

    def _parsed_length(self, start: int, *, has_backslashes: bool = False) -> int:
        def outlines() -> Iterator[str]:
            size = 0
            for line in map(self._lines.__getitem__, range(start, len(self._lines))):
                yield self._outline(_ESCAPED.sub(b"_", line) if has_backslashes else line)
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
