"""Regular expressions with which people search messages.

A short expression can need hours for a short text. So its time is limited, and the threads that serve clients do not
wait for a slow one.
"""

from __future__ import annotations

from millstream.broker.limited_patterns import WORKER_S_MAX, MatchingTime
from millstream.broker.patterns import compile_pattern
from millstream.protocol.errors import ErrorCode, KafkaError


class Expression:
    """A regular expression with one time limit for all texts that it searches.

    Only for worker threads. Both methods raise KafkaError if the expression is invalid or takes too long."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._pattern = compile_pattern(text)
        self._matching = MatchingTime(WORKER_S_MAX)

    def is_in(self, text: str) -> bool:
        """Whether a part of the text matches."""
        try:
            return self._matching.run(self._pattern.search, text) is not None
        except TimeoutError:
            raise self._too_slow() from None

    def _too_slow(self) -> KafkaError:
        advice = "Leave out repetitions inside of others, such as (a+)+"
        return KafkaError(
            ErrorCode.INVALID_REGULAR_EXPRESSION, f"the regular expression {self._text!r} takes too long. {advice}"
        )
