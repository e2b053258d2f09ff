"""Reads the lines of a file with records, for `millstream produce`, `millstream bench`, set-up files and the console.

Values are bytes, so their encoding does not matter. Only files that begin with a byte order mark are changed: the mark
is removed, and UTF-16 becomes UTF-8.

| in a named file | what happens |
|---|---|
| blank lines at the end, or between lines of JSON | they are skipped, with a warning |
| a value of JSON that takes several lines | it is one record, or one for each item of a list, with a warning |
| such a value after a comment or other text | it is refused |
| in a file of JSON: a wrapped value after values of one line each, or only a list of objects | it is refused |
| a row of a .csv or .tsv file with a line break in a quoted cell | it is one record, with a warning |
| a quoted cell that is not closed | it is refused |

Each line of standard input is a record, unless the input begins with indented JSON, which is refused. Without
`LineChecks`, each line is a record.
"""

from __future__ import annotations

import codecs
import json
import os
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import chain, islice, repeat

from millstream.broker.client.errors import ClientError, InvalidArgument
from millstream.broker.client.producer import InvalidRecord
from millstream.broker.text import count_text, marked_encoding

CHUNK_BYTES = 256 * 1024
# The most lines of a file in memory that are checked at once. However short a line is, it then needs about 150 bytes.
BLOCK_LINES_MAX = 8192
# Lines up to this length are always accepted. Only for a longer one does `read_lines` ask for the real limit.
USUAL_LINE_BYTES_MAX = 1024 * 1024
LINE_BYTES_MAX = 1 << 30
# More blank lines in a row than these are not an editor's leftovers.
BLANK_END_LINES_MAX = 100_000
# If so many lines continue one value of JSON, the file is not a list of lines of which the first is broken.
JSON_LINES_MIN = 4
# Indented JSON is checked as a whole before its first record, so it must fit into memory.
INDENTED_BYTES_MAX = 32 * 1024 * 1024
INDENTED_CHUNK_LINES = 10_000
ONE_LINE_EACH = (
    "each record needs a line of its own, as `jq -c` writes it; for the records of a list, use `jq -c '.[]'`"
)
_LIST_OF_OBJECTS = re.compile(rb"\s*\[\s*\{.*\}\s*,\s*\{")
# Database viewers and shells write comments around the documents that they export.
_COMMENTS = (b"//", b"/*", b"#", b"--")
_BEFORE_VALUE = re.compile(r"[ \t\r\n,\x1a]*+(?=.)")
# A line break after the start of an object, or of a list of objects.
_JSON_FRAGMENT = re.compile(rb'\n(?:(?<=\{\n)[ \t]*+"[^"\n]++" *:|(?<=\[\n)[ \t]*+\{ *["\n])')
_JSON_SUFFIXES = (".json", ".jsonl", ".ndjson")
_CLOSING_BRACKETS = {b"{": b"}", b"[": b"]"}
_JSON_STRING = re.compile(rb'"(?:[^"\\]++|\\.)*+"?')
_INDENTATION = re.compile(r"[\r\n][ \t\r\n]*")
# Logs begin their lines with a time or a process id in brackets, which is a list of JSON, too.
_LOG_LINE = re.compile(rb"\[[ 0-9.]+\].")
# A row of CSV (RFC 4180) with any usual delimiter, and one that ends inside a quoted cell. Blanks may surround a quoted
# cell. Other cells may have quotation marks, as in 5" nail, unless they begin like JSON.
_OPEN_CELL = rb' *+"(?:[^"]++|"")*+'
_CELL = rb'(?:%b" *+|(?![ \[{]*+")[^,;\t|]*+)' % _OPEN_CELL
# An atomic group instead of `*+`, with which Python 3.11.2 continues inside the repetition that has failed.
_FIRST_CELLS = rb"(?>(?:%b[,;\t|])*)" % _CELL
_ROW = re.compile(_FIRST_CELLS + _CELL)
_OPEN_ROW = re.compile(_FIRST_CELLS + _OPEN_CELL)
# A quotation mark that is not closed within so many bytes does not begin a cell.
ROW_BYTES_MAX = USUAL_LINE_BYTES_MAX
# Patterns for the first bytes of formats that are refused, because their lines would be meaningless records.
_NO_TEXT = {
    rb"\x1f\x8b\x08": "compressed with gzip: unpack it first, as with zcat",
    rb"\x28\xb5\x2f\xfd": "compressed with zstd: unpack it first, as with zstdcat",
    rb"BZh[1-9]1AY&SY": "compressed with bzip2: unpack it first, as with bzcat",
    rb"\xfd7zXZ\x00": "compressed with xz: unpack it first, as with xzcat",
    rb"\x04\x22\x4d\x18": "compressed with lz4: unpack it first, as with lz4cat",
    rb"PK\x03\x04|\xd0\xcf\x11\xe0": "a spreadsheet or ZIP archive: save it as text first",
    rb"PAR1\x15|Obj\x01(?s:.*)avro\.": "a file of Parquet or Avro: convert it to lines of JSON first",
    rb"\x00?([\t\n\r -~]\x00){4}": "UTF-16 without a byte order mark: save it as UTF-8",
}

