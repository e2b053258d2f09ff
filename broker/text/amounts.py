"""Durations and sizes as people write them, such as `7d`, `1 GB` and `604,800,000`. Settings need the plain number.

`plain_number` is lenient, because it only makes suggestions. The other functions accept only what has one meaning.
"""

from __future__ import annotations

import re
import time
from collections.abc import Mapping
from datetime import timedelta
from fractions import Fraction

# A longer text is no amount. Converting it would take time, and the text can come from anybody.
AMOUNT_CHARACTERS_MAX = 100
# Milliseconds in each unit of time, by the first letter of its name. `m` is a minute.
_MILLISECONDS: Mapping[str, int] = {"s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
_MILLISECOND = re.compile(r"ms|millis(?:econds?)?")
_DURATION = re.compile(r"s(?:ec(?:ond)?s?)?|m(?:in(?:ute)?s?)?|h(?:(?:ou)?rs?)?|d(?:ays?)?|w(?:eeks?)?")
_SIZE = re.compile(r"([kmgt])?(i)?(?:b|bytes?)?")
_AMOUNT = re.compile(r"([0-9]+(?:\.[0-9]+)?|[0-9]{1,3}(?:[,_ ][0-9]{3})+)\s*([a-z]*)", re.ASCII)
_OF_SETTINGS = {"ms": 1, "seconds": 1000, "minutes": 60_000, "hours": 3_600_000}
# Units have no capitals, because `1M` can mean a month.
_PART = re.compile(r"[0-9]{1,15}(?:\.[0-9]{1,9})? ?[a-z]+")
# The B is a capital, because `1Mb` can mean a megabit.
_BYTE_RATE = re.compile(r"([0-9.]+ ?(?:[kKMG]i?)?B)(?:/s)?")


def duration_ms(text: str) -> int | None:
    """The milliseconds of a duration with units, such as `7d`, `1.5h` or `1h30m`. None for any other text."""
    parts = _PART.findall(text) if len(text) <= AMOUNT_CHARACTERS_MAX else []
    numbers = [number for part in parts if (number := plain_number(part, "ms")) is not None]
    return sum(numbers) if parts and "".join(parts) == text and len(numbers) == len(parts) else None


def iso_duration_ms(text: str) -> int | None:
    """The milliseconds of an ISO 8601 duration, such as `P1DT12H`. None for any other text, or millions of years."""
    import msgspec  # most commands start without it

    try:
        return None if text.startswith("-") else round(msgspec.convert(text, timedelta).total_seconds() * 1000)
    except msgspec.ValidationError:
        return None


def relative_time_ms(text: str) -> int | None:
    """The time that a text such as `-5m` means now, in milliseconds since 1970. None for any other text."""
    ago_ms = duration_ms(text[1:]) if text.startswith("-") else None
    # Negative timestamps have another meaning: -1 is the end of a partition.
    return None if ago_ms is None else max(0, time.time_ns() // 1_000_000 - ago_ms)


def plain_duration(name: str, value: str) -> str:
    """A setting's value as brokers accept it: `604800000` for `retention.ms` and `7d`. Other values stay as they are.

    The end of the name tells the unit, so this works for the settings of any broker."""
    unit_ms = _OF_SETTINGS.get(name.strip().rpartition(".")[2])
    if unit_ms is None or (total_ms := duration_ms(value.strip())) is None or total_ms % unit_ms:
        return value
    return str(total_ms // unit_ms)


def plain_byte_rate(name: str, value: str) -> str:
    """A quota's value as brokers accept it: `1000000` for `producer_byte_rate` and `1MB`. Other values stay."""
    rate = _BYTE_RATE.fullmatch(value.strip()) if name.endswith("_byte_rate") else None
    number = plain_number(rate[1], "bytes") if rate else None
    return value if number is None else str(number)


def plain_number(text: str, unit: str) -> int | None:
    """Convert an amount to a whole number of `unit`: `7d` with the unit "ms" gives 604800000.

    None if `text` is not an amount that can be converted to `unit`, or if the result is not a whole number."""
    found = _AMOUNT.fullmatch(text.strip().lower()) if len(text) <= AMOUNT_CHARACTERS_MAX else None
    if found is None:
        return None
    if unit in _OF_SETTINGS and found[2] == "m" and "M" in text:  # a month or a minute
        return None
    factor = Fraction(1)
    if found[2]:
        named = _factor(found[2], unit)
        if named is None:
            return None
        factor = named
    number = Fraction(re.sub("[,_ ]", "", found[1])) * factor
    return int(number) if number.denominator == 1 else None


def _factor(name: str, unit: str) -> Fraction | None:
    if unit in _OF_SETTINGS and _MILLISECOND.fullmatch(name):
        return Fraction(1, _OF_SETTINGS[unit])
    if unit in _OF_SETTINGS and _DURATION.fullmatch(name):
        return Fraction(_MILLISECONDS[name[0]], _OF_SETTINGS[unit])
    size = _SIZE.fullmatch(name) if unit == "bytes" else None
    if size is None:
        return None
    # `1G` and `1GiB` are binary, as for Java and most tools. `1GB` is decimal.
    is_binary = bool(size[2]) or name == size[1]
    return Fraction((1024 if is_binary else 1000) ** (" kmgt".index(size[1]) if size[1] else 0))
