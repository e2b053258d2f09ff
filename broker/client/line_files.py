"""Reads the lines of a file with records, for `millstream produce`, `millstream bench` and set-up files.

Values are bytes, so their encoding does not matter. Only files that begin with a byte order mark are changed: the mark
is removed, and UTF-16 becomes UTF-8.

| in a named file | what happens |
|---|---|
| blank lines at the end, or between lines of JSON | they are no records |
| a value of JSON that takes several lines | it is refused |

Each line of standard input is a record, as with Kafka's console producer.
"""

from __future__ import annotations

import codecs
import json
import os
import re
import sys
from collections.abc import Callable, Iterator, Sequence

from millstream.broker.client.errors import ClientError
from millstream.broker.client.producer import InvalidRecord
from millstream.broker.text import marked_encoding

CHUNK_BYTES = 256 * 1024
# Lines up to this length are always accepted. Only for a longer one does `read_lines` call `bytes_max` to get the real
# limit.
USUAL_LINE_BYTES_MAX = 1024 * 1024
LINE_BYTES_MAX = 1 << 30
# More blank lines in a row than these are not an editor's leftovers.
BLANK_END_LINES_MAX = 100_000
# If so many lines continue one value of JSON, the file is not a list of lines of which the first is broken.
JSON_LINES_MIN = 4
ONE_LINE_EACH = (
    "each record needs a line of its own, as `jq -c` writes it; for the records of a list, use `jq -c '.[]'`"
)
# Logs begin their lines with a time or a process id in brackets, which is a list of JSON, too.
_LOG_LINE = re.compile(rb"\[[ 0-9.]+\].")
# Patterns for the first bytes of formats that are refused, because their lines would be meaningless records.
_NO_TEXT = {
    rb"\x1f\x8b\x08": "compressed with gzip: unpack it first, as with zcat",
    rb"\x28\xb5\x2f\xfd": "compressed with zstd: unpack it first, as with zstdcat",
    rb"BZh[1-9]1AY&SY": "compressed with bzip2: unpack it first, as with bzcat",
    rb"\xfd7zXZ\x00": "compressed with xz: unpack it first, as with xzcat",
    rb"\x04\x22\x4d\x18": "compressed with lz4: unpack it first, as with lz4cat",
    rb"PK\x03\x04|\xd0\xcf\x11\xe0": "a spreadsheet or ZIP archive: save it as text first",
    rb"PAR1\x15|Obj\x01": "a file of Parquet or Avro: convert it to lines of JSON first",
    rb"\x00?([\t\n\r -~]\x00){4}": "UTF-16 without a byte order mark: save it as UTF-8",
}

# Lines, and the number of bytes that were read for them. None stands for a line that is no record.
Chunk = tuple[Sequence[bytes | None], int]


def read_lines(
    file: str | None, bytes_max: Callable[[], int] = lambda: LINE_BYTES_MAX, *, keeps_blank: bool = False
) -> Iterator[Chunk]:
    """Read a file or standard input. Yields lines as soon as they are complete.

    The last line does not need a newline. `bytes_max` is called for the limit when a line is unusually long.
    `keeps_blank` is for callers that give blank lines a meaning.
    Raises InvalidRecord, which is about the next line, or ClientError if the file cannot be read."""
    chunks = _split(file, bytes_max)
    return chunks if file is None else _records_of_file(chunks, keeps_blank=keeps_blank)


def read_numbered_lines(file: str, bytes_max: int = LINE_BYTES_MAX) -> Iterator[tuple[int, bytes]]:
    """The lines of a file that are records, with their numbers. Raises InvalidLine or another ClientError."""
    number = 1
    try:
        for lines, _ in read_lines(file, lambda: bytes_max):
            for line in lines:
                if line is not None:
                    yield number, line
                number += 1
    except InvalidRecord as error:
        raise InvalidLine(number, str(error)) from None


class InvalidLine(ClientError):
    """The line `number` of a file cannot be a record."""

    def __init__(self, number: int, reason: str) -> None:
        super().__init__(reason)
        self.number = number


