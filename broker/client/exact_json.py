"""JSON whose numbers keep their digits. A float alone has only about 16 of them."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any

_NO_VALUE = object()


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
