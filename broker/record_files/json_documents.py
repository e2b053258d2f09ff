"""The reader of JSON documents in any layout: one on each line, indented, or one after the other.

A document keeps its bytes, and so its digits. Only its line breaks and their indentation are removed. Its number is
that of its first line. If documents share a line, the later ones take the next numbers, so that `--skip-lines` can
continue after any of them. The text is parsed as Latin-1, which keeps all bytes, whatever their encoding.
"""

from __future__ import annotations

import json
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import accumulate, chain, islice

import msgspec

from millstream.broker.record_files.lines import BLOCK_LINES_MAX, Content, Lines, ReadOptions, WrongFormat
from millstream.broker.text.exact_json import NOT_DECODED

# A line or a list is parsed as a whole before its first record, so it must fit into memory.
DOCUMENT_BYTES_MAX = 128 * 1024 * 1024
# A larger document is not parsed again after each block, only after an unindented bracket, or when it has doubled.
RETRY_BYTES_MAX = 1024 * 1024
# Between documents: commas, the Ctrl-Z and byte order marks of concatenated files, and comments of database viewers.
_MARK = "\xef\xbb\xbf"
_TOKEN = re.compile(rf"(?>(?:[ \t\r,\x1a]|{_MARK}|(?://|#|--).*|/\*(?s:.*?)\*/)*)(?s:(.))")
_TOKEN_WITHOUT_COMMENTS = re.compile(rf"(?>(?:[ \t\r,\x1a]|{_MARK})*)(?s:(.))")
_ITEM = re.compile(r"[^ \t\r\n,]")
_INDENTATION = re.compile(r"[\r\n][ \t\r\n]*")
# Only positions matter, so objects and numbers are not built. Unlike msgspec, this accepts the NaN that Python writes.
_parse = json.JSONDecoder(parse_int=len, parse_float=len, object_pairs_hook=len).raw_decode
_check_any = msgspec.json.Decoder(msgspec.Raw).decode
_check_object = msgspec.json.Decoder(msgspec.defstruct("Object", [], gc=False)).decode


