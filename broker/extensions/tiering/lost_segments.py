"""Finds remote segments that the metadata has lost, after `millstream recover` or with metadata from a backup.

They lie between the known remote records and the local log. Their objects have all that the metadata needs.

`recover` may have run on a node whose replica was missing or behind. If nothing was written since, the leader first
restarts its log at the end of the uploads. They then lie before the local log, too, also after a crash.

The lineage says whose objects count. Where it has no owner, only offsets that a single cluster has uploaded return, and
no local log is replaced. Whatever the search cannot decide is a `Doubt`, which health reports.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from functools import partial

from msgspec.structs import replace

from millstream.broker.extensions.object_lineage import OFFSET_MAX, Lineage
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
from millstream.broker.log import FullTruncation, awaited
from millstream.broker.metadata import (
    MetadataPublisher,
    RemoteChange,
    RemoteLog,
    RemoteSegment,
    is_recovered,
    recovered_end_offset,
)
from millstream.broker.partition import Doubt, Partition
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
        lineage: Callable[[], Lineage],
    ) -> None:
        self._leadership = leadership
        self._partition = leadership.partition
        self._store = store
        self._requests = requests
        self._ownership = ownership
        self._reader = reader
        self._publisher = publisher
        self._lineage = lineage
        # By segment id, so that a search continues after an error of the store.
        self._described: dict[bytes, RemoteSegment] = {}
        # Each doubt with a function that says whether it still holds.
        self._doubts: dict[Doubt, Callable[[RemoteLog], bool]] = {}
        self._has_progressed = False
        self.is_done = False
        # The last attempt ended in doubt. Uploads wait meanwhile, because they would close the search for good.
        self.is_paused = False

    def resume(self) -> None:
        self.is_paused = False

    def take_progress(self) -> bool:
        """Whether a segment was found or taken back since the last call."""
        has_progressed, self._has_progressed = self._has_progressed, False
        return has_progressed

    def doubts(self, remote_log: RemoteLog) -> list[Doubt]:
        return [doubt for doubt, holds in self._doubts.items() if holds(remote_log)]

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
        if (last := await self._last_beyond_log(remote_log)) is not None:
            await self._continue_after(last, remote_log)
            return
        if segments := self._before_log(remote_log):
            for segment in segments:
                await self._requests.send(self._leadership, RemoteChange.TAKE_BACK, segment=segment)
                self._has_progressed = True
            first, end = segments[0].start_offset, segments[-1].end_offset
            logger.warning("%s: took the offsets %d to %d back from the object store", partition, first, end - 1)
        if not self.is_paused:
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

    def _doubt(self, doubt: Doubt, holds: Callable[[RemoteLog], bool], details: str) -> None:
        if doubt not in self._doubts:
            logger.error("%s cannot take remote records back: %s", self._partition, details)
        self._doubts[doubt] = holds

    def _pause(self, doubt: Doubt, details: str) -> None:
        self._doubt(doubt, self.is_due, details)
        self.is_paused = True

    def _lacks_partitions(self, count: int) -> bool:
        topic = self._publisher.image.topics_by_id.get(self._partition.topic_id)
        return topic is not None and len(topic.partitions) < count

    async def _add_partitions(self) -> None:
        """The store may have partitions of which the recovered node knew nothing."""
        last_owners = {run.owner for run in self._lineage().between(OFFSET_MAX - 1, OFFSET_MAX)}
        count, owners = 0, set()
        for key in await self._ownership.list_folder(topic_prefix(self._partition.topic_id)):
            if (segment := segment_of_key(key)) is not None and last_owners & {None, segment.owner}:
                count = max(count, partition_of_key(key)[1] + 1)
                owners.add(segment.owner)
        if not self._lacks_partitions(count):
            return
        if len(owners) > 1:
            details = f"the object store has {count} partitions of its topic, but from several clusters"
            self._doubt(Doubt.MORE_PARTITIONS, lambda _: self._lacks_partitions(count), details)
            return
        await self._requests.send(self._leadership, RemoteChange.ADD_PARTITIONS, offset=count)
        logger.warning("%s now has the %d partitions that were found in the object store", self._partition.topic, count)

    async def _describe(self, remote_log: RemoteLog, now_ms: int) -> None:
        topic_id, index = self._partition.topic_id, self._partition.index
        keys = await self._ownership.list_folder(partition_prefix(topic_id, index))
        owners = {run.owner for run in self._lineage().runs}
        unknown = [each for each in Inventory.of(keys, remote_log).unknown_segments if owners & {None, each.owner}]
        listed = {each.segment_id for each in unknown}
        self._described = {key: each for key, each in self._described.items() if key in listed}
        for each in unknown:
            is_wanted = each.base_offset < self._partition.log.log_start_offset or self._is_as_recovered(remote_log)
            if is_wanted and each.segment_id not in self._described:
                try:
                    objects = SegmentObjects.of(topic_id, index, replace(each, copied_ms=now_ms))
                    self._described[each.segment_id] = await describe_objects(self._store, objects)
                    self._has_progressed = True
                except (ObjectMissing, CorruptionError) as error:
                    logger.error("%s cannot take a remote segment back: %s", self._partition, error)

    def _before_log(self, remote_log: RemoteLog) -> list[RemoteSegment]:
        """The segments that fill the gap. They end where the local log begins, so they replace none of its records."""
        if not self._has_gap(remote_log):
            return []
        lineage, local_start = self._lineage(), self._partition.log.log_start_offset
        start_offset = max(remote_log.next_offset, lineage.start_offset or 0)
        found = list(lineage.select(self._described.values(), start_offset, local_start))
        if _has_rivals(found):
            self._pause(Doubt.SEVERAL_OWNERS, self._name_owners(found))
            return []
        chain = chain_of(found, remote_log, local_start)
        is_expected = lineage.start_offset is not None and lineage.start_offset < local_start
        if not chain and is_expected and self._recovered_end(remote_log) is not None:
            self._pause(Doubt.NOT_FOUND, f"the object store lacks the segment with offset {local_start - 1}")
        return chain

    async def _last_beyond_log(self, remote_log: RemoteLog) -> RemoteSegment | None:
        """The last upload, if the uploads of this history contain the whole local log and go on after it."""
        if not self._is_as_recovered(remote_log):
            return None
        partition, lineage = self._partition, self._lineage()
        end_offset = partition.log.log_end_offset
        found = list(lineage.select(self._described.values(), remote_log.next_offset, OFFSET_MAX))
        if not (chain := chain_of(found, remote_log, end_offset + 1)):
            if not end_offset and lineage.start_offset is not None:
                self._pause(Doubt.NOT_FOUND, "the object store has none of its segments")
            return None
        is_recorded = all(run.owner is not None for run in lineage.between(end_offset, OFFSET_MAX))
        if not end_offset:
            if is_recorded or len({each.owner for each in found}) == 1:
                return chain[-1]
            self._pause(Doubt.SEVERAL_OWNERS, self._name_owners(found))
        elif is_recorded and not _has_rivals(found) and await self._contains_log(chain):
            return chain[-1]
        else:
            details = f"the uploads of the offsets {end_offset} to {chain[-1].end_offset - 1} may be another history"
            self._doubt(Doubt.LATER_RECORDS, lambda _: partition.pending.end_offset == end_offset, details)
        return None

    async def _contains_log(self, chain: list[RemoteSegment]) -> bool:
        """Compares the last batch. Leader epochs would not do: a clone has its original's epochs and owner number."""
        log, uploaded = self._partition.log, RemoteLog(end_offset=chain[-1].end_offset, segments=tuple(chain))
        if log.log_start_offset == log.log_end_offset:
            return True
        offset = log.log_end_offset - 1
        if chain[0].start_offset > log.log_start_offset or (segment := uploaded.find(offset)) is None:
            return False
        read = partial(log.read, offset, max_bytes=1, max_offset=offset + 1, at_least_one_batch=True)
        local = bytes((await awaited(log.without_blocking(read))).records)
        return local == await self._reader.unlisted_batch(self._partition, segment, offset)

    def _name_owners(self, found: Iterable[RemoteSegment]) -> str:
        folder = partition_prefix(self._partition.topic_id, self._partition.index)
        owners = " and ".join(map(str, sorted({each.owner for each in found})))
        return f"the folder {folder} has uploads of several clusters, whose names begin with {owners}"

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


