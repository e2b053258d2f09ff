"""Remembers what fails in the object store, and decides when to try it again. It has no clock and no I/O.

A key is an object or a partition. One that has not failed is never delayed, so a single bad object holds up no other.
Those that have failed share one probe after each pause. The pause is half as long as the failure has lasted.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from dataclasses import dataclass
from math import inf
from typing import Generic, TypeVar

from millstream.broker.extensions.tiering.object_store import ObjectStoreError

Key = TypeVar("Key", bound=Hashable)

# A failure needs attention if it is repeated after this long.
LASTING_S = 5.0


@dataclass(slots=True)
class Failure:
    """It has the type and the message of the error, because a traceback would keep buffers in memory."""

    kind: type[Exception]
    message: str
    cause: str
    first_s: float
    last_s: float
    wanted_s: float


class Failures(Generic[Key]):
    def __init__(self, pause_s_max: float) -> None:
        self._pause_s_max = pause_s_max
        self._failures: dict[Key, Failure] = {}
        # The keys that had a probe in this round. They wait twice as long, so that each of the others gets one.
        self._probed: set[Key] = set()
        self._probed_s = self._recovered_s = -inf

    def __bool__(self) -> bool:
        return bool(self._failures)

    def __contains__(self, key: Key) -> bool:
        return key in self._failures

    @property
    def cause(self) -> str:
        """The `ObjectStoreError.cause` of the key that has been failing for the longest time."""
        return next((each.cause for each in self._failures.values()), "")

    def pausing(self, key: Key, now_s: float) -> Failure | None:
        """The failure because of which `key` must not be tried now."""
        failure = self._failures.get(key)
        if failure is None:
            return None
        lasted_s = self._probed_s - max(failure.first_s, self._recovered_s)
        pause_s = min(lasted_s, self._pause_s_max) / (1 if key in self._probed else 2)
        return failure if now_s < self._probed_s + pause_s and failure.last_s >= self._recovered_s else None

    def wanted(self, key: Key, now_s: float) -> None:
        if key in self._failures:
            self._failures[key].wanted_s = now_s

    def began(self, key: Key, now_s: float) -> None:
        if key in self._failures:
            if key in self._probed:
                self._probed.clear()
            self._probed.add(key)
            self._probed_s = now_s

    def failed(self, key: Key, error: Exception, now_s: float) -> None:
        first_s = self._failures[key].first_s if key in self._failures else now_s
        cause = error.cause if isinstance(error, ObjectStoreError) else "an object is damaged"
        self._failures[key] = Failure(type(error), str(error), cause, first_s, now_s, now_s)

    def succeeded(self, key: Key, now_s: float) -> None:
        """If this key had failed, all others may be tried at once."""
        if key in self._failures:
            self.forget(key)
            self._recovered_s = now_s

    def forget(self, key: Key) -> None:
        self._failures.pop(key, None)
        self._probed.discard(key)

    def keep_only(self, matters: Callable[[Key, Failure], bool]) -> None:
        for key in [key for key, failure in self._failures.items() if not matters(key, failure)]:
            self.forget(key)

    def lasting(self) -> list[Key]:
        """All keys that have failed, if a probe has shown that the failure lasts."""
        lasts = any(each.last_s - each.first_s >= LASTING_S for each in self._failures.values())
        return list(self._failures) if lasts else []
