"""Regular expressions in schemas and settings, and the time that one request may spend on matching.

Python's `re` has no time limit and keeps the GIL, so even on a thread it can stop a node for hours. These patterns are
matched by the package `regex` instead. It reads the syntax of `re`, and most of Java's and JavaScript's. Words keep
the meaning that they have in `re`, because user names and the validity of stored values depend on it.

patterns.py has the patterns in Kafka's requests, which have another syntax and stricter limits.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from regex import Pattern

T = TypeVar("T")

# The CPU time for the slow matches of one request: on a worker thread, and on the event loop.
WORKER_S_MAX, EVENT_LOOP_S_MAX = 2.0, 0.1
# A match within this time does not count as slow. Usual patterns need a hundredth of it.
USUAL_S, USUAL_S_PER_CHARACTER = 200e-6, 5e-6
# How long a match may run while it holds the GIL. A slower match is aborted, and run again with the GIL released. Most
# matches are faster, and keeping the GIL saves them the wait to get it back on a busy node.
LOCKED_S_MAX = 0.002
# The compiler writes out repetitions such as {1000}. Each character that this adds needs a few hundred bytes.
ADDED_CHARACTERS_MAX = 50_000
# A rewritten \b needs the memory of about so many characters.
CHARACTERS_PER_BOUNDARY = 30
# `regex` keeps hundreds of patterns in its own cache, so large ones stay out of it.
CACHED_CHARACTERS_MAX = 1000
# The longest wait for a process that matches a larger pattern. Its CPU time has the limit of the request.
PROCESS_S_MAX = 60.0

# What `regex` lacks or misreads. It would take the braces in /users/{i} for a request to match approximately.
_FOREIGN = re.compile(
    r"""\\c(?P<control>[A-Za-z]) | \\[ux]\{(?P<code>[0-9a-fA-F]{1,6})\} | \\k<(?P<group>\w+)>
      | (?P<punctuation>\\[pP])\{Punct\} | \\[pPN]\{[^{}]*\} | \\. | (?P<brace>\{)(?![0-9]+\}|[0-9]*,[0-9]*\})""",
    re.VERBOSE | re.DOTALL,
)
_TOKEN = re.compile(
    r"""(?P<ignored>\(\?\#[^)]*\)?|\(\?[-\w]*\)) | (?P<open>\() | (?P<close>\)) | \{(?P<count>[0-9]*),?[0-9]*\}
      | (?P<plus>\+) | \[\^?+\]?+(?:\[:\^?[a-z]+:\]|\\.|[^\]])*+\]? | \\[pPN]\{[^{}]*\} | \\?.""",
    re.VERBOSE | re.DOTALL,
)
_VERBOSE, _LAYOUT = re.compile(r"\(\?\w*x"), re.compile(r"\s|#.*")
_ASCII, _ESCAPE = re.compile(r"\(\?\w*a"), re.compile(r"\\.", re.DOTALL)

# In `regex`, words include combining marks, and exclude numbers such as ². This list begins and ends with a property,
# so that a hyphen beside it makes no range.
_WORD = r"\p{L}_\p{N}"
_WORDS = {
    r"\w": f"[{_WORD}]",
    r"\W": f"[^{_WORD}]",
    r"\b": f"(?(?<=[{_WORD}])(?![{_WORD}])|(?=[{_WORD}]))",
    r"\B": f"(?(?<=[{_WORD}])(?=[{_WORD}])|(?![{_WORD}]))",
}

_SEARCH_PROGRAM = """
import json, re, signal, sys, time
pattern, text, limit_s = json.load(sys.stdin.buffer)
signal.setitimer(signal.ITIMER_PROF, limit_s)
began_s = time.process_time()
print(json.dumps([re.search(pattern, text) is not None, time.process_time() - began_s]))
"""


class InvalidPattern(ValueError):
    """The text is not a regular expression."""


class LargePattern(ValueError):
    """`regex` would need too much memory for the pattern."""


class MatchingTime:
    """The CPU time that is left for the matches of one request. Once it is used up, every match fails."""

    def __init__(self, limit_s: float) -> None:
        self._limit_s = self._left_s = limit_s

    def allow_for(self, text: str) -> None:
        """Add the time that a usual pattern may need for `text`, so that any number of fast matches fits the limit."""
        if self._left_s > 0:
            self._left_s = min(self._left_s, self._limit_s) + USUAL_S + len(text) * USUAL_S_PER_CHARACTER

    def run(self, method: Callable[..., T], *arguments: Any) -> T:
        """Call a method of a pattern of `regex`, such as `search`. Raises TimeoutError."""
        timeout_s, is_slow = LOCKED_S_MAX, False
        while self._left_s > 0:
            began_s = time.thread_time()
            try:
                found = method(*arguments, timeout=timeout_s, concurrent=is_slow)
            except TimeoutError:
                # `regex` counts the time of all threads, so time can be left for another attempt.
                self.spend(time.thread_time() - began_s)
                timeout_s, is_slow = max(self._left_s, LOCKED_S_MAX), True
            else:
                self.spend(time.thread_time() - began_s)
                return found
        raise TimeoutError

    def search_in_process(self, pattern: str, text: str) -> bool:
        """Whether a part of the text matches in `re`. Only for worker threads.

        Starting the process takes about 20 ms. That does not count, or a file with a hundred values would be refused.

        Raises TimeoutError, or LargePattern if `re` cannot read the pattern."""
        self.spend(0)
        command, task = [sys.executable, "-I", "-S", "-c", _SEARCH_PROGRAM], json.dumps([pattern, text, self._left_s])
        try:
            ended = subprocess.run(command, input=task.encode(), capture_output=True, timeout=PROCESS_S_MAX)
        except subprocess.TimeoutExpired:
            raise TimeoutError from None
        if ended.returncode > 0:
            reason = ended.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            raise LargePattern(f"the pattern {pattern!r} is so large that it needs Python's syntax: {reason}")
        is_found, used_s = (False, self._left_s) if ended.returncode else json.loads(ended.stdout)
        self.spend(used_s)
        return bool(is_found)

    def spend(self, used_s: float) -> None:
        """Raises TimeoutError if no time is left."""
        self._left_s -= used_s
        if self._left_s <= 0:
            raise TimeoutError


class PatternSet:
    """Compiles the patterns of one schema or setting, each only once. They share one limit for their size."""

    def __init__(self) -> None:
        self._compiled: dict[str, Pattern[str]] = {}
        self._added_count = 0

    def compiled(self, pattern: str) -> Pattern[str]:
        """Match the result with `MatchingTime.run`. Raises InvalidPattern or LargePattern."""
        if pattern not in self._compiled:
            self._compiled[pattern] = self._compile(pattern)
        return self._compiled[pattern]

    def is_found(self, pattern: str, text: str, matching: MatchingTime) -> bool:
        """Whether a part of the text matches. Raises ValueError, also if no time is left, or InvalidPattern."""
        matching.allow_for(text)
        try:
            with suppress(LargePattern):
                return matching.run(self.compiled(pattern).search, text) is not None
            # `re` does not write repetitions out, but only the end of its process can stop it.
            return matching.search_in_process(pattern, text)
        except TimeoutError:
            advice = "Check the text, or remove repetitions inside of others from the pattern, such as (a+)+"
            raise ValueError(f"the pattern {pattern!r} takes too long. {advice}") from None

    def _compile(self, pattern: str) -> Pattern[str]:
        # Imported late: most nodes never see a pattern.
        import regex

        text = _FOREIGN.sub(_rewritten, pattern)
        boundary_count = sum(each[0] in (r"\b", r"\B") for each in _ESCAPE.finditer(text))
        if not _ASCII.search(text):
            text = _with_words_of_re(text)
        added = _added_characters(text)
        if _VERBOSE.search(text):
            added = max(added, _added_characters(_LAYOUT.sub("", text)))
        added += boundary_count * CHARACTERS_PER_BOUNDARY
        if self._added_count + added > ADDED_CHARACTERS_MAX:
            raise LargePattern(f"the pattern {pattern!r} repeats more than {ADDED_CHARACTERS_MAX} characters")
        try:
            compiled = regex.compile(text, cache_pattern=len(text) + added <= CACHED_CHARACTERS_MAX)
        except (regex.error, ValueError, KeyError, RecursionError) as error:  # KeyError: flags that contradict
            raise InvalidPattern(f"the pattern {pattern!r} is not valid: {getattr(error, 'msg', error)}") from None
        self._added_count += added
        return compiled


def _rewritten(part: re.Match[str]) -> str:
    match part.lastgroup:
        case "control":
            return rf"\x{ord(part['control']) % 32:02x}"
        case "code":
            return rf"\U{int(part['code'], 16):08x}"
        case "group":
            return f"(?P={part['group']})"
        case "punctuation":
            return f"{part['punctuation']}{{Posix_Punct}}"  # Java's class includes symbols such as $ and +
        case "brace":
            return r"\{"
    return part[0]


def _with_words_of_re(pattern: str) -> str:
    def rewritten(token: re.Match[str]) -> str:
        return _set_with_words_of_re(token[0]) if token[0].startswith("[") else _WORDS.get(token[0], token[0])

    comment = r"\#[^\n]* |" if _VERBOSE.search(pattern) else ""
    return re.sub(comment + _TOKEN.pattern, rewritten, pattern, flags=_TOKEN.flags)


def _set_with_words_of_re(text: str) -> str:
    escapes = _ESCAPE.findall(text)
    if r"\W" not in escapes:
        return _ESCAPE.sub(lambda escape: _WORD if escape[0] == r"\w" else escape[0], text)
    if r"\w" in escapes:
        return text  # all characters, or none
    # Sets cannot be nested. Spaces take the place of \W, because they are a part of it.
    rest = _ESCAPE.sub(lambda escape: r"\s" if escape[0] == r"\W" else escape[0], text)
    return f"(?:(?=[{_WORD}]){rest})" if text.startswith("[^") else f"(?>[^{_WORD}]|{rest})"


def _added_characters(pattern: str) -> int:
    """How much longer the pattern gets if the least number of each repetition is written out. A set counts as one."""
    added = last = 0
    lengths = [0]  # of each group that is open
    for token in _TOKEN.finditer(pattern):
        if token.lastgroup == "open":
            lengths.append(1)
        elif token.lastgroup in ("count", "plus"):
            copies = last * int(token["count"][:20] or 0) if token.lastgroup == "count" else last
            lengths[-1] += copies
            added += copies
            if added > ADDED_CHARACTERS_MAX:
                break
        elif token.lastgroup != "ignored":
            last = lengths.pop() if token.lastgroup == "close" and len(lengths) > 1 else 1
            lengths[-1] += last
    return added
