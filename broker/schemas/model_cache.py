"""A cache of what was built from schemas, with a limit in bytes. Any thread may use it."""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Hashable, Iterable
from typing import Generic, TypeVar

Key = TypeVar("Key", bound=Hashable)
Value = TypeVar("Value")

CACHE_BYTES_MAX = 64 * 1024 * 1024
# The estimated memory of a model: a fixed part, and one for each character of its texts.
MODEL_BYTES = 64 * 1024
BYTES_PER_CHARACTER = 25


class ModelCache(Generic[Key, Value]):
    """Drops the least recently used models above `bytes_max`, except for the newest one."""

    def __init__(self, bytes_max: int = CACHE_BYTES_MAX) -> None:
        self.bytes_max = bytes_max
        self._entries: OrderedDict[Key, tuple[Value, int]] = OrderedDict()
        self._size_bytes = 0
        self._lock = threading.Lock()

    def get(self, key: Key) -> Value | None:
        with self._lock:
            if key not in self._entries:
                return None
            self._entries.move_to_end(key)
            return self._entries[key][0]

    def put(self, key: Key, model: Value, texts: Iterable[str]) -> None:
        """`texts` are the schema and its references."""
        size_bytes = MODEL_BYTES + BYTES_PER_CHARACTER * sum(map(len, texts))
        with self._lock:
            self._size_bytes += size_bytes - self._entries.pop(key, (None, 0))[1]
            self._entries[key] = model, size_bytes
            while self._size_bytes > self.bytes_max and len(self._entries) > 1:
                self._size_bytes -= self._entries.popitem(last=False)[1][1]
