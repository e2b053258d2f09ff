"""The copies of one mirror that this node leads.

There is one reader thread for each source broker that leads some of the partitions. One task assigns the partitions to
these threads. A second task appends the fetched batches in pieces, so that other clients are served in between.

`Attention` queues the partitions that may need work. The work depends on the partition's state in the metadata:

| state | work |
|---|---|
| MIRRORING | compare the leader epoch with the source, then fetch and append |
| LOG_TRUNCATION | the same, but what the source does not have is cut off |
| STOPPING | stop fetching, report the end; then end the transactions of the source |
| others | nothing |

In the first three states, a cut that was interrupted is completed before any other work. After a cut, the groups are
rewound before the log grows again. A paused or failed copy does that, too.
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
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.extensions.mirrors.incoming.appending import Appender
from millstream.broker.extensions.mirrors.incoming.due_partitions import Attention, in_steps
from millstream.broker.extensions.mirrors.incoming.mirrored_partition import MirroredPartition
from millstream.broker.extensions.mirrors.incoming.partition_states import CREATED_AGAIN, PartitionStates, Report
from millstream.broker.extensions.mirrors.incoming.rewinder import Rewinder
from millstream.broker.extensions.mirrors.incoming.source_reader import (
    Compared,
    Differs,
    Ended,
    Fetched,
    Pace,
    Position,
    Refused,
    SourceReader,
)
from millstream.broker.extensions.mirrors.source import Source, SourceMetadata, connection_problem
from millstream.broker.extensions.mirrors.transfer_sizes import MirrorMemory
from millstream.broker.handler_support import Services
from millstream.broker.metadata import (
    Mirror,
    MirrorEventKind,
    MirrorState,
    StateKind,
)
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.protocol.errors import ErrorCode, KafkaError, ProtocolError
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

# The first pause before the source is asked again after its partition leader has changed. Later pauses grow.
FIRST_RETRY_S = 0.05
# If a running source moves a partition to another leader within this time, the last copied batch is not compared again.
MOVE_S_MAX = 1.0
READ_STATES = tuple(state for state in MirrorState if state.copies(StateKind.RECORDS))
# Errors that mean that another broker leads the partition at the source, or will soon.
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
    """Raises ClientError if the source's address now leads to another cluster than when the mirror was created."""
    known = mirror.source_cluster_id
    if known and metadata.cluster_id != known:
        raise ClientError(
            f"the address leads to another cluster ({metadata.cluster_id}), and the mirror began with cluster {known}. "
            "When it leads back, the mirror goes on"
        )


