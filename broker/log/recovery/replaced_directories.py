"""Saves the records that a partition received while its original directory was missing.

While the original is missing, the node writes to a substitute directory. When an operator puts the original back, it
replaces the substitute and is served again. The substitute's records cannot be appended to it, because both use the
same offsets. The operator may have deleted the substitute, but the journal still has its latest records. They are saved
in a separate directory before the journal drops them. Large appends bypass the journal, so they cannot be saved.

    <data>/<topic>-<partition>.<topic id>-<creation id>-stray
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from millstream.broker.log.files.disk import Disk
from millstream.broker.log.files.journal_entries import APPEND, REMOVED, SYNCED, LogEntry
from millstream.broker.log.files.own_files import METADATA_FILE, remove_partition
from millstream.broker.log.files.partition_directory import (
    STRAY_SUFFIX,
    UNKNOWN_CREATION,
    LogIdentity,
    encode_metadata,
    renamed,
)
from millstream.broker.log.recovery.recovery import create_log
from millstream.broker.log.recovery.replay import LogReplay
from millstream.broker.log.recovery.unsynced_tail import VerifiedBatches
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.protocol import TopicIdPartition
from millstream.protocol.records import iterate_batches, read_batch_header
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

UNFINISHED_SUFFIX = ".new"


class ReplacedDirectories:
    def __init__(self, disk: Disk, data_directory: str, reserve_space: Callable[[int], None]) -> None:
        self._disk = disk
        self._data_directory = data_directory
        self._reserve_space = reserve_space
        self._replays: dict[PartitionLog, LogReplay] = {}
        # Logs whose saved records have gaps, because large appends are not in the journal.
        self._incomplete: set[PartitionLog] = set()
        # The log end offset that each substitute directory had reached, according to the journal.
        self.ends: dict[TopicIdPartition, int] = {}

    def apply(self, returned: LogReplay, entry: LogEntry) -> None:
        """Apply a journal entry of a substitute directory to the separate log in which its records are saved.

        `returned` is the replay of the directory that was put back."""
        key = (entry.topic_id, entry.partition)
        if entry.kind == REMOVED:
            # The replica was moved off this node, so the end offset found so far no longer applies.
            self.ends.pop(key, None)
        if entry.kind == APPEND:
            for _, header in iterate_batches(entry.records):
                self.ends[key] = max(self.ends.get(key, 0), header.next_offset)
        replay = self._replays.get(returned.log)
        if entry.kind == SYNCED:
            self.ends[key] = max(self.ends.get(key, 0), entry.offset)
            if replay is not None and replay.log.log_end_offset < entry.offset:
                replay.log.appender.continue_at(entry.offset)  # leaves a gap, as in a compacted log
                self._incomplete.add(returned.log)
            return
        if replay is None:
            directory = self._directory(returned)
            if entry.kind != APPEND or self._disk.exists(directory):
                return  # there are no records to save, or an earlier start has saved them
            replay = self._replays[returned.log] = self._create(returned, f"{directory}{UNFINISHED_SUFFIX}")
            # Start the log at this batch, because the journal may have been trimmed before it.
            start_offset = read_batch_header(entry.records).base_offset
            replay.log.truncate_fully_and_start_at(start_offset)
            replay.verified = VerifiedBatches(start_offset)
        replay.apply(entry._replace(creation_id=UNKNOWN_CREATION))

    def _directory(self, returned: LogReplay) -> str:
        log = returned.log
        name = renamed(log.topic, log.partition, log.topic_id, f"-{returned.described}{STRAY_SUFFIX}")
        return f"{self._data_directory}/{name}"

    def _create(self, returned: LogReplay, directory: str) -> LogReplay:
        log, creation_id = returned.log, returned.described
        remove_partition(self._disk, directory)  # left over if an earlier start was interrupted
        self._disk.make_directory(directory)
        self._disk.write_new(f"{directory}/{METADATA_FILE}", [encode_metadata(log.topic_id, creation_id)])
        identity = LogIdentity(directory, log.topic, log.topic_id, log.partition, creation_id)
        return LogReplay(create_log(self._disk, identity, log.config), VerifiedBatches(0), self._reserve_space, 0, 0, 0)

    def finish(self) -> dict[PartitionLog, StorageError]:
        """Sync the directories in which the records of replaced directories were saved.

        Returns the error for each partition where this failed. The key is the log that was put back."""
        failed = {}
        for returned, replay in self._replays.items():
            if replay.is_removed:
                replay.log.close("it was removed")
                remove_partition(self._disk, replay.log.directory)
                continue
            try:
                self._keep(replay)
            except StorageError as error:
                failed[returned] = error
                continue
            logger.warning(
                "%s has its former directory again, with records up to offset %d. The directory that it replaced "
                "had records, which may differ. %s kept in %s. To print them, run "
                "`millstream log dump --records` on each .log file there",
                returned,
                returned.log_end_offset - 1,
                "Those of small requests are" if returned in self._incomplete else "They are",
                replay.log.directory.removesuffix(UNFINISHED_SUFFIX),
            )
        self._replays = {}
        return failed

    def _keep(self, replay: LogReplay) -> None:
        log = replay.log
        if replay.refused is not None:
            raise replay.refused
        log.write_out()
        for segment in log.segments:
            self._disk.sync(segment.log_path)
        log.new_files.make_durable()
        log.close("its records were set aside")
        self._disk.rename(log.directory, log.directory.removesuffix(UNFINISHED_SUFFIX))
        self._disk.leftovers.add(log.directory.removesuffix(UNFINISHED_SUFFIX))
        self._disk.sync_directory(self._data_directory)
