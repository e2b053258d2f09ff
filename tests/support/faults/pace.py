"""The pace of a test's client: full speed around each fault, and a trickle while the test waits for something else."""

from __future__ import annotations

import math
import threading

TRICKLE_PAUSE_S = 0.05


class Pace:
    """It begins at full speed, until the first call of `hurry`."""

    def __init__(self) -> None:
        self._hurried_left = math.inf
        self._changed = threading.Condition()

    def hurry(self, operations: float) -> None:
        """Only so many further operations begin without a pause."""
        with self._changed:
            self._hurried_left = operations
            self._changed.notify_all()

    @property
    def is_hurried(self) -> bool:
        return self._hurried_left > 0

    def wait(self) -> None:
        """Pause briefly, unless the client is at full speed. A client calls this before each record or commit."""
        with self._changed:
            self._changed.wait_for(lambda: self.is_hurried, TRICKLE_PAUSE_S)
            self._hurried_left -= 1
