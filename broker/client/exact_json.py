"""JSON whose numbers keep their digits. A float alone has only about 16 of them."""

from __future__ import annotations

import json
from typing import Any


class ExactNumber(float):
    """A number that a float would print differently. `str` returns it as it was written."""

    __slots__ = ("_text",)

    def __init__(self, text: str) -> None:
        self._text = text

    def __repr__(self) -> str:
        return self._text


def read_number(text: str) -> float:
    """For `parse_float` of `json.loads`."""
    number = float(text)
    return number if repr(number) == text else ExactNumber(text)


def read_exactly(text: str) -> Any:
    """NaN and Infinity become text, because JSON has no such numbers. Raises ValueError and RecursionError."""
    return json.loads(text, parse_float=read_number, parse_constant=str)


def write_exactly(value: Any, separators: tuple[str, str] = (", ", ": ")) -> str:
    """One line, in which single surrogates are escaped. Raises ValueError for NaN and Infinity."""
    return _text(value, separators).encode("utf-8", "backslashreplace").decode()


def _text(value: Any, separators: tuple[str, str]) -> str:
    if not _has_exact_number(value):
        return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=separators)
    comma, colon = separators
    if isinstance(value, dict):
        pairs = [_text(key, separators) + colon + _text(each, separators) for key, each in value.items()]
        return "{" + comma.join(pairs) + "}"
    if isinstance(value, list):
        return "[" + comma.join([_text(each, separators) for each in value]) + "]"
    return str(value)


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