def _records_of_file(chunks: Iterator[tuple[list[bytes], int]], *, keeps_blank: bool) -> Iterator[Chunk]:
    is_json: bool | None = None  # the first line that is neither blank nor a comment decides
    blanks: list[bytes] = []
    for lines, size in chunks:
        found: list[bytes | None] = []
        for index, line in enumerate(lines):
            text = line.strip(b" \t\r\x1a")  # old Windows tools end a file with Ctrl-Z
            if not text and not keeps_blank and len(blanks) < BLANK_END_LINES_MAX:
                blanks.append(line)
                continue
            may_continue = is_json is None or (is_json and text in (b"[", b"{"))
            if is_json is None and not text.startswith(b"//"):
                is_json = _json_lines([line]) == 1 and not _LOG_LINE.match(text)
            if blanks:
                found += [None] * len(blanks) if is_json else blanks
                blanks = []
            if may_continue and _json_lines(lines[index:]) > 1:
                yield found, size
                raise InvalidRecord(ONE_LINE_EACH)
            # Concatenated files can have a byte order mark in any line.
            found.append(line.removeprefix(codecs.BOM_UTF8) if is_json else line)
        yield found, size


def _json_lines(lines: list[bytes]) -> int:
    """How many of these lines the object or list of JSON takes with which they begin. 0 if there is none."""
    if not lines[0].lstrip().startswith((b"[", b"{")):
        return 0
    text = b"\n".join(lines).decode(errors="replace").strip()
    try:
        return text.count("\n", 0, json.JSONDecoder().raw_decode(text)[1]) + 1
    except json.JSONDecodeError as error:
        # The value may end in the next chunk, or have comments or a comma too many.
        is_indented = re.match(r"[\[{]+\s*\n[ \t]", text) is not None
        is_cut = error.pos == len(text) and lines[0].rstrip().endswith((b",", b"[", b"{"))
        return len(lines) + 1 if is_indented or is_cut or error.lineno >= JSON_LINES_MIN else 0
    except (ValueError, RecursionError):  # too many digits or levels for Python
        return 0


def _split(file: str | None, bytes_max: Callable[[], int]) -> Iterator[tuple[list[bytes], int]]:
    try:
        if file is not None and os.path.isdir(file):
            raise ClientError(f"cannot read {file}: it is a directory")
        descriptor = sys.stdin.fileno() if file is None else os.open(file, os.O_RDONLY)
    except OSError as error:
        raise ClientError(f"cannot read {file}: {error.strerror}") from None
    try:
        # The parts of a line that is not complete.
        parts: list[bytes] = []
        size = 0
        has_one_line = True
        for data, read_bytes in _without_mark(descriptor):
            end, *others = data.split(b"\n")
            parts.append(end)
            size += len(end)
            if size > USUAL_LINE_BYTES_MAX and size > (limit := bytes_max()):
                raise InvalidRecord(f"it is longer than {limit} bytes")
            if others:
                lines = [b"".join(parts), *others[:-1]]
                parts, size = others[-1:], len(others[-1])
                has_one_line = False
                yield [line.removesuffix(b"\r") for line in lines], read_bytes
        if size:
            last = b"".join(parts)
            if file is not None and has_one_line and b"\r" in last.rstrip(b"\r"):
                raise InvalidRecord("all lines end with a carriage return: convert the file with tr '\\r' '\\n'")
            yield [last.removesuffix(b"\r")], 0
    except OSError as error:  # for example a directory, which can be opened but not read
        raise ClientError(f"cannot read {file or 'standard input'}: {error.strerror}") from None
    finally:
        if file is not None:
            os.close(descriptor)


def _without_mark(descriptor: int) -> Iterator[tuple[bytes, int]]:
    """Yield (chunk, bytes read) for a file, without its byte order mark. UTF-16 is converted to UTF-8."""
    data = os.read(descriptor, CHUNK_BYTES)
    for beginning, kind in _NO_TEXT.items():
        if re.match(beginning, data):
            raise InvalidRecord(f"the input is {kind}")
    encoding, mark = marked_encoding(data)
    decoder = None if encoding == "utf-8" else codecs.getincrementaldecoder(encoding)("replace")
    yield _as_utf8(data[len(mark) :], decoder), len(data)
    while data := os.read(descriptor, CHUNK_BYTES):
        yield _as_utf8(data, decoder), len(data)


def _as_utf8(data: bytes, decoder: codecs.IncrementalDecoder | None) -> bytes:
    return data if decoder is None else decoder.decode(data).encode("utf-8", "replace")
