"""Rows of CSV that take several lines, because a quoted cell has a line break."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from millstream.broker.extensions.record_files.line_checks import Chunk, LineChecks

# The columns of the console's download.
CSV_COLUMNS = ("partition", "offset", "time", "key", "value", "headers")
# A row of CSV (RFC 4180) with any usual delimiter, and one that ends inside a quoted cell. Blanks may surround a quoted
# cell. Other cells may have quotation marks, as in 5" nail, unless they begin like JSON.
_OPEN_CELL = rb' *+"(?:[^"]++|"")*+'
_CELL = rb'(?:%b" *+|(?![ \[{]*+")[^,;\t|]*+)' % _OPEN_CELL
# An atomic group instead of `*+`, with which Python 3.11.2 continues inside the repetition that has failed.
_FIRST_CELLS = rb"(?>(?:%b[,;\t|])*)" % _CELL
_ROW = re.compile(_FIRST_CELLS + _CELL)
_OPEN_ROW = re.compile(_FIRST_CELLS + _OPEN_CELL)
# A quotation mark that is not closed within so many bytes does not begin a cell.
ROW_BYTES_MAX = 1024 * 1024


class CsvRows:
    """Joins the lines of each row of a CSV file. A row has the number of its first line."""

    def __init__(self, file: str, checks: LineChecks) -> None:
        self._file = file
        self._checks = checks
        self._number = 0
        # The first row that has only one line, usually the heading.
        self._first_row = b""
        # The lines of a row whose quoted cell is not closed yet.
        self._open: list[bytes | None] = []
        self._open_bytes = 0
        self._warned: set[str] = set()

    def joined(self, chunks: Iterator[Chunk]) -> Iterator[Chunk]:
        for lines, size in chunks:
            if self._first_row and not self._open and not any(map(_OPEN_ROW.fullmatch, _with_quotes(lines))):
                self._number += len(lines)
                yield lines, size
            else:
                yield [row for line in lines for row in self._add(line)], size
        if self._open:
            yield self._close(), 0

    def _add(self, line: bytes | None) -> list[bytes | None]:
        self._number += 1
        if not self._open and not _opens_cell(line):
            self._first_row = self._first_row or line or b""
            return [line]
        text = line or b""
        is_last = bool(self._open) and not _opens_cell(b'"' + text)
        self._open.append(line)
        self._open_bytes += len(text) + 1
        return self._close() if is_last or self._open_bytes > ROW_BYTES_MAX else []

    def _close(self) -> list[bytes | None]:
        lines, self._open, self._open_bytes = self._open, [], 0
        row = b"\n".join([line or b"" for line in lines])
        number = self._number - len(lines) + 1
        if len(lines) == 1 or _are_whole_rows(row, self._first_row):
            finding = "stray quotation marks do not join complete rows, so each line is a record"
        elif _ROW.fullmatch(row):
            finding = "a quoted cell has a line break, so the lines of its row are one record"
            lines = [row, *[None] * (len(lines) - 1)]
        else:
            self._checks.doubt(number, "a quoted cell is not closed")
            return lines
        if finding not in self._warned:
            self._warned.add(finding)
            self._checks.warn(self._checks.with_escape(f"{self._file}, line {number}: {finding}"))
        return lines


def warning_of_rows(chunks: Iterator[Chunk], source: str, checks: LineChecks) -> Iterator[Chunk]:
    """Pass the chunks on, and warn of the first line that seems to be a part of a CSV row."""
    count = 0
    for lines, size in chunks:
        yield lines, size
        suspects = [line for line in _with_quotes(lines) if line.count(b'"') % 2]
        if first := next(filter(_opens_cell, suspects), None):
            finding = (
                "a quotation mark has no partner in this line. Rows with line breaks only stay whole in a file named "
                ".csv or .tsv"
            )
            checks.warn(checks.with_escape(f"{source}, line {count + lines.index(first) + 1}: {finding}"))
            break
        count += len(lines)
    yield from chunks


def _with_quotes(lines: Sequence[bytes | None]) -> list[bytes]:
    """The lines, unless none of them can open a quoted cell: they have no quotation marks, or begin like JSON."""
    texts = list(filter(None, lines))
    return [] if b'"' not in b"".join(texts) or (min(texts) >= b'{"' and max(texts) < b"{#") else texts


def _opens_cell(line: bytes | None) -> bool:
    return line is not None and b'"' in line and _OPEN_ROW.fullmatch(line) is not None


def _are_whole_rows(text: bytes, first_row: bytes) -> bool:
    """Whether each line has the tabs of a whole row, and the only quoted cell would enclose some of them.

    Databases export TSV without quoting, so stray quotation marks can seem to enclose several rows."""
    counts = {line.count(b"\t") for line in text.split(b"\n")}
    if first_row:
        counts.add(b"".join(first_row.split(b'"')[::2]).count(b"\t"))
    parts = text.split(b'"')
    return len(counts) == 1 and len(parts) in (2, 3) and b"\t" in parts[1]
