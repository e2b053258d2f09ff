"""Producer ids: brokers get blocks of ids from the controller, and assign single ids from memory.

The rest of a block is discarded when a broker stops. Two producers with one id would corrupt each other's sequences.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from millstream.broker.event_loop.background import shared
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.metadata import MetadataImage, ProducerIdsRecord

PRODUCER_ID_BLOCK_SIZE = 1000
# More than a cluster hands out between a backup and its restore.
PRODUCER_IDS_SKIPPED = 1_000_000_000
# Small enough that tens of thousands of restores in a row stay below CHOSEN_PRODUCER_ID_MIN.
RANDOM_IDS_SKIPPED_MAX = 2**36


def count_to_skip(random_bytes: bytes) -> int:
    """How many ids a controller with old metadata skips.

    A part is random. Otherwise a second restore would continue with the ids that the first one has assigned."""
    return PRODUCER_IDS_SKIPPED + int.from_bytes(random_bytes) % RANDOM_IDS_SKIPPED_MAX


def decide_producer_ids(
    image: MetadataImage, *, broker_id: int, count: int = PRODUCER_ID_BLOCK_SIZE
) -> ProducerIdsRecord:
    """The next block: from the image's `next_producer_id` to the record's, exclusive."""
    broker = image.brokers.get(broker_id)
    return ProducerIdsRecord(
        broker_id=broker_id,
        broker_epoch=-1 if broker is None else broker.broker_epoch,
        next_producer_id=image.next_producer_id + count,
    )


class ProducerIdDispenser:
    """Assigns ids from this broker's block. `allocate` gets the next block: its first id and its end (exclusive)."""

    def __init__(self, allocate: Callable[[], Awaitable[tuple[int, int]]]) -> None:
        self._allocate = allocate
        self._next = 0
        self._end = 0
        self._allocating: asyncio.Task[None] | None = None

    async def next_producer_id(self) -> int:
        """Returns an unused producer id. Raises KafkaError if a new block was needed and could not be allocated."""
        while self._next == self._end:
            if self._allocating is None:
                self._allocating = start_task(self._refill(), TaskKind.AWAITED, name="producer-ids")
                self._allocating.add_done_callback(self._refilled)
            # Concurrent callers wait for the same block.
            await shared(self._allocating)
        producer_id = self._next
        self._next += 1
        return producer_id

    async def _refill(self) -> None:
        self._next, self._end = await self._allocate()

    def _refilled(self, task: asyncio.Task[None]) -> None:
        self._allocating = None
        if not task.cancelled():
            task.exception()  # Mark it as retrieved: the callers that waited have received it.
