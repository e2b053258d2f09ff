"""Waiting for something that another process does, and that sends no notification."""

from __future__ import annotations

import selectors
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

# Shorter than pytest's timeout, so that a failure says what was awaited.
DEADLINE_S = 100.0
PAUSE_S = 0.05
PAUSE_S_MIN, PAUSE_S_MAX = 0.02, 0.2


def wait_until(condition: Callable[[], T], what: str = "") -> T:
    """Returns the first true result of `condition`."""
    began_s = time.monotonic()
    while not (found := condition()):
        assert time.monotonic() < began_s + DEADLINE_S, f"not within {DEADLINE_S:.0f} s: {what or condition}"
        pause_after(began_s)
    return found


def is_readable(file, timeout_s: float | None) -> bool:
    """Unlike `select`, this works for descriptors above 1,023, which a worker reaches with its reserved ports."""
    with selectors.DefaultSelector() as selector:
        selector.register(file, selectors.EVENT_READ)
        return bool(selector.select(timeout_s))


def pause() -> None:
    """Call this between two attempts. A loop without it takes the CPU from the process that it waits for."""
    time.sleep(PAUSE_S)


def pause_after(began_s: float) -> None:
    """Like `pause`, for a wait that began at this monotonic time. The longer it lasts, the rarer are the attempts."""
    time.sleep(min(max((time.monotonic() - began_s) / 5, PAUSE_S_MIN), PAUSE_S_MAX))