def _has_rivals(found: Iterable[RemoteSegment]) -> bool:
    """Whether two clusters have uploaded the same offset."""
    ends: dict[int, int] = {}
    for each in sorted(found, key=lambda each: each.start_offset):
        if any(owner != each.owner and end > each.start_offset for owner, end in ends.items()):
            return True
        ends[each.owner] = max(ends.get(each.owner, 0), each.end_offset)
    return False


def chain_of(found: Iterable[RemoteSegment], remote_log: RemoteLog, local_start: int) -> list[RemoteSegment]:
    """Join segments so that each starts where the one before ends. Of two attempts, that of the later leader counts.

    Without known segments, those before a gap are left out, because they may have expired or been deleted."""
    chain: list[RemoteSegment] = []
    offset = remote_log.next_offset
    for segment in sorted(found, key=lambda each: (each.start_offset, -each.leader_epoch)):
        if segment.end_offset <= offset:
            continue
        if segment.start_offset > offset and not remote_log.segments:
            chain, offset = [], segment.start_offset
        earlier = [(epoch, offset) for epoch, first in segment.epochs if first <= offset]
        epochs = (*earlier[-1:], *[entry for entry in segment.epochs if entry[1] > offset])
        chain.append(replace(segment, start_offset=offset, epochs=epochs))
        offset = segment.end_offset
    return chain if remote_log.segments or offset >= local_start else []
