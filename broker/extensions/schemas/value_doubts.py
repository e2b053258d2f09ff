"""Doubts about values that a schema accepts, but that are probably stored as something else than their author meant.

A value is refused only if the result is certainly wrong. If the result may be meant, the value gets a warning.
No doubt quotes a value or the key of a map, because a node logs the warnings about its seed data.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Callable
from decimal import Decimal
from typing import NamedTuple

from millstream.broker.extensions.schemas.value_framing import Side

# The limit of different warnings about the keys, or the values, of one import.
WARNINGS_MAX = 50
# Between these, even a 32-bit float keeps all whole numbers, and rounds nothing to 0.
_USUAL_MIN, _USUAL_MAX = 1e-38, 2**24


class Doubt(NamedTuple):
    """`problem` continues a sentence that begins with the field, and ends with the right form."""

    problem: str
    is_wrong: bool = False
    field: str = ""

    def inside(self, name: str) -> Doubt:
        """The same doubt, seen from the record or message that has the field `name`."""
        return Doubt(self.problem, self.is_wrong, f"{name}.{self.field}" if self.field else name)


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
            return Doubt(f"is outside the range of a {kind}, and is stored as {'Infinity' if stored else 0}")
    elif str(number).lstrip("-").isdecimal() and Decimal(number) != stored:
        return Doubt(f"is a whole number with more digits than a {kind} has, and is rounded")
    return None
