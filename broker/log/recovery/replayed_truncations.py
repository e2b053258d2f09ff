"""Prepares the replay of the journal's truncations for all logs together.

A truncation below the recovery point rewrites the checkpoint files, which have lines for all logs. After a failover or
with a new disk, the journal has such entries for nearly every log. So the files are written once for all of them.

That only saves work. The replay itself deals with a log that is left out here, and with every error.

The same pass finds the entry that an earlier start wrote for a directory that an operator had put back. That start
synced the log, so the truncations before the entry must not be repeated: they may be those of another directory.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from millstream.broker.log.files.disk import Disk
from millstream.broker.log.files.journal_entries import (
    CONTINUED,
    REMOVED,
    RESTARTED,
    SYNCED,
    TRUNCATE,
    LogEntry,
    decode,
)
from millstream.broker.log.files.partition_directory import UNKNOWN_CREATION
from millstream.broker.log.files.recovery_point import Lowering, lower_together, record_starts
from millstream.broker.log.recovery.replay import LogReplay
from millstream.protocol import TopicIdPartition
from millstream.wal import Entry, StorageError

# The kinds of entries that remove records from the end of a log.
TRUNCATING = frozenset({TRUNCATE, RESTARTED, CONTINUED, REMOVED})


@dataclass(slots=True)
class _Truncations:
    """What the journal does to one log."""

    replay: LogReplay
    # The last entry that drops all records. It makes the entries before it obsolete.
    restart: LogEntry | None = None
    restart_sequence: int = 0
    lowest_offset: int | None = None  # of the TRUNCATE entries

    def add(self, entry: LogEntry, sequence: int) -> None:
        if entry.kind != TRUNCATE:
            # Copied, so that the entry does not keep the journal's buffer in memory.
            self.restart = entry._replace(earlier=memoryview(bytes(entry.earlier)))
            self.restart_sequence = sequence
        elif self.lowest_offset is None or entry.offset < self.lowest_offset:
            self.lowest_offset = entry.offset

    def is_superseded_by(self, entry: LogEntry) -> bool:
        is_put_back = entry.kind == TRUNCATE and entry.creation_id == self.replay.log.creation_id != UNKNOWN_CREATION
        return is_put_back and (self.restart is not None or self.lowest_offset is not None)

    @property
    def start_offset(self) -> int:
        assert self.restart is not None
        return 0 if self.restart.kind == REMOVED else self.restart.offset

    def lowering(self) -> Lowering | None:
        """Raises StorageError."""
        log = self.replay.log
        if self.restart is not None:
            return log.recovery.for_restart(self.start_offset)
        if self.lowest_offset is None or not log.segments[0].base_offset <= self.lowest_offset < log.recovery_point:
            return None
        return log.recovery.for_truncation(log.truncation_offset(self.lowest_offset))


def prepare_truncations(
    disk: Disk, replays: Mapping[TopicIdPartition, LogReplay], entries: Iterable[Entry], *, refuses_gaps: bool
) -> None:
    """Lower the offsets in the checkpoint files, and apply the last entry of each log that drops all its records.

    `entries` are the whole journal. None of its `TRUNCATING` entries may have been applied yet. Raises StorageError if
    it cannot be read.

    `refuses_gaps`: a start takes a log offline whose records begin after its start offset, as with `flush=interval`.
    The start offset is then lowered below the first segment only directly before that segment is removed."""
    found = [
        each
        for each in _find(replays, entries)
        if not (refuses_gaps and each.restart and each.start_offset < each.replay.log.segments[0].base_offset)
    ]
    lowerings = []
    for each in found:
        with suppress(StorageError):
            lowerings.append(each.lowering())
    with suppress(StorageError):
        lower_together(disk, lowerings)
    restarted = [
        each.replay for each in found if each.restart and each.replay.skip_to(each.restart, each.restart_sequence)
    ]
    try:
        record_starts(disk, [replay.log.recovery for replay in restarted])
    except StorageError as error:
        for replay in restarted:
            replay.refused = error


def _find(replays: Mapping[TopicIdPartition, LogReplay], entries: Iterable[Entry]) -> list[_Truncations]:
    """Leaves out a log if the journal also has entries of another directory of its replica."""
    found = {
        key: _Truncations(replay) for key, replay in replays.items() if replay.is_described and replay.refused is None
    }
    candidates = dict(found)
    for entry in entries:
        if entry.kind not in TRUNCATING and entry.kind != SYNCED:
            continue
        decoded = decode(entry.kind, entry.payload)
        key = (decoded.topic_id, decoded.partition)
        if (known := candidates.get(key)) is not None and known.is_superseded_by(decoded):
            known.replay.first_sequence = max(known.replay.first_sequence, entry.sequence)
            found.pop(key, None)
        if (of_log := found.get(key)) is None:
            continue
        if decoded.creation_id not in (UNKNOWN_CREATION, of_log.replay.log.creation_id):
            del found[key]
        elif entry.kind != SYNCED and entry.sequence >= of_log.replay.first_sequence:
            of_log.add(decoded, entry.sequence)
    return list(found.values())
