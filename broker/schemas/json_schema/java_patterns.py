r"""Rewrites what Java accepts in a pattern, and the engine refuses or reads differently: as in [\w-.] and /users/{id}.

The engine follows JavaScript, as the drafts ask. But Confluent's registry and serializers match with Java.
"""

from __future__ import annotations

import re
import string
from collections.abc import Iterable

_PART = re.compile(
    r"\\Q(?P<quoted>.*?)(?:\\E|\Z)|(?P<set>\[(?>(?:\\.|[^\]\\])*)\])|\\[pPux]\{[^{}]*\}|\\.|\{[0-9]+,?[0-9]*\}|[{}]",
    re.S,
)
_MEMBER = re.compile(r"\\Q(?P<quoted>.*?)\\E|(?P<class>\\[dhswDSW]|\\[pP](?:\{[^{}]*\}|\w))(?P<hyphen>-)?|\\.", re.S)
_SPELLINGS = {"{": r"\{", "}": r"\}", r"\A": "^", r"\Z": "$", r"\z": "$"}
_SPELLINGS[r"\R"] = r"(?:\r\n|[\n-\r\u{85}\u{2028}\u{2029}])"
# Java reads each escaped character but the letters and digits of ASCII as itself. The engine is only sure to do so for
# the signs that have a meaning in a pattern.
_ESCAPED_SIGN = re.compile(r"\\[^A-Za-z0-9^$\\.*+?()\[\]{}|-]")
_HORIZONTAL_SPACES = r"\t\p{Zs}\u{180e}"
_ASCII = "".join(map(chr, range(128)))
# The classes that only Java has under these names.
_CLASSES = {
    "Alnum": string.ascii_letters + string.digits,
    "Blank": " \t",
    "Cntrl": _ASCII[:32] + _ASCII[127],
    "Digit": string.digits,
    "Graph": _ASCII[33:127],
    "Print": _ASCII[32:127],
    "Punct": string.punctuation,
    "Space": string.whitespace,
    "XDigit": string.hexdigits,
}


def for_engine(pattern: str) -> str:
    return _PART.sub(_rewritten, pattern)


def _rewritten(part: re.Match[str]) -> str:
    if part["quoted"] is not None:
        return _escaped(part["quoted"])
    if part["set"]:
        return _MEMBER.sub(_rewritten_member, part[0])
    return f"[{members}]" if (members := _members_of(part[0])) else _spelled(part[0])


def _rewritten_member(part: re.Match[str]) -> str:
    if part["quoted"] is not None:
        return _escaped(part["quoted"])
    if part["class"]:  # a hyphen after a class makes no range
        return (_members_of(part["class"]) or part["class"]) + _escaped(part["hyphen"] or "")
    return _spelled(part[0])


def _spelled(part: str) -> str:
    return _escaped(part[1]) if _ESCAPED_SIGN.fullmatch(part) else _SPELLINGS.get(part, part)


def _members_of(escape: str) -> str:
    """The content of a set that equals one of Java's classes, or "" for any other escape."""
    if escape == r"\h":
        return _HORIZONTAL_SPACES
    members = _CLASSES.get(escape[3:-1], "")
    if members and escape[1] == "P":
        return _escaped(each for each in _ASCII if each not in members) + r"\u{80}-\u{10ffff}"
    return _escaped(members) if escape[:2] == r"\p" else ""


def _escaped(characters: Iterable[str]) -> str:
    return "".join(rf"\u{{{ord(each):x}}}" for each in characters)
