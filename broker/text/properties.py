"""Parser for Java's .properties format, in which `server.properties` is written.

    # comment          ! comment
    key=value          key: value          key value      (whitespace around the separator is ignored)
    a.list=one,\\
           two         a line that ends in an odd number of backslashes continues on the next line without its indent
    \\u00e9 \\t \\n    \\: \\= \\#  escapes in keys and values; an unknown escape loses its backslash

Java reads such files as ISO 8859-1. Here, a line that is valid UTF-8 is read as UTF-8, because editors save it so.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from millstream.broker.text.config_errors import ConfigError
from millstream.broker.text.files import TextFileError, read_latin_1_file

_BLANKS = " \t\f"
_ESCAPES = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}
_ESCAPE = re.compile(r"\\(u.{0,4}|.?)", re.DOTALL)
# Matches an escape in the value of an environment variable. A backslash before a line break continues the value, so
# that match includes the line break and the next line's indent.
_VARIABLE_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|[\\tnrf=:#! ]|\r?\n[ \t\f]*)")


def read_properties_file(path: str, warnings: list[str] | None = None) -> dict[str, str]:
    """Like `parse_properties`. Also raises ConfigError if the file cannot be read."""
    try:
        return parse_properties(read_latin_1_file(path), origin=path, warnings=warnings)
    except OSError as error:
        raise ConfigError(f"the configuration file {path} cannot be read: {error.strerror}", key=None) from None
    except TextFileError as error:
        raise ConfigError(f"the configuration file {path} {error}", key=None) from None


def parse_properties(text: str, *, origin: str = "properties", warnings: list[str] | None = None) -> dict[str, str]:
    """The keys and values in file order. As in Java, the last value of a repeated key is used.

    `warnings` receives a sentence for each value that is replaced by another one.
    """
    result: dict[str, str] = {}
    lines: dict[str, int] = {}
    for number, line in _logical_lines(text):
        raw_key, raw_value = _split(line)
        try:
            key, value = _unescape(raw_key), _unescape(raw_value)
        except ValueError:
            sentence = f"{origin}, line {number}: \\u must be followed by four hexadecimal digits"
            raise ConfigError(sentence, key=None) from None
        if value.startswith("-----BEGIN") and "-----END" not in value:
            # The following lines would be unknown settings, whose errors would print a private key.
            sentence = f"{origin}, line {number}: {key} is incomplete: end each of its lines but the last with \\"
            raise ConfigError(sentence, key=None)
        if warnings is not None and result.get(key, value) != value:
            warnings.append(f"{origin} sets {key} in line {lines[key]} and in line {number}: the last value is used")
        result[key], lines[key] = value, number
    return result


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Join continued lines and skip comments and empty lines. Yields the number of the first physical line."""
    parts: list[str] = []
    started = 0
    for number, raw in enumerate(text.replace("\r\n", "\n").replace("\r", "\n").split("\n"), 1):
        line = raw.lstrip(_BLANKS)
        if not parts:
            if not line or line[0] in "#!":
                continue
            started = number
        if (len(line) - len(line.rstrip("\\"))) % 2:
            parts.append(line[:-1])
            continue
        yield started, "".join([*parts, line])
        parts = []
    if any(parts):
        yield started, "".join(parts)


def _split(line: str) -> tuple[str, str]:
    """Split at the first unescaped `=`, `:` or whitespace."""
    position = 0
    while position < len(line) and line[position] not in "=:" + _BLANKS:
        position += 2 if line[position] == "\\" else 1
    key, rest = line[:position], line[position:].lstrip(_BLANKS)
    if rest[:1] in ("=", ":"):
        rest = rest[1:].lstrip(_BLANKS)
    return key, rest


def escape_value(value: str) -> str:
    """`value` as a properties file has it."""
    return value.replace("\\", "\\\\").replace("\n", "\\n").replace("\r", "\\r")


def unescape_variable(value: str) -> str:
    """Replace the escapes in an environment variable, which Kafka's images write into a properties file.

    Java drops the backslash of an unknown escape. Here it stays, so that `\\.` and `\\"` keep their meaning in patterns
    and JAAS strings.
    """
    return _VARIABLE_ESCAPE.sub(_unescaped, value) if "\\" in value else value


def _unescape(text: str) -> str:
    """Replace the escapes in `text`. Raises ValueError."""
    return _ESCAPE.sub(_unescaped, text) if "\\" in text else text


def _unescaped(escape: re.Match[str]) -> str:
    text = escape[1]
    if text.startswith("u"):
        if len(text) < 5:
            raise ValueError(text)
        return chr(int(text[1:], 16))
    return "" if "\n" in text else _ESCAPES.get(text, text)