# Lines, and the number of bytes that were read for them. None stands for a line that is no record.
Chunk = tuple[Sequence[bytes | None], int]


class InvalidLine(ClientError):
    """The line `number` of a file cannot be a record."""

    def __init__(self, number: int, reason: str) -> None:
        super().__init__(reason)
        self.number = number


def _raise(error: InvalidLine) -> None:
    raise error


@dataclass(frozen=True, slots=True)
class LineChecks:
    """Turns on the checks for lines that are not meant as records.

    `escape` tells the user how to turn them off. `warn` is called at most once for each kind of finding.
    `keeps_blank` is for callers that give blank lines a meaning."""

    escape: str
    warn: Callable[[str], None]
    keeps_blank: bool = False
    # A schema decides whether a list is one value.
    has_schema: bool = False
    # Whether the lines of an indented value are one record. For kcat, they are not.
    joins_json: bool = True
    # Whether each record is an object of JSON. Then a list stands for its items, even if it takes only one line.
    needs_objects: bool = False
    # Called before lines that would be wrong records. If it returns, they are records.
    refuse: Callable[[InvalidLine], None] = _raise
    # Whether the file was read before. The search for fragments is the slowest check, so it is not repeated.
    is_checked: bool = False

    def doubt(self, number: int, reason: str) -> None:
        self.refuse(InvalidLine(number, self.with_escape(reason)))

    def with_escape(self, sentence: str) -> str:
        return f"{sentence}. If each line is meant as a record, {self.escape}"


@dataclass(frozen=True, slots=True)
class LineLimit:
    """The length above which a line is refused. If it is derived from a `setting`, the refusal names that instead."""

    bytes_max: int = LINE_BYTES_MAX
    setting: str = ""

    def check(self, name: str, size: int) -> None:
        """Raises InvalidRecord."""
        if size > self.bytes_max:
            raise InvalidRecord(f"{name} is longer than {self.setting or f'{self.bytes_max} bytes'}")


def read_lines(
    file: str | None, checks: LineChecks | None, limit: Callable[[], LineLimit] = LineLimit
) -> Iterator[Chunk]:
    """Read a file or standard input. Yields lines as soon as they are complete.

    The last line does not need a newline. `limit` is called at the first line that is unusually long.
    Raises InvalidLine, InvalidRecord, which is about the next line, or ClientError if the file cannot be read."""
    return _lines_of(_blocks(file), file, checks, limit)


def _lines_of(
    blocks: Iterator[bytes], file: str | None, checks: LineChecks | None, limit: Callable[[], LineLimit]
) -> Iterator[Chunk]:
    chunks = _split(blocks, file, cache(limit), checks)
    if checks is None:
        return chunks
    if file is None:
        return _warning_of_rows(_refusing_indented_start(chunks, checks), "standard input", checks)
    records = _records_of_file(_with_next_line(chunks), file, checks)
    if file.lower().endswith(".json") and not checks.has_schema:
        records = _refusing_list(records, checks)
    if file.lower().endswith((".csv", ".tsv")):
        return _CsvRows(file, checks).joined(records)
    if checks.joins_json and not checks.is_checked:
        records = _refusing_fragments(records, file, checks)
    return _warning_of_rows(records, file, checks)


def read_numbered_lines(file: str, checks: LineChecks | None, bytes_max: int) -> Iterator[tuple[int, bytes]]:
    """The lines of a file that are records, with their numbers. Raises InvalidLine or another ClientError."""
    return _numbered(read_lines(file, checks, lambda: LineLimit(bytes_max)))


def numbered_lines_of(content: bytes, file: str, checks: LineChecks | None) -> Iterator[tuple[int, bytes]]:
    """`read_numbered_lines` for a file whose content is in memory."""
    return _numbered(_lines_of(_blocks_of(content), file, checks, LineLimit))


