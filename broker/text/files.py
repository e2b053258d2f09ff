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
