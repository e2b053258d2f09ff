"""Waiting for something that another process does, and that sends no notification."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

# Shorter than pytest's timeout, so that a failure says what was awaited.
DEADLINE_S = 100.0
PAUSE_S = 0.05


def wait_until(condition: Callable[[], T], what: str = "") -> T:
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + DEADLINE_S
    while not (found := condition()):
        assert time.monotonic() < deadline, f"not within {DEADLINE_S:.0f} s: {what or condition}"
        pause()
    return found


def pause() -> None:
    """Call this between two attempts. A loop without it takes the CPU from the process that it waits for."""
    time.sleep(PAUSE_S)
