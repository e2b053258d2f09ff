"""HTML elements as functions. Text is always escaped, unless it is an element itself.

Clients choose the names of groups, topics and clients. So characters that are invisible, or that reverse the text
after them, are shown as escapes such as `\\u202e`. The same is true for line breaks outside of preformatted text. Only
the fields of forms contain these characters unchanged.
"""

from __future__ import annotations

import re
from html import escape
from urllib.parse import quote, urlencode

EMPTY_ELEMENTS = {"br", "input", "link", "meta"}
# Matches invisible characters, including some that Unicode counts as letters, such as the Hangul fillers. The
# zero-width joiner and non-joiner match only after an ASCII character, where they just make two names look the same.
# Elsewhere, emoji and Persian or Indian scripts need them.
_INVISIBLE = re.compile(
    "[\x00-\x1f\x7f-\x9f\xad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b\u200e\u200f\u2028-\u202e"
    "\u2060-\u206f\u2800\u3164\ufeff\uffa0\ufff0-\ufffb\ud800-\udfff\U000e0000-\U000e0fff]"
    "|(?<=[ -~])[\u200c\u200d]"
)
_LINES = re.compile(r"([\r\n\t])")
_LINE_BREAKS = {"\r", "\n", "\t"}
# Matches control characters that HTML does not allow, even as character references. `_text` replaces them.
_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f]")
_REPLACEMENTS = dict.fromkeys([*range(0x09), *range(0x0B, 0x20), 0x7F], "\N{REPLACEMENT CHARACTER}")


class Html(str):
    """Text that is HTML already. Only this module makes it."""

    __slots__ = ()


def element(tag: str, /, *children: object, **attributes: object) -> Html:
    """For example `element("a", "Topics", href="/topics", aria_current="page")`.

    In attribute names, `_` stands for `-`, and is ignored at the end: `class_`. An attribute that is None or False is
    left out.
    """
    written = []
    for key, value in attributes.items():
        if value is not None and value is not False:
            text = "" if value is True else f'="{escape(_text(value))}"'
            written.append(f" {key.rstrip('_').replace('_', '-')}{text}")
    start = f"<{tag}{''.join(written)}>"
    if tag in EMPTY_ELEMENTS:
        return Html(start)
    if tag == "pre":
        children = tuple([_lines(child) for child in children])
    elif tag == "textarea":
        children = tuple([_typed(child) for child in children])
    return Html(f"{start}{join(*children)}</{tag}>")


def join(*children: object) -> Html:
    """Join the children. Skips those that are None."""
    return Html(
        "".join([child if isinstance(child, Html) else _visible(str(child)) for child in children if child is not None])
    )


def _typed(child: object) -> Html:
    """The content of a textarea. Invisible characters stay as they are, because the form sends the text back."""
    # Browsers drop the first line break of a textarea. Add one, so that a text that begins with a line break keeps it.
    return Html("\n" + escape(_text(str(child).replace("\r\n", "\n"))))


def _lines(child: object) -> Html | None:
    """Text with its line breaks and tabs."""
    if child is None or isinstance(child, Html):
        return child
    return Html("".join([part if part in _LINE_BREAKS else _visible(part) for part in _LINES.split(str(child))]))


def _visible(text: str) -> str:
    if not (text.isascii() and text.isprintable()):
        text = _INVISIBLE.sub(lambda found: ascii(found[0])[1:-1], text)
    return escape(text)


def address(*path: str, **query: object) -> str:
    """A link inside the console. Parameters that are None or empty are left out."""
    given = {name: value for name, value in query.items() if value not in (None, "") and value is not False}
    parameters = urlencode(given)
    # A browser removes the names `.` and `..` from a path, also if they are percent-encoded.
    parts = [f"!{part}" if part in (".", "..") else quote(part, safe="") for part in path]
    return "/" + "/".join(parts) + (f"?{parameters}" if parameters else "")


def path_parts(path: str) -> list[str]:
    """The parts of a path that `address` has made, still percent-encoded."""
    return [part.removeprefix("!") if part in ("!.", "!..") else part for part in path.strip("/").split("/")]


def _text(value: object) -> str:
    """The value as text, with control characters and surrogates replaced.

    Surrogates stand for bytes that are not UTF-8, and cannot be sent."""
    text = str(value).encode("utf-8", "replace").decode()
    return text.translate(_REPLACEMENTS) if _CONTROL.search(text) else text
