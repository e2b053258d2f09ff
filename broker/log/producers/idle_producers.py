"""Compact storage for the state of a partition's idle producers: those that have not written lately.

A partition keeps the state of a producer for `producer.id.expiration.ms`, by default a day, so that it recognises a
late retry. Most of these producers never write again. Their state is kept in the encoding of a producer snapshot, about
150 bytes each, in immutable blocks. So even for a million producers, taking a snapshot only collects the blocks, and
another thread writes them.

All partitions of a node share one `ProducerLimit`.
"""

from __future__ import annotations

import itertools
import logging
from collections import defaultdict
from typing import NamedTuple

from sortedcontainers import SortedList

from millstream.broker.event_loop.slices import Steps
from millstream.broker.log.producers.producer_entry import ProducerEntry
from millstream.broker.log.producers.producer_snapshot_format import EncodedProducers

logger = logging.getLogger(__name__)

# The most idle producers that a node keeps, over all partitions. It bounds the memory if a client uses a new producer
# id for each record. Kafka has no such limit: it only expires producers by time.
PRODUCERS_MAX = 1_000_000
INDEXES = 64
BLOCKS_PER_STEP = 100


class Expiration(NamedTuple):
    """The limits for producer expiry: a producer has expired if neither its last timestamp nor its last offset is
    newer.

    The timestamp alone is not enough, because an active client may send old timestamps, as when it copies records."""

    timestamp: int
    offset: int

    def covers(self, last_timestamp: int, last_offset: int) -> bool:
        return last_timestamp <= self.timestamp and last_offset < self.offset


class _Block:
    __slots__ = ("newest", "oldest", "producers")

    def __init__(self, producers: EncodedProducers) -> None:
        self.producers = producers
        last_offsets, last_timestamps = producers.last_writes()
        # The lowest and the highest (last timestamp, last offset) of the producers in this block.
        self.oldest = min(last_timestamps), min(last_offsets)
        self.newest = max(last_timestamps), max(last_offsets)


class IdleProducers:
    """The idle producers of one partition.

    When a producer writes again, `take` removes it and returns its state."""

    __slots__ = ("_block_of", "_blocks", "_count", "_limit")

    def __init__(self) -> None:
        # An ordered set of blocks, in the order in which their producers became idle.
        self._blocks: dict[_Block, None] = {}
        # Maps each producer id to its block. It is split into `INDEXES` dictionaries, because resizing a single large
        # one would block the event loop.
        self._block_of: defaultdict[int, dict[int, _Block]] = defaultdict(dict)
        self._count = 0
        self._limit: ProducerLimit | None = None

    def __len__(self) -> int:
        return self._count

    @property
    def blocks(self) -> list[EncodedProducers]:
        """All idle producers. Other threads may read them."""
        return [block.producers for block in self._blocks]

    def share(self, limit: ProducerLimit | None) -> None:
        """Count these producers towards the limit of the node, which may remove the oldest ones.

        Call it with None when they are no longer used. Until then, the limit keeps them in memory."""
        if self._limit is not None:
            self._limit.set_count(self, 0)
        self._limit = limit
        self._count_changed(0)
        if limit is not None:
            limit.enforce()

    def _count_changed(self, difference: int) -> None:
        self._count += difference
        if self._limit is not None:
            self._limit.set_count(self, self._count)

    def add(self, producers: EncodedProducers) -> None:
        """Add producers that have just become idle, as one block. None of them may be stored here already."""
        block = _Block(producers)
        self._blocks[block] = None
        for producer_id in producers.ids():
            self._block_of[producer_id % INDEXES][producer_id] = block
        self._count_changed(len(producers))
        if self._limit is not None:
            self._limit.enforce()

    def take(self, producer_id: int) -> ProducerEntry | None:
        """Remove a producer. Returns None if it is unknown."""
        index = self._block_of.get(producer_id % INDEXES)
        block = None if index is None else index.pop(producer_id, None)
        if block is None:
            return None
        self._count_changed(-1)
        entry, block.producers = block.producers.split(block.producers.ids().index(producer_id))
        if not block.producers:
            del self._blocks[block]
        return entry

    def expire(self, expiration: Expiration) -> Steps[int]:
        """Remove expired producers. Returns their number."""
        removed = 0
        for count, block in enumerate(list(self._blocks), start=1):
            if block in self._blocks:
                if expiration.covers(*block.newest):
                    self._remove(block)
                    removed += len(block.producers)
                elif expiration.covers(*block.oldest):
                    removed += self._expire_some(block, expiration)
            if count % BLOCKS_PER_STEP == 0:
                yield
        return removed

    def _expire_some(self, block: _Block, expiration: Expiration) -> int:
        expired = [
            stored.producer_id
            for stored in block.producers.stored()
            if expiration.covers(stored.last_timestamp, stored.last_offset)
        ]
        for producer_id in expired:
            self.take(producer_id)
        return len(expired)

    def forget_oldest(self) -> int:
        """Remove the block that became idle first. Returns the number of its producers."""
        block = next(iter(self._blocks))
        self._remove(block)
        return len(block.producers)

    def _remove(self, block: _Block) -> None:
        del self._blocks[block]
        for producer_id in block.producers.ids():
            del self._block_of[producer_id % INDEXES][producer_id]
        self._count_changed(-len(block.producers))


class ProducerLimit:
    """Limits the idle producers of all partitions of a node. `forgotten` counts those dropped over the limit.

    The partition with the most idle producers forgets those that became idle first. They are the least likely to send a
    batch again, and other partitions do not notice."""

    def __init__(self, producers_max: int = PRODUCERS_MAX) -> None:
        self.forgotten = 0
        self._reported = 0
        self._producers_max = producers_max
        self._numbers = itertools.count()
        self._total = 0
        # The partitions that have idle producers, those with the most first: (-count, number, producers). The numbers
        # decide between equal counts, so that tests are deterministic.
        self._largest_first: SortedList[tuple[int, int, IdleProducers]] = SortedList()
        self._entries: dict[IdleProducers, tuple[int, int, IdleProducers]] = {}

    def set_count(self, producers: IdleProducers, count: int) -> None:
        if (former := self._entries.pop(producers, None)) is not None:
            self._largest_first.remove(former)
            self._total += former[0]
        if count:
            entry = self._entries[producers] = (-count, next(self._numbers), producers)
            self._largest_first.add(entry)
            self._total += count

    def enforce(self) -> None:
        """Drop idle producers until the node is within its limit."""
        while self._total > self._producers_max:
            self.forgotten += self._largest_first[0][2].forget_oldest()

    def report(self) -> None:
        """Log how many producers were forgotten since the last call."""
        count, self._reported = self.forgotten - self._reported, self.forgotten
        if count:
            logger.warning(
                "forgot %d idle producers before producer.id.expiration.ms, because this node keeps at most %d: if one "
                "of them sends a batch again now, the batch is stored twice. Let clients use one producer for many "
                "records, or lower producer.id.expiration.ms",
                count,
                self._producers_max,
            )
