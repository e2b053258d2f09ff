"""Applies the journal to a log after a crash, so that it has all acknowledged records again.

The segments may already have newer records than the first journal entries. Before a later truncation, they may also
have had different records. So each batch of an APPEND entry is compared with the log:

| the log | action |
|---|---|
| has this batch (same checksum and epoch), or deleted it later | none |
| ends at the batch's offset | append it |
| has another batch at this offset | truncate there, then append it: the journal is right |
| ends before this offset | a gap: append nothing until a TRUNCATE, RESTARTED or CONTINUED entry drops this part |

If a gap remains at the end, acknowledged records are lost. The partition then goes offline with an error in the log.

A log with large appends has them only in its segments. Its last SYNCED entry says so, and replaces the entries before
it, see synced_entries.py.

**Directories that were put back.** A directory may be missing at a start and come back at a later one. Meanwhile the
partition had another directory, and the journal has entries of both. Each RESTARTED entry names the directory that it
empties. It does not apply to another one, and neither do the entries after it.

Replay relies on two rules. A truncation is durable in the journal before it is made (TRUNCATE, RESTARTED). A recovery
point is never ahead of the journal (`LogManager.begin_checkpoint`).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from millstream.broker.log.files.journal_entries import (
    APPEND,
    CONTINUED,
    LOG_START,
    REMOVED,
    RESTARTED,
    SYNCED,
    TRUNCATE,
    LogEntry,
)
from millstream.broker.log.files.partition_directory import UNKNOWN_CREATION
from millstream.broker.log.files.recovery_point import record_starts
from millstream.broker.log.recovery.unsynced_tail import VerifiedBatches
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.replica.truncation import EarlierRecords
from millstream.protocol.records import BatchHeader, iterate_batches
from millstream.wal import StorageError

# Disk space that stays free for the rest of the start, even when a replay only rewrites records that it has removed.
REWRITE_FREE_BYTES_MIN = 256 * 1024


@dataclass(slots=True)
class LogReplay:
    """Replay of the journal onto one log.

    `hole` describes missing records, if any. Records below `journalled_end` are synced or in the journal. A crash may
    have left records after it that are neither."""

    log: PartitionLog
    verified: VerifiedBatches
    reserve_space: Callable[
        [int], None
    ]  # called before an append with its size; raises StorageError if the disk is full
    journalled_end: int
    start_offset: int  # final log start offset; the log may end before it until the replay is complete
    found_end: int  # log end offset before the replay
    hole: str = ""
    # The first disk error of this replay, and the size of the records that were not applied because of it.
    refused: StorageError | None = None
    unapplied_bytes: int = 0
    # End offset of the records that the journal has, but that lie before the log's first segment. If the final log
    # start offset is lower, records are missing.
    deleted_end: int = 0
    # Whether the replica was removed and not created again later.
    is_removed: bool = False
    # Creation id of the directory to which the journal entries now being replayed belong. UNKNOWN_CREATION stands for
    # the directory of `log`.
    described: int = UNKNOWN_CREATION
    # Whether a later journal entry (RESTARTED) is the first one of this log's directory.
    begins_later: bool = False
    # Entries with a lower sequence do not apply: a later one replaces them, see `SyncedLogs`.
    first_sequence: int = 0
    # Bytes that this replay has removed from the segments. It may use that space again, also on a full disk.
    freed_bytes: int = 0

    @property
    def has_unjournalled(self) -> bool:
        return self.log.log_end_offset > self.journalled_end

    @property
    def is_described(self) -> bool:
        """Whether the journal entries now being replayed belong to the directory of this log."""
        return self.described in (UNKNOWN_CREATION, self.log.creation_id)

    def note_directory(self, entry: LogEntry) -> None:
        """If the entry has a directory's creation id, remember that it and later entries belong to that directory."""
        if entry.creation_id or entry.kind == RESTARTED:  # RESTARTED may have no creation id
            self.described = entry.creation_id

    def apply(self, entry: LogEntry) -> bool:
        """Apply one journal entry to the log.

        Returns False if the entry belongs to another directory of this replica."""
        self.note_directory(entry)
        if not self.is_described:
            return False
        if self.refused is None:
            try:
                self._apply(entry)
                if entry.kind in (RESTARTED, CONTINUED):
                    record_starts(self.log.disk, [self.log.recovery])
                return True
            except StorageError as error:
                self.refused = error
        self.unapplied_bytes += len(entry.records)
        return True

    def skip_to(self, restart: LogEntry, sequence: int) -> bool:
        """Apply an entry that drops all records, ahead of its turn. The entries up to its `sequence` are then skipped.

        Returns whether that succeeded. If so, `record_starts` must follow."""
        self.first_sequence = sequence + 1
        try:
            self._apply(restart)
        except StorageError as error:
            self.refused = error
        return self.refused is None

    def _apply(self, entry: LogEntry) -> None:
        self.is_removed = entry.kind == REMOVED
        if entry.kind == APPEND:
            self._append(entry)
        elif entry.kind == TRUNCATE:
            self._truncate(entry.offset)
        elif entry.kind == SYNCED:
            self._synced(entry)
        elif entry.kind == LOG_START:
            # Only note the new log start offset. `finish` applies it, because the log may not reach it yet.
            self.start_offset = max(self.start_offset, entry.offset)
        elif entry.kind == RESTARTED:
            self._restart(entry.offset)
        elif entry.kind == CONTINUED:
            self._restart(entry.offset)
            earlier = EarlierRecords.decode(entry.offset, bytes(entry.earlier))
            self.log.continue_after(earlier.leader_epochs, earlier.producers)
        elif entry.kind == REMOVED:
            # Empty the log instead of deleting it: the replica may have been moved back to this node later. The
            # following journal entries then have all its records.
            self._restart(0)

    def _synced(self, entry: LogEntry) -> None:
        """Apply a SYNCED entry: check that the segments still have the records that were synced."""
        first, end_offset = self.log.segments[0].base_offset, self.log.log_end_offset
        self.start_offset = max(self.start_offset, entry.log_start_offset)
        if entry.log_start_offset < first:
            self.deleted_end = max(self.deleted_end, min(entry.offset, first))
        if end_offset < entry.offset:
            self.hole = f"offsets {end_offset} to {entry.offset} are missing"
        self.journalled_end = max(self.journalled_end, min(entry.offset, end_offset))

    def _restart(self, offset: int) -> None:
        self.freed_bytes += self.log.size_bytes
        self.log.restart_unrecorded(offset)
        self.verified = VerifiedBatches(offset)
        self.journalled_end = self.start_offset = offset
        self.deleted_end = 0
        self.hole = ""

    def finish(self) -> None:
        """Apply the log start offset after the last journal entry."""
        if self.hole or self.is_removed or self.refused is not None:
            return
        end_offset = self.log.log_end_offset
        if self.start_offset > end_offset:
            self.hole = f"the log should start at {self.start_offset}, but it ends at {end_offset}"
            return
        if self.start_offset < self.deleted_end:
            # The first segments are lost. Retention cannot have removed them, because it keeps their files until a
            # checkpoint has recorded the new log start offset.
            first = self.log.segments[0].base_offset
            self.hole = f"the log should start at {self.start_offset}, but its first segment begins at {first}"
            return
        try:
            self.log.advance_log_start(self.start_offset)
        except StorageError as error:
            self.refused = error

    def _append(self, entry: LogEntry) -> None:
        if self.hole:
            return
        log, records = self.log, entry.records
        expected = entry.offset
        for position, header in iterate_batches(records):
            if expected < 0:
                expected = header.base_offset
            if not self._has(header):
                if log.log_end_offset > header.base_offset:
                    self._cut(header.base_offset)
                if log.log_end_offset != expected:
                    self.hole = f"offsets {log.log_end_offset} to {expected} are missing"
                    break
                self._take_space(header.size_bytes)
                # Copied, because the journal reuses its buffer.
                log.appender.append_stored(memoryview(bytes(records[position : position + header.size_bytes])), header)
                self.verified.add(header)
            expected = header.next_offset
            self.journalled_end = max(self.journalled_end, expected)
        log.write_out()

    def _take_space(self, size_bytes: int) -> None:
        """Reserve disk space for a batch, from what this replay has freed if possible.

        Raises StorageError if the disk is full. Removed files free nothing while a file system snapshot has them."""
        log = self.log
        if size_bytes <= self.freed_bytes and log.disk.free_bytes(log.directory) - size_bytes >= REWRITE_FREE_BYTES_MIN:
            self.freed_bytes -= size_bytes
        else:
            self.reserve_space(size_bytes)

    def _has(self, header: BatchHeader) -> bool:
        first = self.log.segments[0].base_offset
        if header.base_offset < first:
            self.deleted_end = max(self.deleted_end, min(header.next_offset, first))
            return True
        if header.base_offset < self.verified.start_offset:
            # The batch starts in the synced part of the log, so it is not appended again. If it ends above that part, a
            # later journal entry truncates it.
            return True
        return header.next_offset <= self.log.log_end_offset and self.verified.holds(header)

    def _cut(self, offset: int) -> None:
        self.log.write_out()
        size_bytes = self.log.segments.size_from(offset)
        first = self.log.segments.index_of(offset)
        self.log.truncate_to(offset)
        self.freed_bytes += size_bytes - sum(segment.size_bytes for segment in self.log.segments[first:])
        self.verified.truncate_to(offset)
        self.journalled_end = min(self.journalled_end, self.log.log_end_offset)
        self.verified.start_offset = min(self.verified.start_offset, self.log.log_end_offset)

    def _truncate(self, offset: int) -> None:
        first = self.log.segments[0].base_offset
        if offset < first:
            # This truncation happened before the first segment was created: a later one to so low an offset would be
            # journalled as RESTARTED. So keep the synced records, which are newer than the truncation, and drop only
            # what follows them.
            offset = max(first, self.verified.start_offset)
        if offset <= self.log.log_end_offset:
            # If the replay has found a gap (`hole`), it no longer matters: this truncation drops those records.
            self.hole = ""
            self._cut(offset)
        # The log start offset is never above the log end offset.
        self.start_offset = min(self.start_offset, offset)
