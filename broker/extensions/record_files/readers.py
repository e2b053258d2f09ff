"""Opens a file of records, and chooses its reader once: by the options, else by the suffix, else by the first line.

| input | reader |
|---|---|
| the format `json`; `.json`, `.jsonl` or `.ndjson`; a first line that opens indented JSON | json_documents.py |
| `.csv` or `.tsv` | csv_rows.py |
| everything else, and any input without a `Layout` | lines.py |

No choice depends on the parts in which the input arrives. Values are bytes, so their encoding does not matter. Only
input that begins with a byte order mark is changed: the mark is removed, and UTF-16 becomes UTF-8.
"""

from __future__ import annotations

import codecs
import os
import re
import select
import sys
from collections.abc import Callable, Iterator
from enum import Enum, auto
from functools import cache
from itertools import chain
from typing import NamedTuple

from millstream.broker.client.errors import ClientError, InvalidArgument
from millstream.broker.extensions.record_files.csv_rows import CsvRows
from millstream.broker.extensions.record_files.json_documents import JsonDocuments, ShortLists, json_end
from millstream.broker.extensions.record_files.lines import (
    BLANK,
    BLOCK_LINES_MAX,
    USUAL_LINE_BYTES_MAX,
    Chunks,
    LineLimit,
    Lines,
    WrongFormat,
    plain_lines,
    without_blank_end,
    without_blanks,
)
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.text.printing import count_text, marked_encoding

CHUNK_BYTES = 256 * 1024
# How long a pipe gets to fill a chunk. This is the default linger.ms of Kafka's producers.
LINGER_S = 0.005
# Patterns for the first bytes of formats that are refused, because their lines would be meaningless records.
_NO_TEXT = {
    rb"\x1f\x8b\x08": "compressed with gzip: unpack it first, as with zcat",
    rb"\x28\xb5\x2f\xfd": "compressed with zstd: unpack it first, as with zstdcat",
    rb"BZh[1-9]1AY&SY": "compressed with bzip2: unpack it first, as with bzcat",
    rb"\xfd7zXZ\x00": "compressed with xz: unpack it first, as with xzcat",
    rb"\x04\x22\x4d\x18": "compressed with lz4: unpack it first, as with lz4cat",
    rb"PK\x03\x04|\xd0\xcf\x11\xe0": "a spreadsheet or ZIP archive: save it as text first",
    rb"PAR1\x15|Obj\x01[\x01-\x1f]": "a file of Parquet or Avro: convert it to lines of JSON first",
    rb"\x00?([\t\n\r -~]\x00){4}": "UTF-16 without a byte order mark: save it as UTF-8",
}
_NO_TEXT_BYTES = 10
# The first line, and the first character of the next one that is not blank.
_FIRST_LINE = re.compile(rb"[ \t]*([^\r\n]*)\s*(.?)")


class Content(Enum):
    """What the options say about the input."""

    VALUES = auto()
    KEYS_AND_VALUES = auto()  # so it is not JSON
    WHOLE_RECORDS = auto()  # so it is JSON
    LINES = auto()  # as kcat and Kafka's tools read them


class Layout(NamedTuple):
    """What chooses the reader. `escape` tells the user how to get plain lines instead.

    `keeps_blank` is for callers that give blank lines a meaning. `list_depth` is None if the values have no schema,
    and else the levels of lists that begin each of them."""

    escape: str
    warn: Callable[[str], None]
    content: Content = Content.VALUES
    keeps_blank: bool = False
    list_depth: int | None = None


def read_lines(
    file: str | None,
    layout: Layout | None,
    limit: Callable[[], LineLimit] = LineLimit,
    before_wait: Callable[[], None] = lambda: None,
) -> Iterator[Lines]:
    """Read a file or standard input. Yields records as soon as they are complete.

    `limit` is called at the first line that is unusually long, and `before_wait` whenever a pipe is slow.
    Raises InvalidLine, or ClientError if the file cannot be read."""
    return _read(_parts(file, before_wait), file, layout, cache(limit))


def lines_of(content: bytes, file: str, layout: Layout | None) -> Iterator[Lines]:
    """`read_lines` for a file whose content is in memory."""
    return _read(_parts_of(content), file, layout, LineLimit)


def trial_lines(file: str | None, layout: Layout, limit: Callable[[], LineLimit]) -> Iterator[Lines]:
    """`read_lines` without warnings. It yields nothing if only the first bytes could have refused the file."""
    return _read(_parts(file, lambda: None), file, layout._replace(warn=lambda _: None), cache(limit), is_trial=True)


def _read(
    parts: Iterator[bytes],
    file: str | None,
    layout: Layout | None,
    limit: Callable[[], LineLimit],
    *,
    is_trial: bool = False,
) -> Iterator[Lines]:
    head, chunks = _peek(((each, len(each)) for each in parts), _shows_encoding)
    encoding = marked_encoding(head)
    chunks = _as_utf8(chunks, encoding, "strict" if layout else "replace")
    if layout is None:
        yield from plain_lines(chunks, limit)
        return
    try:
        for beginning, kind in _NO_TEXT.items():
            if re.match(beginning, head):
                raise WrongFormat(1, f"the input is {kind}")
        blocks, is_plain = _chosen(chunks, file, layout, limit)
        if not (is_trial and is_plain and encoding == "utf-8"):
            yield from blocks
    except WrongFormat as error:
        raise WrongFormat(error.number, f"{error}. If each line is meant as a record, {layout.escape}") from None


