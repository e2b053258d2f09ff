"""Signal handling for `millstream consume` and `produce`, so that they stop without losing or repeating records."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from types import FrameType
from typing import Any


class Interrupts:
    """Signal handler that raises KeyboardInterrupt, but not while `deferred` is active.

    With `deferred`, a record is never printed without being included in the next commit. A second signal is not
    deferred: otherwise, a write that blocks on a full pipe could never be interrupted.

    With `grace_s`, the first signal is repeated after that time, until `close`.
    """

    def __init__(self, grace_s: int = 0) -> None:
        self._grace_s = grace_s
        self._former: dict[signal.Signals, Any] = {}
        self._is_deferred = False
        self._is_pending = False

    def install(self, *numbers: signal.Signals) -> None:
        for number in numbers:
            self._former[number] = signal.signal(number, self._handle)

    def close(self) -> None:
        """Restore the former handlers."""
        if signal.SIGALRM in self._former:
            signal.alarm(0)
        for number, handler in self._former.items():
            signal.signal(number, handler)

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
        is_first, self._is_pending = not self._is_pending, True
        if is_first and self._grace_s:
            self.install(signal.SIGALRM)
            signal.alarm(self._grace_s)
        if not (is_first and self._is_deferred):
            raise KeyboardInterrupt


@contextmanager
def ended_like_ctrl_c(grace_s: int = 0) -> Iterator[Interrupts]:
    """Raise KeyboardInterrupt for SIGTERM, as from `timeout` and service managers, and when the terminal is closed."""
    with closing(Interrupts(grace_s)) as interrupts:
        if threading.current_thread() is threading.main_thread():
            # Handle only signals that have their default action, so that SIGHUP stays ignored under nohup.
            defaults = (signal.SIG_DFL, signal.default_int_handler)
            numbers = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
            interrupts.install(*[each for each in numbers if signal.getsignal(each) in defaults])
        yield interrupts
