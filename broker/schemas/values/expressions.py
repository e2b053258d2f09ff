"""Regular expressions with which people search messages.

A short expression can need hours for a short text. So its time is limited, and the threads that serve clients do not
wait for a slow one.
"""

from __future__ import annotations

from millstream.broker.text.patterns import WORKER_S_MAX, MatchingTime, compile_pattern, too_slow
from millstream.protocol.errors import ErrorCode, KafkaError


class Expression:
    """A regular expression with one time limit for all texts that it searches.

    Only for worker threads. Both methods raise KafkaError if the expression is invalid or takes too long."""

    def __init__(self, text: str) -> None:
        self._text = text
        try:
            self._pattern = compile_pattern(text, for_all_alphabets=True)
        except ValueError as error:
            raise KafkaError(ErrorCode.INVALID_REGULAR_EXPRESSION, str(error)) from None
        self._matching = MatchingTime(WORKER_S_MAX)

    def is_in(self, text: str) -> bool:
        """Whether a part of the text matches."""
        try:
            return self._matching.run(self._pattern.search, text) is not None
        except TimeoutError:
            raise too_slow(self._text) from None