def _chosen(
    chunks: Chunks, file: str | None, layout: Layout, limit: Callable[[], LineLimit]
) -> tuple[Iterator[Lines], bool]:
    """The blocks of the right reader, and whether that is the one of plain lines."""
    suffix, content = os.path.splitext(file or "")[1].lower(), layout.content
    if content is Content.LINES:
        return plain_lines(chunks, limit), True
    if content is Content.WHOLE_RECORDS or (content is Content.VALUES and suffix in (".json", ".jsonl", ".ndjson")):
        return _documents(chunks, suffix, layout, limit), False
    is_table, skipped = suffix in (".csv", ".tsv"), b"" if layout.keeps_blank else BLANK
    may_be_json = content is Content.VALUES and not is_table
    head, chunks = _peek(chunks, lambda head: not may_be_json or _first_line(head.lstrip(skipped)) is not None)
    first = _first_line(head.lstrip(skipped) + b"\n") if may_be_json else None
    if first is _FirstLine.OPENS_JSON:
        return _documents(chunks, suffix, layout, limit), False
    if file is not None:
        head, chunks = _peek(chunks, lambda head: b"\n" in head)
        if b"\n" not in head and b"\r" in head.rstrip(b"\r"):
            raise WrongFormat(1, "all lines end with a carriage return: convert the file with tr '\\r' '\\n'")
    blocks = CsvRows(is_tsv=suffix == ".tsv").read(chunks, limit) if is_table else plain_lines(chunks, limit)
    if file is None or layout.keeps_blank:
        return blocks, not is_table

    def warn(number: int, count: int) -> None:
        finding = f"{file}, line {number}: skipped {count_text(count, 'blank line')}"
        layout.warn(f"{finding}. If each line is meant as a record, {layout.escape}")

    return (without_blanks if first is _FirstLine.JSON else without_blank_end)(blocks, warn), not is_table


def _documents(chunks: Chunks, suffix: str, layout: Layout, limit: Callable[[], LineLimit]) -> Iterator[Lines]:
    if layout.content is Content.WHOLE_RECORDS:
        return JsonDocuments(ShortLists.ALWAYS, 0, keeps_blank=False).read(chunks, limit)
    lists = ShortLists.IF_ALONE if suffix == ".json" and layout.list_depth is None else ShortLists.NEVER
    return JsonDocuments(lists, layout.list_depth or 0, keeps_blank=layout.keeps_blank).read(chunks, limit)


class _FirstLine(Enum):
    TEXT = auto()
    JSON = auto()
    OPENS_JSON = auto()


def _first_line(head: bytes) -> _FirstLine | None:
    """None if more of the input is needed. Unfinished JSON that no other line continues is text."""
    if not (found := _FIRST_LINE.match(head)) or found.end(1) == len(head):
        return None
    if not (line := found[1].rstrip()).startswith((b"[", b"{")):
        return _FirstLine.TEXT
    if (end := json_end(line)) >= 0:
        return _FirstLine.JSON if end == len(line) else _FirstLine.TEXT
    if not found[2]:
        return None
    return _FirstLine.OPENS_JSON if line.endswith((b"[", b"{", b",")) or found[2] in b",]}" else _FirstLine.TEXT


def _peek(chunks: Chunks, is_enough: Callable[[bytes], bool]) -> tuple[bytes, Chunks]:
    """The beginning of the input, and all its chunks."""
    head, taken = b"", []
    while not is_enough(head) and len(head) < USUAL_LINE_BYTES_MAX and (chunk := next(chunks, None)):
        head += chunk[0]
        taken.append(chunk)
    return head[:USUAL_LINE_BYTES_MAX], chain(taken, chunks)


def _shows_encoding(head: bytes) -> bool:
    return len(head) >= _NO_TEXT_BYTES or (b"\n" in head and b"\0" not in head[:4])


def _as_utf8(chunks: Chunks, encoding: str, errors: str) -> Chunks:
    """The chunks without their byte order mark."""
    if encoding == "utf-8":
        head = b""
        for data, size in chunks:
            if not codecs.BOM_UTF8.startswith(head := head + data):
                yield head.removeprefix(codecs.BOM_UTF8), size
                yield from chunks
                return
        yield head.removeprefix(codecs.BOM_UTF8), 0
        return
    decoder, number = codecs.getincrementaldecoder(encoding)(errors), 1
    for data, size in chain(chunks, [(b"", 0)] if errors == "strict" else []):
        state = decoder.getstate()
        try:
            text = decoder.decode(data, final=not size)
        except UnicodeDecodeError:
            decoder.setstate(state)
            decoder.errors = "replace"
            text = decoder.decode(data, final=not size).partition("\N{REPLACEMENT CHARACTER}")[0]
            yield text.encode(), size
            reason = f"it has damaged characters of {encoding.upper()}: save it as UTF-8"
            raise WrongFormat(number + text.count("\n"), reason) from None
        number += text.count("\n")
        yield text.encode("utf-8", "replace"), size


def _parts(file: str | None, before_wait: Callable[[], None]) -> Iterator[bytes]:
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
    """A regular file is always ready, so each read fills a chunk. A pipe gives only small parts."""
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


def _parts_of(content: bytes) -> Iterator[bytes]:
    start = 0
    while start < len(content):
        size = CHUNK_BYTES
        while content.count(b"\n", start, start + size) > BLOCK_LINES_MAX:
            size //= 2
        yield content[start : start + size]
        start += size
