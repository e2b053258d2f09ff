"""Regular expressions of clients. Reading and matching them blocks the event loop, so both have limits.

The compiler writes out every repetition {n}. Without a limit, a short pattern such as ((a{1000}){1000}){1000} would
need all memory.

Kafka's patterns have the syntax of RE2/J. The package `regex` reads most of it, and more. A pattern that `regex`
refuses is compiled again with the forms of RE2/J rewritten, such as \\Q…\\E.
"""

from __future__ import annotations

import math
import re
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from millstream.broker.limited_patterns import USUAL_S, WORKER_S_MAX
from millstream.protocol.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from regex import Pattern

# The longest pattern in characters, with repetitions written out: a{100} has 100. Compiling takes up to 15 µs for each
# character.
PATTERN_LENGTH_MAX = 4096
# Processor time for matching one name, because a pattern may need exponential time.
MATCHING_TIMEOUT_S = 0.01

# Finds a repetition {n}, and whether it repeats a group. A repeated group may contain other repetitions.
_REPETITION = re.compile(r"(\)?)\{([0-9]{1,9})")
# Finds the flag (?x), which is refused: it allows spaces and comments within {n}, which `_REPETITION` would miss. Kafka
# does not support it either.
_VERBOSE = re.compile(r"\(\?\w*x")

# The parts of a pattern that `_rewritten` must see. Those without a name stay as they are.
_ESCAPE = r"""
    \\x\{(?P<hexadecimal>[0-9a-fA-F]+)\}
  | \\(?P<octal>0[0-7]{0,2}|[1-7][0-7]{1,2})
  | \\[pPN]\{[^{}]*\}
  | \\.
"""
_PART = r"""
    \\Q(?P<quoted>.*?)(?:\\E|\Z)
  | (?P<end>\\z)
  | (?P<set>\[\^?+\]?+(?:\[:\^?[a-z]+:\]|\\.|[^\]])*+\]?)
  | \(\?(?P<flags>[imsU]*(?:-[imsU]+)?[:)])
  | \(\?P?<(?P<numeric_name>[0-9]\w*)>
  | \{(?:[0-9]+|[0-9]*,[0-9]*)\}
  | (?P<brace>\{)
  | """


def name_matcher(pattern: str) -> Callable[[str], bool]:
    """Returns a function that tells whether a whole name matches.

    Raises KafkaError INVALID_REGULAR_EXPRESSION if the pattern is refused. The returned function raises the same error
    if one match takes too long, or a series of them. Pauses between the calls earn time back, because mirrors keep the
    function for all their requests."""
    expression = compile_pattern(pattern)
    left_s, ended_s = WORKER_S_MAX, -math.inf

    def matches(name: str) -> bool:
        nonlocal left_s, ended_s
        if ended_s == -math.inf:  # the clocks are read only from the first slow match on
            with suppress(TimeoutError):
                return expression.fullmatch(name, timeout=USUAL_S) is not None
        left_s = min(left_s + USUAL_S + time.monotonic() - ended_s, WORKER_S_MAX)
        began_s = time.thread_time()
        try:
            if left_s > 0:
                with suppress(TimeoutError):
                    return expression.fullmatch(name, timeout=MATCHING_TIMEOUT_S) is not None
                with suppress(TimeoutError):
                    return _matches_in_own_time(expression, name)
            raise _refusal(f"the regular expression {pattern!r} takes too long to match")
        finally:
            left_s -= time.thread_time() - began_s
            ended_s = time.monotonic()

    return matches


def compile_pattern(pattern: str) -> Pattern[str]:
    """Raises KafkaError INVALID_REGULAR_EXPRESSION if the pattern is refused. Give each match a time limit."""
    try:
        return _compiled(pattern, as_sent=pattern)
    except KafkaError:
        if len(pattern) > PATTERN_LENGTH_MAX:
            raise
        rewritten = re.sub(_PART + _ESCAPE, _rewritten, pattern, flags=re.VERBOSE | re.DOTALL)
        if rewritten == pattern:
            raise
    return _compiled(rewritten, as_sent=pattern)


def _compiled(pattern: str, *, as_sent: str) -> Pattern[str]:
    # Imported late: few clients send a pattern.
    import regex

    try:
        check_pattern_size(pattern)
        return regex.compile(pattern)
    except ValueError as error:
        raise _refusal(str(error)) from None
    except regex.error as error:
        advice = ". Any text is `.*`, and not `*`" if pattern.startswith("*") else ""
        problem = error if pattern == as_sent else error.msg  # without its position in the rewritten pattern
        raise _refusal(f"invalid regular expression {as_sent!r}: {problem}{advice}") from None
    except RecursionError:
        raise _refusal("a regular expression with too many groups inside each other") from None


def _rewritten(part: re.Match[str]) -> str:
    """A part of a pattern of RE2/J, in the syntax of `regex`."""
    text = part[part.lastgroup or 0]
    match part.lastgroup:
        case "quoted" | "brace":
            # `check_pattern_size` would count an escaped brace as a repetition.
            return re.escape(text).replace(r"\{", r"\x7b")
        case "hexadecimal":
            code = int(text, 16)
            return rf"\U{code:08x}" if code <= sys.maxunicode else r"\x?"  # which `regex` refuses
        case "octal":
            return rf"\u{int(text, 8):04x}"
        case "end":
            return r"\Z"
        case "set":
            return re.sub(_ESCAPE, _rewritten, text, flags=re.VERBOSE | re.DOTALL)
        case "flags":
            # U prefers short repetitions, which does not change whether a text matches.
            on, _, off = text[:-1].replace("U", "").partition("-")
            flags = "".join(each for each in on if each not in off) + (off and f"-{off}") + text[-1]
            return "" if flags == ")" else f"(?{flags}"
        case "numeric_name":
            return "("
    return text


def _matches_in_own_time(expression: Pattern[str], name: str) -> bool:
    """Repeat a match that has reached its time limit, and count only the time of this thread.

    The package `regex` counts the time of all threads, and others can be busy while this one waits for a core. Raises
    TimeoutError if this thread alone needs too long."""
    timeout_s = MATCHING_TIMEOUT_S
    while True:
        timeout_s *= 2
        began_s = time.thread_time()
        try:
            return expression.fullmatch(name, timeout=timeout_s) is not None
        except TimeoutError:
            if time.thread_time() - began_s >= MATCHING_TIMEOUT_S:
                raise


def check_pattern_size(pattern: str) -> None:
    """Raises ValueError if compiling the pattern could take too long, or need too much memory."""
    length = _repeated_length(pattern)
    if length > PATTERN_LENGTH_MAX:
        raise ValueError(f"a regular expression of {length} repeated characters; the limit is {PATTERN_LENGTH_MAX}")
    if _VERBOSE.search(pattern):
        raise ValueError("a regular expression with the flag x")


def _repeated_length(pattern: str) -> int:
    """An upper limit of the length when repetitions are written out."""
    length, factor = len(pattern), 1
    for group_end, count in _REPETITION.findall(pattern):
        if group_end:
            factor *= max(int(count), 1)
        else:
            length += int(count)
    return length * factor


def _refusal(message: str) -> KafkaError:
    return KafkaError(ErrorCode.INVALID_REGULAR_EXPRESSION, message)
