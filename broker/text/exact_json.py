"""JSON whose numbers keep their digits. A float alone has only about 16 of them."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Any

import msgspec

from millstream.broker.text.printing import excerpt

# What msgspec raises for text that it does not accept.
NOT_DECODED = (msgspec.DecodeError, ValueError, RecursionError)
_NO_VALUE = object()
_ESCAPED_COLON = re.compile(rb"u003[aA]")
_encode = msgspec.json.Encoder().encode
_decode_raw = msgspec.json.Decoder(float_hook=msgspec.Raw).decode


class ExactNumber(float):
    """A number that a float would print differently. `str` returns it as it was written."""

    __slots__ = ("_text",)

    def __init__(self, text: str) -> None:
        self._text = text

    def __repr__(self) -> str:
        return self._text


def read_number(text: str) -> float:
    """Parse a JSON number with a fraction or an exponent, keeping its exact digits. For `parse_float`."""
    number = float(text)
    return number if repr(number) == text else ExactNumber(text)


def read_exactly(text: str) -> Any:
    """Parse JSON, keeping the exact digits of numbers.

    NaN and Infinity become text, because JSON has no such numbers. Raises ValueError and RecursionError."""
    return json.loads(text, parse_float=read_number, parse_constant=str)


def parse_json(text: str, parse_float: Callable[[str], float] | None = None) -> Any:
    """Like `json.loads`, but an object with two different values for one key is an error. Raises ValueError."""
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
        for name, value in pairs:
            if not is_same_json(value, fields[name]):
                raise ValueError(f'an object has "{excerpt(name)}" twice, with different values')
    return fields


def is_same_json(one: Any, other: Any) -> bool:
    """Whether two parsed values differ at most in the order of keys. For `==`, true, 1 and 1.0 are all the same."""
    if isinstance(one, dict) and isinstance(other, dict) and one is not other:
        return one.keys() == other.keys() and all(is_same_json(each, other[key]) for key, each in one.items())
    if isinstance(one, list) and isinstance(other, list) and one is not other:
        return len(one) == len(other) and all(map(is_same_json, one, other))
    return one is other or repr(one) == repr(other)


def json_problem(error: ValueError) -> str:
    """The message for an error of `parse_json`. It gives the line number only if the JSON text has several lines."""
    if not isinstance(error, json.JSONDecodeError):
        return str(error)
    line = f"line {error.lineno}, " if "\n" in error.doc.strip() else ""
    return f"it is not valid JSON: {error.msg} at {line}column {error.colno}"


def rewrite_exactly(text: str) -> bytes:
    """`write_exactly` of `read_exactly`, in UTF-8. msgspec does it faster, if it accepts the text."""
    try:
        return msgspec.json.format(_encode(_decode_raw(text)), indent=0)
    except NOT_DECODED:
        return write_exactly(read_exactly(text)).encode()


def compact_object(text: str) -> bytes | None:
    """Fast path of `parse_json`, and then `write_exactly` without spaces. None unless the text is a usual object."""
    try:
        data = _encode(_decode_raw(text))
    except NOT_DECODED:
        return None
    return data if data.startswith(b"{") and keeps_all_names(text.encode(), data) else None


def keeps_all_names(text: bytes, rewritten: bytes) -> bool:
    """A quick proof that no object in `text` has a name twice, which msgspec would accept. False proves nothing.

    `rewritten` is what msgspec writes after it has read the text. Each name that it drops takes a colon with it."""
    return text.count(b":") == rewritten.count(b":") and _ESCAPED_COLON.search(text) is None


def write_exactly(value: Any, separators: tuple[str, str] = (", ", ": ")) -> str:
    """Encode a value as one line of JSON, keeping the exact digits of numbers, and escaping lone surrogates.

    Raises ValueError for NaN and Infinity."""
    return _text(value, separators).encode("utf-8", "backslashreplace").decode()


def _text(value: Any, separators: tuple[str, str]) -> str:
    """The JSON text of a value.

    Values that have exact numbers, or are nested too deeply for `json`, are encoded by a loop without recursion. So any
    value that could be parsed can also be written."""
    encode = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=separators).encode
    if not _has_exact_number(value):
        with suppress(RecursionError):
            return encode(value)
    comma, colon = separators
    parts: list[str] = []
    # A stack of what is left to write, as (text before the value, value). A closing bracket has _NO_VALUE.
    pending: list[tuple[str, Any]] = [("", value)]
    while pending:
        before, each = pending.pop()
        parts.append(before)
        if isinstance(each, dict) and each:
            fields = [((comma if at else "{") + encode(key) + colon, each[key]) for at, key in enumerate(each)]
            pending += [("}", _NO_VALUE), *reversed(fields)]
        elif isinstance(each, list) and each:
            items = [(comma if at else "[", item) for at, item in enumerate(each)]
            pending += [("]", _NO_VALUE), *reversed(items)]
        elif each is not _NO_VALUE:
            parts.append(str(each) if isinstance(each, ExactNumber) else encode(each))
    return "".join(parts)


def _has_exact_number(value: Any) -> bool:
    pending = [value]
    while pending:
        each = pending.pop()
        if isinstance(each, dict):
            pending += each.values()
        elif isinstance(each, list):
            pending += each
        elif isinstance(each, ExactNumber):
            return True
    return False