def _blocks_of(content: bytes) -> Iterator[bytes]:
    start = 0
    while start < len(content):
        size = CHUNK_BYTES
        while content.count(b"\n", start, start + size) > BLOCK_LINES_MAX:
            size //= 2
        yield content[start : start + size]
        start += size


def _numbered(chunks: Iterator[Chunk]) -> Iterator[tuple[int, bytes]]:
    number = 1
    try:
        for lines, _ in chunks:
            for line in lines:
                if line is not None:
                    yield number, line
                number += 1
    except InvalidRecord as error:
        raise InvalidLine(number, str(error)) from None


class _CsvRows:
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


def _refusing_indented_start(chunks: Iterator[tuple[list[bytes], int]], checks: LineChecks) -> Iterator[Chunk]:
    """Later lines are not checked: a log that is followed can have anything in it, and must not stop."""
    for lines, size in islice(chunks, 1):
        if checks.joins_json and _json_lines(lines) > 1:
            checks.doubt(1, f"the JSON takes several lines, but {ONE_LINE_EACH}")
        yield lines, size
    yield from chunks


def _refusing_list(chunks: Iterator[Chunk], checks: LineChecks) -> Iterator[Chunk]:
    """Pass the chunks on, unless their only record is a list of objects. With indentation, it would be its items."""
    held: list[Chunk] = []
    records: list[tuple[int, bytes]] = []
    count = 0
    for lines, size in chunks:
        records += islice(((number, line) for number, line in enumerate(lines, count + 1) if line), 2)
        count += len(lines)
        if not records:
            yield lines, size
            continue
        held.append((lines, size))
        if len(records) > 1 or not _LIST_OF_OBJECTS.match(records[0][1]):
            break
    else:
        if records:
            checks.doubt(records[0][0], f"the whole list would be one record, but {ONE_LINE_EACH}")
    yield from chain(held, chunks)


def _refusing_fragments(chunks: Iterator[Chunk], file: str, checks: LineChecks) -> Iterator[Chunk]:
    """Pass the chunks on, up to one in which the lines of a value of JSON would become separate records."""
    count, last = 0, b""
    for lines, size in chunks:
        text = b"\n".join([last, *[line or b"" for line in lines]])
        if found := _JSON_FRAGMENT.search(text):
            reason = "each line of the indented JSON would be a record. To keep it whole, remove the text around it"
            checks.doubt(count + text.count(b"\n", 0, found.start()), reason)
        elif file.lower().endswith(_JSON_SUFFIXES) and (first := next(filter(_is_unfinished_json, lines), None)):
            checks.doubt(
                count + lines.index(first) + 1, "the JSON does not end in this line. `jq -c .` joins such lines"
            )
        yield lines, size
        count, last = count + len(lines), text[-1:].strip()


def _is_unfinished_json(line: bytes | None) -> bool:
    """Whether the line begins an object or a list, and leaves it open. A bracket alone need not be JSON."""
    text = (line or b"").strip()
    opening = text[:1]
    closing = _CLOSING_BRACKETS.get(opening)
    if closing is None or text == opening or (text.endswith(closing) and text.count(opening) == text.count(closing)):
        return False
    outside = _JSON_STRING.sub(b"", text)
    return outside.count(opening) > outside.count(closing)


def _warning_of_rows(chunks: Iterator[Chunk], source: str, checks: LineChecks) -> Iterator[Chunk]:
    """Pass the chunks on, and warn of the first line that seems to be a part of a CSV row."""
    count = 0
    for lines, size in chunks:
        yield lines, size
        suspects = (line for line in lines if line and line.count(b'"') % 2 == 1)
        if first := next(filter(_opens_cell, suspects), None):
            finding = (
                "a quotation mark has no partner in this line. Rows with line breaks only stay whole in a file named "
                ".csv or .tsv"
            )
            checks.warn(checks.with_escape(f"{source}, line {count + lines.index(first) + 1}: {finding}"))
            break
        count += len(lines)
    yield from chunks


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


def _with_next_line(chunks: Iterator[tuple[list[bytes], int]]) -> Iterator[tuple[list[bytes], int]]:
    """Move the last line of a chunk to the next one, if only the line after it can show that its JSON continues."""
    held: list[bytes] = []
    for lines, size in chunks:
        last = lines[-1].strip()
        is_open = not held and last.startswith((b"[", b"{")) and last.endswith((b",", b"[", b"{"))
        yield lines[:-1] if is_open else held + lines, size
        held = lines[-1:] if is_open else []
    if held:
        yield held, 0


