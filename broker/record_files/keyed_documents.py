"""The reader of JSON documents that follow a key and a separator. Each key begins a line.

As in json_documents.py, a record keeps its bytes, except for its line breaks and their indentation. Its number is that
of its first line. A value can also be empty, for a tombstone.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import repeat

from millstream.broker.record_files.json_documents import DOCUMENT_BYTES_MAX, are_objects, json_end
from millstream.broker.record_files.lines import BLANK, Lines, WrongFormat

_STRING = re.compile(rb'"(?>(?:[^"\\]++|\\.)*)"')
_NO_RECORD = "it is not a key, the separator and valid JSON"


def keyed_documents(blocks: Iterator[Lines], separator: bytes, skipped_lines: int) -> Iterator[Lines]:
    """Only blocks of objects are verbatim. Raises WrongFormat after the records before a mistake."""
    held: list[bytes] = []  # the lines of a record that is not complete
    first = depth = size = 0
    for block in blocks:
        if not held and are_objects([parts[2] for parts in map(bytes.partition, block.texts, repeat(separator))]):
            yield block
            continue
        numbers: list[int] = []
        texts: list[bytes] = []
        for number, line in zip(block.numbers, block.texts, strict=True):
            if not held:
                if not line.strip(BLANK) or (number <= skipped_lines and not _begins_record(line, separator)):
                    continue
                first, depth, size = number, 0, 0
            held.append(line.lstrip() if held else line)
            depth += _open_brackets(line if len(held) > 1 else value_of(line, separator) or b"")
            size += len(line)
            if depth > 0 and size <= DOCUMENT_BYTES_MAX:
                continue
            text, held = b"".join(held), []
            value = value_of(text, separator)
            if value is None or (value and json_end(value) != len(value)):
                yield Lines(numbers, texts, first - 1)
                raise WrongFormat(first, _NO_RECORD)
            numbers.append(first)
            texts.append(text)
        yield Lines(numbers, texts, first - 1 if held else block.last_number, block.read_bytes)
    if held:
        raise WrongFormat(first, "the JSON does not end")


def value_of(text: bytes, separator: bytes) -> bytes | None:
    """What follows the key, without white space. None without a separator. A key does not end inside its JSON."""
    key_length = max(0, json_end(text)) if text.startswith((b"{", b"[", b'"')) else 0
    _, has_separator, value = text[key_length:].partition(separator)
    return value.strip() if has_separator else None


def _begins_record(line: bytes, separator: bytes) -> bool:
    """Whether a skipped line opens a value whose further lines must be skipped, too."""
    value = value_of(line, separator)
    return value is not None and value.startswith((b"{", b"[")) and json_end(value) < 0


def _open_brackets(line: bytes) -> int:
    """A string cannot have a line break, so each line can be counted alone."""
    outline = _STRING.sub(b"", line)
    return outline.count(b"{") + outline.count(b"[") - outline.count(b"}") - outline.count(b"]")