class Link:
    """Runs the copies of one mirror on this node.

    The caller announces with `lead` and `drop` which partitions this node leads. `tend` starts or stops fetching them
    after a change of state."""

    def __init__(
        self,
        mirror: Mirror,
        settings: MirrorSettings,
        services: Services,
        report: Report,
        memory: MirrorMemory,
        rewinder: Rewinder,
    ) -> None:
        self.mirror = mirror
        self.name = mirror.name
        self.settings = settings
        self.source = Source(mirror.name, self.settings)
        self.mirrored_partitions: dict[tuple[bytes, int], MirroredPartition] = {}
        self._states = PartitionStates(mirror.name, services.node_id, services.metadata, services.clock, report)
        self._loop = asyncio.get_running_loop()
        self._reading: dict[Position, MirroredPartition] = {}
        self._readers: dict[int, SourceReader] = {}
        self._pace = Pace(float(self.settings.mirror_replication_throttled_rate))
        self._memory = memory
        self._rewinder = rewinder
        self._appender = Appender(self.name, services.partitions, self)
        self._attention = Attention(self.name, self._examine)
        # Mirrored partitions that have no reader thread yet, because their leader at the source must be looked up
        # first.
        self._unassigned: dict[MirroredPartition, None] = {}
        self._assigning = Drainer(f"mirror-{self.name}-assign", self._assign_all, loop=self._loop)
        self._logged_problem = ""

    # --- which partitions -------------------------------------------------------------------------------------------

    def lead(self, mirrored: MirroredPartition) -> None:
        """Take over a partition that this node leads, in a new leader epoch or after a truncation."""
        former = self.mirrored_partitions.get(mirrored.key)
        if former is not None:
            mirrored.progress = former.progress
        self.drop(mirrored.key)
        self.mirrored_partitions[mirrored.key] = mirrored
        self.tend([mirrored])

    def drop(self, key: tuple[bytes, int]) -> None:
        former = self.mirrored_partitions.pop(key, None)
        if former is not None:
            self._stop_reading(former)
            former.journal()
            if former.task is not None:
                former.task.cancel()

    def tend(self, mirrored_partitions: Iterable[MirroredPartition]) -> None:
        """Examine these copies again, because their states or leaders may have changed."""
        self._attention.need(mirrored_partitions)

    def set_share(self, share: float) -> None:
        """Limit this node to the fraction `share` of the mirror's throttled rate."""
        self._pace.bytes_per_s = max(1.0, self.settings.mirror_replication_throttled_rate * share)

    def is_stalled(self) -> bool:
        """Whether a partition has an error, and has made no progress for a while."""
        now_s, stalled_s = time.monotonic(), self.settings.stalled_s
        return any(
            each.problem and each.is_wanted and now_s - each.progress.advanced_s > stalled_s(each.problem)
            for each in self.mirrored_partitions.values()
        )

    async def stop(self) -> None:
        await self._attention.stop()
        for key in list(self.mirrored_partitions):
            self.drop(key)
        for reader in self._readers.values():
            reader.stop()
            short_pauses.thread_ended()
        self._readers.clear()
        self.source.stop()
        await self._assigning.cancel()
        await self._appender.stop()

    # --- what a copy needs ------------------------------------------------------------------------------------------

    def _examine(self, mirrored: MirroredPartition) -> None:
        """Act on the partition's mirror state: start or stop fetching, report to the controller, or end the copy."""
        if self.mirrored_partitions.get(mirrored.key) is not mirrored:
            return
        state = self._states.state_of(mirrored)
        if state not in READ_STATES or not mirrored.is_wanted:
            mirrored.is_wanted, mirrored.progress.advanced_s = state in READ_STATES, time.monotonic()
        if state not in READ_STATES:
            self._stop_reading(mirrored)
            mirrored.progress.was_interrupted = True
        if state is MirrorState.STOPPING and not mirrored.is_stopping:
            # Reset the backoff, because stopping does not need the source and must not wait for the next retry.
            mirrored.is_stopping, mirrored.failures, mirrored.retry_at_s = True, 0, 0.0
        if mirrored.task is not None or not mirrored.is_current or mirrored.retry_at_s > time.monotonic():
            # The copy is examined again when its task ends, in the next leader epoch, or at `retry_at_s`.
            return
        if state in (*READ_STATES, MirrorState.STOPPING) and self._states.is_half_cut(mirrored):
            self._begin(mirrored, self._states.complete_cut(mirrored))
        elif self._states.must_rewind(mirrored):
            self._stop_reading(mirrored)
            self._begin(mirrored, self._rewinder.rewind(mirrored))
        elif state is MirrorState.STOPPING:
            self._begin(mirrored, self._states.finish(mirrored))
        elif state in READ_STATES and mirrored.has_deleted_remote_records:
            self._begin(mirrored, mirrored.follow_source_start())
        elif mirrored.events or (state is MirrorState.LOG_TRUNCATION and mirrored.is_aligned):
            self._begin(mirrored, self._states.send_news(mirrored))
        elif state in READ_STATES and mirrored.position is None:
            self._unassigned[mirrored] = None
            self._assigning.begin()

    # --- who reads what ---------------------------------------------------------------------------------------------

    async def _assign_all(self) -> None:
        while self._unassigned:
            await self._assign(list(self._unassigned))

    async def _assign(self, waiting: list[MirroredPartition]) -> None:
        try:
            metadata = await self.source.metadata(sorted({mirrored.partition.topic for mirrored in waiting}))
            require_same_cluster(self.mirror, metadata)
        except (ClientError, KafkaError, ProtocolError, OSError) as error:
            problem = connection_problem(error, self.settings)
            async for mirrored in in_steps(waiting):
                del self._unassigned[mirrored]
                if self._may_read(mirrored):
                    self._back_off(mirrored, problem)
            return
        for mirrored in waiting:
            del self._unassigned[mirrored]
            if self._may_read(mirrored):
                mirrored.retry_at_s = 0.0
                try:
                    await self._read(mirrored, metadata)
                except (KafkaError, StorageError) as error:
                    self._back_off(mirrored, str(error))
                # Serve other clients in between, because `_read` may read the last batch from the page cache.
                await asyncio.sleep(0)

    def _may_read(self, mirrored: MirroredPartition) -> bool:
        """Whether a copy that was waiting for a reader still needs one."""
        is_idle = mirrored.is_current and mirrored.position is None and mirrored.task is None
        return (
            is_idle
            and self.mirrored_partitions.get(mirrored.key) is mirrored
            and self._states.state_of(mirrored) in READ_STATES
        )

    async def _read(self, mirrored: MirroredPartition, metadata: SourceMetadata) -> None:
        """Assign a partition to the thread that fetches from its leader at the source."""
        partition, topic = mirrored.partition, self._states.topic_of(mirrored)
        if topic is None:
            return
        leader = metadata.leader(partition.topic, partition.index)
        if leader is None:
            code = metadata.hidden.get(partition.topic)
            self._back_off(mirrored, f"the partition has no leader at the source{f' ({code.name})' if code else ''}")
            return
        source_id = metadata.topics[partition.topic].topic_id
        is_identified = any(topic.source_topic_id) and any(source_id)
        if is_identified and source_id != topic.source_topic_id:
            self._begin(mirrored, self._states.fail_topic(topic, CREATED_AGAIN))
            return
        # Before Kafka 2.1, metadata have no leader epoch. The epoch of the last copied batch is used then.
        source_epoch = max(leader.leader_epoch, mirrored.mirrored_epoch)
        if source_epoch + EPOCH_MARGIN > mirrored.leader_epoch:
            self._begin(mirrored, self._states.stay_above(mirrored, source_epoch))
            return
        # After an interruption, compare the last batch too. The source may have been restored from a backup, and can
        # then use the same leader epochs for other records.
        was_away = mirrored.was_away(self.settings.fetch_wait_max_ms / 1000 + MOVE_S_MAX)
        must_compare = was_away or self._states.state_of(mirrored) is MirrorState.LOG_TRUNCATION or not is_identified
        last_checksum = await mirrored.last_checksum() if must_compare else None
        await mirrored.directory_synced()
        if not self._may_read(mirrored):
            return
        is_epoch_wrong = not metadata.has_reliable_epochs and leader.leader_epoch == mirrored.refused_epoch
        position = Position(
            # Fetch by the topic's name at the source, which lacks the prefix that the copy's name can have.
            topic=metadata.topics[partition.topic].name or "",
            topic_id=source_id,
            partition=partition.index,
            offset=mirrored.end_offset,
            leader_epoch=-1 if is_epoch_wrong else leader.leader_epoch,
            mirrored_epoch=mirrored.mirrored_epoch,
            last_checksum=last_checksum,
            start_time_ms=None if mirrored.end_offset else self.settings.mirror_start_time,
            start_records=None if mirrored.end_offset else self.settings.mirror_start_records,
            copied_end=mirrored.end_offset,
        )
        reader = self._readers.get(leader.broker_id) or self._start_reader(leader.broker_id, metadata)
        self._read_from(mirrored, position, reader)

    def _read_from(self, mirrored: MirroredPartition, position: Position, reader: SourceReader) -> None:
        mirrored.position, mirrored.reader, mirrored.has_compared = position, reader, False
        self._reading[position] = mirrored
        reader.read(position)

    def _stop_reading(self, mirrored: MirroredPartition) -> None:
        if mirrored.position is not None and mirrored.reader is not None:
            mirrored.reader.forget(mirrored.position)
            self._reading.pop(mirrored.position, None)
        mirrored.position, mirrored.reader, mirrored.has_compared = None, None, False

    def _start_reader(self, broker_id: int, metadata: SourceMetadata) -> SourceReader:
        connect = partial(self.source.connection_to, metadata.brokers[broker_id])
        name = f"mirror-{self.name}-{broker_id}"
        reader = SourceReader(name, connect, self.settings, self._pace, self._memory, self._appender.deliver)
        self._readers[broker_id] = reader
        short_pauses.thread_started()
        return reader

    def _back_off(self, mirrored: MirroredPartition, problem: str, *, soon: bool = False) -> None:
        """Stop fetching a partition after a problem, and schedule a retry. Retries never end, but their pauses grow."""
        self._stop_reading(mirrored)
        mirrored.failures += 1
        if problem not in (mirrored.problem, self._logged_problem):
            logger.info("mirror %s, %s: %s", self.name, mirrored, problem)
            # Log a problem only once, because thousands of partitions may have the same problem.
            self._logged_problem = problem
        mirrored.problem = problem
        first_s = FIRST_RETRY_S if soon else self.settings.fetch_backoff_ms / 1000
        longest_s = self.settings.mirror_failed_retry_max_backoff_ms / 1000
        mirrored.retry_at_s = time.monotonic() + growing_pause_s(mirrored.failures, first_s, longest_s)
        self._attention.need_at(mirrored, mirrored.retry_at_s)

    # --- what the threads deliver: `Appender` calls these methods ---------------------------------------------------

    def reads_from(self, position: Position) -> MirroredPartition | None:
        return self._reading.get(position)

    def begins_after_gap(self, mirrored: MirroredPartition, fetched: Fetched) -> bool:
        first_offset = fetched.pieces[0][0] if fetched.pieces else fetched.offset
        start_offset, end_offset = fetched.log_start_offset, mirrored.end_offset
        if self._replaces_history(mirrored) and (unproven := mirrored.unproven_from(start_offset)) < end_offset:
            self._stop_reading(mirrored)
            self._lost_at_source(mirrored, unproven)
            return True
        if 0 < end_offset < start_offset:
            # A new copy restarts at the batch that contains the source's log start. So an empty copy has no gap if the
            # next batch begins at its end. A response that other partitions have filled does not show that yet.
            awaits_batch = not fetched.pieces and fetched.offset < fetched.high_watermark
            if mirrored.is_empty and (awaits_batch or first_offset == end_offset):
                return False
            mirrored.events.append((MirrorEventKind.EXPIRED, end_offset, start_offset))
        is_beyond = start_offset > end_offset or (mirrored.is_empty and fetched.offset > end_offset)
        if first_offset != end_offset and is_beyond:
            self._stop_reading(mirrored)
            self._begin(mirrored, self._states.skip_to(mirrored, first_offset))
            return True
        if mirrored.may_miss_tombstones(fetched):
            mirrored.events.append((MirrorEventKind.TOMBSTONES, end_offset, fetched.high_watermark))
        return False

    def _replaces_history(self, mirrored: MirroredPartition) -> bool:
        """Whether the copy is being compared after `--existing` or `recover`, and is to get all of the source."""
        begins_later = self.settings.mirror_start_time is not None or self.settings.mirror_start_records is not None
        return self._states.state_of(mirrored) is MirrorState.LOG_TRUNCATION and not begins_later

    def appended(self, mirrored: MirroredPartition) -> None:
        self._logged_problem = ""
        if mirrored.mirrored_epoch + EPOCH_MARGIN > mirrored.leader_epoch:
            self._stop_reading(mirrored)
            self.tend([mirrored])
        elif (
            mirrored.events
            or mirrored.has_deleted_remote_records
            or self._states.state_of(mirrored) is MirrorState.LOG_TRUNCATION
        ):
            self.tend([mirrored])

    def failed(self, mirrored: MirroredPartition, problem: str) -> None:
        self._back_off(mirrored, problem)

    async def ended(self, reader: SourceReader, delivery: Refused | Compared | Differs | Ended) -> None:
        if isinstance(delivery, Ended):
            await self._reader_ended(reader, delivery)
            return
        mirrored = self._reading.get(delivery.position)
        if mirrored is None:
            return
        self._stop_reading(mirrored)
        if isinstance(delivery, Refused):
            self._refused(mirrored, delivery, reader)
        elif isinstance(delivery, Compared):
            self._lost_at_source(mirrored, mirrored.cut_offset(delivery.leader_epoch, delivery.end_offset))
        else:
            self._begin(mirrored, self._compare_records(mirrored, delivery, reader))

    async def _compare_records(self, mirrored: MirroredPartition, differs: Differs, reader: SourceReader) -> None:
        """Compare the records of two last batches whose checksums differ. Resume if they match, else fail the topic."""
        agree = await in_worker(batches_agree, await mirrored.last_batch(), differs.records, mirrored.end_offset)
        # `agree` is None if the batches have no offset in common. Accept that for a compacted topic, because compaction
        # on either side can have removed the common records.
        if not (agree or (agree is None and (mirrored.is_empty or mirrored.partition.log.config.compact))):
            await self._states.differs(mirrored)
        elif reader in self._readers.values() and self._states.state_of(mirrored) in READ_STATES:
            self._read_from(mirrored, replace(differs.position, is_compared=True, may_overlap=True), reader)

    def _lost_at_source(self, mirrored: MirroredPartition, offset: int) -> None:
        accepts_loss = self.settings.mirror_unclean_leader_election_enable == "true"
        self._begin(mirrored, self._states.lost_at_source(mirrored, offset, accepts_loss=accepts_loss))

    def _refused(self, mirrored: MirroredPartition, refused: Refused, reader: SourceReader) -> None:
        position = refused.position
        if refused.start_offset > mirrored.end_offset:
            # The source has deleted the records that the copy needs next, so fetch from its log start offset. Do not
            # restart the copy there yet, because the first batch can begin before that offset.
            self._read_from(mirrored, replace(position, offset=refused.start_offset, is_compared=True), reader)
        elif refused.code is ErrorCode.OFFSET_OUT_OF_RANGE and refused.end_offset >= 0:
            self._lost_at_source(mirrored, refused.end_offset)
        elif refused.code in MOVED:
            if refused.code in (ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.UNKNOWN_LEADER_EPOCH):
                mirrored.refused_epoch = position.leader_epoch
            self._back_off(mirrored, f"the partition moved at the source ({refused.code.name})", soon=True)
        elif refused.code in (ErrorCode.CORRUPT_MESSAGE, ErrorCode.INVALID_RECORD):
            self._back_off(mirrored, f"the source sends a damaged batch at offset {position.offset}")
        else:
            self._back_off(mirrored, f"the source refuses to send records: {refused.code.name}")

    async def _reader_ended(self, reader: SourceReader, ended: Ended) -> None:
        for broker_id in [broker_id for broker_id, each in self._readers.items() if each is reader]:
            del self._readers[broker_id]
            short_pauses.thread_ended()
        async for mirrored in in_steps([mirrored for mirrored in self._reading.values() if mirrored.reader is reader]):
            if mirrored.reader is reader:
                mirrored.progress.was_interrupted = True
                self._back_off(mirrored, ended.problem, soon=True)

    # --- work for one partition -------------------------------------------------------------------------------------

    def _begin(self, mirrored: MirroredPartition, work: Coroutine[Any, Any, None]) -> None:
        """Start `work` as the partition's task, or drop it if the partition already has one.

        When the task ends, the partition is examined again."""
        if mirrored.task is not None:
            work.close()
            return
        mirrored.task = start_task(
            self._run(mirrored, work), TaskKind.ROUTINE, name=f"mirror-{self.name}-{mirrored}", loop=self._loop
        )

    async def _run(self, mirrored: MirroredPartition, work: Coroutine[Any, Any, None]) -> None:
        try:
            await work
            mirrored.retry_at_s = 0.0
        except (KafkaError, StorageError) as error:
            self._back_off(mirrored, str(error))
        finally:
            mirrored.task = None
            self.tend([mirrored])
