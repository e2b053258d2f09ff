"""Output of commands: results as tables or JSON on stdout; messages and progress bars on stderr.

Commands print with these functions only. They escape what could change a terminal or pass for another line.
"""

from __future__ import annotations

import codecs
import io
import json
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from millstream.broker.text.printing import plain_text, size_text, with_full_stop
from millstream.broker.tools.terminal import literal_console

Row = Mapping[str, Any]

# Control characters that JSON allows in strings, and invisible marks. Some of them reverse the text that follows.
# Each is a pattern for UTF-8 that begins with one fixed byte.
_INVISIBLE = (
    b"\x7f",
    b"\xc2[\x80-\x9f]",  # U+0080 to U+009F
    b"\xd8\x9c",  # U+061C
    b"\xe2(?:\x80[\x8b-\x8f\xa8-\xae]|\x81[\xa0-\xa9])",  # U+200B to U+200F, U+2028 to U+202E, U+2060 to U+2069
    b"\xef\xbb\xbf",  # U+FEFF
)


def accept_any_text() -> None:
    """Let stdout print escapes for characters that its encoding lacks. Python does the same for stderr."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        with suppress(OSError):  # reconfigure can fail if stdout was replaced by a pipe after Python started
            sys.stdout.reconfigure(errors="backslashreplace")


def show(*lines: str) -> None:
    """Print lines to stdout."""
    for line in lines:
        print(plain_text(line))


def show_json(value: Any) -> None:
    """Print a JSON document, indented if stdout is a terminal."""
    is_utf8 = codecs.lookup(sys.stdout.encoding or "utf-8").name == "utf-8"
    sys.stdout.write(json_text(value, indent=2 if sys.stdout.isatty() else None, ensure_ascii=not is_utf8) + "\n")


def show_result(value: Any, message: str, *, as_json: bool) -> None:
    """Print the result of a command: `value` as JSON, or else `message` on stderr unless it is empty."""
    if as_json:
        show_json(value)
    elif message:
        say(message)


def os_error_text(error: OSError) -> str:
    message = error.strerror or str(error)
    return f"{error.filename}: {message}" if error.filename else message


def raise_all(failures: Sequence[Exception]) -> None:
    """Raise the first of these errors, if there is one, after the others were printed."""
    for failure in failures[1:]:
        say(str(failure))
    if failures:
        raise failures[0]


def json_text(value: Any, *, indent: int | None = None, ensure_ascii: bool = False) -> str:
    """JSON for programs and terminals alike: invisible characters are escaped."""
    return visible_json(json.dumps(value, indent=indent, ensure_ascii=ensure_ascii))


def visible_json(text: str) -> str:
    """The same JSON with escapes for invisible characters."""
    if text.isprintable():
        return text
    return visible_utf8(text.encode("utf-8", "surrogatepass")).decode("utf-8", "surrogatepass")


def visible_utf8(data: bytes) -> bytes:
    """`visible_json` for JSON in UTF-8."""
    for pattern in _INVISIBLE:
        if pattern[0] in data:  # much faster than the pattern, and most alphabets have none of these bytes
            data = re.sub(pattern, lambda found: b"\\u%04x" % ord(found[0].decode()), data)
    return data


def show_rows(rows: Sequence[Row], *, columns: Mapping[str, str], as_json: bool, empty: str = "No results.") -> None:
    """Print rows as a table or as a JSON list.

    `columns` maps the keys to show in the table to their headings; JSON includes all keys. `empty` is the message if
    there are no rows. A table shows `size_bytes` with a unit, or as unknown if it is None.
    """
    if as_json:
        show_json(rows)
    elif not rows:
        say(empty)
    elif sys.stdout.isatty():
        _show_terminal_table(rows, columns)
    else:
        _show_plain_table(rows, columns)


def warn(*sentences: str) -> None:
    say(*(f"Warning: {with_full_stop(each)}" for each in sentences))


def say(*messages: str) -> None:
    """Print messages to stderr, each as one line."""
    for message in messages:
        print(plain_text(message), file=sys.stderr)


def say_no_effect(option: str, reason: str) -> None:
    """Report an option that is accepted, so that scripts for other tools work, but changes nothing."""
    say(f"Note: {option} has no effect: {reason}.")


def counted(count: int, noun: str) -> str:
    """For example "1 partition" or "2 partitions"."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def partition_names(partitions: Iterable[tuple[str, int]]) -> list[str]:
    """For example ["orders-0", "orders-1"]."""
    return [f"{topic}-{index}" for topic, index in partitions]


def format_cell(value: Any) -> str:
    match value:
        case None:
            return "-"
        case bool():
            return "yes" if value else "no"
        case list() | tuple():
            return ",".join(map(format_cell, value))
        case _:
            return plain_text(str(value))


def format_size(size_bytes: int | None) -> str:
    return "unknown" if size_bytes is None else size_text(size_bytes)


@contextmanager
def progress_bar(what: str, *, total: int | None) -> Iterator[Callable[[int], None]]:
    """Show a progress bar during the `with` block. Yields a function that advances it by a number of units.

    No bar is shown if stderr is not a terminal, or if the user is typing the input.
    """
    if not sys.stderr.isatty() or (total is None and sys.stdin.isatty()):
        yield lambda size: None
        return
    from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

    bar = Progress(
        TextColumn("{task.description}", markup=False),
        BarColumn(),
        TextColumn("{task.percentage:>3.0f} %" if total else "{task.completed:,.0f}"),
        TimeElapsedColumn(),
        console=literal_console(stderr=True),
        transient=True,
    )
    with bar:
        task = bar.add_task(plain_text(what), total=total)
        yield lambda size: bar.advance(task, size)


def _show_terminal_table(rows: Sequence[Row], columns: Mapping[str, str]) -> None:
    """Each row is one line, however long. The terminal wraps it, so that a name can be copied in one piece."""
    from rich.cells import cell_len

    lines = _cells(rows, columns)
    for index, key in enumerate(columns):
        has_numbers = all(isinstance(row[key], int | None) and not isinstance(row[key], bool) for row in rows)
        width = max(cell_len(line[index]) for line in lines)
        for line in lines:
            padding = " " * (width - cell_len(line[index]))
            line[index] = padding + line[index] if has_numbers else line[index] + padding
    heading, *others = ["  ".join(line).rstrip() for line in lines]
    literal_console().print(heading, style="bold", soft_wrap=True)
    show(*others)


def _show_plain_table(rows: Sequence[Row], columns: Mapping[str, str]) -> None:
    """Aligned columns for pipes and files: no colours, no truncated cells."""
    lines = _cells(rows, columns)
    widths = [max(len(line[index]) for line in lines) for index in range(len(columns))]
    for line in lines:
        print("  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip())


def _cells(rows: Sequence[Row], columns: Mapping[str, str]) -> list[list[str]]:
    return [list(columns.values()), *([_cell(row, key) for key in columns] for row in rows)]


def _cell(row: Row, key: str) -> str:
    return format_size(row[key]) if key == "size_bytes" else format_cell(row[key])
