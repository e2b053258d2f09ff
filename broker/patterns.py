"""Regular expressions of clients. Reading and matching them blocks the event loop, so both have limits.

The compiler writes out every repetition {n}. Without a limit, a short pattern such as ((a{1000}){1000}){1000} would
need all memory.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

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


def name_matcher(pattern: str) -> Callable[[str], bool]:
    """Returns a function that tells whether a whole name matches.

    Raises KafkaError INVALID_REGULAR_EXPRESSION if the pattern is refused. The returned function raises the same error
    if a match takes too long."""
    # Imported late: few clients send a pattern.
    import regex

    try:
        check_pattern_size(pattern)
        expression = regex.compile(pattern)
    except ValueError as error:
        raise _refusal(str(error)) from None
    except regex.error as error:
        advice = ". Any text is `.*`, and not `*`" if pattern.startswith("*") else ""
        raise _refusal(f"invalid regular expression {pattern!r}: {error}{advice}") from None
    except RecursionError:
        raise _refusal("a regular expression with too many groups inside each other") from None

    def matches(name: str) -> bool:
        try:
            try:
                return expression.fullmatch(name, timeout=MATCHING_TIMEOUT_S) is not None
            except TimeoutError:
                return _matches_in_own_time(expression, name)
        except TimeoutError:
            raise _refusal(f"the regular expression {pattern!r} takes too long to match") from None

    return matches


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
