"""The answers to Metadata requests for all topics of a large cluster, encoded once for all clients.

After a restart or a short network failure, hundreds of consumers with a pattern request all topics at the same moment.
Each answer would otherwise take megabytes and hundreds of milliseconds. They are made one at a time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable
from dataclasses import dataclass

from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.metadata import MetadataImage

# Responses are cached only for clusters with at least this many partitions. Smaller ones are quick to build.
PARTITIONS_MIN = 500
# How many responses are cached. Clients with another listener, API version or permissions need another response.
ANSWERS_MAX = 8


@dataclass(frozen=True, slots=True)
class EncodedTopics:
    """A complete Metadata response. `leaders`: the brokers that it names as leaders."""

    body: bytearray
    leaders: frozenset[int]
    errors: tuple[int, ...] = ()


class AllTopics:
    def __init__(self) -> None:
        self._answers: dict[Hashable, EncodedTopics] = {}
        self._making = asyncio.Lock()

    async def answer(
        self, slices: Slices, key: Callable[[], Hashable], make: Callable[[], Steps[EncodedTopics]]
    ) -> EncodedTopics:
        """Return the cached Metadata response for `key()`, or build and cache one with `make`.

        `key` returns everything that the response depends on. `make` must read that state before it first yields, so
        that the response matches its key."""
        found = self._answers.get(key())
        if found is None:
            async with self._making:
                found = await slices.run(self._find_or_make(key, make))
        return found

    def _find_or_make(
        self, key: Callable[[], Hashable], make: Callable[[], Steps[EncodedTopics]]
    ) -> Steps[EncodedTopics]:
        # Check the cache again: during the wait for the lock, another request may have built the response, or the
        # metadata may have changed.
        current = key()
        found = self._answers.get(current)
        if found is None:
            found = yield from make()
            if len(self._answers) >= ANSWERS_MAX:
                del self._answers[next(iter(self._answers))]
            self._answers[current] = found
        return found


def is_large(image: MetadataImage) -> bool:
    topics = image.topics_by_name
    return len(topics) >= PARTITIONS_MIN or sum([len(topic.partitions) for topic in topics.values()]) >= PARTITIONS_MIN
