"""The copies of one mirror that this node leads.

One task assigns partitions to readers: a thread for each broker of the source that leads some of them. Another appends
what the threads deliver, in pieces, so that other clients are served in between. `Attention` has the copies to which
something has happened. What a partition needs next depends on its state in the metadata:

| state | work |
|---|---|
| MIRRORING | compare the leader epoch with the source, then fetch and append |
| LOG_TRUNCATION | the same, but what the source does not have is cut off |
| STOPPING | stop fetching, report the end; then end the transactions of the source |
| others | nothing |
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Coroutine, Iterable
from dataclasses import replace
from functools import partial
from typing import Any

from millstream.broker.client.comparing import batches_agree
from millstream.broker.client.errors import ClientError
from millstream.broker.controller.mirrors import EPOCH_MARGIN
from millstream.broker.event_loop.background import Drainer, growing_pause_s, in_worker, short_pauses
from millstream.broker.extensions.mirrors.appending import Appender
from millstream.broker.extensions.mirrors.attention import Attention, in_steps
from millstream.broker.extensions.mirrors.copied_partition import CopiedPartition
from millstream.broker.extensions.mirrors.copy_states import CREATED_AGAIN, CopyStates, Report
from millstream.broker.extensions.mirrors.settings import MirrorSettings, parse_settings
from millstream.broker.extensions.mirrors.source import Source, SourceMetadata, connection_problem
from millstream.broker.extensions.mirrors.source_reader import (
    Compared,
    Differs,
    Ended,
    Fetched,
    FetchLimits,
    Pace,
    Position,
    Refused,
    SourceReader,
)
from millstream.broker.metadata import (
    MetadataPublisher,
    Mirror,
    MirrorEventKind,
    MirrorState,
)
from millstream.broker.partition import PartitionTable
from millstream.broker.platform.clock import Clock
from millstream.protocol.errors import ErrorCode, KafkaError, ProtocolError
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

# After a change of the leader at the source, it is asked again at once, and then after growing pauses.
FIRST_RETRY_S = 0.05
# The shortest time in which a source can be restored from a backup. So the last batches are not compared after each
# short interruption.
RESTORE_S_MIN = 1.0
READ_STATES = (MirrorState.MIRRORING, MirrorState.LOG_TRUNCATION)
# Another broker leads the partition at the source, or will soon.
MOVED = (
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.FENCED_LEADER_EPOCH,
    ErrorCode.UNKNOWN_LEADER_EPOCH,
    ErrorCode.LEADER_NOT_AVAILABLE,
    ErrorCode.OFFSET_NOT_AVAILABLE,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.UNKNOWN_TOPIC_ID,
    ErrorCode.INCONSISTENT_TOPIC_ID,
)


def require_same_cluster(mirror: Mirror, metadata: SourceMetadata) -> None:
    """Raises ClientError if the address leads to another cluster than at the beginning."""
    known = mirror.source_cluster_id
    if known and metadata.cluster_id != known:
        raise ClientError(
            f"the address leads to another cluster ({metadata.cluster_id}), and the mirror began with cluster {known}. "
            "When it leads back, the mirror goes on"
        )


class Link:
    """Runs the copies of one mirror on this node.

    `lead` and `drop` say which partitions this node leads. `tend` starts what these need."""

    def __init__(
        self,
        mirror: Mirror,
        *,
        node_id: int,
        publisher: MetadataPublisher,
        partitions: PartitionTable,
        clock: Clock,
        report: Report,
    ) -> None:
        """Raises ConfigError if the settings of the mirror cannot be used."""
        self.mirror = mirror
        self.name = mirror.name
        self.settings: MirrorSettings = parse_settings(mirror.settings)
        self.source = Source(mirror.name, self.settings)
        self.copies: dict[tuple[bytes, int], CopiedPartition] = {}
        self._states = CopyStates(mirror.name, node_id, publisher, clock, report)
        self._loop = asyncio.get_running_loop()
        self._reading: dict[Position, CopiedPartition] = {}
        self._readers: dict[int, SourceReader] = {}
        self._pace = Pace(float(self.settings.mirror_replication_throttled_rate))
        self._appender = Appender(self.name, partitions, self)
        self._attention = Attention(self.name, self._examine)
        # Copies that wait until somebody knows who leads them at the source.
        self._unassigned: dict[CopiedPartition, None] = {}
        self._assigning = Drainer(f"mirror-{self.name}-assign", self._assign_all, loop=self._loop)
        self._logged_problem = ""

    # --- which partitions -------------------------------------------------------------------------------------------

    def lead(self, copy: CopiedPartition) -> None:
        """Take over a partition that this node leads, in a new leader epoch or after a truncation."""
        former = self.copies.get(copy.key)
        if former is not None:
            copy.progress = former.progress
        self.drop(copy.key)
        self.copies[copy.key] = copy
        self.tend([copy])

    def drop(self, key: tuple[bytes, int]) -> None:
        former = self.copies.pop(key, None)
        if former is not None:
            self._stop_reading(former)
            former.journal()
            if former.task is not None:
                former.task.cancel()

    def tend(self, copies: Iterable[CopiedPartition]) -> None:
        """Examine these copies again, because their states or leaders may have changed."""
        self._attention.need(copies)

    def set_share(self, share: float) -> None:
        """The part of the mirror's rate that this node may use."""
        self._pace.bytes_per_s = max(1.0, self.settings.mirror_replication_throttled_rate * share)

    async def stop(self) -> None:
        await self._attention.stop()
        for key in list(self.copies):
            self.drop(key)
        for reader in self._readers.values():
            reader.stop()
            short_pauses.thread_ended()
        self._readers.clear()
        self.source.stop()
        await self._assigning.cancel()
        await self._appender.stop()

    # --- what a copy needs ------------------------------------------------------------------------------------------

    def _examine(self, copy: CopiedPartition) -> None:
        """Start or stop what the state of the partition asks for."""
        if self.copies.get(copy.key) is not copy:
            return
        state = self._states.state_of(copy)
        if state not in READ_STATES or not copy.is_wanted:
            copy.is_wanted, copy.progress.advanced_s = state in READ_STATES, time.monotonic()
        if state not in READ_STATES:
            self._stop_reading(copy)
        if state is MirrorState.STOPPING and not copy.is_stopping:
            # This neither waits for the source nor for the next attempt to reach it.
            copy.is_stopping, copy.failures, copy.retry_at_s = True, 0, 0.0
        if copy.task is not None or not copy.is_current or copy.retry_at_s > time.monotonic():
            return  # it is examined again when the work ends, in the next leader epoch, or at that time
        if state is MirrorState.STOPPING:
            self._begin(copy, self._states.finish(copy))
        elif copy.events or (state is MirrorState.LOG_TRUNCATION and copy.is_aligned):
            self._begin(copy, self._states.send_news(copy))
        elif state in READ_STATES and copy.position is None:
            self._unassigned[copy] = None
            self._assigning.begin()

    # --- who reads what ---------------------------------------------------------------------------------------------

    async def _assign_all(self) -> None:
        while self._unassigned:
            await self._assign(list(self._unassigned))

    async def _assign(self, waiting: list[CopiedPartition]) -> None:
        try:
            metadata = await self.source.metadata(sorted({copy.partition.topic for copy in waiting}))
            require_same_cluster(self.mirror, metadata)
        except (ClientError, KafkaError, ProtocolError, OSError) as error:
            problem = connection_problem(error, self.settings)
            async for copy in in_steps(waiting):
                del self._unassigned[copy]
                if self._may_read(copy):
                    self._back_off(copy, problem)
            return
        for copy in waiting:
            del self._unassigned[copy]
            if self._may_read(copy):
                copy.retry_at_s = 0.0
                try:
                    self._read(copy, metadata)
                except (KafkaError, StorageError) as error:
                    self._back_off(copy, str(error))
                await asyncio.sleep(0)  # it can read the last batch from the disk

    def _may_read(self, copy: CopiedPartition) -> bool:
        """Whether a copy that was waiting for a reader still needs one."""
        is_idle = copy.is_current and copy.position is None and copy.task is None
        return is_idle and self.copies.get(copy.key) is copy and self._states.state_of(copy) in READ_STATES

    def _read(self, copy: CopiedPartition, metadata: SourceMetadata) -> None:
        """Let the thread of its leader fetch this partition."""
        partition, topic = copy.partition, self._states.topic_of(copy)
        if topic is None:
            return
        leader = metadata.leader(partition.topic, partition.index)
        if leader is None:
            code = metadata.hidden.get(partition.topic)
            self._back_off(copy, f"the partition has no leader at the source{f' ({code.name})' if code else ''}")
            return
        source_id = metadata.topics[partition.topic].topic_id
        is_identified = any(topic.source_topic_id) and any(source_id)
        if is_identified and source_id != topic.source_topic_id:
            self._begin(copy, self._states.fail_topic(topic, CREATED_AGAIN))
            return
        # Releases before Kafka 2.1 do not say their epoch, but their batches have it.
        source_epoch = max(leader.leader_epoch, copy.copied_epoch)
        if source_epoch + EPOCH_MARGIN > copy.leader_epoch:
            self._begin(copy, self._states.stay_above(copy, source_epoch))
            return
        # A source that was restored from a backup can use the same leader epochs again, for other records.
        was_away = copy.was_away(self.settings.fetch_wait_max_ms / 1000 + RESTORE_S_MIN)
        must_compare = was_away or self._states.state_of(copy) is MirrorState.LOG_TRUNCATION or not is_identified
        is_epoch_wrong = not metadata.has_reliable_epochs and leader.leader_epoch == copy.refused_epoch
        position = Position(
            topic=metadata.topics[partition.topic].name or "",  # the copy can have another one
            topic_id=source_id,
            partition=partition.index,
            offset=copy.end_offset,
            leader_epoch=-1 if is_epoch_wrong else leader.leader_epoch,
            copied_epoch=copy.copied_epoch,
            last_checksum=copy.last_checksum() if must_compare else None,
            start_time_ms=None if copy.end_offset else self.settings.mirror_start_time,
            start_records=None if copy.end_offset else self.settings.mirror_start_records,
            copied_end=copy.end_offset,
        )
        reader = self._readers.get(leader.broker_id) or self._start_reader(leader.broker_id, metadata)
        self._read_from(copy, position, reader)

    def _read_from(self, copy: CopiedPartition, position: Position, reader: SourceReader) -> None:
        copy.position, copy.reader, copy.has_compared = position, reader, False
        self._reading[position] = copy
        reader.read(position)

    def _stop_reading(self, copy: CopiedPartition) -> None:
        if copy.position is not None and copy.reader is not None:
            copy.reader.forget(copy.position)
            self._reading.pop(copy.position, None)
        copy.position, copy.reader, copy.has_compared = None, None, False

    def _start_reader(self, broker_id: int, metadata: SourceMetadata) -> SourceReader:
        settings = self.settings
        limits = FetchLimits(
            min_bytes=settings.fetch_min_bytes,
            partition_bytes=settings.fetch_max_bytes,
            response_bytes=settings.fetch_response_max_bytes,
            wait_ms=settings.fetch_wait_max_ms,
        )
        connect = partial(self.source.connection_to, metadata.brokers[broker_id])
        name = f"mirror-{self.name}-{broker_id}"
        self._readers[broker_id] = SourceReader(name, connect, limits, self._pace, self._appender.deliver)
        short_pauses.thread_started()
        return self._readers[broker_id]

    def _back_off(self, copy: CopiedPartition, problem: str, *, soon: bool = False) -> None:
        """Try again later: for ever, but after growing pauses."""
        self._stop_reading(copy)
        copy.failures += 1
        if problem not in (copy.problem, self._logged_problem):
            logger.info("mirror %s, %s: %s", self.name, copy, problem)
            self._logged_problem = problem  # thousands of partitions may have the same
        copy.problem = problem
        first_s = FIRST_RETRY_S if soon else self.settings.fetch_backoff_ms / 1000
        longest_s = self.settings.mirror_failed_retry_max_backoff_ms / 1000
        copy.retry_at_s = time.monotonic() + growing_pause_s(copy.failures, first_s, longest_s)
        self._attention.need_at(copy, copy.retry_at_s)

    # --- what the threads deliver: `Appender` calls these methods ---------------------------------------------------

    def reads_from(self, position: Position) -> CopiedPartition | None:
        return self._reading.get(position)

    def begins_after_gap(self, copy: CopiedPartition, fetched: Fetched) -> bool:
        first_offset = fetched.pieces[0][0] if fetched.pieces else fetched.offset
        start_offset, end_offset = fetched.log_start_offset, copy.end_offset
        if end_offset < start_offset and end_offset:
            copy.events.append((MirrorEventKind.EXPIRED, end_offset, start_offset))
        is_beyond = start_offset > end_offset or (copy.is_empty and fetched.offset > end_offset)
        if first_offset != end_offset and is_beyond:
            self._stop_reading(copy)
            self._begin(copy, self._states.skip_to(copy, first_offset))
            return True
        if copy.may_miss_tombstones(fetched):
            copy.events.append((MirrorEventKind.TOMBSTONES, end_offset, fetched.high_watermark))
        return False

    def appended(self, copy: CopiedPartition) -> None:
        self._logged_problem = ""
        if copy.copied_epoch + EPOCH_MARGIN > copy.leader_epoch:
            self._stop_reading(copy)
            self.tend([copy])
        elif copy.events or self._states.state_of(copy) is MirrorState.LOG_TRUNCATION:
            self.tend([copy])

    def failed(self, copy: CopiedPartition, problem: str) -> None:
        self._back_off(copy, problem)

    async def ended(self, reader: SourceReader, delivery: Refused | Compared | Differs | Ended) -> None:
        if isinstance(delivery, Ended):
            await self._reader_ended(reader, delivery)
            return
        copy = self._reading.get(delivery.position)
        if copy is None:
            return
        self._stop_reading(copy)
        if isinstance(delivery, Refused):
            self._refused(copy, delivery, reader)
        elif isinstance(delivery, Compared):
            self._lost_at_source(copy, copy.cut_offset(delivery.leader_epoch, delivery.end_offset))
        else:
            self._begin(copy, self._compare_records(copy, delivery, reader))

    async def _compare_records(self, copy: CopiedPartition, differs: Differs, reader: SourceReader) -> None:
        """Go on if the source only has other batches, with the same records."""
        agree = await in_worker(batches_agree, copy.last_batch(), differs.records, copy.end_offset)
        # Compaction on either side can have removed the records that both had.
        if not (agree or (agree is None and (copy.is_empty or copy.partition.log.config.compact))):
            await self._states.differs(copy)
        elif reader in self._readers.values() and self._states.state_of(copy) in READ_STATES:
            self._read_from(copy, replace(differs.position, is_compared=True, may_overlap=True), reader)

    def _lost_at_source(self, copy: CopiedPartition, offset: int) -> None:
        accepts_loss = self.settings.mirror_unclean_leader_election_enable == "true"
        self._begin(copy, self._states.lost_at_source(copy, offset, accepts_loss=accepts_loss))

    def _refused(self, copy: CopiedPartition, refused: Refused, reader: SourceReader) -> None:
        position = refused.position
        if refused.start_offset > copy.end_offset:
            # Read what the source still has. Its first batch can begin before its log start.
            self._read_from(copy, replace(position, offset=refused.start_offset, is_compared=True), reader)
        elif refused.code is ErrorCode.OFFSET_OUT_OF_RANGE and refused.end_offset >= 0:
            self._lost_at_source(copy, refused.end_offset)
        elif refused.code in MOVED:
            if refused.code in (ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.UNKNOWN_LEADER_EPOCH):
                copy.refused_epoch = position.leader_epoch
            self._back_off(copy, f"the partition moved at the source ({refused.code.name})", soon=True)
        elif refused.code in (ErrorCode.CORRUPT_MESSAGE, ErrorCode.INVALID_RECORD):
            self._back_off(copy, f"the source sends a damaged batch at offset {position.offset}")
        else:
            self._back_off(copy, f"the source refuses to send records: {refused.code.name}")

    async def _reader_ended(self, reader: SourceReader, ended: Ended) -> None:
        for broker_id in [broker_id for broker_id, each in self._readers.items() if each is reader]:
            del self._readers[broker_id]
            short_pauses.thread_ended()
        async for copy in in_steps([copy for copy in self._reading.values() if copy.reader is reader]):
            if copy.reader is reader:
                self._back_off(copy, ended.problem, soon=True)

    # --- work for one partition -------------------------------------------------------------------------------------

    def _begin(self, copy: CopiedPartition, work: Coroutine[Any, Any, None]) -> None:
        """One piece of work runs for a partition at a time. When it ends, the copy is examined again."""
        if copy.task is not None:
            work.close()
            return
        copy.task = self._loop.create_task(self._run(copy, work), name=f"mirror-{self.name}-{copy}")

    async def _run(self, copy: CopiedPartition, work: Coroutine[Any, Any, None]) -> None:
        try:
            await work
            copy.retry_at_s = 0.0
        except (KafkaError, StorageError) as error:
            self._back_off(copy, str(error))
        finally:
            copy.task = None
            self.tend([copy])
