"""Limits on the contents of a batch. A small compressed batch can contain gigabytes or millions of records."""

from __future__ import annotations

from millstream.protocol.errors import ErrorCode, KafkaError

# The maximum number of headers in one record. Empty headers compress to almost nothing, so without a limit a tiny batch
# could take very long to validate.
HEADERS_MAX = 100_000
# The most messages in one message set of magic 0 or 1. Converting messages takes much more memory than their size.
MESSAGES_MAX = 100_000
# Producer ids from this one on may be chosen by the producer instead of being assigned by a broker. Assigned ids start
# at 0 and never get this high, so the two kinds cannot collide.
CHOSEN_PRODUCER_ID_MIN = 2**52


class BatchTooLarge(KafkaError):
    """A batch exceeds a limit. Java's producer splits a batch that is refused with this error code."""

    def __init__(self, message: str) -> None:
        super().__init__(ErrorCode.MESSAGE_TOO_LARGE, message)


def let_other_threads_run() -> None:
    """Let other threads run during a long loop in compiled code.

    The body is empty because the call is enough: on entering a Python function, the interpreter hands the GIL to a
    waiting thread."""