def _records_of_file(chunks: Iterator[tuple[list[bytes], int]], file: str, checks: LineChecks) -> Iterator[Chunk]:
    keeps_blank = checks.keeps_blank
    count = skipped = first_skipped = 0
    is_json: bool | None = None  # the first line that is neither blank nor a comment decides
    has_comment = False
    blanks: list[bytes] = []
    for lines, size in chunks:
        found: list[bytes | None] = []
        for index, line in enumerate(lines):
            text = line.strip(b" \t\r\x1a")  # old Windows tools end a file with Ctrl-Z
            if not text and not keeps_blank and len(blanks) < BLANK_END_LINES_MAX:
                blanks.append(line)
                continue
            may_continue = is_json is None or (is_json and text in (b"[", b"{"))
            if is_json is None and text.startswith(_COMMENTS):
                has_comment = True
            elif is_json is None:
                is_json = _json_lines([line]) == 1 and not _LOG_LINE.match(text)
            is_list = may_continue and checks.needs_objects and _json_lines([line]) == 1 and text.startswith(b"[")
            if is_list or (may_continue and checks.joins_json and _json_lines(lines[index:]) > 1):
                if not has_comment:
                    yield [*found, *[None] * len(blanks)], size
                    yield from _indented_json(chain([(lines[index:], 0)], chunks), file, count + index, checks)
                    return
                checks.doubt(count + index + 1, f"remove the comments, or else {ONE_LINE_EACH}")
            if blanks:
                found += [None] * len(blanks) if is_json else blanks
                if is_json:
                    skipped += len(blanks)
                    first_skipped = first_skipped or count + index - len(blanks) + 1
                blanks = []
            # Concatenated files can have a byte order mark in any line.
            found.append(line.removeprefix(codecs.BOM_UTF8) if is_json else line)
        count += len(lines)
        yield found, size
    if skipped or blanks:
        place = f"{file}, line {first_skipped or count - len(blanks) + 1}"
        checks.warn(checks.with_escape(f"{place}: skipped {count_text(skipped + len(blanks), 'blank line')}"))


def _json_lines(lines: list[bytes]) -> int:
    """How many of these lines the object or list of JSON takes with which they begin. 0 if there is none."""
    if not lines[0].lstrip().startswith((b"[", b"{")):
        return 0
    text = b"\n".join(lines).decode(errors="replace").strip()
    try:
        return text.count("\n", 0, json.JSONDecoder(object_pairs_hook=len).raw_decode(text)[1]) + 1
    except json.JSONDecodeError as error:
        # The value may end in the next chunk, or have comments or a comma too many.
        is_indented = re.match(r"[\[{]+\s*\n[ \t]", text) is not None
        is_cut = "\n" in text and error.pos == len(text) and lines[0].rstrip().endswith((b",", b"[", b"{"))
        return len(lines) + 1 if is_indented or is_cut or error.lineno >= JSON_LINES_MIN else 0
    except (ValueError, RecursionError):  # too many digits or levels for Python
        return 0


def _indented_json(
    chunks: Iterator[tuple[list[bytes], int]], file: str, lines_before: int, checks: LineChecks
) -> Iterator[Chunk]:
    """The rest of a file as values of JSON. Raises InvalidRecord before the first if one of them is invalid."""
    parts, length, size = [], 0, 0
    for lines, read_bytes in chunks:
        # Latin-1 keeps all bytes, whatever their encoding.
        parts.append(b"".join([line.removeprefix(codecs.BOM_UTF8) + b"\n" for line in lines]).decode("latin-1"))
        length, size = length + len(parts[-1]), size + read_bytes
        if length > INDENTED_BYTES_MAX:
            raise InvalidRecord(checks.with_escape(f"above {INDENTED_BYTES_MAX >> 20} MiB, {ONE_LINE_EACH}"))
    text = "".join(parts)
    parts.clear()
    try:
        count = sum(1 for _ in _record_spans(text, checks))
    except (json.JSONDecodeError, RecursionError) as error:
        line = lines_before + getattr(error, "lineno", 1)
        reason = f"each record needs a line of its own, or valid JSON, but that has a mistake in line {line}"
        raise InvalidRecord(checks.with_escape(reason)) from None
    if not checks.needs_objects:
        finding = f"the indented JSON became {count_text(count, 'record')}"
        checks.warn(checks.with_escape(f"{file}, line {lines_before + 1}: {finding}"))
    records = _unindented(text, checks)
    while some := list(islice(records, INDENTED_CHUNK_LINES)):
        yield some, 0
    yield [], size


