"""Text for people: escapes names so that they are safe to print, formats counts and sizes, and finds encodings.

Clients choose the names of groups, topics and clients, and servers the texts of their errors. Such text can contain
escape sequences that change a terminal, line breaks that look like another row of a table, and invisible marks that
reverse what follows.
"""

from __future__ import annotations

import json
import math
import re
from decimal import Decimal

# How much of a value a message may quote.
EXCERPT_CHARACTERS_MAX = 80
_ESCAPE = re.compile(rb"\\(?:([nrt])|x([0-9a-fA-F]{1,2}))")
_CHARACTERS = {b"n": b"\n", b"r": b"\r", b"t": b"\t"}


def plain_text(text: str) -> str:
    """`text` with escapes such as `\\n` and `\\u202e` for all characters that do not print, except the space."""
    if text.isprintable():
        return text
    return "".join([each if each.isprintable() else ascii(each)[1:-1] for each in text])


def without_middle(text: str, characters_max: int) -> str:
    """`text`, or its start and its end around "…" if it is too long."""
    kept = (characters_max - 1) // 2
    return text if len(text) <= characters_max else f"{text[:kept]}…{text[-kept:]}"


def excerpt(text: str, characters_max: int = EXCERPT_CHARACTERS_MAX) -> str:
    """At most one line of `text`, for a message that quotes it."""
    return without_middle(plain_text(without_middle(text, characters_max)), characters_max)


def count_text(count: int, noun: str) -> str:
    """A count with its noun, for example "1 message" or "2,000 messages"."""
    return f"{count:,} {noun}" if count == 1 else f"{count:,} {noun}s"


def size_text(size_bytes: int) -> str:
    """A size with its unit, for example "712 B", "1.5 MB" or "23 GB"."""
    if size_bytes < 1000:
        return f"{size_bytes} B"
    size = float(size_bytes)
    for unit in ("KB", "MB", "GB", "TB"):
        size /= 1000
        if size < 999.5 or unit == "TB":
            break
    return f"{size:.1f} {unit}" if size < 10 else f"{size:,.0f} {unit}"


def duration_text(seconds: float) -> str:
    """For example "0.4 s", "12 s" or "5 min"."""
    if seconds < 1:
        return f"{seconds:.1f} s" if seconds else "0 s"
    for length, unit in ((86_400, "days"), (3_600, "h"), (60, "min")):
        # Use a unit only for two or more of it, because rounding would turn "90 min" into "2 h".
        if seconds >= 2 * length:
            return f"{seconds / length:,.0f} {unit}"
    return f"{seconds:.0f} s"


def marked_encoding(data: bytes) -> str:
    """The encoding of records. They can be binary, so it is UTF-8 unless a byte order mark names another."""
    encoding = json.detect_encoding(data)
    return encoding if encoding in ("utf-16", "utf-32") else "utf-8"


def unescaped(separator: str) -> str:
    r"""A separator with the characters for \t, \n, \r and \xNN. Any other backslash stays."""
    typed = separator.encode("utf-8", "surrogateescape")
    data = _ESCAPE.sub(lambda found: _CHARACTERS[found[1]] if found[1] else bytes([int(found[2], 16)]), typed)
    return data.decode("utf-8", "surrogateescape")


def with_full_stop(sentence: str) -> str:
    """The sentence with a full stop, unless it has one or is a question."""
    return sentence if sentence.endswith((".", "?")) else f"{sentence}."


def java_double_text(value: float) -> str:
    """Format a number as Java's Double.toString does: 0.5, 5.0E-4."""
    if not math.isfinite(value):
        return str(value).replace("inf", "Infinity").replace("nan", "NaN")
    if value == 0 or 1e-3 <= abs(value) < 1e7:
        return str(value)
    mantissa, _, exponent = f"{Decimal(repr(value)).normalize():E}".partition("E")
    return f"{mantissa if '.' in mantissa else mantissa + '.0'}E{int(exponent)}"


def java_string_hash(text: str) -> int:
    """Java's `String.hashCode`: a signed 32-bit hash of the UTF-16 code units."""
    units = text.encode("utf-16-be", "surrogatepass")
    value = 0
    for position in range(0, len(units), 2):
        value = (value * 31 + (units[position] << 8 | units[position + 1])) & 0xFFFF_FFFF
    return value - 0x1_0000_0000 if value & 0x8000_0000 else value
