"""Signal handling for `millstream consume` and `produce`, so that they stop without losing or repeating records."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType


class Interrupts:
    """Signal handler that raises KeyboardInterrupt, but not while `deferred` is active.

    With `deferred`, a record is never printed without being included in the next commit. A second signal is not
    deferred: otherwise, a write that blocks on a full pipe could never be interrupted.
    """

    def __init__(self) -> None:
        self._is_deferred = False
        self._is_pending = False

    def install(self, *numbers: signal.Signals) -> None:
        for number in numbers:
            signal.signal(number, self._handle)

    @contextmanager
    def deferred(self) -> Iterator[None]:
        self._is_deferred = True
        try:
            yield
        finally:
            self._is_deferred = False
        if self._is_pending:
            raise KeyboardInterrupt

    def _handle(self, number: int, frame: FrameType | None) -> None:
        if self._is_pending or not self._is_deferred:
            raise KeyboardInterrupt
        self._is_pending = True


@contextmanager
def ended_like_ctrl_c() -> Iterator[None]:
    """Raise KeyboardInterrupt for SIGTERM, as from `timeout` and service managers, and when the terminal is closed."""
    numbers = [signal.SIGTERM, signal.SIGHUP] if threading.current_thread() is threading.main_thread() else []
    # Handle only signals that have their default action, so that SIGHUP stays ignored under nohup.
    former = {each: signal.getsignal(each) for each in numbers if signal.getsignal(each) is signal.SIG_DFL}
    for number in former:
        signal.signal(number, signal.default_int_handler)
    try:
        yield
    finally:
        for number, handler in former.items():
            signal.signal(number, handler)