def _unindented(text: str, checks: LineChecks) -> Iterator[bytes | None]:
    """Each value in the place of its first line. Only the indentation is removed, so numbers keep their digits.

    If values share a line, the later ones take the next places, so that `--skip-lines` can continue after any."""
    free_places = counted = 0
    for start, end in _record_spans(text, checks):
        free_places, counted = free_places + text.count("\n", counted, start), start
        yield from repeat(None, free_places)
        yield _INDENTATION.sub("", text[start:end]).encode("latin-1")
        free_places = min(free_places, 0) - 1


def _record_spans(text: str, checks: LineChecks) -> Iterator[tuple[int, int]]:
    """Where each value begins and ends. A list that takes several lines stands for its items."""
    for start, end in _json_spans(text, 0, len(text)):
        is_list = text[start] == "[" and (checks.needs_objects or _INDENTATION.search(text, start, end))
        yield from _json_spans(text, start + 1, end - 1) if is_list else [(start, end)]


def _json_spans(text: str, position: int, end: int) -> Iterator[tuple[int, int]]:
    # Only the positions matter, so objects and numbers are not built.
    decoder = json.JSONDecoder(parse_int=len, parse_float=len, object_pairs_hook=len)
    while gap := _BEFORE_VALUE.match(text, position, end):
        position = decoder.raw_decode(text, gap.end())[1]
        yield gap.end(), position


def _blocks(file: str | None) -> Iterator[bytes]:
    try:
        if file is not None and os.path.isdir(file):
            raise InvalidArgument(f"cannot read {file}: it is a directory")
        descriptor = sys.stdin.fileno() if file is None else os.open(file, os.O_RDONLY)
    except OSError as error:
        raise InvalidArgument(f"cannot read {file}: {error.strerror}") from None
    try:
        while data := os.read(descriptor, CHUNK_BYTES):
            yield data
    except OSError as error:  # for example a directory, which can be opened but not read
        raise ClientError(f"cannot read {file or 'standard input'}: {error.strerror}") from None
    finally:
        if file is not None:
            os.close(descriptor)


def _split(
    blocks: Iterator[bytes], file: str | None, limit: Callable[[], LineLimit], checks: LineChecks | None
) -> Iterator[tuple[list[bytes], int]]:
    # The parts of a line that is not complete.
    parts: list[bytes] = []
    size = 0
    has_one_line = True
    for data, read_bytes in _without_mark(blocks, checks):
        end, *others = data.split(b"\n")
        parts.append(end)
        size += len(end)
        if size > USUAL_LINE_BYTES_MAX:
            limit().check("it", size)
        if others:
            lines = [b"".join(parts), *others[:-1]]
            parts, size = others[-1:], len(others[-1])
            has_one_line = False
            yield [line.removesuffix(b"\r") for line in lines], read_bytes
    if size:
        last = b"".join(parts)
        if checks and file is not None and has_one_line and b"\r" in last.rstrip(b"\r"):
            if _json_lines(lines := last.splitlines()) > 1:
                yield lines, 0
                return
            reason = "all lines end with a carriage return: convert the file with tr '\\r' '\\n'"
            raise InvalidRecord(checks.with_escape(reason))
        yield [last.removesuffix(b"\r")], 0


def _without_mark(blocks: Iterator[bytes], checks: LineChecks | None) -> Iterator[tuple[bytes, int]]:
    """Yield (chunk, bytes read) for a file, without its byte order mark. UTF-16 is converted to UTF-8."""
    data = next(blocks, b"")
    for beginning, kind in _NO_TEXT.items():
        if checks and re.match(beginning, data):
            raise InvalidRecord(checks.with_escape(f"the input is {kind}"))
    encoding = marked_encoding(data)
    chunks = chain([(data.removeprefix(codecs.BOM_UTF8), len(data))], ((each, len(each)) for each in blocks))
    if encoding == "utf-8":
        yield from chunks
        return
    decoder, number = codecs.getincrementaldecoder(encoding)("strict" if checks else "replace"), 1
    for data, size in chain(chunks, [(b"", 0)] if checks else []):
        try:
            text = decoder.decode(data, final=not size)
        except UnicodeDecodeError:
            decoder.errors = "replace"
            text = decoder.decode(data) if size else ""
            assert checks is not None
            number += text.count("\n", 0, text.find("\N{REPLACEMENT CHARACTER}"))
            checks.refuse(InvalidLine(number, f"it has damaged characters of {encoding.upper()}: save it as UTF-8"))
        number += text.count("\n")
        yield text.encode("utf-8", "replace"), size
