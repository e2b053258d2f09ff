"""Regular expressions in requests and settings, with a limit for their size and for the time of their matches.

Python's `re` has no time limit and keeps the GIL, so even on a thread it can stop a node for hours. These patterns are
matched by the package `regex` instead. Kafka reads them with RE2/J or with Java's `Pattern`, so what `regex` lacks or
reads differently is rewritten. The patterns of JSON schemas have their own engine, in schemas/json_schema.
"""

from __future__ import annotations

import math
import re
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, TypeVar

from millstream.protocol.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from regex import Pattern

T = TypeVar("T")

# The longest pattern in characters, with repetitions written out, as the compiler does: a{100} has 100. Each character
# takes up to 15 µs and a few hundred bytes.
PATTERN_LENGTH_MAX = 4096
# The same for a mere list of names, as in a|b|c, whose characters take a quarter of that time.
LIST_LENGTH_MAX = 4 * PATTERN_LENGTH_MAX
CACHED_PATTERNS_MAX = 64
# The CPU time for the matches of one request, on a worker thread and on the event loop, and for one name.
WORKER_S_MAX, EVENT_LOOP_S_MAX, NAME_S_MAX = 2.0, 0.1, 0.01
# A match within this time does not count as slow. Usual patterns need a hundredth of it.
USUAL_S = 200e-6
# How long a match may run while it holds the GIL. A slower match is aborted, and run again with the GIL released. Most
# matches are faster, and keeping the GIL saves them the wait to get it back on a busy node.
LOCKED_S_MAX = 0.002

# The members of Kafka's classes, which know only ASCII. No hyphen behind one of these lists can make a range.
_CLASSES = {
    "d": "0-9",
    "s": r" \t-\r",
    "w": "0-9A-Z_a-z",
    "D": r"\x00-/\P{ASCII}:-\x7f",
    "S": r"\x00-\x08\x0e-\x1f\P{ASCII}!-\x7f",
    "W": r"\x00-/:-@\[-^`\P{ASCII}\x7b-\x7f",
}
# Each name may have a group and anchors, as in librdkafka's (^a$)|(^b$), and so may the whole list.
_LISTED_NAME = r"[(^]{0,3}+(?>(?:\?:)?)(?>(?:[\w.-]|\\[.-]){1,249})[$)]{0,3}+"
_LIST = rf"{_LISTED_NAME}(?>(?:\|{_LISTED_NAME})+)"
_SET = r"\[\^?+\]?+(?>(?:\[:\^?[a-z]+:\]|\\.|[^\]])*)\]?"
_ESCAPE = r"""
    \\x\{(?P<hexadecimal>[0-9a-fA-F]+)\} | \\(?P<octal>0[0-7]{0,2}|[1-7][0-7]{1,2}) | \\c(?P<control>[A-Za-z])
  | \\(?P<members>[dswDSW]) | (?P<punctuation>\\[pP])\{Punct\} | \\[pPN]\{[\w ^=&-]*\} | \\.
"""
# The parts of a pattern that `_rewritten` must see. Those without a name stay as they are. Recursion, as in (?R), is
# refused because it needs gigabytes. Comments and the flag x would hide repetitions from `_written_length`.
_PART = rf"""
    \\Q(?P<quoted>.*?)(?:\\E|\Z) | (?P<end>\\z) | (?P<boundary>\\[bB]) | \\k<(?P<group>\w+)> | (?P<set>{_SET})
  | (?P<class>\\[dswDSW]) | \(\?(?P<flags>[imsuU]*(?:-[imsuU]+)?[:)]) | \(\?P?<(?P<numeric_name>[0-9]\w*)>
  | (?P<refused>\(\?(?![=!<>]|P[<=]).?) | \{{(?:[0-9]+|[0-9]*,[0-9]*)\}} | (?P<brace>\{{) | {_ESCAPE}
"""
_TOKEN = rf"""
    (?P<flags>\(\?[-\w]*\)) | (?P<open>\() | (?P<close>\)) | \{{(?P<count>[0-9]*),?[0-9]*\}} | (?P<plus>\+)
  | {_SET} | \\[pPN]\{{[^{{}}]*\}} | \\?.
"""


class MatchingTime:
    """The CPU time that is left for the matches of one request. Once it is used up, every match fails."""

    def __init__(self, limit_s: float) -> None:
        self._left_s = limit_s

    def run(self, method: Callable[..., T], *arguments: Any) -> T:
        """Call a method of a compiled pattern, such as `search`. Raises TimeoutError."""
        timeout_s, is_slow = LOCKED_S_MAX, False
        while self._left_s > 0:
            began_s = time.thread_time()
            try:
                with suppress(TimeoutError):
                    return method(*arguments, timeout=timeout_s, concurrent=is_slow)
            finally:
                self._left_s -= time.thread_time() - began_s
            # `regex` counts the time of all threads, so time can be left for another attempt.
            timeout_s, is_slow = max(self._left_s, 2 * timeout_s), True
        raise TimeoutError


