"""Finds remote segments that the metadata has lost, after `millstream recover` or with metadata from a backup.

They lie between the known remote records and the local log. Their objects have all that the metadata needs.

`recover` may have run on a node whose replica was missing or behind. If nothing was written since, the leader first
restarts its log at the end of the uploads. They then lie before the local log, too, also after a crash.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from itertools import pairwise

from msgspec.structs import replace

from millstream.broker.extensions.tiering.inventory import Inventory
from millstream.broker.extensions.tiering.object_store import (
    ObjectMissing,
    ObjectsRefused,
    ObjectStore,
    partition_of_key,
    partition_prefix,
    segment_of_key,
    topic_prefix,
)
from millstream.broker.extensions.tiering.ownership import Ownership
from millstream.broker.extensions.tiering.remote_log_requests import Leadership, RemoteLogRequests
from millstream.broker.extensions.tiering.remote_reader import RemoteReader
from millstream.broker.extensions.tiering.segment_objects import SegmentObjects, describe_objects
from millstream.broker.extensions.tiering.uploader import is_tiered
from millstream.broker.log import FullTruncation
from millstream.broker.metadata import (
    NO_OWNER,
    MetadataPublisher,
    RemoteChange,
    RemoteLog,
    RemoteSegment,
    is_recovered,
    recovered_end_offset,
)
from millstream.broker.partition import Partition, WholeLog
from millstream.protocol.errors import ErrorCode
from millstream.wal import CorruptionError

logger = logging.getLogger(__name__)


class LostSegments:
    """The search of one leader, in one leader epoch."""

    def __init__(
        self,
        leadership: Leadership,
        store: ObjectStore,
        requests: RemoteLogRequests,
        ownership: Ownership,
        reader: RemoteReader,
        publisher: MetadataPublisher,
    ) -> None:
        self._leadership = leadership
        self._partition = leadership.partition
        self._store = store
        self._requests = requests
        self._ownership = ownership
        self._reader = reader
        self._publisher = publisher
        # By segment id, so that a search continues after an error of the store.
        self._described: dict[bytes, RemoteSegment] = {}
        self.is_done = False

    def is_due(self, remote_log: RemoteLog) -> bool:
        return not self.is_done and (self._has_gap(remote_log) or self._recovered_end(remote_log) is not None)

    async def take_back(self, remote_log: RemoteLog, now_ms: int) -> None:
        """Repeat it while it `is_due`. Raises KafkaError, ObjectStoreError and StorageError."""
        partition = self._partition
        try:
            if partition.index == 0 and self._recovered_end(remote_log) is not None:
                await self._add_partitions()
            await self._describe(remote_log, now_ms)
        except ObjectsRefused:
            # Uploads would close the search for good, so they wait only where records can return.
            if self._has_gap(remote_log) or self._is_as_recovered(remote_log):
                raise
        if (last := self._last_beyond_log(remote_log)) is not None:
            await self._continue_after(last, remote_log)
            return
        local_start = partition.log.log_start_offset
        found = [each for each in self._described.values() if each.base_offset < local_start]
        if is_ambiguous(found, remote_log):
            logger.error("%s takes no remote records back: several clusters uploaded the same offsets", partition)
        elif self._has_gap(remote_log) and (segments := chain_of(found, remote_log, local_start)):
            for segment in segments:
                await self._requests.send(self._leadership, RemoteChange.TAKE_BACK, segment=segment)
            first, end = segments[0].start_offset, segments[-1].end_offset
            logger.warning("%s: took the offsets %d to %d back from the object store", partition, first, end - 1)
        self.is_done, self._described = True, {}

    def _has_gap(self, remote_log: RemoteLog) -> bool:
        partition, image = self._partition, self._publisher.image
        copy = image.mirror_topics.get(partition.topic_id) if partition.mirror else None
        offsets = remote_log.end_offset, partition.log.log_end_offset
        # A mirror drops the remote records before the local ones. What it has dropped must not return in between.
        if copy is not None and copy.partition(partition.index).has_reported_cut(*offsets):
            return False
        return has_gap(partition, remote_log, is_recovered=is_recovered(image, partition.topic_id))

    def _recovered_end(self, remote_log: RemoteLog) -> int | None:
        """The end offset that `recover` found, until the partition has remote segments again."""
        partition = self._partition
        if remote_log.end_offset or partition.mirror or not is_tiered(partition):
            return None
        return recovered_end_offset(self._publisher.image, partition.topic_id, partition.index)

    def _is_as_recovered(self, remote_log: RemoteLog) -> bool:
        return self._recovered_end(remote_log) == self._partition.pending.end_offset

    async def _add_partitions(self) -> None:
        """`recover` knows only the partitions up to the highest one on its node. The store may have more."""
        topic = self._publisher.image.topics_by_id.get(self._partition.topic_id)
        owners: dict[tuple[int, int], set[int]] = {}
        for key in await self._ownership.list_folder(topic_prefix(self._partition.topic_id)):
            if (segment := segment_of_key(key)) is not None:
                owners.setdefault((partition_of_key(key)[1], segment.base_offset), set()).add(segment.owner)
        count = max((index + 1 for index, _ in owners), default=0)
        if topic is None or count <= len(topic.partitions):
            return
        if any(len(each - {NO_OWNER}) > 1 for each in owners.values()):
            logger.error(
                "the object store has %d partitions of %s, but several clusters uploaded them; none is added",
                count,
                topic.name,
            )
            return
        await self._requests.send(self._leadership, RemoteChange.ADD_PARTITIONS, offset=count)
        logger.warning("%s now has the %d partitions that were found in the object store", topic.name, count)

    async def _describe(self, remote_log: RemoteLog, now_ms: int) -> None:
        topic_id, index = self._partition.topic_id, self._partition.index
        keys = await self._ownership.list_folder(partition_prefix(topic_id, index))
        for each in Inventory.of(keys, remote_log).unknown_segments:
            is_wanted = each.base_offset < self._partition.log.log_start_offset or self._is_as_recovered(remote_log)
            if is_wanted and each.segment_id not in self._described:
                try:
                    objects = SegmentObjects.of(topic_id, index, replace(each, copied_ms=now_ms))
                    self._described[each.segment_id] = await describe_objects(self._store, objects)
                except (ObjectMissing, CorruptionError) as error:
                    logger.error("%s cannot take a remote segment back: %s", self._partition, error)

    def _last_beyond_log(self, remote_log: RemoteLog) -> RemoteSegment | None:
        """The last upload, if the uploads are one history that contains the whole local log and goes on after it."""
        log, found = self._partition.log, self._described.values()
        if not self._is_as_recovered(remote_log) or is_ambiguous(found, remote_log):
            return None
        chain = chain_of(found, remote_log, log.log_end_offset + 1)
        if not chain or not log.log_end_offset:
            return chain[-1] if chain else None
        # Another cluster's uploads after the local log may be those of a restored copy.
        owners = {each.owner for each in chain if each.end_offset >= log.log_start_offset} - {NO_OWNER}
        whole = WholeLog(log, RemoteLog(end_offset=chain[-1].end_offset, segments=tuple(chain)))
        is_contained = chain[0].start_offset <= log.log_start_offset and whole.shared_end_offset >= log.log_end_offset
        return chain[-1] if is_contained and len(owners) <= 1 else None

    async def _continue_after(self, last: RemoteSegment, remote_log: RemoteLog) -> None:
        """Each of its two steps ends this leadership, and the next one searches again."""
        partition = self._partition
        epoch = max([last.leader_epoch, *[epoch for epoch, _ in last.epochs]]) + 1
        if self._leadership.leader_epoch < epoch:
            await self._requests.send(self._leadership, RemoteChange.RAISE_EPOCH, offset=epoch)
            return
        earlier = await self._reader.state_after(partition, last)
        if self._leadership.is_current and self._is_as_recovered(remote_log):
            logger.warning(
                "%s continues at offset %d, after its records in the object store", partition, last.end_offset
            )
            partition.resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)
            partition.truncate(
                FullTruncation(partition.log, last.end_offset, earlier, refuses_gaps=partition.may_lose_records)
            )


def has_gap(partition: Partition, remote_log: RemoteLog, *, is_recovered: bool) -> bool:
    """Whether the store may have records before the local log that the metadata does not list."""
    had_segments = bool(remote_log.segments) or (is_recovered and not partition.mirror)
    return had_segments and is_tiered(partition) and partition.log.log_start_offset > remote_log.next_offset


def is_ambiguous(found: Iterable[RemoteSegment], remote_log: RemoteLog) -> bool:
    """Whether segments of different clusters compete for the same offsets.

    A restored cluster only follows its original, although its first file may begin inside the original's last."""
    first = remote_log.next_offset
    found = [each for each in found if each.end_offset > first]
    if _is_one_upgrade(found):
        return False
    by_owner: dict[int, list[tuple[int, int]]] = {}
    for each in found:
        by_owner.setdefault(each.owner, []).append((max(each.base_offset, first), each.end_offset))
    for earlier, later in pairwise(sorted(sorted(ranges) for ranges in by_owner.values())):
        (last_start, last_end), (next_start, next_end) = earlier[-1], later[0]
        if next_start <= last_start or next_end <= last_end:
            return True
    return False


def _is_one_upgrade(found: list[RemoteSegment]) -> bool:
    """Whether leaders of 0.7.0, whose objects have no owner, and newer leaders of one cluster followed each other."""
    in_order = sorted(found, key=lambda each: (each.leader_epoch, each.end_offset))
    return len({each.owner for each in found} - {NO_OWNER}) == 1 and all(
        earlier.leader_epoch < later.leader_epoch and earlier.end_offset < later.end_offset
        for earlier, later in pairwise(in_order)
        if earlier.owner != later.owner
    )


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
