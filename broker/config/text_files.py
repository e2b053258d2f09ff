"""Text files as people and programs save them.

| encoding | from |
|---|---|
| UTF-8, with or without a byte order mark | most editors; Notepad and spreadsheets write the mark |
| UTF-16 | PowerShell's `>`, and Notepad's "Unicode" |
| ISO 8859-1 | Java's `.properties` format, and old editors |
"""

from __future__ import annotations

import codecs
import json
from collections import Counter
from collections.abc import Callable
from functools import cache
from typing import Any

# The size limit of a file, far more than a configuration needs. If a user names the wrong file, such as a large log
# file, it is refused and does not fill the memory.
FILE_BYTES_MAX = 16 * 1024 * 1024


class TextFileError(ValueError):
    """A file is too large, or cannot be decoded as text.

    The caller puts the file's name in front of the message, which reads like "is not UTF-8 text"."""


def read_text_file(path: str) -> str:
    """The text of a file in UTF-8 or UTF-16. Raises OSError or TextFileError."""
    return decode_text(_read(path))


def read_latin_1_file(path: str) -> str:
    """Like `read_text_file`, but lines that are not UTF-8 are ISO 8859-1. Raises OSError or TextFileError."""
    data = _read(path)
    try:
        return decode_text(data)
    except TextFileError:
        return "\n".join([_utf8_or_latin_1(line) for line in data.removeprefix(codecs.BOM_UTF8).split(b"\n")])


def decode_text(data: bytes) -> str:
    """Decode UTF-8, UTF-16 or UTF-32, without a byte order mark in the result. Raises TextFileError."""
    try:
        return data.decode(json.detect_encoding(data))
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise TextFileError(f"is not UTF-8 text (line {line}): save it in this encoding") from None


def parse_json(text: str, parse_float: Callable[[str], float] | None = None) -> Any:
    """Like `json.loads`, but an object with two values for one key is an error. Raises ValueError."""
    try:
        return _decoder(parse_float).decode(text)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


@cache
def _decoder(parse_float: Callable[[str], float] | None) -> json.JSONDecoder:
    """Building a decoder takes as long as parsing a short line."""
    return json.JSONDecoder(object_pairs_hook=_object, parse_float=parse_float)


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        repeated = next(name for name, count in Counter(name for name, _ in pairs).items() if count > 1)
        raise ValueError(f'an object has "{repeated}" twice')
    return fields


def _read(path: str) -> bytes:
    with open(path, "rb") as file:
        data = file.read(FILE_BYTES_MAX + 1)
    if len(data) > FILE_BYTES_MAX:
        raise TextFileError(f"is larger than {FILE_BYTES_MAX // 1024**2} MiB")
    return data


def _utf8_or_latin_1(line: bytes) -> str:
    try:
        return line.decode()
    except UnicodeDecodeError:
        return line.decode("latin-1")
