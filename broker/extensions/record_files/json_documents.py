"""The reader of JSON documents in any layout: one on each line, indented, or one after the other.

A document keeps its bytes, and so its digits. Only its line breaks and their indentation are removed. Its number is
that of its first line. If documents share a line, the later ones take the next numbers, so that `--skip-lines` can
continue after any of them.

The text is parsed as Latin-1, which keeps all bytes, whatever their encoding.
"""

from __future__ import annotations

import json
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from enum import Enum, auto
from itertools import chain

import msgspec

from millstream.broker.extensions.record_files.json_usual import usual_timestamps
from millstream.broker.extensions.record_files.lines import (
    BLOCK_LINES_MAX,
    USUAL_LINE_BYTES_MAX,
    Chunks,
    LineLimit,
    Lines,
    WrongFormat,
    split_lines,
)
from millstream.broker.text.exact_json import NOT_DECODED

ONE_LINE_EACH = (
    "each record needs a line of its own, as `jq -c` writes it; for the records of a list, use `jq -c '.[]'`"
)
# A list is parsed as a whole before its first item is a record, so it must fit into memory.
DOCUMENT_BYTES_MAX = 32 * 1024 * 1024
# Concatenated files can have a byte order mark before any document. Old Windows tools end a file with Ctrl-Z.
_MARK = "\xef\xbb\xbf"
_GAP = re.compile(rf"(?:[ \t\r,\x1a]+|{_MARK})*")
_GAPS = re.compile(r"[ \t\r\n,\x1a]*")
# Database viewers and shells write comments around the documents that they export.
_COMMENT = re.compile(r"(?://|#|--)[^\r\n]*|/\*(?s:.*?)(?:\*/|\Z)")
_SPACES = re.compile(r"[ \t\r]*")
_INDENTATION = re.compile(r"[\r\n][ \t\r\n]*")
# Only positions matter, so objects and numbers are not built. Unlike msgspec, this accepts the NaN that Python writes.
_parse = json.JSONDecoder(parse_int=len, parse_float=len, object_pairs_hook=len).raw_decode


class _Object(msgspec.Struct, gc=False):
    pass


_check_any, _check_object = msgspec.json.Decoder(msgspec.Raw).decode, msgspec.json.Decoder(_Object).decode


class ShortLists(Enum):
    """When a list on one line stands for its items. A list on several lines always does."""

    NEVER = auto()
    IF_ALONE = auto()
    ALWAYS = auto()


