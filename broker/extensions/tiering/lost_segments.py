"""Finds remote segments that the metadata has lost, after `millstream recover` or with metadata from a backup.

They lie between the known remote records and the local log. Their objects have all that the metadata needs.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from itertools import pairwise

from msgspec.structs import replace

from millstream.broker.extensions.tiering.inventory import Inventory, list_partition
from millstream.broker.extensions.tiering.object_store import ObjectMissing, ObjectStore
from millstream.broker.extensions.tiering.segment_objects import SegmentObjects, describe_objects
from millstream.broker.extensions.tiering.uploader import is_tiered
from millstream.broker.metadata import RemoteLog, RemoteSegment
from millstream.broker.partition import Partition
from millstream.wal import CorruptionError

logger = logging.getLogger(__name__)


class LostSegments:
    def __init__(self, store: ObjectStore, partition: Partition) -> None:
        self._store = store
        self._partition = partition
        # By segment id, so that a search continues after an error of the store.
        self._described: dict[bytes, RemoteSegment] = {}

    async def find(self, remote_log: RemoteLog, now_ms: int) -> list[RemoteSegment]:
        """Returns the segments that continue `remote_log`, in order. Raises ObjectStoreError."""
        topic_id, index = self._partition.topic_id, self._partition.index
        local_start = self._partition.log.log_start_offset
        unknown = Inventory.of(await list_partition(self._store, topic_id, index), remote_log).unknown_segments
        for each in unknown:
            if each.base_offset < local_start and each.segment_id not in self._described:
                try:
                    objects = SegmentObjects.of(topic_id, index, replace(each, copied_ms=now_ms))
                    self._described[each.segment_id] = await describe_objects(self._store, objects)
                except (ObjectMissing, CorruptionError) as error:
                    logger.error("%s cannot take a remote segment back: %s", self._partition, error)
        if is_ambiguous(self._described.values(), remote_log):
            logger.error("%s takes no remote records back: several clusters uploaded the same offsets", self._partition)
            return []
        return chain_of(self._described.values(), remote_log, local_start)


def has_gap(partition: Partition, remote_log: RemoteLog, *, is_recovered: bool) -> bool:
    """Whether the store may have records before the local log that the metadata does not list."""
    had_segments = bool(remote_log.segments) or (is_recovered and not partition.mirror)
    return had_segments and is_tiered(partition) and partition.log.log_start_offset > remote_log.next_offset


def is_ambiguous(found: Iterable[RemoteSegment], remote_log: RemoteLog) -> bool:
    """Whether segments of different clusters compete for the same offsets.

    A restored cluster only follows its original, although its first file may begin inside the original's last."""
    first = remote_log.next_offset
    by_owner: dict[int, list[tuple[int, int]]] = {}
    for each in found:
        if each.end_offset > first:
            by_owner.setdefault(each.owner, []).append((max(each.base_offset, first), each.end_offset))
    for earlier, later in pairwise(sorted(sorted(ranges) for ranges in by_owner.values())):
        (last_start, last_end), (next_start, next_end) = earlier[-1], later[0]
        if next_start <= last_start or next_end <= last_end:
            return True
    return False


def chain_of(found: Iterable[RemoteSegment], remote_log: RemoteLog, local_start: int) -> list[RemoteSegment]:
    """Join segments so that each starts where the one before ends. Of two attempts, that of the later leader counts.

    Without known segments, those before a gap are left out, because they may have expired or been deleted."""
    chain: list[RemoteSegment] = []
    offset = remote_log.next_offset
    for segment in sorted(found, key=lambda each: (each.base_offset, -each.leader_epoch)):
        if segment.end_offset <= offset:
            continue
        if segment.base_offset > offset and not remote_log.segments:
            chain, offset = [], segment.base_offset
        earlier = [(epoch, offset) for epoch, first in segment.epochs if first <= offset]
        epochs = (*earlier[-1:], *[entry for entry in segment.epochs if entry[1] > offset])
        chain.append(replace(segment, start_offset=offset, epochs=epochs))
        offset = segment.end_offset
    return chain if remote_log.segments or offset >= local_start else []
