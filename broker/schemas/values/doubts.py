"""Doubts about values that a schema accepts, but that may be mistakes.

A value is refused if it would be stored as something else, or if its type is ambiguous. Decoders print no such value.
A value that is stored as it was written, and only looks odd, gets a warning.
No doubt quotes a value or the key of a map, because a node logs the warnings about its seed data.
"""

from __future__ import annotations

import math
import re
import struct
from collections.abc import Callable, Set
from decimal import Decimal
from difflib import get_close_matches
from functools import lru_cache
from typing import NamedTuple

from millstream.broker.schemas.values.framing import Side

# The limit of different warnings about the keys, or the values, of one import.
WARNINGS_MAX = 50
# Between these, even a 32-bit float keeps all whole numbers, and rounds nothing to 0.
_USUAL_MIN, _USUAL_MAX = 1e-38, 2**24
# Two swapped letters in a name of four still count as similar, but `user_id` and `order_id` do not.
_SIMILARITY_MIN = 0.75
COMPARED_NAME_LENGTH_MAX = 100
COMPARISONS_CACHED_MAX = 1024
_WORD = re.compile(r"[A-Z]?[a-z0-9]+|[A-Z]+(?![a-z])")


class Doubt(NamedTuple):
    """`problem` continues a sentence that begins with the field, and ends with the right form.

    `is_about_choice`: the doubt is whether the author meant this type. An exported record had that type already."""

    problem: str
    is_wrong: bool = False
    field: str = ""
    is_about_choice: bool = False

    def inside(self, name: str) -> Doubt:
        """The same doubt, seen from the record or message that has the field `name`."""
        return self._replace(field=f"{name}.{self.field}" if self.field else name)


def wrong(problem: str, *, is_about_choice: bool = False) -> Doubt:
    return Doubt(problem, is_wrong=True, is_about_choice=is_about_choice)


def raise_refusal(reason: str) -> None:
    raise ValueError(reason)


class DoubtReport:
    """Turns the doubts about keys or values into sentences. `warn` gets each sentence only once."""

    def __init__(self, side: Side, warn: Callable[[str], None], refuse: Callable[[str], None] = raise_refusal) -> None:
        self.side = side
        self._warn = warn
        self._refuse = refuse
        self._warned: set[Doubt] = set()

    def add(self, doubt: Doubt) -> None:
        subject = f"the field {doubt.field!r} of the {self.side}" if doubt.field else f"the {self.side}"
        if doubt.is_wrong:
            self._refuse(f"{subject} {doubt.problem}")
        elif doubt not in self._warned and len(self._warned) < WARNINGS_MAX:
            self._warned.add(doubt)
            self._warn(f"{subject} {doubt.problem}")


def count_near_fields(names: Set[str], fields: Set[str]) -> int:
    """How many of an object's `names` are among `fields`, or resemble a field that the object leaves out."""
    left_out = frozenset(fields - names)
    return sum(
        name in fields or (len(name) <= COMPARED_NAME_LENGTH_MAX and _resembles_any(name, left_out)) for name in names
    )


@lru_cache(maxsize=COMPARISONS_CACHED_MAX)
def _resembles_any(name: str, fields: frozenset[str]) -> bool:
    """True for a misspelling, and for a name with fewer or more words, such as `name` for `customer_name`."""
    words = _words(name)
    if any(words and other and (words <= other or other <= words) for other in map(_words, fields)):
        return True
    return bool(get_close_matches(name.lower(), [each.lower() for each in fields], 1, _SIMILARITY_MIN))


def _words(name: str) -> set[str]:
    return {word.lower() for word in _WORD.findall(name)}


def rounding_doubt(number: float | str, kind: str) -> Doubt | None:
    """The doubt about a number that is stored as the `kind` float or double. Rounding a fraction is normal."""
    stored = float(number)
    if _USUAL_MIN < abs(stored) < _USUAL_MAX:
        return None
    if kind == "float":
        try:
            (stored,) = struct.unpack("<f", struct.pack("<f", stored))
        except OverflowError:
            stored = math.inf
    if not stored or math.isinf(stored):
        digits = str(number).lower().partition("e")[0]
        if any(each in "123456789" for each in digits):
            return wrong(f"is outside the range of a {kind}, and would be stored as {'Infinity' if stored else 0}")
    elif str(number).lstrip("-").isdecimal() and Decimal(number) not in (stored, Decimal(repr(stored))):
        return wrong(f"is a whole number with more digits than a {kind} has: to have it rounded, add .0")
    return None
