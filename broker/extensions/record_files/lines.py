"""Reads a file with records as blocks of lines.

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
import os
import re
import select
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import chain
from typing import cast

from millstream.broker.client.errors import ClientError, InvalidArgument, InvalidRecord
from millstream.broker.extensions.record_files.csv_rows import CsvRows, warning_of_rows
from millstream.broker.extensions.record_files.json_documents import (
    json_line_count,
    records_of_file,
    refusing_fragments,
    refusing_indented_start,
    refusing_list,
)
from millstream.broker.extensions.record_files.line_checks import Chunk, InvalidLine, LineChecks, Lines
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.text.printing import marked_encoding

CHUNK_BYTES = 256 * 1024
# How long a pipe gets to fill a chunk. This is the default linger.ms of Kafka's producers.
LINGER_S = 0.005
# The most lines of a file in memory that are checked at once. However short a line is, it then needs about 150 bytes.
BLOCK_LINES_MAX = 8192
# Lines up to this length are always accepted. Only for a longer one does `read_lines` ask for the real limit.
USUAL_LINE_BYTES_MAX = 1024 * 1024
LINE_BYTES_MAX = 1 << 30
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


class UnreadableLine(InvalidLine):
    """Reading cannot go on at this line. Unlike other invalid lines, it does not speak against the lines before it."""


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
    file: str | None,
    checks: LineChecks | None,
    limit: Callable[[], LineLimit] = LineLimit,
    before_wait: Callable[[], None] = lambda: None,
) -> Iterator[Lines]:
    """Read a file or standard input. Yields lines as soon as they are complete. The last one needs no newline.

    `limit` is called at the first line that is unusually long, and `before_wait` whenever a pipe is slow.
    Raises InvalidLine, or ClientError if the file cannot be read."""
    return _numbered(_chunks(_blocks(file, before_wait), file, checks, limit))


def lines_of(content: bytes, file: str, checks: LineChecks | None) -> Iterator[Lines]:
    """`read_lines` for a file whose content is in memory."""
    return _numbered(_chunks(_blocks_of(content), file, checks, LineLimit))


def _numbered(chunks: Iterator[Chunk]) -> Iterator[Lines]:
    count = 0
    try:
        for texts, size in chunks:
            first, count = count + 1, count + len(texts)
            lines = Lines(range(first, count + 1), cast("Sequence[bytes]", texts), count, size)
            yield lines if all(texts) else lines.where([each is not None for each in texts])
    except InvalidRecord as error:  # the stages raise it for their next line
        raise UnreadableLine(count + 1, str(error)) from None


def _chunks(
    blocks: Iterator[bytes], file: str | None, checks: LineChecks | None, limit: Callable[[], LineLimit]
) -> Iterator[Chunk]:
    chunks = _split(blocks, file, cache(limit), checks)
    if checks is None:
        return chunks
    if file is None:
        return warning_of_rows(refusing_indented_start(chunks, checks), "standard input", checks)
    records = records_of_file(chunks, file, checks)
    if file.lower().endswith(".json") and not checks.has_schema:
        records = refusing_list(records, checks)
    if file.lower().endswith((".csv", ".tsv")):
        return CsvRows(file, checks).joined(records)
    if checks.joins_json and checks.refuses:
        records = refusing_fragments(records, file, checks)
    return warning_of_rows(records, file, checks) if checks.warns and not checks.needs_objects else records


def _blocks(file: str | None, before_wait: Callable[[], None]) -> Iterator[bytes]:
    try:
        if file is not None and os.path.isdir(file):
            raise InvalidArgument(f"cannot read {file}: it is a directory")
        descriptor = sys.stdin.fileno() if file is None else os.open(file, os.O_RDONLY)
    except OSError as error:
        raise InvalidArgument(f"cannot read {file}: {error.strerror}") from None
    try:
        yield from _gathered(descriptor, before_wait)
    except OSError as error:  # for example a directory, which can be opened but not read
        raise ClientError(f"cannot read {file or 'standard input'}: {error.strerror}") from None
    finally:
        if file is not None:
            os.close(descriptor)


def _gathered(descriptor: int, before_wait: Callable[[], None]) -> Iterator[bytes]:
    """A regular file is always ready, so each read fills a block. A pipe gives only small parts."""
    parts: list[bytes] = []
    size, deadline_s = 0, None
    poller = select.poll()
    poller.register(descriptor, select.POLLIN)
    while True:
        events = () if deadline_s is None else poller.poll(max(0.0, deadline_s - monotonic_s()) * 1000)
        # macOS cannot poll a terminal, and reports POLLNVAL.
        is_slow = deadline_s is not None and all(each & select.POLLNVAL for _, each in events)
        if not is_slow:
            if not (data := os.read(descriptor, CHUNK_BYTES - size)):
                break
            parts.append(data)
            size, deadline_s = size + len(data), deadline_s or monotonic_s() + LINGER_S
        if size == CHUNK_BYTES or (is_slow and size):
            yield b"".join(parts)
            parts, size, deadline_s = [], 0, monotonic_s() + LINGER_S
        if is_slow:
            before_wait()
            deadline_s = None
    if size:
        yield b"".join(parts)


def _blocks_of(content: bytes) -> Iterator[bytes]:
    start = 0
    while start < len(content):
        size = CHUNK_BYTES
        while content.count(b"\n", start, start + size) > BLOCK_LINES_MAX:
            size //= 2
        yield content[start : start + size]
        start += size


def _split(
    blocks: Iterator[bytes], file: str | None, limit: Callable[[], LineLimit], checks: LineChecks | None
) -> Iterator[tuple[list[bytes], int]]:
    # The parts of a line that is not complete.
    parts: list[bytes] = []
    size = 0
    has_one_line = True
    for data, read_bytes in _without_mark(blocks, checks):
        lines = data.split(b"\n")
        parts.append(lines[0])
        size += len(lines[0])
        if size > USUAL_LINE_BYTES_MAX:
            limit().check("it", size)
        if len(lines) > 1:
            lines[0], parts = b"".join(parts), [lines.pop()]
            size, has_one_line = len(parts[0]), False
            if b"\r" in data or lines[0].endswith(b"\r"):
                lines = [line.removesuffix(b"\r") for line in lines]
            yield lines, read_bytes
    if size:
        last = b"".join(parts)
        if checks and file is not None and has_one_line and b"\r" in last.rstrip(b"\r"):
            if json_line_count(lines := last.splitlines()) > 1:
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
