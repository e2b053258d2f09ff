"""Times that people type, in milliseconds since 1970. Wrong units and forms are refused, not guessed.

The functions raise ValueError. Its message has no subject ("is before 1970"): the caller puts the time before it.
"""

from __future__ import annotations

import datetime
import re

# Python accepts any character between date and time, so it would read the time zone in 2026-01-31+01:00 as the time.
_ISO_8601 = re.compile(
    r"(\d{4}-?(?:\d\d-?\d\d|W\d\d(?:-?\d)?))"
    r"(?:[Tt_ ](\d\d(?::?\d\d(?::?\d\d(?:[.,]\d+)?)?)?) ?([Zz]|[-+]\d\d(?::?\d\d)?)?)?",
    re.ASCII,
)
# The zones in which the console shows times, such as UTC and GMT+5:30.
_NAMED_ZONE = re.compile(r" (?:UTC|GMT([-+])(\d\d?)(:\d\d)?)$", re.ASCII)
EPOCH = datetime.datetime.fromtimestamp(0, datetime.UTC)
# Numbers that probably count seconds: from 1973 to 5138. As milliseconds, they would be before March 1973.
_PROBABLY_SECONDS = range(10**8, 10**11)
# From here on, a number probably counts microseconds. It is the year 5138 in milliseconds, and 1973 in microseconds.
_PROBABLY_MICROSECONDS = 10**14


def looks_like_seconds(time_ms: int) -> bool:
    return time_ms in _PROBABLY_SECONDS


def check_milliseconds(time_ms: int) -> int:
    """Returns `time_ms`. Raises ValueError if it is probably in another unit."""
    if looks_like_seconds(time_ms):
        raise ValueError(f"is in seconds, and milliseconds are expected, such as {time_ms * 1000}")
    if time_ms >= _PROBABLY_MICROSECONDS:
        raise ValueError("is too large: milliseconds are expected, not microseconds")
    return time_ms


def iso_milliseconds(text: str) -> int:
    """Like `iso_time`, for the timestamp of a record."""
    moment = iso_time(text)
    # Negative timestamps have another meaning: -1 is the end of a partition.
    if moment < EPOCH:
        raise ValueError("is before 1970")
    return round(moment.timestamp() * 1000)


def iso_time(text: str) -> datetime.datetime:
    """Parse an ISO 8601 time. The default time zone is UTC."""
    match = _ISO_8601.fullmatch(_NAMED_ZONE.sub(_as_offset, text.strip()))
    try:
        if match is None:
            raise ValueError(text)
        day, time, zone = match.groups("")
        moment = datetime.datetime.fromisoformat(f"{day}T{time}{zone.upper()}" if time else day)
    except ValueError:
        raise ValueError("is not in the format ISO 8601") from None
    return moment if moment.tzinfo else moment.replace(tzinfo=datetime.UTC)


def _as_offset(zone: re.Match[str]) -> str:
    return f"{zone[1]}{zone[2]:0>2}{zone[3] or ''}" if zone[1] else "Z"
