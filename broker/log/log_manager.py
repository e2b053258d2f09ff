"""All logs of a node: opened at the start, created, deleted, checkpointed, and closed.

    <data>/.kafka_cleanshutdown                 exists after a clean shutdown; removed by the next start
    <data>/logs-checkpoint                      the tables of the following files, with a checksum
    <data>/recovery-point-offset-checkpoint     offset up to which each log is synced
    <data>/log-start-offset-checkpoint          start offset of each log, if it is not the start of its first segment
    <data>/empty-producer-state-checkpoint      offset up to which a log is known to have no producer state
    <data>/cleaner-offset-checkpoint            offset up to which a log is compacted
    <data>/closed-size-checkpoint               segment bytes of each log at a clean shutdown, see checkpoint_files.py
    <data>/<topic>-<partition>/                 files of a partition, and partition.metadata

A partition that cannot be opened does not affect the others. It is listed in `offline` with the reason.

Everything runs on the event loop, except `Checkpoint.run`, `Compaction.run`, `remove_paths` and the functions that
methods return for a worker thread.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial

from millstream.broker.event_loop.slices import Steps, finish
from millstream.broker.log.checkpoint.checkpoint_files import BOOT_ID, MAY_LACK_RECORDS, CheckpointFiles
from millstream.broker.log.checkpoint.checkpointing import Checkpoint, Checkpoints
from millstream.broker.log.files.disk import OPEN_FILES_DEFAULT, Disk
from millstream.broker.log.files.journal_entries import TRUNCATE, encode_owner, encode_truncate
from millstream.broker.log.files.leftovers import stray_topic_id, used_bytes
from millstream.broker.log.files.own_files import (
    METADATA_FILE,
    classify_names,
    name_unused,
    remove_partition,
)
from millstream.broker.log.files.partition_directory import (
    UNKNOWN_CREATION,
    LogIdentity,
    PartitionDirectories,
    directory_name,
    encode_metadata,
)
from millstream.broker.log.log_config import LogConfig
from millstream.broker.log.producers.idle_producers import PRODUCERS_MAX, ProducerLimit
from millstream.broker.log.recovery.opening import LogOpening
from millstream.broker.log.recovery.recovery import create_log, has_records
from millstream.broker.log.recovery.replay import LogReplay
from millstream.broker.log.recovery.replayed_truncations import TRUNCATING
from millstream.broker.log.recovery.unsynced_tail import LaterSegments
from millstream.broker.log.replica.partition_log import PartitionLog, RetentionWatch
from millstream.broker.log.segments.newest_writes import WriteMemory
from millstream.broker.log.segments.synced_entries import SyncedLogs
from millstream.broker.platform.free_space import FreeSpace
from millstream.broker.platform.volume import Volume
from millstream.protocol import TopicIdPartition, TopicPartition
from millstream.wal import Entry, Filesystem, Journal, StorageError, SyncFailed

logger = logging.getLogger(__name__)

CLEAN_SHUTDOWN_FILE = ".kafka_cleanshutdown"

_KAFKAS_DEFAULTS = LogConfig()


class LogManager:
    """All logs of a node. `logs` are by (topic id, partition).

    To start, call `load_all`, then `replay`, even if the journal is empty."""

    def __init__(
        self,
        filesystem: Filesystem,
        data_directory: str,
        *,
        config_of: Callable[[str], LogConfig] = lambda topic: _KAFKAS_DEFAULTS,
        open_files_max: int = OPEN_FILES_DEFAULT,
        opens_later: bool = True,
        new_creation_id: Callable[[], int] = lambda: UNKNOWN_CREATION,
        producers_max: int = PRODUCERS_MAX,
        volume: Volume | None = None,
        space: FreeSpace | None = None,
        on_failed: Callable[[PartitionLog, bool], None] | None = None,
    ) -> None:
        """`opens_later`: logs that could not be opened at the start may be opened while the node is running.

        `opens_later` must be False if appends are not written to the journal: a later replay would apply old entries
        over newer records. `new_creation_id` returns random numbers above 0, see partition_directory.py.
        `on_failed` is `PartitionLog.on_failed` of all logs."""
        self._on_failed = on_failed
        self._retention_watch: RetentionWatch | None = None
        self.new_creation_id = new_creation_id
        self.disk = Disk(filesystem, open_files_max)
        self.disk.volume = volume or Volume()
        self.space = self.disk.space = space or FreeSpace(filesystem, data_directory)
        self.data_directory = data_directory
        self.logs: dict[TopicIdPartition, PartitionLog] = {}
        self.files = CheckpointFiles(data_directory)
        self._config_of = config_of
        self._opening = LogOpening(
            self.disk,
            self.files,
            config_of=config_of,
            opens_later=opens_later,
            new_creation_id=new_creation_id,
        )
        self.offline: Mapping[TopicPartition, str] = self._opening.offline
        # Partitions that have records in the journal, but no log: it was deleted or lost.
        self.journalled_without_log = self._opening.journalled_without_log
        # Partitions whose directory was missing in an earlier run, and that an operator has put back since (see
        # replay.py). The high watermarks of the last run do not apply to them.
        self.put_back: Container[TopicIdPartition] = self._opening.put_back
        self.lost_starts = self._opening.lost_starts
        # For each partition in `put_back`: the log end offset of the directory that this node used while the original
        # one was missing, if known.
        self.replaced_ends: Mapping[TopicIdPartition, int] = self._opening.replaced_ends
        self._by_name: dict[TopicPartition, PartitionLog] = {}
        # Set by `load_all`: whether the last shutdown was clean, and whether the data directory had any partition.
        self.was_clean = self.has_partitions = False
        self._directories = PartitionDirectories(self.disk, data_directory)
        self.delete_former = self._directories.delete_former
        self._checkpoints = Checkpoints(self.disk, self.files, self._directories, self._is_current)
        self.producer_limit = ProducerLimit(producers_max)
        self._write_memory = WriteMemory()
        # Grows whenever segments or logs are removed. The journal may still have their records.
        self.removal_count = 0
        # Whether the cluster metadata may lack partitions, because it is outdated or from another cluster. Directories
        # that it does not assign to this node are then neither renamed nor replaced. `unassigned` has their names.
        self.keeps_unassigned = False
        self.unassigned: list[str] = []
        # The topics whose deletion the metadata records.
        self.deleted_topic_ids: Container[bytes] = ()
        # The offline partitions for which `get_or_create` was called.
        self._assigned_offline: set[TopicPartition] = set()
        # Partitions with records in the journal, whose directory was missing or offline at the start, and may return.
        self._missing: set[TopicIdPartition] = set()

    # --- start -----------------------------------------------------------------------------------------------------

    def find_synced(self, journal: Journal) -> None:
        """Find the journal's SYNCED entries, which say up to which offset a log's segments were synced.

        Call it before `load_all` if there is a journal: a log that ends before that offset is damaged, and opening it
        must not change its files (synced_entries.py). Raises StorageError."""
        if journal.has_references:
            self._opening.synced = SyncedLogs(journal.replay())

    def load_all(self, *, now_ms: int = 0) -> None:
        """Open all partitions in the data directory. Raises StorageError only if the data directory itself cannot be
        used."""
        disk = self.disk
        disk.make_directory_durably(self.data_directory)
        names = disk.list(self.data_directory)
        clean = self.was_clean = CLEAN_SHUTDOWN_FILE in names
        self.files.read(disk)
        if BOOT_ID in names:
            self._opening.later_segments = LaterSegments.REFUSE
        disk.remove(self._path(CLEAN_SHUTDOWN_FILE))
        # The checkpoint files decide which segments are removed below. They must not revert to older contents after a
        # crash, and a previous process may have stopped before it synced them.
        disk.sync_directory(self.data_directory)
        found = classify_names(disk.filesystem, self.data_directory, names)
        name_unused(self.data_directory, found)
        for name in found.strays:
            disk.leftovers.add(self._path(name))
        for name in found.deleted:
            self._directories.deletions.add(self._path(name), due_ms=now_ms)
        partitions = [*found.partitions.values(), *found.unreadable.values()]
        self.has_partitions = bool(partitions)
        for partition in self._opening.in_order(partitions):
            self._opening.load(*partition, clean)
        self._opening.loaded()
        # Make the removal of the clean shutdown marker and of the recorded log sizes durable before the first append.
        # Sync even if they were gone already: an earlier start may have crashed before this sync.
        disk.sync_directory(self.data_directory)

    def _adopt(self, log: PartitionLog) -> None:
        log.on_dirty, log.on_failed = self._mark_dirty, self._on_failed
        log.retention_watch = self._retention_watch
        log.segments.on_removed = self._note_removal
        log.store_offsets_in(self.files)
        log.segments.writes_summaries = True
        log.producer_snapshots.share(self.producer_limit)
        log.segments.newest_writes.share(self._write_memory)
        self.logs[(log.topic_id, log.partition)] = log
        self._by_name[(log.topic, log.partition)] = log
        self._missing.discard((log.topic_id, log.partition))
        if log.is_dirty:
            self._mark_dirty(log)

    def _mark_dirty(self, log: PartitionLog) -> None:
        self._checkpoints.dirty[log] = None

    def _note_removal(self) -> None:
        self.removal_count += 1

    def replay(self, entries: Iterable[Entry], *, now_ms: int = 0) -> int:
        """Apply all journal entries in order. Returns how many belonged to an existing log.

        A log goes offline if it cannot apply an entry, or if records are missing at the end. Entries of deleted logs
        are skipped."""
        self._decide_later_segments()
        applied = sum([self._opening.apply(entry) for entry in entries])
        self._missing = self.journalled_without_log - self._opening.removed
        self._finish_replay(now_ms)
        return applied

    def replay_journal(self, journal: Journal, *, now_ms: int = 0) -> int:
        """Read the journal and `replay` it. Returns how many entries belonged to a log. Raises StorageError."""
        if self._opening.lacks_records:
            self._opening.load_begun_again(journal.replay())
        self._decide_later_segments()
        if self._opening.has_returned:
            self._opening.find_entries_of_returned(journal.replay())
        applied = self.replay(self._entries_to_apply(journal), now_ms=now_ms)
        self._replay_with_reserve(journal, now_ms)
        return applied

    def _replay_with_reserve(self, journal: Journal, now_ms: int) -> None:
        """Open the logs that a power failure on a full disk has left offline.

        Otherwise the disk could stay full for ever, because an offline log is neither read nor shortened."""
        with self._opening.using_reserve(self.space) as keys:
            for topic, partition in keys:
                logger.warning("%s-%d is opened with space from the disk's reserve", topic, partition)
                self.reopen(topic, partition)
            if self.is_replaying:
                for entry in journal.replay():
                    self.replay_entry(entry)
                self.finish_reopening(now_ms)

    def _entries_to_apply(self, journal: Journal) -> Iterator[Entry]:
        """Yield the journal's entries. It is read a second time only if it has a truncation."""
        entries = journal.replay()
        for entry in entries:
            if entry.kind in TRUNCATING:
                self._opening.prepare_truncations(journal.replay())
                yield entry
                break
            yield entry
        yield from entries

    @property
    def has_cut_unjournalled(self) -> bool:
        """Whether the replay repeated a truncation, and so removed later records that the journal does not have.

        These records may have been acknowledged."""
        return self._opening.has_cut_unjournalled

    def _decide_later_segments(self) -> None:
        self._opening.decide_later_segments(has_lost_power=self.disk.exists(self._path(MAY_LACK_RECORDS)))

    def journal_returned(self, journal: Journal) -> list[TopicIdPartition]:
        """Append a journal entry for each partition directory that an operator has put back.

        Later entries then apply to that directory, and not to the one that had replaced it. Returns the partitions of
        these directories. Call it after each replay, before anything is appended."""
        returned = [log for log in self._opening.take_returned() if not log.is_closed]
        for log in returned:
            payload = encode_truncate(log.topic_id, log.partition, log.log_end_offset, log.creation_id)
            journal.enqueue(TRUNCATE, [payload])
        return [(log.topic_id, log.partition) for log in returned]

    def name_returned(self, journal: Journal) -> None:
        """Durably record the directories that an operator has put back, in the journal and in the checkpoint files.

        Call it at the start, while no other thread commits the journal. If only the journal recorded them, the next
        start would treat the directories as newly put back. It would then refuse them if a power failure had cut off
        unsynced records.

        Raises StorageError."""
        if keys := self.journal_returned(journal):
            while journal.commit() < journal.next_sequence - 1:
                continue
            self.name_directories(keys)

    def _finish_replay(self, now_ms: int) -> None:
        opened: list[LogReplay] = []
        for replay in self._opening.finish():
            try:
                if replay.is_removed:
                    self.delete(replay.log, now_ms)
                else:
                    self._adopt(replay.log)
                opened.append(replay)
            except StorageError as error:
                self._opening.refuse_log(replay.log, error)
        # Some records may be in a segment but not in the journal. They must be durable before the journal refers to
        # offsets after them. Otherwise a second crash could remove them and leave a gap.
        unjournalled = [
            replay.log
            for replay in opened
            if not replay.is_removed and (replay.has_unjournalled or not replay.is_described)
        ]
        failure = self._make_durable(unjournalled) if unjournalled else None
        for replay in opened:
            if failure is None or replay.log not in unjournalled:
                self._opening.opened((replay.log.topic, replay.log.partition))
        if isinstance(failure, SyncFailed):
            raise failure

    def _make_durable(self, logs: list[PartitionLog]) -> StorageError | None:
        """Sync these logs. If that fails, take them offline and return the error."""
        try:
            finish(self._checkpoints.begin_some(logs)).run()
        except StorageError as error:
            for log in logs:
                self._drop(log, str(error))
                self._opening.refuse_log(log, error)
            return error
        return None

    # --- opening logs that were offline at the start ---------------------------------------------------------------

    def will_reopen(self, topic: str, partition: int) -> bool:
        """Returns whether this offline partition will be opened without a restart."""
        return (topic, partition) in self._opening.reopenable

    def reopenable_partitions(self) -> list[TopicPartition]:
        """Returns the offline partitions to try again: their error may be temporary, and they fit on the disk.

        Call `reopen` for each. If `is_replaying` is then true, call `replay_entry` for every journal entry, and
        `finish_reopening`. No checkpoint may run at the same time. The partitions are offline until the end."""
        return self._opening.partitions_that_fit()

    def reopen(self, topic: str, partition: int) -> None:
        # Errors of the last attempt do not count, because recovery writes all unsynced data again.
        self.disk.forget_directory(self._directories.path(topic, partition))
        self._opening.load(topic, partition, False)
        self._decide_later_segments()

    @property
    def is_replaying(self) -> bool:
        return self._opening.is_under_way

    def replay_entry(self, entry: Entry) -> None:
        self._opening.apply(entry)

    def finish_reopening(self, now_ms: int, failure: StorageError | None = None) -> None:
        """End the replay, and serve the reopened logs that are complete.

        `failure` is the error if the journal could not be read to its end."""
        if failure is not None:
            self._opening.journal_failed(failure)
        self._finish_replay(now_ms)

    def _drop(self, log: PartitionLog, reason: str) -> None:
        self.logs.pop((log.topic_id, log.partition), None)
        self._by_name.pop((log.topic, log.partition), None)
        self._checkpoints.dirty.pop(log, None)
        log.close(reason)

    # --- creating and deleting logs --------------------------------------------------------------------------------

    def find(self, topic_id: bytes, partition: int) -> PartitionLog | None:
        return self.logs.get((topic_id, partition))

    def had_directory(self, key: TopicIdPartition) -> bool:
        """Whether the journal or the checkpoint files show that this node once had a directory for the partition.

        Call it for a replica that has no log now."""
        in_journal = key in self.journalled_without_log or key in self._opening.mentioned_without_log
        return in_journal or key in self.files.creation_ids

    def get_or_create(
        self,
        topic: str,
        topic_id: bytes,
        partition: int,
        *,
        config: LogConfig | None = None,
        creation_id: int | None = None,
    ) -> PartitionLog:
        """Returns the log of a partition and creates it if necessary. Raises StorageError if it is offline or cannot be
        created.

        The names of a new log's files become durable with its first write, before anything is acknowledged."""
        log = self.logs.get((topic_id, partition))
        if log is not None:
            if config is not None:
                log.update_config(config)
            return log
        reason = self.offline.get((topic, partition))
        if reason is not None:
            former_id = self._opening.topic_id_of_offline(topic, partition)
            if self.keeps_unassigned or former_id in (None, topic_id):
                self._assigned_offline.add((topic, partition))
                raise StorageError(reason)
            self._set_aside_offline(topic, partition, former_id)
        return self._create(topic, topic_id, partition, config or self._config_of(topic), creation_id)

    def set_aside_former(self, topic: str, topic_id: bytes, partition: int) -> bool:
        """Do the first step of `get_or_create`: set aside the log of an earlier topic with this name, if there is one.

        Call it for all new replicas before any is created. The checkpoint files are then rewritten only once."""
        former = self._by_name.get((topic, partition))
        if former is None or former.topic_id == topic_id or self.keeps_unassigned:
            return False
        try:
            self._set_aside(former)
        except StorageError as error:
            logger.warning("%s; the creation of the new partition tries again", error)
        return True

    def _create(
        self, topic: str, topic_id: bytes, partition: int, config: LogConfig, creation_id: int | None
    ) -> PartitionLog:
        directory = self._directories.path(topic, partition)
        former = self._by_name.get((topic, partition))
        if former is None:
            self._directories.refuse_other_case(topic, partition)
        is_taken = self.disk.exists(directory)
        if former is None and is_taken and not has_records(self.disk, directory):
            remove_partition(self.disk, directory)  # left by a creation that failed
            is_taken = False
        if self.keeps_unassigned and is_taken:
            raise StorageError(
                f"{directory} has records of another topic with this name, which the metadata does not have: move the "
                "directory to another place, and restart this node"
            )
        if former is not None:
            # The former log belongs to a topic of the same name that was deleted while this node was down.
            self._set_aside(former)
        elif is_taken:
            # The directory was put there while this node runs, or left by a deletion that failed.
            self._directories.set_aside(topic, partition, topic_id)
        identity = LogIdentity(directory, topic, topic_id, partition, creation_id or self.new_creation_id())
        self.files.begin_log(self.disk, identity)
        self.disk.make_directory(directory)
        self.disk.write_new(f"{directory}/{METADATA_FILE}", [encode_metadata(topic_id, identity.creation_id)])
        log = create_log(self.disk, identity, config)
        log.mark_dirty()
        self._adopt(log)
        return log

    def name_directories(self, keys: Iterable[TopicIdPartition]) -> None:
        """Durably record the creation ids of partitions that got a new directory, because theirs was missing.

        If an operator restores the missing directory, its creation id differs from the recorded one. The next start
        then knows that another directory was used in between."""
        self._name_directories(self.disk, keys)

    def prepare_naming(self, keys: Iterable[TopicIdPartition]) -> Callable[[], None]:
        """Returns a function for a worker thread, which does `name_directories` for the logs that are still open."""
        logs = {key: log for key in keys if (log := self.logs.get(key)) is not None}
        # This generator runs under the lock of the files. The journal may lack the id that follows a closed log.
        still_open = (key for key, log in logs.items() if not log.is_closed)
        return partial(self._name_directories, Disk(self.disk.filesystem, 1), still_open)

    def _name_directories(self, disk: Disk, keys: Iterable[TopicIdPartition]) -> None:
        try:
            self.files.name_directories(disk, keys)
        except StorageError as error:
            logger.warning("%s; the next checkpoint tries again", error)

    def blocking_part(self, topic: str, partition: int) -> Callable[[], None] | None:
        """Returns a function for a worker thread, if the creation or deletion of this log would wait for the disk."""
        if not self.files.would_block((topic, partition)):
            return None
        return partial(self.files.prepare_for, Disk(self.disk.filesystem, 1), (topic, partition))

    def delete(self, log: PartitionLog, now_ms: int = 0) -> None:
        """Delete the log. Its directory is renamed now, and removed `file.delete.delay.ms` after `now_ms`."""
        log.segments.release_files(log.segments)
        self._forget(log)
        due_ms = now_ms + log.config.file_delete_delay_ms if now_ms else 0
        self._directories.delete(log.topic, log.partition, log.topic_id, due_ms)

    def forget_topics(self, topic_ids: Container[bytes]) -> None:
        """Remove deleted topics from `journalled_without_log`."""
        self._missing = {key for key in self._missing if key[0] not in topic_ids}
        self.journalled_without_log -= {key for key in self.journalled_without_log if key[0] in topic_ids}

    def set_aside_strays(self, assigned: Container[TopicIdPartition]) -> None:
        """Close the logs of replicas that are not `assigned` to this node, and rename their directories.

        Their topic was deleted, or the replica was moved, while this node was down. Unless the metadata records the
        deletion, the files are kept, because they may be the only copy. An operator can rename them back.

        Call `get_or_create` for all assigned replicas first."""
        strays = [log for key, log in self.logs.items() if key not in assigned]
        if self.keeps_unassigned:
            offline = [key for key in self.offline if (self._opening.topic_id_of_offline(*key), key[1]) not in assigned]
            self._keep([*map(str, strays), *(directory_name(*key) for key in offline)])
            return
        for log in strays:
            self._set_aside(log)
        self.journalled_without_log.update((log.topic_id, log.partition) for log in strays)
        self.files.forget_creations_but(assigned)
        self._missing = {key for key in self._missing if key in assigned}
        for topic, partition in tuple(self.offline):
            topic_id = self._opening.topic_id_of_offline(topic, partition)
            if topic_id is not None and (topic_id, partition) not in assigned:
                self.set_aside_offline(topic, topic_id, partition)
            elif topic_id is None and (topic, partition) not in self._assigned_offline:
                self._opening.ignore((topic, partition))

    def set_aside_offline(self, topic: str, topic_id: bytes, partition: int) -> None:
        """Rename the directory of a deleted or moved replica if it is offline, so that the journal can be trimmed.

        Its files are kept or deleted as by `set_aside_strays`. Raises StorageError."""
        if (topic, partition) in self.offline and self._opening.topic_id_of_offline(topic, partition) == topic_id:
            self._set_aside_offline(topic, partition, topic_id)
            self.journalled_without_log.add((topic_id, partition))

    def set_aside_failed(self, topic: str, topic_id: bytes, partition: int) -> None:
        """Rename the directory of a failed or offline replica, so that it can be created again. Raises StorageError."""
        log, name = self.find(topic_id, partition), (topic, partition)
        self.journalled_without_log.add((topic_id, partition))
        if log is not None:
            log.segments.release_files(log.segments)
            self._forget(log)
        creation_id = self.files.creation_ids.get((topic_id, partition)) if log is None else log.creation_id
        self._directories.set_aside_failed(topic, partition, topic_id, creation_id)
        if name in self.offline:
            self.files.forget(name)
            self.files.forget_creation((topic_id, partition))
            self._opening.opened(name)
            self.files.keep_closed_sizes(self.disk, self.offline)

    def prepare_measuring(self, topic: str, key: TopicIdPartition) -> Callable[[], int]:
        """Returns a function for a worker thread, which estimates the size of a new copy of a failed replica."""
        paths, known_bytes = [self._directories.path(topic, key[1]), *self.disk.leftovers.former.get(key, ())], 0
        with suppress(KeyError, StorageError):
            known_bytes = self.logs[key].size_bytes  # its files may have been removed
        return lambda: max(known_bytes, *(used_bytes(self.disk.filesystem, path) for path in paths))

    def _keep(self, unassigned: list[str]) -> None:
        self.unassigned = unassigned
        if unassigned:
            logger.warning(
                "%d partitions in %s are unknown to this cluster, for example %s. Its metadata may be too old, or of "
                "another cluster, so they stay as they are. They may be the only copy: see `millstream cluster health`",
                len(unassigned),
                self.data_directory,
                unassigned[0],
            )

    def _set_aside_offline(self, topic: str, partition: int, topic_id: bytes) -> None:
        """Rename the directory of a replica that could not be opened."""
        key = (topic, partition)
        self.files.forget(key)
        self._give_up_directory(topic, partition, topic_id)
        self._missing.discard((topic_id, partition))
        self._opening.opened(key)
        self.files.keep_closed_sizes(self.disk, self.offline)

    def _set_aside(self, log: PartitionLog) -> None:
        self._forget(log)
        self._give_up_directory(log.topic, log.partition, log.topic_id)

    def _give_up_directory(self, topic: str, partition: int, topic_id: bytes) -> None:
        if self.is_topic_deleted(topic_id):
            self._directories.delete(topic, partition, topic_id, due_ms=0)
            logger.info("%s is deleted, because its topic was", directory_name(topic, partition))
        else:
            self._directories.set_aside(topic, partition, topic_id)

    def is_topic_deleted(self, topic_id: bytes) -> bool:
        """Whether the metadata proves it. A mirror can bring an id back, which outdated metadata would not show."""
        return topic_id in self.deleted_topic_ids and not self.keeps_unassigned

    def leftovers_of_deleted_topics(self) -> list[str]:
        """Returns the replicas that were set aside before their topic was deleted. Pass them to `delete_former`."""
        leftovers = self.disk.leftovers
        former = [path for key, paths in leftovers.former.items() if self.is_topic_deleted(key[0]) for path in paths]
        strays = [
            path
            for path in leftovers.paths
            if (topic_id := stray_topic_id(path)) and self.is_topic_deleted(topic_id)
            if self._directories.has_topic_id(path, topic_id)
        ]
        return sorted(former + strays)

    def _forget(self, log: PartitionLog) -> None:
        # Close the log first, so that no worker thread can write to its directory or bring back its entries in the
        # checkpoint files.
        self._drop(log, f"{log} was deleted")
        self._note_removal()
        self.files.forget((log.topic, log.partition))
        self.files.forget_creation((log.topic_id, log.partition))

    @property
    def deleted_bytes(self) -> int:
        """The size of the deleted segments that wait for their removal."""
        return self._directories.deletions.waiting_bytes

    def take_deleted(self, now_ms: int, *, at_once: bool = False) -> list[str]:
        """Returns the paths of deleted files and directories that are due for removal, or all of them with `at_once`.

        Pass them to `remove_paths` on a worker thread."""
        return self._directories.deletions.take(now_ms, at_once=at_once)

    # --- housekeeping ----------------------------------------------------------------------------------------------

    def watch_retention(self, watch: RetentionWatch) -> None:
        self._retention_watch = watch
        for log in self.logs.values():
            log.retention_watch = watch

    def expire_producers(self, now_ms: int, expiration_ms: int, uptime_ms: int) -> Steps[None]:
        self.producer_limit.report()
        for log in list(self.logs.values()):
            yield from log.load_producers()
            if not log.is_closed:
                yield from log.expire_producers(now_ms, expiration_ms, uptime_ms)
            yield

    def begin_checkpoint(self, sequence: int) -> Checkpoint:
        """Run all steps of `begin_checkpoint_steps` at once."""
        return finish(self.begin_checkpoint_steps(sequence))

    def begin_checkpoint_steps(self, sequence: int, logs: Sequence[PartitionLog] | None = None) -> Steps[Checkpoint]:
        """Collect what must be synced before journal entries below `sequence` can be removed, one log in each step.

        If `logs` are given, only these are synced, and `sequence` must be 0.

        Call `run` on the result only once the journal is durable up to its current end. Otherwise a recovery point
        could be ahead of the journal, and a replay could mix the log's records with those that they have replaced."""
        checkpoint = yield from self._checkpoints.begin(logs)
        self.files.checkpoint_began()
        checkpoint.kept_owners = frozenset(encode_owner(*key) for key in self._unsynced_keys())
        checkpoint.sequence = sequence
        return checkpoint

    def needs_checkpoint(self, log: PartitionLog) -> bool:
        """Whether `log` has changes that no checkpoint has synced. No checkpoint may be running."""
        self._checkpoints.take_back_work()
        return log.is_dirty

    def _unsynced_keys(self) -> set[TopicIdPartition]:
        """The partitions that need their entries: an offline or missing log has not applied them, and a failed one is
        not synced.

        The topic id of an offline log may be unreadable, so all entries without a log count as its own, unless they end
        with a deletion."""
        failed = {(log.topic_id, log.partition) for log in self._checkpoints.dirty if not log.is_open}
        unknown = self._opening.mentioned_without_log - self._opening.removed if self.offline else self._missing
        return failed | (unknown - self.logs.keys())

    def checkpoint(self, sequence: int) -> int:
        """Begin and run a checkpoint, blocking. Returns the sequence below which the journal may be trimmed."""
        (checkpoint := self.begin_checkpoint(sequence)).run()
        return 0 if checkpoint.kept_owners else checkpoint.sequence

    def _is_current(self, log: PartitionLog) -> bool:
        return self.logs.get((log.topic_id, log.partition)) is log

    def _path(self, name: str) -> str:
        return f"{self.data_directory}/{name}"

    # --- stop ------------------------------------------------------------------------------------------------------

    def close(self) -> None:
        """Sync all logs and write the clean shutdown marker.

        Raises StorageError if the disk fails. The next start then recovers as after a crash."""
        try:
            self._checkpoints.take_back_work()
            for log in self.logs.values():
                if log.is_open:
                    log.prepare_close()
            self.checkpoint(0)
        except StorageError as error:
            raise StorageError(
                f"the shutdown was not clean, so the next start recovers as after a crash: {error}"
            ) from error
        # After a clean shutdown, the next start assumes that each log ends at its recovery point. So there is no marker
        # if a log is offline, has failed, has an unfinished swap, or has unsynced records.
        unsynced = any(
            not log.is_open or log.segments.is_swapping or log.recovery_point < log.log_end_offset
            for log in self.logs.values()
        )
        if not self.offline and not unsynced:
            self.files.set_closed_sizes(
                self.disk, {key: log.segments.size_from(log.log_start_offset) for key, log in self._by_name.items()}
            )
            self.disk.write_atomically(self._path(CLEAN_SHUTDOWN_FILE), b"version: 0\n")
        self.disk.close()
