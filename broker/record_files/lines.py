"""The reader of plain lines, and what all readers share: their blocks, their errors and their limits."""

from __future__ import annotations

import codecs
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, StrEnum, auto
from io import BytesIO
from itertools import compress, repeat
from typing import NamedTuple

from millstream.broker.client.errors import ClientError
from millstream.broker.text.printing import count_text

# The most short records in one block. However short a record is, it needs about 150 bytes there.
BLOCK_LINES_MAX = 8192
# Lines up to this length are always accepted. Only for a longer one does a reader ask for the real limit.
USUAL_LINE_BYTES_MAX = 1024 * 1024
LINE_BYTES_MAX = 1 << 30
# More blank lines in a row than these are not an editor's leftovers.
BLANK_END_LINES_MAX = 100_000
# Old Windows tools end a file with Ctrl-Z.
BLANK = b" \t\r\n\x1a"

# The parts of a text, each with the number of bytes that it took in the file.
Chunks = Iterator[tuple[bytes, int]]


class Lines(NamedTuple):
    """A block of the texts of records, each with the number of its first line.

    `last_number` also counts lines that are no records. `read_bytes` is what the block took in the file.
    `is_verbatim` says that the reader of plain lines would give the same texts."""

    numbers: Sequence[int]
    texts: Sequence[bytes]
    last_number: int
    read_bytes: int = 0
    is_verbatim: bool = False

    @classmethod
    def after(cls, number: int, texts: Sequence[bytes], read_bytes: int) -> Lines:
        return cls(range(number + 1, number + len(texts) + 1), texts, number + len(texts), read_bytes, is_verbatim=True)

    def where(self, are_kept: Sequence[object]) -> Lines:
        numbers, texts = list(compress(self.numbers, are_kept)), list(compress(self.texts, are_kept))
        return Lines(numbers, texts, self.last_number, self.read_bytes)


class Layout(StrEnum):
    """Where the records of a file end: with each line, each JSON document, or each row of a table."""

    LINES = "lines"
    JSON = "json"
    CSV = "csv"


class Content(Enum):
    """What the options say about the input."""

    VALUES = auto()
    KEYS_AND_VALUES = auto()  # so a suffix does not make it JSON
    WHOLE_RECORDS = auto()  # so it is JSON
    LINES = auto()  # as kcat and Kafka's tools read them


class ReadOptions(NamedTuple):
    """What chooses the reader. `escape` tells the user how to get plain lines instead.

    `keeps_blank` is for callers that give blank lines a meaning. `list_depth` is the number of levels of lists that
    begin each value by its schema, and `takes_deeper_list` says that the schema may accept more.

    The caller leaves out the first `skipped_lines`, so they may have mistakes. With `omits_plain_lines`, it only looks
    for mistakes, which plain lines cannot have."""

    escape: str
    content: Content = Content.VALUES
    layout: Layout | None = None
    key_separator: bytes | None = None
    keeps_blank: bool = False
    list_depth: int = 0
    takes_deeper_list: bool = False
    skipped_lines: int = 0
    omits_plain_lines: bool = False
    warn: Callable[[str], None] = lambda sentence: None

    def as_written(self) -> ReadOptions | None:
        """The options for a user who wants each line as it is, or each record of the layout that they have named."""
        if self.layout in (None, Layout.LINES):
            return None
        return self._replace(escape="choose the layout lines", keeps_blank=True)


class InvalidLine(ClientError):
    """The line `number` of a file cannot be a record."""

    def __init__(self, number: int, reason: str) -> None:
        super().__init__(reason)
        self.number = number


class WrongFormat(InvalidLine):
    """The file does not have the format of its reader. It can still be read as plain lines."""


@dataclass(frozen=True, slots=True)
class LineLimit:
    """The length above which a line is refused. If it is derived from a `setting`, the refusal names that instead."""

    bytes_max: int = LINE_BYTES_MAX
    setting: str = ""

    def check(self, number: int, size: int, name: str = "it") -> None:
        if size > self.bytes_max:
            raise InvalidLine(number, f"{name} is longer than {self.setting or f'{self.bytes_max} bytes'}")


def plain_lines(chunks: Chunks, limit: Callable[[], LineLimit], line_end: bytes = b"\r") -> Iterator[Lines]:
    """Yields lines as soon as they are complete, without their `line_end`. The last one needs no newline."""
    parts: list[bytes] = []  # of a line that is not complete
    count = size = 0
    for data, read_bytes in chunks:
        # Like `bytes.split`, but faster for lines of more than 60 bytes.
        lines = list(map(bytes.removesuffix, BytesIO(data + b"\n"), repeat(b"\n")))
        parts.append(lines[0])
        size += len(lines[0])
        if size > USUAL_LINE_BYTES_MAX:
            limit().check(count + 1, size)
        if len(lines) > 1:
            lines[0], parts = b"".join(parts), [lines.pop()]
            if line_end and (line_end in data or lines[0].endswith(line_end)):
                lines = [line.removesuffix(line_end) for line in lines]
            yield Lines.after(count, lines, read_bytes)
            count, size = count + len(lines), len(parts[0])
    if size:
        yield Lines.after(count, [b"".join(parts).removesuffix(line_end)], 0)


def holds_for_all_lines(chunks: Chunks, is_true: Callable[[bytes], bool]) -> bool:
    """A quick proof about a whole input, which is not split into its lines. False proves nothing.

    `is_true` gets many whole lines at once, with a line feed before and after each."""
    rest = b"\n"
    for data, _ in chunks:
        if not (end := data.rfind(b"\n") + 1) or not is_true(rest + memoryview(data)[:end]):
            return False
        rest = data[end - 1 :]
    return rest == b"\n" or is_true(rest + b"\n")


def without_blanks(blocks: Iterator[Lines], file: str, options: ReadOptions, *, is_json: bool) -> Iterator[Lines]:
    """Skip the blank lines at the end. Between lines of JSON, also skip the others, and byte order marks."""
    held: list[Lines] = []
    first = count = 0
    for lines in blocks:
        texts, end = lines.texts, len(lines.texts)
        if is_json and texts and not (min(texts) >= b"!" and max(texts) < codecs.BOM_UTF8):
            texts = [each.removeprefix(codecs.BOM_UTF8) for each in texts]
            blank = lines.where([not each.strip(BLANK) for each in texts]).numbers
            first, count = first or min(blank, default=0), count + len(blank)
            yield lines._replace(texts=texts).where([each.strip(BLANK) for each in texts])
            continue
        while end and not texts[end - 1].strip(BLANK):
            end -= 1
        if held and (end or lines.last_number - held[0].numbers[0] > BLANK_END_LINES_MAX):
            yield from held
            held = []
        if end < len(texts):
            held.append(Lines(lines.numbers[end:], texts[end:], lines.last_number))
            lines = Lines(lines.numbers[:end], texts[:end], held[0].numbers[0] - 1, lines.read_bytes)
        yield lines
    if count := count + sum(len(each.texts) for each in held):
        finding = f"{file}, line {first or held[0].numbers[0]}: skipped {count_text(count, 'blank line')}"
        options.warn(f"{finding}. If each line is meant as a record, {options.escape}")
