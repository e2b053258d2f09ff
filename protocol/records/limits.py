"""Limits on the contents of a batch. A small compressed batch can contain gigabytes or millions of records."""

from __future__ import annotations

from millstream.protocol.errors import ErrorCode, KafkaError

# The most headers in one record. An empty header takes two bytes, which compress to almost nothing. But it takes as
# long to validate as any other.
HEADERS_MAX = 100_000
# The most messages in one message set of magic 0 or 1. Converting messages takes much more memory than their size.
MESSAGES_MAX = 100_000
# The lowest producer id that a program may choose for itself. Brokers assign ids from 0 and never get this far.
CHOSEN_PRODUCER_ID_MIN = 2**52


class BatchTooLarge(KafkaError):
    """A batch exceeds a limit. Java's producer splits a batch that is refused with this error code."""

    def __init__(self, message: str) -> None:
        super().__init__(ErrorCode.MESSAGE_TOO_LARGE, message)


def let_other_threads_run() -> None:
    """Let other threads run during a long loop in compiled code.

    The body is empty: the interpreter passes its lock on when it begins a Python function."""