class JsonDocuments:
    """Reads one input. A list is one value unless it has more levels than `list_depth`, which a schema gives.

    With `keeps_blank`, an empty line between documents is an empty record."""

    def __init__(self, short_lists: ShortLists, list_depth: int, *, keeps_blank: bool) -> None:
        self._short_lists = short_lists
        self._deeper_list = re.compile(r"\[\s*" * (list_depth + 1))
        self._keeps_blank = keeps_blank
        # What is read but not parsed, and where that begins in the input.
        self._rest = bytearray()
        self._line, self._column = 1, 0
        self._last_number = 0

    def read(self, chunks: Chunks, limit: Callable[[], LineLimit]) -> Iterator[Lines]:
        """Yields documents as soon as they are complete. Raises InvalidLine after those before a mistake."""
        tried_bytes = 0
        for data, read_bytes in chain(chunks, [(b"", -1)]):
            is_last = read_bytes < 0
            self._rest += b"\n" if is_last and self._rest and not self._rest.endswith(b"\n") else data
            # Each try begins at the start of the document, so a large one is not tried after each chunk.
            may_end = is_last or data.rstrip().endswith((b"]", b"}"))
            if may_end or not USUAL_LINE_BYTES_MAX < len(self._rest) < min(2 * tried_bytes, DOCUMENT_BYTES_MAX):
                if usual := self._usual_lines(max(0, read_bytes)):
                    yield usual
                elif self._rest:
                    yield from self._blocks(max(0, read_bytes), is_last=is_last)
                tried_bytes = len(self._rest)
            if len(self._rest) > DOCUMENT_BYTES_MAX and len(self._rest) > limit().bytes_max:
                raise WrongFormat(self._line, f"above {DOCUMENT_BYTES_MAX >> 20} MiB, {ONE_LINE_EACH}")

    def _usual_lines(self, read_bytes: int) -> Lines | None:
        """Fast path of `_blocks`. None unless each complete line is one document."""
        text = bytes(self._rest)
        if self._column or (b"\r" in text and b"\r" in (text := text.replace(b"\r\n", b"\n"))[:-1]):
            return None
        lines = split_lines(text)
        rest = lines.pop()
        oldest = usual_timestamps(lines) if self._short_lists is ShortLists.ALWAYS else None
        check = _check_object if self._splits_short_list() else _check_any
        if not lines or (oldest is None and not are_documents(lines, check)):
            return None
        block = Lines.after(max(self._line - 1, self._last_number), lines, read_bytes)._replace(oldest=oldest)
        self._rest, self._line, self._last_number = bytearray(rest), self._line + len(lines), block.last_number
        return block

    def _splits_short_list(self) -> bool:
        """Whether a list on one line may stand for its items, if it comes next."""
        return self._short_lists is ShortLists.ALWAYS or (
            self._short_lists is ShortLists.IF_ALONE and not self._last_number
        )

    def _blocks(self, read_bytes: int, *, is_last: bool) -> Iterator[Lines]:
        numbers: list[int] = []
        texts: list[bytes] = []
        try:
            for line, text in self._documents(self._rest.decode("latin-1"), is_last=is_last):
                self._last_number = max(line, self._last_number + 1)
                numbers.append(self._last_number)
                texts.append(text.encode("latin-1"))
                if len(texts) == BLOCK_LINES_MAX:
                    yield Lines(numbers, texts, self._last_number)
                    numbers, texts = [], []
        except WrongFormat:
            yield Lines(numbers, texts, self._last_number)
            raise
        yield Lines(numbers, texts, self._last_number, read_bytes)

    def _documents(self, text: str, *, is_last: bool) -> Iterator[tuple[int, str]]:
        """Yields each record with its line, up to the first one that further input could still change."""
        position = 0
        while (start := _end_of(_GAP, text, position)) < len(text):
            if text[start] == "\n":
                if self._keeps_blank and not self._column and text[position:start] in ("", "\r"):
                    yield self._line, ""
                position, self._line, self._column = start + 1, self._line + 1, 0
                continue
            if (after := _end_of(_COMMENT, text, start)) == len(text) and not is_last:
                break
            if start < after < len(text):
                (self._line, self._column), position = self._place(text, position, after), after
                continue
            end = self._end_of_document(text, position, start, is_last=is_last)
            if end is None or (following := _end_of(_SPACES, text, end)) == len(text):
                break
            document = text[start:end]
            is_short, is_list = "\n" not in document and "\r" not in document, bool(self._deeper_list.match(document))
            if is_list and is_short and self._short_lists is not ShortLists.ALWAYS:
                is_list = self._splits_short_list() and _end_of(_GAPS, text, end) == len(text)
                if is_list and not is_last:  # another document may follow
                    break
            if is_list:
                yield from _items(document, self._line)
            elif is_short and not self._column and text[following] == "\n":
                line = text[position:following].removeprefix(_MARK).removesuffix("\r")
                yield self._line, line if line.strip(" \t") == document else document
            else:
                yield self._line, _INDENTATION.sub("", document)
            self._line, self._column = self._place(text, position, end)
            position = end
        del self._rest[:position]

    def _end_of_document(self, text: str, position: int, start: int, *, is_last: bool) -> int | None:
        """None if the text ends too early to tell. No token of JSON has a line break, so a whole line always tells."""
        try:
            end = _parse(text, start)[1]
            if text[start] not in "[{" and text[end : end + 1] not in " \t\r\n":  # as in 2026-01-31
                raise json.JSONDecodeError("Extra data", text, end)
        except RecursionError:
            raise WrongFormat(self._line, "the JSON is nested too deeply") from None
        except json.JSONDecodeError as error:
            if not is_last and text.find("\n", error.pos) < 0:
                return None
            if text[error.pos : error.pos + 1] in "\r\n" and not text.count("\n", start, error.pos):
                raise WrongFormat(self._line, "the JSON does not end") from None
            line, column = self._place(text, position, error.pos)
            mistake = f"is not valid: {error.msg.removesuffix(' at')} at line {line}, column {column + 1}"
            raise WrongFormat(self._line, f"the JSON {mistake if error.pos < len(text) else 'does not end'}") from None
        return end

    def _place(self, text: str, position: int, end: int) -> tuple[int, int]:
        """The line and the column of `end`. `position` is where the unparsed text begins."""
        if count := text.count("\n", position, end):
            return self._line + count, end - text.rfind("\n", position, end) - 1
        return self._line, self._column + end - position


def _end_of(pattern: re.Pattern[str], text: str, position: int) -> int:
    found = pattern.match(text, position)
    return found.end() if found else position


def _items(valid_list: str, line: int) -> Iterator[tuple[int, str]]:
    counted, end = 0, 1
    while (start := _end_of(_GAPS, valid_list, end)) < len(valid_list) - 1:
        line, counted, end = line + valid_list.count("\n", counted, start), start, _parse(valid_list, start)[1]
        yield line, _INDENTATION.sub("", valid_list[start:end])


def are_documents(texts: Iterable[bytes], check: Callable[[bytes], object] = _check_any) -> bool:
    """A quick proof that each text is one document. False proves nothing."""
    try:
        deque(map(check, texts), maxlen=0)
    except NOT_DECODED:
        return False
    return True


def json_end(line: bytes) -> int:
    """The length of the JSON at the start of a line. 0 if there is none, and -1 if it is only unfinished."""
    try:
        return _parse(line.decode("latin-1"))[1]
    except json.JSONDecodeError as error:
        return -1 if error.pos == len(line) else 0
    except RecursionError:
        return 0
