"""JSON as Java's registry writes it, because a schema that differs in its text gets a new id.

The text is compact, keeps non-ASCII characters, and has Java's form of numbers. `read_json` therefore returns numbers
with a decimal point as `Decimal`, which keeps their digits.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from decimal import Decimal, InvalidOperation
from json.encoder import encode_basestring  # much faster than json.dumps for single strings
from typing import Any

# How many of the last names of a new schema are searched in the texts of others, so that few of these are parsed.
NAMES_SEARCHED_MAX = 50
# Jackson writes control characters in upper case, such as \u001F.
_CONTROLS = {code: f"\\u{code:04X}" for code in range(0x20) if chr(code) not in "\b\t\n\f\r"}

# An unterminated string or comment matches up to the end of the text, so that each character is read only once.
_STRING_OR_COMMENT = re.compile(r"""(?P<string>"(?:[^"\\]+|\\.)*"?)|//[^\r\n]*|/\*.*?(?:\*/|\Z)""", re.DOTALL)
_STRING_OR_ODD_NUMBER = re.compile(r"""("(?>(?:[^"\\]++|\\.)*)")|-(0\.0++)(?!\d)|(NaN|-?Infinity)""")


def read_json(text: str) -> Any:
    """Parse JSON, with `Decimal` in place of floats.

    Raises ValueError, or RecursionError if the text is nested too deeply."""
    return json.loads(text, parse_float=_decimal)


def read_first_json(text: str) -> Any:
    """Like `read_json`, but ignores what follows the value, as Confluent's registry does in a JSON schema."""
    return json.JSONDecoder(parse_float=_decimal).raw_decode(text.lstrip())[0]


def _decimal(text: str) -> Decimal:
    try:
        return Decimal(text)
    except InvalidOperation:
        raise ValueError("the exponent of a number is too large") from None


def read_json_with_comments(text: str) -> Any:
    """Parse JSON that may have Java's comments, as Java's Avro parser does. Raises ValueError and RecursionError."""
    try:
        return read_json(text)
    except ValueError:
        if "/" not in text:
            raise
    return read_json(_STRING_OR_COMMENT.sub(lambda found: found["string"] or " ", text))


def write_json(value: Any, number: Callable[[Decimal], str] = str) -> str:
    """A value as compact JSON. `number` formats numbers with a decimal point."""
    if isinstance(value, str):
        return encode_basestring(value) if value.isprintable() else _escaped(value)
    if isinstance(value, dict):
        return "{" + ",".join([f"{write_json(key)}:{write_json(each, number)}" for key, each in value.items()]) + "}"
    if isinstance(value, list | tuple):
        return "[" + ",".join([write_json(each, number) for each in value]) + "]"
    return number(value) if isinstance(value, Decimal) else json.dumps(value)


def _escaped(text: str) -> str:
    plain = text.translate(dict.fromkeys(_CONTROLS))
    if plain == text:
        return json.dumps(text, ensure_ascii=False)
    return (
        '"' + "".join([_CONTROLS.get(ord(each)) or json.dumps(each, ensure_ascii=False)[1:-1] for each in text]) + '"'
    )


def with_javas_numbers(text: str) -> str:
    """A text of `write_json` as Java's clients send it: zero has no sign, and NaN and Infinity are strings."""
    if not any(each in text for each in ("-0.0", "NaN", "Infinity")):
        return text
    return _STRING_OR_ODD_NUMBER.sub(lambda found: found[1] or found[2] or f'"{found[3]}"', text)


def words_in(text: str) -> list[str]:
    """The strings in a JSON text that are plain words, which no writer escapes, and the parts of dotted names."""
    names = re.findall(r'(?<!\\)"([\w.]+)"', text, re.ASCII)
    return list(dict.fromkeys(word for name in names for word in name.split(".") if word))


def sorted_keys(value: Any) -> Any:
    """The same value with the keys of all objects in alphabetical order."""
    if isinstance(value, dict):
        return {key: sorted_keys(value[key]) for key in sorted(value)}
    return [sorted_keys(each) for each in value] if isinstance(value, list) else value


def java_double(value: Decimal) -> str:
    """The text of Java's Double.toString: 0.5, 1.0E10."""
    size = abs(float(value))
    if size == 0 or 1e-3 <= size < 1e7:
        return repr(float(value))
    mantissa, _, exponent = f"{Decimal(repr(float(value))).normalize():E}".partition("E")
    return f"{mantissa if '.' in mantissa else mantissa + '.0'}E{int(exponent)}"
