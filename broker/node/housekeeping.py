"""Periodic background work of a node: checkpoints, retention, compaction, deletion of files, hanging transactions.

A checkpoint limits how long recovery takes after a crash. It runs when its interval is over, or when the journal has
grown by `JOURNAL_BYTES_PER_CHECKPOINT`. Syncs and file deletions run on worker threads, everything else on the event
loop.

The journal has copies of deleted records until they are overwritten, which takes long on a quiet node. So some time
after a deletion, the journal replaces the files that still have entries from before it.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Container, Hashable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial

from millstream.broker.cluster import Cause, StorageFailures
from millstream.broker.config import BrokerConfig
from millstream.broker.event_loop.background import BackgroundTasks, in_interruptible_worker, in_worker
from millstream.broker.event_loop.slices import Slices
from millstream.broker.health.disk import DiskState
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.health.replicas import held_journal_findings
from millstream.broker.log import (
    Checkpoint,
    LogManager,
    PartitionLog,
    apply_retention,
    awaited,
    check_segment,
    read_retention_timestamps,
    remove_paths,
)
from millstream.broker.log.log_config import LONG_MAX
from millstream.broker.metadata import is_internal, name_some
from millstream.broker.node.compaction_turns import CompactionTurns
from millstream.broker.node.late_transactions import LateTransactionWatch
from millstream.broker.node.retention_schedule import RetentionSchedule
from millstream.broker.partition import Partition, PartitionTable
from millstream.broker.platform.clock import ExpiryClock
from millstream.broker.platform.descriptors import DescriptorWatch
from millstream.broker.platform.volume_budget import Work
from millstream.protocol.errors import KafkaError
from millstream.wal import PIECE_BYTES, Filesystem, Journal, OutOfSpace, StorageError, SyncFailed

logger = logging.getLogger(__name__)

# A checkpoint is made when the journal has grown by this size. Recovery replays that much in about a second.
JOURNAL_BYTES_PER_CHECKPOINT = 128 * 1024 * 1024
# On a small disk, that size is this share of the disk, but not below the minimum.
JOURNAL_SHARE_PER_CHECKPOINT, JOURNAL_BYTES_PER_CHECKPOINT_MIN = 1 / 8, 16 * 1024 * 1024
# Backups postpone checkpoints, unless the journal has grown by this size.
JOURNAL_BYTES_DURING_BACKUP_MAX = 16 * 1024 * 1024 * 1024
# After a failed sync, a restart waits at most until the journal grows by this size, or this share of the free space.
UNTRIMMED_BYTES_MAX = 16 * 1024 * 1024 * 1024
UNTRIMMED_SHARE = 0.1
CHECKPOINT_CHECK_S = 1.0
# After a deletion, a busy journal gets this many checkpoint intervals to overwrite its files by itself.
INTERVALS_BEFORE_ERASURE = 5
# Delay before a failed checkpoint is repeated: short enough to recover soon, long enough to spare a failing disk.
CHECKPOINT_RETRY_MS = 5_000
# How often the node tries to open offline partitions.
OFFLINE_RETRY_S = 5.0
DESCRIPTORS_CHECK_S = 1.0
# How often the node checks for deleted files that are due for removal. It does not follow the broker's delay for
# deleting files, because a topic can set a shorter `file.delete.delay.ms`.
REMOVAL_CHECK_S = 1.0
# Deleted files do not wait for that delay while they take more than this share of the free space.
DELETED_SHARE_MAX = 0.1
# If retention has shortened more logs at once, they wait for the next checkpoint of all logs. By then, many of their
# other segments have expired, too, and need no sync. That checkpoint comes early once so many segments wait for it.
SHORTENED_LOGS_SYNCED_MAX, WAITING_SEGMENTS_MAX = 32, 4096
# The pause after early retention checks. It grows with the number of logs, like the cost of their checkpoint.
EARLY_PAUSE_S, EARLY_PAUSE_S_PER_LOG = 0.05, 0.0002
# The pause after active segments have got old. Those that get old meanwhile end together.
SEGMENT_ENDS_PAUSE_S = 0.02
# How long a test that applies retention or compacts waits for other replicas. It may have paused one.
FOLLOWERS_TIMEOUT_MS = 3_000
# Logs checked for retention before the event loop serves requests again.
LOGS_PER_STEP = 50
# How many journal entries are replayed at a time. Between two such steps, the event loop serves requests.
ENTRIES_PER_STEP = 64


class Housekeeping:
    def __init__(
        self,
        *,
        config: Callable[[], BrokerConfig],
        clock: ExpiryClock,
        partitions: PartitionTable,
        logs: LogManager,
        journal: Journal,
        failures: StorageFailures,
        journal_caught_up: Callable[[], Awaitable[None]],
        filesystem: Filesystem,
        slices: Slices,
        changing_files: Callable[[], AbstractContextManager[bool]],
        remote_end_offset: Callable[[Partition], int | None] = lambda partition: None,
        memory_share: Callable[[int], int] = lambda wanted_bytes: wanted_bytes,
    ) -> None:
        """Work that replaces or deletes files runs within `changing_files`, which yields False during a backup.

        `remote_end_offset` returns up to where a partition was copied to object storage, or None if it is not copied.
        `memory_share` is `MemoryShares.share`.
        """
        self._config = config
        self._clock = clock
        self._partitions = partitions
        self._logs = logs
        self._journal = journal
        self._journal_caught_up = journal_caught_up
        self._filesystem = filesystem
        self._slices = slices
        self._changing_files = changing_files
        self._remote_end_offset = remote_end_offset
        self.compactions = CompactionTurns(
            config=config,
            clock=clock,
            partitions=partitions,
            logs=logs,
            slices=slices,
            changing_files=changing_files,
            memory_share=memory_share,
            sync_now=self.sync_now,
            on_ended=self._retain_postponed,
        )
        self._cleaner = self.compactions.cleaner
        self._schedule = RetentionSchedule(config=config, clock=clock, partitions=partitions, logs=logs)
        logs.watch_retention(self._schedule)
        self._descriptors = DescriptorWatch()
        self.late_transactions = LateTransactionWatch(config=config, clock=clock, partitions=partitions)
        self._checkpoint_due_ms = 0
        self._journal_bytes_kept = 0
        # The number of deleted segments whose files wait for the next checkpoint of all logs.
        self._waiting_segment_count = 0
        # For each recent deletion: when the journal must erase, and its next sequence then. The first one stands for
        # the deletions of earlier runs.
        self._erasures = deque([(0, journal.next_sequence)])
        self._removal_count = logs.removal_count
        self._erased_below = 0
        self._failures = failures
        self._retry_not_before_ms = 0
        # Checkpoints must not overlap: each takes over the work that the previous one has not finished.
        self._checkpoint_lock = asyncio.Lock()
        # The partitions that retention has skipped during their compaction. It is applied after that.
        self._postponed_retention: dict[PartitionLog, Partition] = {}
        # `retention.ms` of the partitions that this node leads without one of their followers, as of the last check.
        self._lacking_retention_ms: dict[Partition, int] = {}

    def start(self, background: BackgroundTasks) -> None:
        config = self._config()
        self._schedule_checkpoint()
        background.every(CHECKPOINT_CHECK_S, "journal", self._maintain_journal)
        background.every(config.log_retention_check_interval_ms / 1000, "retention", self.apply_retention)
        if config.log_cleaner_enable:
            background.every(self.compactions.period_s, "compaction", self.compactions.run)
            background.whenever(self.compactions.requested, "requested compaction", self.compactions.run)
        background.every(self.late_transactions.period_s, "late transactions", self.late_transactions.check)
        background.every(OFFLINE_RETRY_S, "offline partitions", self._open_offline)
        background.every(DESCRIPTORS_CHECK_S, "descriptors", self._check_descriptors)
        background.every(REMOVAL_CHECK_S, "removal", self._reclaim_space)

    def start_early_retention(self, background: BackgroundTasks) -> None:
        """Call it after the set-up file was applied, which may lengthen a retention."""
        self._schedule.begin()
        background.every(
            lambda: EARLY_PAUSE_S + EARLY_PAUSE_S_PER_LOG * len(self._logs.logs), "early retention", self._retain_due
        )
        background.every(SEGMENT_ENDS_PAUSE_S, "segment ends", self._schedule.end_old_segments)

    # --- checkpoints -------------------------------------------------------------------------------------------

    def _schedule_checkpoint(self) -> None:
        interval_ms = self._config().log_flush_offset_checkpoint_interval_ms
        self._checkpoint_due_ms = self._clock.monotonic_ms() + interval_ms

    async def _maintain_journal(self) -> None:
        """Make a checkpoint if it is due, then prepare a spare, zero-filled segment file for the journal.

        One task does both, because only one thread may trim the journal or prepare its files."""
        self._schedule_erasure()
        with self._changing_files() as is_allowed:
            # Skip the checkpoint while a backup runs, which would have to start over, unless the journal is too large.
            if is_allowed or self._grown_bytes > JOURNAL_BYTES_DURING_BACKUP_MAX:
                await self._checkpoint_if_due()
        try:
            await self._prepare_spare()
        except StorageError as error:
            logger.warning("cannot prepare a journal segment, so commits take longer until a restart: %s", error)

    def _schedule_erasure(self) -> None:
        now_ms = self._clock.monotonic_ms()
        if self._removal_count != self._logs.removal_count:
            self._removal_count = self._logs.removal_count
            delay_ms = INTERVALS_BEFORE_ERASURE * self._config().log_flush_offset_checkpoint_interval_ms
            self._erasures.append((now_ms + delay_ms, self._journal.next_sequence))
        while self._erasures and self._erasures[0][0] <= now_ms:
            self._erased_below = self._erasures.popleft()[1]

    async def _prepare_spare(self) -> None:
        """Returns early on a full disk, which has no room for zeros, and if the journal needs a checkpoint.

        A journal that grows so fast gets its spares from that checkpoint."""
        while self._journal.wants_spare and not self._logs.space.is_full:
            async with self._checkpoint_lock:  # `compact_everything` trims the journal, which may delete the spare
                if self._journal.wants_spare:
                    await in_worker(self._write_spare_piece)
            if self._is_journal_large:
                return

    def _write_spare_piece(self) -> None:
        with self._logs.disk.volume.step(Work.SPARE, PIECE_BYTES):
            self._journal.prepare()

    @property
    def _grown_bytes(self) -> int:
        """The bytes by which the journal has grown since the last checkpoint.

        They include large appends whose records are only in the segments, and to which the journal just refers."""
        return self._journal.size_bytes - self._journal_bytes_kept

    @property
    def _is_journal_large(self) -> bool:
        """Whether it has grown enough for a checkpoint."""
        if self._grown_bytes >= JOURNAL_BYTES_PER_CHECKPOINT:
            return True
        if self._grown_bytes < JOURNAL_BYTES_PER_CHECKPOINT_MIN:
            return False
        return 0 < self._disk_state().size_bytes * JOURNAL_SHARE_PER_CHECKPOINT <= self._grown_bytes

    @property
    def _checkpoint_failure(self) -> str:
        return self._failures.reason(Cause.CHECKPOINT)

    async def _checkpoint_if_due(self) -> None:
        now_ms = self._clock.monotonic_ms()
        if self._checkpoint_failure:
            # On a full disk, only a checkpoint frees the space of deleted segments.
            if now_ms < self._retry_not_before_ms and not self._logs.space.is_full:
                return
        elif now_ms < self._checkpoint_due_ms and not self._is_journal_large:
            return
        self._schedule_checkpoint()
        # A new file of the journal needs space, and is useless unless the old one can be trimmed.
        if not (self._checkpoint_failure or self._logs.space.is_full):
            self._journal.erase_below(self._erased_below)
        try:
            async with self._checkpoint_lock:
                await self._checkpoint()
        except StorageError as error:
            self._checkpoint_failed(error)
        else:
            if self._checkpoint_failure:
                logger.warning("checkpoints succeed again, and the journal no longer grows")
            self._failures.recovered(Cause.CHECKPOINT)

    def _checkpoint_failed(self, error: StorageError) -> None:
        """Schedule another attempt after a failed checkpoint.

        No data is lost: the journal keeps its entries until a checkpoint succeeds. Logs only the first failure."""
        if (reason := self._logs.disk.volume.sync_failure) and not self._postpones_restart():
            self._failures.failed(Cause.SEGMENT_SYNC, reason)
        if isinstance(error, OutOfSpace):
            self._logs.space.refused(0)
        self._retry_not_before_ms = self._clock.monotonic_ms() + CHECKPOINT_RETRY_MS
        if self._checkpoint_failure:
            return
        self._failures.failed(Cause.CHECKPOINT, str(error))
        if isinstance(error, SyncFailed):
            logger.error("no checkpoint can be made until a restart, so the journal grows: %s", error)
        else:
            retry_s = CHECKPOINT_RETRY_MS // 1000
            logger.error(
                "no checkpoint could be made, so the journal grows; trying again every %d s: %s", retry_s, error
            )

    def _postpones_restart(self) -> bool:
        """Whether only this node can serve some records, and its journal still has room to grow."""
        state, table = self._disk_state(), self._partitions
        if state.is_nearly_full or self._grown_bytes >= min(UNTRIMMED_BYTES_MAX, state.free_bytes * UNTRIMMED_SHARE):
            return False
        filled = (each for each in table if each.log.is_open and each.log.size_bytes)
        assignments = (table.assignment((each.topic_id, each.index)) for each in filled)
        return any(each is not None and len(each.replicas) == 1 for each in assignments)

    async def _checkpoint(self) -> None:
        """Sync all logs, and remove what the journal no longer needs."""
        # Records are written to their segment before they are added to the journal. So the segments contain the records
        # of all journal entries before `next_sequence`.
        steps = self._logs.begin_checkpoint_steps(self._journal.next_sequence)
        self._waiting_segment_count = 0
        threads_max = self._logs.disk.volume.sync_threads_from_now()
        checkpoint = await self._slices.run_paced(steps, urgency=lambda: threads_max() - 1)
        await self._sync(checkpoint)
        await in_worker(self._journal.trim, checkpoint.sequence, checkpoint.kept_owners)
        self._journal_bytes_kept = self._journal.size_bytes

    def journal_findings(self) -> Iterator[Finding]:
        yield from held_journal_findings(self._partitions.node_id, self._journal)
        if self._failures.final_reason:
            return  # the node writes nothing, so the journal does not grow
        if self._logs.space.is_full and not self._logs.disk.volume.sync_failure:
            return  # the full disk is the cause, and has its own finding
        if self._checkpoint_failure:
            node_id = self._partitions.node_id
            problem = f"The journal of node {node_id} cannot be trimmed, because checkpoints fail"
            advice = "It grows until the disk is full. The node's log says what to do."
            if self._logs.disk.volume.sync_failure:
                advice = "It grows until the disk is full. A sync has failed: restart the node when the disk works."
            yield Finding(Kind.JOURNAL_NOT_TRIMMED, Severity.WARNING, problem, advice, node_id)

    async def checkpoint_deletions(self, logs: Container[Hashable]) -> None:
        """Make the new start offsets of these logs durable, for a node without a journal.

        A deletion must work during a backup and on a full disk. Its checkpoint then follows as soon as possible."""
        with suppress(OSError), self._changing_files() as is_allowed:  # NFS can refuse the lock
            if is_allowed:
                await self.sync_now([log for log in self._logs.logs.values() if log in logs])
                return
        self._checkpoint_due_ms = 0

    async def sync_now(self, logs: list[PartitionLog]) -> None:
        """Make a checkpoint of only these logs now, because the next checkpoint of all logs may be a minute away."""
        with self._changing_files() as is_allowed:
            if not logs or not is_allowed or self._checkpoint_failure:
                return
            try:
                async with self._checkpoint_lock:
                    await self._sync(await self._slices.run(self._logs.begin_checkpoint_steps(0, logs)))
            except StorageError as error:
                self._checkpoint_failed(error)

    async def _sync(self, checkpoint: Checkpoint) -> None:
        """Sync the files of a checkpoint. The caller holds `_checkpoint_lock`."""
        # The recovery points must not be ahead of the synced journal. After a crash and a truncation, the replay could
        # otherwise mistake old records for new ones at the same offsets.
        await self._journal_caught_up()
        await in_worker(checkpoint.run)

    # --- retention ---------------------------------------------------------------------------------------------

    async def apply_retention(self) -> None:
        """Delete expired segments of all partitions."""
        await self._retain_each(list(self._partitions), is_early=False)
        expiration_ms = self._config().producer_id_expiration_ms
        expiring = self._logs.expire_producers(self._clock.expiry_ms(), expiration_ms, self._clock.uptime_ms())
        await self._slices.run(expiring)

    async def _retain_due(self) -> None:
        await self._retain_each(await self._schedule.next_due(), is_early=True)

    async def _retain_each(self, partitions: list[Partition], *, is_early: bool) -> None:
        deleted = {}
        for count, partition in enumerate(partitions):
            deleted[partition.log] = await self._retain(partition, is_early=is_early)
            if count % LOGS_PER_STEP == LOGS_PER_STEP - 1:
                await asyncio.sleep(0)
        await self._free_space(deleted)

    async def apply_retention_everywhere(self) -> None:
        """Apply retention, and wait until the followers have dropped the same records. For tests."""

        async def wait_for_followers(partition: Partition) -> None:
            with suppress(KafkaError):  # this node does not lead it, or a follower will drop the records later
                await partition.delete_records_before(partition.log.log_start_offset, timeout_ms=FOLLOWERS_TIMEOUT_MS)

        starts = {partition: partition.log.log_start_offset for partition in self._partitions}
        await self.apply_retention()
        await asyncio.gather(*[wait_for_followers(p) for p, start in starts.items() if p.log.log_start_offset > start])

    async def _free_space(self, deleted: Mapping[PartitionLog, int]) -> None:
        """End a round of retention, which has deleted so many segments of these logs: log it, and remove files.

        The files of deleted segments stay until a checkpoint has made the new start of their log durable."""
        logs = [log for log, count in deleted.items() if count]
        if not logs:
            return
        names = name_some([f"{log} (before offset {log.log_start_offset})" for log in logs])
        logger.info("retention deletes %d segments of %s", sum(deleted.values()), names)
        if len(logs) > SHORTENED_LOGS_SYNCED_MAX and self._can_files_wait(logs):
            self._waiting_segment_count += sum(deleted.values())
            if self._waiting_segment_count >= WAITING_SEGMENTS_MAX:
                self._checkpoint_due_ms = 0
            return
        self._logs.space.make_room()
        await self.sync_now(logs)
        await self._remove_deleted()

    def _can_files_wait(self, logs: list[PartitionLog]) -> bool:
        """Whether the deleted files of these logs would stay for a checkpoint interval anyway."""
        interval_ms = self._config().log_flush_offset_checkpoint_interval_ms
        return all(log.config.file_delete_delay_ms >= interval_ms for log in logs) and not self._is_space_short()

    async def _retain(self, partition: Partition, *, is_early: bool = False) -> int:
        """Apply retention to one partition. Returns the number of deleted segments."""
        if not partition.log.is_open:
            return 0
        log, clock, remote_end_offset = partition.log, self._clock, self._remote_end_offset(partition)
        read = partial(
            read_retention_timestamps, log, clock.expiry_ms(), partition.high_watermark, remote_end_offset, clock.dated
        )
        deleted_count, aged_end_offset = 0, LONG_MAX
        try:
            if is_early:
                aged_end_offset = await awaited(log.without_blocking(partial(self._schedule.aged_end_offset, log)))
            while True:
                end_offset = min(aged_end_offset, self._held_offset(partition))
                unconfirmed = await awaited(log.without_blocking(partial(read, end_offset)))
                await awaited(log.load_producers())  # every change of a log needs them
                deleted_count += self._delete_expired(partition, aged_end_offset)
                if unconfirmed is None or partition.leading is None or not await check_segment(log, unconfirmed):
                    self._schedule.checked(log)
                    return deleted_count
        except StorageError as error:
            _retention_failed(partition, error)
            return deleted_count

    def _held_offset(self, partition: Partition) -> int:
        """From this offset on, local records wait for an outgoing mirror. It can also read them from tiered storage."""
        unsent_offset = partition.unsent_offset if self._remote_end_offset(partition) is None else None
        return LONG_MAX if unsent_offset is None else unsent_offset

    def _delete_expired(self, partition: Partition, aged_end_offset: int) -> int:
        log = partition.log
        if not log.is_open:
            return 0  # the log was deleted in the meantime, and its directory may belong to another log now
        if log in self._cleaner.running:
            # Postpone retention until the running compaction ends. Deleting segments would restart the compaction, and
            # a long one would never finish.
            self._postponed_retention[log] = partition
            return 0
        if log.segments.is_swapping:
            return 0  # a repair is replacing segments
        if partition.is_truncating:
            return 0  # the journal's entry depends on the first segment, see `Truncation.journal_entry`
        deleted = apply_retention(
            log,
            self._clock.expiry_ms(),
            partition.high_watermark,
            self._remote_end_offset(partition),
            is_leader=partition.leading is not None,
            dated=self._clock.dated,
            aged_end_offset=min(aged_end_offset, self._held_offset(partition)),
        )
        if deleted:
            partition.readers.offsets_moved()  # followers wait for the new log start offset
        return deleted

    # --- compaction --------------------------------------------------------------------------------------------

    async def _retain_postponed(self, log: PartitionLog) -> None:
        partition = self._postponed_retention.pop(log, None)
        if partition is not None:
            await self._retain_each([partition], is_early=False)

    async def compact_when_committed(self) -> str:
        """Compact the present records of all topics, for a test. Returns why a partition is not compacted, or "".

        Compaction stops at the last stable offset, and a follower learns that offset only after the producer has got
        its acknowledgement. So this first waits for that offset, for up to `FOLLOWERS_TIMEOUT_MS`."""
        async with self.compactions.lock:
            self._roll_compacted()  # now, so that later records cannot hold the present ones back
        of_users = [each for each in self._partitions if each.log.config.compact and not is_internal(each.log.topic)]
        ends = {each: each.log.log_end_offset for each in of_users}
        with suppress(TimeoutError):
            async with asyncio.timeout(FOLLOWERS_TIMEOUT_MS / 1000):
                for partition, end_offset in ends.items():
                    while partition.last_stable_offset < end_offset:
                        await partition.readers.next_change()
        await self.compact_everything()
        for partition, end_offset in ends.items():
            if reason := self._why_not_compacted(partition, end_offset):
                return f"{partition.log} is not compacted, because {reason}"
        return ""

    def _why_not_compacted(self, partition: Partition, end_offset: int) -> str:
        """Records that are younger than `min.compaction.lag.ms` are no reason: the topic asks to keep them."""
        if partition.log.is_closed or partition.log_start_offset >= end_offset:
            return ""
        if partition.high_watermark < end_offset:
            return "not all in-sync replicas have its records: resume or start their nodes"
        if partition.last_stable_offset < end_offset:
            return "it has an open transaction: commit or abort that first"
        work = next(iter(self.compactions.candidates([partition.log])), None)
        if work is None or (work.dirty_bytes and work.first_dirty_offset < end_offset):
            return "its compaction has failed or was interrupted: see the node's log"
        return ""

    def _roll_compacted(self) -> None:
        for log in list(self._logs.logs.values()):
            if log.config.compact and log.is_open and (log.has_pending or log.active.size_bytes):
                log.roll()  # the active segment is never compacted

    async def compact_everything(self) -> None:
        """Compact all logs with `cleanup.policy=compact` up to their high watermark, whether they are due or not."""
        async with self.compactions.lock:
            self._roll_compacted()
            async with self._checkpoint_lock:
                await self._checkpoint()
            turns = self.compactions
            works = [work for work in turns.candidates() if work.dirty_bytes]
            while works:
                compacted = [work.log for work in works if await turns.compact(work)]
                works = [work for work in turns.candidates(compacted) if work.is_unfinished and work.is_due]

    # --- repairs: see `SegmentUpkeep` --------------------------------------------------------------------------

    @contextmanager
    def repairing(self, log: PartitionLog) -> Iterator[bool]:
        self._cleaner.repairing = log
        try:
            with self._changing_files() as is_allowed:
                yield is_allowed
        finally:
            self._cleaner.repairing = None

    async def prepare_replacement(self, log: PartitionLog) -> None:
        if log in self._cleaner.running:
            async with self.compactions.lock:
                # The lock is taken only to wait for the running compaction. No further compaction of this log begins,
                # because the caller has marked the log with the context manager `repairing`.
                pass
        async with self._checkpoint_lock:
            if self._logs.needs_checkpoint(log):
                await self._sync(await self._slices.run(self._logs.begin_checkpoint_steps(0, [log])))

    def compact_again(self, log: PartitionLog) -> None:
        self._cleaner.start_over(log)

    # --- offline partitions, descriptors, deletion ---------------------------------------------------------------

    async def _open_offline(self) -> None:
        for topic, partition in self._logs.reopenable_partitions():
            self._logs.reopen(topic, partition)
            await asyncio.sleep(0)
        if self._logs.is_replaying:
            await self._replay_journal()
        self._partitions.reopen_offline()

    async def _replay_journal(self) -> None:
        """Replay the journal onto the logs that were offline and have now been opened.

        The journal still has all their entries, and must not be trimmed meanwhile."""
        failure: StorageError | None = None
        async with self._checkpoint_lock:
            try:
                for count, entry in enumerate(self._journal.replay(), 1):
                    self._logs.replay_entry(entry)
                    if count % ENTRIES_PER_STEP == 0:
                        await asyncio.sleep(0)
            except StorageError as error:
                failure = error
            self._logs.finish_reopening(self._clock.monotonic_ms(), failure)
            # A StorageError here means that the journal has failed. It can be ignored, because a failed journal also
            # refuses all later entries.
            with suppress(StorageError):
                self._logs.journal_returned(self._journal)

    async def _check_descriptors(self) -> None:
        self._descriptors.check()

    async def _reclaim_space(self) -> None:
        """Remove deleted files. If space is short, what an operator deletes does not wait for a retention check."""
        state = self._disk_state()
        self._journal.note_free_space(state.free_bytes)
        if state.is_full or state.is_nearly_full:
            deleted = [partition for partition in self._partitions if _has_segment_before_start(partition.log)]
            await self._free_space({partition.log: await self._drop_before_start(partition) for partition in deleted})
        if state.is_full:
            await self.apply_retention()
            self._checkpoint_due_ms = 0  # it trims the journal
        await self._retain_each(self._shortened(), is_early=False)
        await self._remove_deleted()

    def _shortened(self) -> list[Partition]:
        """The partitions that got another `retention.ms` while they lack a follower.

        Its disk may be full, and only the leader decides that segments have expired."""
        table, former = self._partitions, self._lacking_retention_ms
        now = {
            each: each.log.config.retention_ms for each in table.unsettled if not table.is_fully_replicated(each.log)
        }
        self._lacking_retention_ms = now
        return [each for each, retention_ms in now.items() if retention_ms != former.get(each, retention_ms)]

    async def _drop_before_start(self, partition: Partition) -> int:
        """Like `_retain`, on a disk that may be full."""
        if partition.is_truncating or not _has_segment_before_start(partition.log):
            return 0
        self._logs.disk.make_room()  # a new segment and the checkpoint need some space first
        return await self._retain(partition)

    async def _remove_deleted(self) -> None:
        """Remove the files of deleted segments and logs.

        Files do not wait for `file.delete.delay.ms` on a disk that is nearly full, or that they would soon fill."""
        due = self._logs.take_deleted(self._clock.monotonic_ms(), at_once=self._is_space_short())
        if due:
            await in_interruptible_worker(remove_paths, self._filesystem, due)

    def _is_space_short(self) -> bool:
        state = self._disk_state()
        return state.is_full or state.is_nearly_full or self._logs.deleted_bytes > DELETED_SHARE_MAX * state.free_bytes

    def _disk_state(self) -> DiskState:
        filesystem, directory, is_full = self._filesystem, self._logs.data_directory, self._logs.space.is_full
        try:
            return DiskState(filesystem.free_bytes(directory), filesystem.total_bytes(directory), is_full=is_full)
        except OSError:
            return DiskState()  # the health checks report an unreadable disk


def _retention_failed(partition: Partition, error: StorageError) -> None:
    logger.error("retention of %s failed; the next check tries again: %s", partition, error)
    if isinstance(error, OutOfSpace):
        partition.append_failed(error)  # a failed roll would otherwise refuse the first record after the full disk


def _has_segment_before_start(log: PartitionLog) -> bool:
    """Whether all records of the oldest segment were deleted."""
    if not log.is_open or log.log_start_offset <= log.segments[0].base_offset:
        return False
    return log.log_start_offset >= (log.segments[1].base_offset if len(log.segments) > 1 else log.log_end_offset)
