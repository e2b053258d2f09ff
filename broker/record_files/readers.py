"""Opens a file of records, and chooses its reader once: by the options, else by the suffix, else by the first line.

The readers are in json_documents.py, keyed_documents.py, csv_rows.py and lines.py. Input without `ReadOptions` is plain
lines. For input that can be read twice, layouts.py can settle the layout before.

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
from functools import cache
from itertools import chain

from millstream.broker.client.errors import InvalidArgument
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.record_files.csv_rows import ESCAPED, CsvRows
from millstream.broker.record_files.json_documents import DOCUMENT_BYTES_MAX, JsonDocuments, json_end
from millstream.broker.record_files.keyed_documents import keyed_documents
from millstream.broker.record_files.lines import (
    BLANK,
    BLOCK_LINES_MAX,
    USUAL_LINE_BYTES_MAX,
    Chunks,
    Content,
    Layout,
    LineLimit,
    Lines,
    ReadOptions,
    WrongFormat,
    plain_lines,
    without_blanks,
)
from millstream.broker.text.printing import marked_encoding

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
_JSON_SUFFIXES = (".json", ".jsonl", ".ndjson")
_FIRST_LINE = re.compile(rb"[^\n]*+\n")
_FIRST_ROW = re.compile(rb'(?>(?:[^"\n]++|(?<![^,;\t|\r])(?>(?:"[^"]*+")+)|(?<=[^,;\t|\r"])"++)*)\n')
_FIRST_ROW_WITH_RETURN = re.compile(rb'(?>(?:[^"\r\n]++|"[^"]*+")*)\r[^\n]')
# Lines with carriage returns, to which an editor has added a last line feed.
_FINAL_LINE_FEED = re.compile(rb"[^\r\n]*+\r++[^\r\n][^\n]*+\n")
# The readers know only line feeds as ends.
_SWAPPED_ENDS = bytes.maketrans(b"\r\n", b"\n\r")


def read_lines(
    file: str | None,
    options: ReadOptions | None,
    limit: Callable[[], LineLimit] = LineLimit,
    before_wait: Callable[[], None] = lambda: None,
) -> Iterator[Lines]:
    """Read a file or standard input. Yields records as soon as they are complete.

    `limit` is called at the first line that is unusually long, and `before_wait` whenever a pipe is slow.
    Raises InvalidLine, or InvalidArgument if the file cannot be read."""
    return _read(parts_of_file(file, before_wait), file, options, cache(limit))


def lines_of(content: bytes, file: str, options: ReadOptions | None) -> Iterator[Lines]:
    """`read_lines` for a file whose content is in memory."""
    return _read(parts_of(content), file, options, LineLimit)


def text_of(parts: Iterator[bytes], errors: str = "strict") -> tuple[bytes, Chunks]:
    """The first bytes as they are, and all chunks without a byte order mark. The chunks raise WrongFormat."""
    head, chunks = _peek(((each, len(each)) for each in parts), _shows_encoding)
    if (encoding := marked_encoding(head)) != "utf-8":
        chunks = _as_utf8(chunks, encoding, errors)
    elif head.startswith(codecs.BOM_UTF8):
        chunks = ((data[len(codecs.BOM_UTF8) :] if not at else data, size) for at, (data, size) in enumerate(chunks))
    return head, chunks


def is_text(head: bytes) -> bool:
    return not any(re.match(beginning, head) for beginning in _NO_TEXT)


def given_layout(file: str | None, options: ReadOptions) -> Layout | None:
    """The layout that the options or the suffix name."""
    if options.layout is not None:
        return options.layout
    if options.content in (Content.LINES, Content.WHOLE_RECORDS):
        return Layout.LINES if options.content is Content.LINES else Layout.JSON
    if _suffix(file) in (".csv", ".tsv"):
        return Layout.CSV
    return Layout.JSON if _suffix(file) in _JSON_SUFFIXES and options.content is Content.VALUES else None


def first_line(chunks: Chunks, options: ReadOptions) -> tuple[bytes, bool, Chunks]:
    """The first line that has a value, whether it opens indented JSON, and all chunks."""
    if options.content is not Content.VALUES:
        return b"", False, chunks
    skipped = b"" if options.keeps_blank else BLANK
    head, chunks = _peek(chunks, lambda head: _opens_json(head.lstrip(skipped)) is not None)
    return head.lstrip(skipped).partition(b"\n")[0].strip(), bool(_opens_json(head.lstrip(skipped))), chunks


def has_returns_as_ends(chunks: Chunks, layout: Layout) -> tuple[bool, Chunks]:
    """Whether the lines or rows end with a carriage return alone, and all chunks. A cell can still have a line feed."""
    first_end = _FIRST_ROW if layout is Layout.CSV else _FIRST_LINE

    def without_line_feed(head: bytes) -> list[bytes]:
        """The readings of the head in which no line feed ends the first row. A backslash may escape, or be text."""
        return [text for text in (head, ESCAPED.sub(b"_", head)) if not first_end.match(text)]

    head, chunks = _peek(chunks, lambda head: not without_line_feed(head) and not _FINAL_LINE_FEED.fullmatch(head))
    if _FINAL_LINE_FEED.fullmatch(head):
        head = head.removesuffix(b"\n")
    if b"\n" not in head:
        return b"\r" in head.rstrip(b"\r"), chunks
    return any(map(_FIRST_ROW_WITH_RETURN.match, without_line_feed(head))), chunks


def rows_of(chunks: Chunks, file: str | None, options: ReadOptions, limit: Callable[[], LineLimit]) -> Iterator[Lines]:
    return CsvRows(_suffix(file), options.skipped_lines).read(plain_lines(chunks, limit, b""))


def documents_of(chunks: Chunks, options: ReadOptions, reader: JsonDocuments) -> Iterator[Lines]:
    """The `reader` is for documents without keys."""
    blocks = plain_lines(chunks, lambda: LineLimit(DOCUMENT_BYTES_MAX))
    if options.key_separator is None:
        return reader.read(blocks)
    return keyed_documents(blocks, options.key_separator, options.skipped_lines)


def _read(
    parts: Iterator[bytes], file: str | None, options: ReadOptions | None, limit: Callable[[], LineLimit]
) -> Iterator[Lines]:
    head, chunks = text_of(parts, "strict" if options else "replace")
    if options is None:
        yield from plain_lines(chunks, limit)
        return
    if marked_encoding(head) != "utf-8":  # its characters can be damaged
        options = options._replace(omits_plain_lines=False)
    try:
        for beginning, kind in _NO_TEXT.items():
            if re.match(beginning, head):
                raise WrongFormat(1, f"the input is {kind}")
        yield from _chosen(chunks, file, options, limit)
    except WrongFormat as error:
        raise WrongFormat(error.number, f"{error}. If each line is meant as a record, {options.escape}") from None


def _chosen(chunks: Chunks, file: str | None, options: ReadOptions, limit: Callable[[], LineLimit]) -> Iterator[Lines]:
    if options.content is Content.LINES and options.layout is None:
        return plain_lines(chunks, limit)
    layout, first = given_layout(file, options), b""
    if layout in (None, Layout.LINES):
        first, opens_json, chunks = first_line(chunks, options)
        layout = Layout.JSON if opens_json and layout is None else layout
    if layout is Layout.JSON:
        may_be_one_list = options.layout is Layout.JSON or _suffix(file) == ".json"
        return documents_of(chunks, options, JsonDocuments(options, may_be_one_list=may_be_one_list))
    if layout is not Layout.CSV and options.omits_plain_lines:
        return iter(())
    is_swapped = False
    if layout is not None:
        is_swapped, chunks = has_returns_as_ends(chunks, layout)
    if is_swapped:
        chunks = ((data.translate(_SWAPPED_ENDS), size) for data, size in chunks)
    blocks = rows_of(chunks, file, options, limit) if layout is Layout.CSV else plain_lines(chunks, limit)
    if is_swapped:
        blocks = map(_swapped_back, blocks)
    if file is None or options.keeps_blank:
        return blocks
    is_json = first.startswith((b"[", b"{")) and json_end(first) == len(first)
    return without_blanks(blocks, file, options, is_json=is_json)


def _suffix(file: str | None) -> str:
    return os.path.splitext(file or "")[1].lower()


def _swapped_back(lines: Lines) -> Lines:
    return lines._replace(texts=[text.translate(_SWAPPED_ENDS) for text in lines.texts], is_verbatim=False)


def _opens_json(head: bytes) -> bool | None:
    """Whether the first line is unfinished JSON that the next one continues. None if more input is needed."""
    line, newline, rest = (each.strip(b" \t\r") for each in head.partition(b"\n"))
    if not line.startswith((b"[", b"{")) or json_end(line) >= 0:
        return False if newline else None
    if not rest.strip():
        return None
    return line.endswith((b"[", b"{", b",")) or rest.lstrip().startswith((b",", b"]", b"}"))


def _peek(chunks: Chunks, is_enough: Callable[[bytes], bool]) -> tuple[bytes, Chunks]:
    """The beginning of the input, and all its chunks. The first of them includes that beginning."""
    head, size = b"", 0
    while not is_enough(head) and len(head) < USUAL_LINE_BYTES_MAX and (chunk := next(chunks, None)):
        head, size = head + chunk[0], size + chunk[1]
    return head[:USUAL_LINE_BYTES_MAX], chain([(head, size)] if size else [], chunks)


def _shows_encoding(head: bytes) -> bool:
    return len(head) >= _NO_TEXT_BYTES or (b"\n" in head and b"\0" not in head[:4])


def _as_utf8(chunks: Chunks, encoding: str, errors: str) -> Chunks:
    decoder, number = codecs.getincrementaldecoder(encoding)(errors), 1
    for data, size in chain(chunks, [(b"", 0)] if errors == "strict" else []):
        try:
            text = decoder.decode(data, final=not size)
        except UnicodeDecodeError as error:
            text = error.object[: error.start].decode(error.encoding).removeprefix("\N{BYTE ORDER MARK}")
            yield text.encode(), size
            reason = f"it has damaged characters of {encoding.upper()}: save it as UTF-8"
            raise WrongFormat(number + text.count("\n"), reason) from None
        number += text.count("\n")
        yield text.encode("utf-8", "replace"), size


def parts_of_file(file: str | None, before_wait: Callable[[], None] = lambda: None) -> Iterator[bytes]:
    try:
        with open(sys.stdin.fileno() if file is None else file, "rb", closefd=file is not None) as opened:
            yield from _gathered(opened.fileno(), before_wait)
    except OSError as error:
        raise InvalidArgument(f"cannot read {file or 'standard input'}: {error.strerror}") from None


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


def parts_of(content: bytes) -> Iterator[bytes]:
    start = 0
    while start < len(content):
        size = CHUNK_BYTES
        while content.count(b"\n", start, start + size) > BLOCK_LINES_MAX:
            size //= 2
        yield content[start : start + size]
        start += size
