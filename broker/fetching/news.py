"""The partitions of a session that have news. Consumers and share groups read only these.

A reader has many partitions, and few have anything new at a time. So no fetch iterates over all of them. A partition
notifies its sessions when it changes, and stays in their news until a read finds nothing more to return.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


class News(dict[T, None]):
    """A set in the order of arrival. The fetch that waits for the session sets `on_added`."""

    __slots__ = ("on_added",)

    def __init__(self) -> None:
        self.on_added: Callable[[T], None] | None = None

    def add(self, target: T) -> None:
        """Add a partition that has changed, and notify the waiting fetch, also if the partition had news before."""
        self[target] = None
        if self.on_added is not None:
            self.on_added(target)

    def stop_notifying(self, on_added: Callable[[T], None]) -> None:
        """Remove the callback, unless a later fetch has replaced it."""
        if self.on_added == on_added:
            self.on_added = None
