"""Regular expressions with which people search messages.

A short expression can need hours for a short text. So its time is limited, and the threads that serve clients do not
wait for a slow one.
"""

from __future__ import annotations

import time

from millstream.broker.patterns import compile_pattern
from millstream.protocol.errors import ErrorCode, KafkaError

# The CPU time that one expression may use, summed over all texts that it searches.
TIME_S_MAX = 2.0
# How long a match may run while it holds the GIL. A slower match is aborted, and run again with the GIL released. Most
# matches are faster, and keeping the GIL saves them the wait to get it back on a busy node.
LOCKED_S_MAX = 0.002


class Expression:
    """A regular expression with a time limit.

    Only for worker threads. Both methods raise KafkaError if the expression is invalid or takes too long."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._pattern = compile_pattern(text)
        self._left_s = TIME_S_MAX

    def is_in(self, text: str) -> bool:
        """Whether a part of the text matches."""
        began_s = time.thread_time()
        try:
            is_found = self._search(text)
        except TimeoutError:
            raise self._too_slow() from None
        self._left_s -= time.thread_time() - began_s
        if self._left_s <= 0:
            raise self._too_slow()
        return is_found

    def _search(self, text: str) -> bool:
        try:
            return self._pattern.search(text, timeout=LOCKED_S_MAX, concurrent=False) is not None
        except TimeoutError:
            return self._pattern.search(text, timeout=self._left_s, concurrent=True) is not None

    def _too_slow(self) -> KafkaError:
        advice = "Leave out repetitions inside of others, such as (a+)+"
        return KafkaError(
            ErrorCode.INVALID_REGULAR_EXPRESSION, f"the regular expression {self._text!r} takes too long. {advice}"
        )
