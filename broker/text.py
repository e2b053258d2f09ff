"""Text for people: escapes names and messages so that they are safe to print, and formats counts and sizes.

Clients choose the names of groups, topics and clients, and servers the texts of their errors. Such text can contain
escape sequences that change a terminal, line breaks that look like another row of a table, and invisible marks that
reverse what follows.
"""

from __future__ import annotations


def plain_text(text: str) -> str:
    """`text` with escapes such as `\\n` and `\\u202e` for all characters that do not print, except the space."""
    if text.isprintable():
        return text
    return "".join([each if each.isprintable() else ascii(each)[1:-1] for each in text])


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