class JsonDocuments:
    """Reads one input. A list stands for its items if it has more levels than the schema's, and several lines.

    A list on one line does so only for whole records, or with `may_be_one_list` if it is all that the input has.
    `is_proof` is for a file that need not be JSON: comments are mistakes then, and only objects are verbatim."""

    def __init__(self, options: ReadOptions, *, may_be_one_list: bool = False, is_proof: bool = False) -> None:
        self._has_records = options.content is Content.WHOLE_RECORDS
        self._may_be_one_list = may_be_one_list and not options.takes_deeper_list
        self._is_proof = is_proof
        self._token = _TOKEN_WITHOUT_COMMENTS if is_proof else _TOKEN
        self._skipped_lines = options.skipped_lines
        self._keeps_blank = options.keeps_blank and not self._has_records
        self._deeper_list = re.compile(r"\[\s*" * (1 if self._has_records else options.list_depth + 1))
        # The lines that `read` holds are parsed up to `_position`. That is in the line `_line` of the input.
        self._position, self._line = 0, 1
        self._last_number = 0
        self._mistake: WrongFormat | None = None

    def read(self, blocks: Iterator[Lines]) -> Iterator[Lines]:
        """Yields documents as soon as their lines are complete. Raises WrongFormat after those before a mistake."""
        parts, size = [""], 0
        for block in chain(blocks, [Lines((), (), 0)]):
            if not size and (usual := self._usual(block)):
                yield usual
                self._line, self._last_number = block.last_number + 1, usual.last_number
                continue
            parts.append(b"\n".join([*block.texts, b""]).decode("latin-1"))
            size += len(parts[-1])
            may_end = not block.texts or block.texts[-1] in (b"]", b"}")
            if may_end or not RETRY_BYTES_MAX < size <= min(2 * len(parts[0]), DOCUMENT_BYTES_MAX):
                text = "".join(parts)
                yield from self._blocks(self._documents(text, is_last=not block.texts), block.read_bytes)
                start = text.rfind("\n", 0, self._position) + 1
                parts, size, self._position = [text[start:]], len(text) - start, self._position - start
            if size > DOCUMENT_BYTES_MAX:
                reason = f"above {DOCUMENT_BYTES_MAX >> 20} MiB, each record needs a line, as `jq -c '.[]'` writes it"
                raise WrongFormat(self._line, reason)

    def _usual(self, block: Lines) -> Lines | None:
        """Fast path of `_documents`. None unless each line is one document that is no list of records."""
        needs_objects = self._has_records or self._is_proof or (self._may_be_one_list and not self._last_number)
        if not are_documents(block.texts, _check_object if needs_objects else _check_any):
            return None
        return Lines.after(max(self._line - 1, self._last_number), block.texts, block.read_bytes)

    def _blocks(self, documents: Iterator[tuple[int, str]], read_bytes: int) -> Iterator[Lines]:
        while some := list(islice(documents, BLOCK_LINES_MAX)):
            numbers = list(accumulate([line for line, _ in some], _next_number, initial=self._last_number))[1:]
            self._last_number = numbers[-1]
            yield Lines(numbers, [text.encode("latin-1") for _, text in some], numbers[-1])
        yield Lines((), (), self._last_number, read_bytes)
        if self._mistake:
            raise self._mistake

    def _documents(self, text: str, *, is_last: bool) -> Iterator[tuple[int, str]]:
        """Yields each record with its line, up to a mistake, or to a document that further lines could change."""
        is_first = not self._last_number
        while token := self._token.match(text, position := self._position):
            start, line = token.start(1), self._line + text.count("\n", position, token.start(1))
            begins_line, end = text[position - 1] == "\n", token.end()
            if token[1] == "\n":
                if self._keeps_blank and begins_line and start == position:
                    yield line, ""
            elif line <= self._skipped_lines and begins_line and self._is_wrong(text, start, line, is_last=is_last):
                end = text.index("\n", start)
            elif end := self._end_of_document(text, start, line, is_last=is_last):
                document = text[start:end]
                is_list = bool(self._deeper_list.match(document))
                if is_list and "\n" not in document and not self._has_records:
                    is_list = self._may_be_one_list and is_first and not text[end:].strip(" \t\r\n\x1a")
                    if is_list and not is_last:
                        return
                is_first = False
                whole = text[position : text.index("\n", end)].removeprefix(_MARK) if begins_line else ""
                if is_list:
                    yield from _items(document, line)
                elif whole.strip(" \t\r") == document and "\n" not in document:
                    yield line, whole  # as in the fast path
                else:
                    yield line, _INDENTATION.sub("", document)
            else:
                return
            self._position, self._line = end, line + text.count("\n", start, end)

    def _is_wrong(self, text: str, start: int, line: int, *, is_last: bool) -> bool:
        """Whether a document that begins in this line has a mistake."""
        line_end = text.index("\n", start)
        while start < line_end and (end := self._end_of_document(text, start, line, is_last=is_last)):
            token = self._token.match(text, end)
            start = token.start(1) if token else line_end
        mistake, self._mistake = self._mistake, None
        return mistake is not None

    def _end_of_document(self, text: str, start: int, line: int, *, is_last: bool) -> int:
        """0 if the document is unfinished or wrong."""
        try:
            end = _parse(text, start)[1]
            if text[start] not in "[{" and not text[end].isspace():  # as in 2026-01-31
                raise json.JSONDecodeError("Extra data", text, end)
        except RecursionError:
            self._mistake = WrongFormat(line, "the JSON is nested too deeply")
        except json.JSONDecodeError as error:
            place = f"line {line + text.count(chr(10), start, error.pos)}, column {error.colno}"
            if is_last or (error.pos < len(text) and not text.startswith("/*", start)):
                reason = f"is not valid: {error.msg.removesuffix(' at')} at {place}"
                is_cut = text[error.pos : error.pos + 1] in ("", "\n")
                self._mistake = WrongFormat(line, f"the JSON {'does not end' if is_cut else reason}")
        else:
            return end
        return 0


def _next_number(last: int, line: int) -> int:
    return max(line, last + 1)


def _items(valid_list: str, line: int) -> Iterator[tuple[int, str]]:
    start, end = 0, 1
    while item := _ITEM.search(valid_list, end, len(valid_list) - 1):
        line += valid_list.count("\n", start, start := item.start())
        end = _parse(valid_list, start)[1]
        yield line, _INDENTATION.sub("", valid_list[start:end])


def are_documents(texts: Iterable[bytes], check: Callable[[bytes], object] = _check_any) -> bool:
    """A quick proof that each text is one document. False proves nothing."""
    try:
        deque(map(check, texts), maxlen=0)
    except NOT_DECODED:
        return False
    return True


def are_objects(texts: Iterable[bytes]) -> bool:
    return are_documents(texts, _check_object)


def json_end(line: bytes) -> int:
    """The length of the JSON at the start of a line. 0 if there is none, and -1 if it is only unfinished."""
    try:
        return _parse(line.decode("latin-1"))[1]
    except (json.JSONDecodeError, RecursionError) as error:
        return -1 if getattr(error, "pos", None) == len(line) else 0
