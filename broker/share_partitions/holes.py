"""Finds the offsets whose records compaction has removed."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.event_loop.background import in_worker
from millstream.broker.log import awaited
from millstream.broker.partition import Partition
from millstream.broker.share_partitions.log_reader import READ_BYTES, UNPACKED_BYTES_MAX, isolation_of, require_intact
from millstream.broker.share_partitions.record_ranges import Span, record_count, without
from millstream.protocol.records import iterate_batches, read_outlines, read_record_block

# The maximum number of holes that one search returns. Each hole splits a range in the state of the share partition,
# and more ranges make every fetch slower.
HOLES_MAX = 2000


class Holes(NamedTuple):
    """The offset ranges that compaction has removed.

    `spans` are sorted. `later_count` is the number of offsets in the holes after the first HOLES_MAX."""

    spans: Sequence[Span] = ()
    later_count: int = 0


NO_HOLES = Holes()


async def find_holes(partition: Partition, start_offset: int, config: GroupConfig) -> Holes:
    """Find the offsets from `start_offset` on that compaction has removed. Raises KafkaError and StorageError."""
    isolation, log = isolation_of(config), partition.log
    # The last segment is never compacted.
    end_offset = min(log.active.base_offset, partition.end_offset(isolation))
    spans: list[Span] = []
    later_count = 0
    while (offset := max(start_offset, log.log_start_offset)) < end_offset:
        read = partial(partition.read, offset, max_bytes=READ_BYTES, isolation=isolation, at_least_one_batch=True)
        data = (await awaited(log.without_blocking(read))).records
        if not data:
            break
        require_intact(log, data, offset, end_offset - offset)
        found, start_offset = await in_worker(_holes_in, data, offset, end_offset)
        room = HOLES_MAX - len(spans)
        spans += found[:room]
        later_count += record_count(found[room:])
    return Holes(spans, later_count)


def _holes_in(data: bytes | memoryview, start_offset: int, end_offset: int) -> tuple[list[Span], int]:
    """Returns the holes from `start_offset` on, and the offset at which the search continues."""
    present, next_offset = [], start_offset
    for position, header in iterate_batches(data):
        if next_offset >= end_offset:
            break
        next_offset = header.next_offset
        if header.is_control or header.record_count == next_offset - header.base_offset:
            present.append(Span(header.base_offset, header.last_offset))
        elif header.record_count:
            outlines = read_outlines(read_record_block(data, position, header, UNPACKED_BYTES_MAX), header)
            present += [Span(offset, offset) for offset, *_ in outlines]
    return list(without([Span(start_offset, min(next_offset, end_offset) - 1)], present)), next_offset