def name_matcher(pattern: str) -> Callable[[str], bool]:
    """Returns a function that tells whether a whole name matches.

    Raises KafkaError INVALID_REGULAR_EXPRESSION if the pattern is refused. The returned function raises the same error
    if one match takes too long, or a series of them. Pauses between the calls earn time back, because mirrors keep the
    function for all their requests."""
    try:
        expression = compile_pattern(pattern)
    except ValueError as error:
        raise KafkaError(ErrorCode.INVALID_REGULAR_EXPRESSION, str(error)) from None
    left_s, ended_s = WORKER_S_MAX, -math.inf

    def matches(name: str) -> bool:
        nonlocal left_s, ended_s
        if ended_s == -math.inf:  # the clocks are read only from the first slow match on
            with suppress(TimeoutError):
                return expression.fullmatch(name, timeout=USUAL_S) is not None
        left_s = min(left_s + USUAL_S + time.monotonic() - ended_s, WORKER_S_MAX)
        began_s = time.thread_time()
        try:
            return MatchingTime(min(left_s, NAME_S_MAX)).run(expression.fullmatch, name) is not None
        except TimeoutError:
            raise too_slow(pattern) from None
        finally:
            left_s -= time.thread_time() - began_s
            ended_s = time.monotonic()

    return matches


def too_slow(pattern: str) -> KafkaError:
    advice = "Leave out repetitions inside of others, such as (a+)+"
    return KafkaError(
        ErrorCode.INVALID_REGULAR_EXPRESSION, f"the regular expression {pattern!r} takes too long. {advice}"
    )


@lru_cache(CACHED_PATTERNS_MAX)
def compile_pattern(pattern: str, *, for_all_alphabets: bool = False) -> Pattern[str]:
    """Match the result with `MatchingTime.run`. Raises ValueError if the pattern is refused.

    `for_all_alphabets`: unlike in Kafka, \\w, \\d, \\s and \\b know more than ASCII."""
    # Imported late: most nodes never see a pattern.
    import regex

    is_list = len(pattern) <= LIST_LENGTH_MAX and re.fullmatch(_LIST, pattern, re.ASCII) is not None
    too_long = (
        f"a regular expression is too long: the limit is {PATTERN_LENGTH_MAX} characters, and a{{100}} has 100. "
        f"A list of names may have {LIST_LENGTH_MAX}"
    )
    if len(pattern) > PATTERN_LENGTH_MAX and not is_list:
        raise ValueError(too_long)
    try:
        text = re.sub(_PART, partial(_rewritten, for_all_alphabets), pattern, flags=re.VERBOSE | re.DOTALL)
        if is_list or _written_length(text) <= PATTERN_LENGTH_MAX:
            return regex.compile(text, cache_pattern=False)
    except (regex.error, ValueError) as error:
        advice = ". Any text is `.*`, and not `*`" if pattern.startswith("*") else ""
        raise ValueError(f"invalid regular expression {pattern!r}: {getattr(error, 'msg', error)}{advice}") from None
    except RecursionError:
        raise ValueError("a regular expression with too many groups inside each other") from None
    raise ValueError(too_long)


def _rewritten(for_all_alphabets: bool, part: re.Match[str]) -> str:
    """A part of a pattern in the syntax of `regex`. Raises ValueError."""
    text = part[part.lastgroup or 0]
    match part.lastgroup:
        case "class" | "members" | "boundary" if for_all_alphabets:
            return part[0]
        case "class":
            return f"[^{_CLASSES[text[1].lower()]}]" if text.isupper() else f"[{_CLASSES[text[1]]}]"
        case "boundary":
            return f"(?a:{text})"
        case "members":
            return _CLASSES[text]
        case "quoted" | "brace":  # `regex` would take the braces in /users/{i} for a request to match approximately
            return re.escape(text)
        case "hexadecimal":
            code = int(text, 16)
            return rf"\U{code:08x}" if code <= sys.maxunicode else r"\x?"  # which `regex` refuses
        case "octal":
            return rf"\u{int(text, 8):04x}"
        case "control":
            return rf"\x{ord(text) % 32:02x}"
        case "punctuation":
            return f"{text}{{Posix_Punct}}"  # Java's class includes symbols such as $ and +
        case "end":
            return r"\Z"
        case "group":
            return f"(?P={text})"
        case "set":
            return re.sub(_ESCAPE, partial(_rewritten, for_all_alphabets), text, flags=re.VERBOSE | re.DOTALL)
        case "flags":
            # RE2/J's U prefers short repetitions, which does not change whether a text matches. Java's u ignores the
            # case in all alphabets, as `regex` does anyway.
            on, _, off = re.sub("[uU]", "", text[:-1]).partition("-")
            flags = "".join(each for each in on if each not in off) + (off and f"-{off}") + text[-1]
            return "" if flags == ")" else f"(?{flags}"
        case "numeric_name":
            return "("
        case "refused":
            raise ValueError(f"{text} is not supported")
    return text


def _written_length(pattern: str) -> int:
    """The length if the least number of each repetition is written out. A set counts as one character."""
    last = 0
    lengths = [0]  # of each group that is open
    for token in re.finditer(_TOKEN, pattern, re.VERBOSE | re.DOTALL):
        if token.lastgroup == "open":
            lengths.append(1)
        elif token.lastgroup in ("count", "plus"):
            lengths[-1] += last * int(token["count"] or 0) if token.lastgroup == "count" else last
        elif token.lastgroup != "flags":
            last = lengths.pop() if token.lastgroup == "close" and len(lengths) > 1 else 1
            lengths[-1] += last
    return sum(lengths)
