"""Kafka's checkpoint files: text files with one offset for each partition, replaced atomically.

    0                          format version
    2                          number of lines that follow
    orders 0 1200              topic, partition, offset
    orders 1 77

A file that cannot be parsed raises CorruptionError. Its offsets decide what recovery may skip, so a guess could lose
data. The caller then recovers from the start, which is slow but correct.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Container, Iterable, Mapping

from millstream.broker.log.disk import Disk
from millstream.broker.log.log_checkpoint import LogCheckpoint
from millstream.broker.log.own_files import classify_names
from millstream.broker.log.partition_directory import UNKNOWN_CREATION, LogIdentity
from millstream.broker.log.partition_log import PartitionLog
from millstream.broker.log.recovery_point import RecoverableLog
from millstream.protocol import TopicIdPartition, TopicPartition
from millstream.wal import CorruptionError, Filesystem, StorageError

logger = logging.getLogger(__name__)

RECOVERY_POINTS = "recovery-point-offset-checkpoint"
LOG_START_OFFSETS = "log-start-offset-checkpoint"
CLEANER_OFFSETS = "cleaner-offset-checkpoint"
# This file has the offset below which a log is known to have no producer state. A log without idempotent producers then
# needs neither snapshot files nor a scan. Kafka has no such file.
EMPTY_PRODUCER_STATES = "empty-producer-state-checkpoint"
# This file has the size of each log at a clean shutdown, in bytes; see `ClosedSizes`. Kafka has no such file.
CLOSED_SIZES = "closed-size-checkpoint"
# This file has the creation id of each partition directory: a random number that tells it apart from earlier
# directories of the same partition (partition_directory.py). Kafka has no such file.
CREATION_IDS = "creation-id-checkpoint"
# Creation ids are random numbers below this.
CREATION_ID_END = 2**63

# This file exists if the last run used flush=os or flush=interval, so that acknowledged records may be in the segments,
# but not in the journal. `node/storage.py` writes both this file and the next one.
BOOT_ID = "boot-id"
# This file exists if acknowledged records may be missing, for example because the operating system was restarted after
# a run with flush=os or flush=interval.
MAY_LACK_RECORDS = "may-lack-records"

FORMAT_VERSION = 0


def write_checkpoint(disk: Disk, path: str, offsets: Mapping[TopicPartition, int]) -> None:
    lines = [f"{FORMAT_VERSION}\n{len(offsets)}\n"]
    lines += [f"{topic} {partition} {offset}\n" for (topic, partition), offset in offsets.items()]
    disk.write_atomically(path, "".join(lines).encode())


def read_checkpoint(disk: Disk, path: str) -> dict[TopicPartition, int]:
    """Returns the offsets in the file, or an empty dict if it does not exist. Raises CorruptionError if it is
    damaged."""
    if not disk.exists(path):
        return {}
    return decode_checkpoint(disk.read_all(path), path)


def write_by_topic_id(disk: Disk, path: str, values: Mapping[TopicIdPartition, int]) -> None:
    """Write a checkpoint file with topic ids (hex) instead of names.

    A topic that is created again does not get the values of its predecessor."""
    write_checkpoint(
        disk, path, {(topic_id.hex(), partition): value for (topic_id, partition), value in values.items()}
    )


def read_by_topic_id(disk: Disk, path: str) -> dict[TopicIdPartition, int]:
    """Returns the values in a file of `write_by_topic_id`.

    Raises CorruptionError if the file is damaged, or has topic names instead of topic ids."""
    values = read_checkpoint(disk, path)
    try:
        return {(bytes.fromhex(topic_id), partition): value for (topic_id, partition), value in values.items()}
    except ValueError as error:
        raise CorruptionError(f"{path} has no topic ids: {error}") from error


def decode_checkpoint(data: bytes, path: str) -> dict[TopicPartition, int]:
    """Returns the offsets in the contents of a checkpoint file.

    Raises CorruptionError if `data` is not a checkpoint file."""
    try:
        lines = data.decode().splitlines()
        version, count = int(lines[0]), int(lines[1])
        entries = [line.split(" ") for line in lines[2:]]
        offsets = {(topic, int(partition)): int(offset) for topic, partition, offset in entries}
    except (ValueError, IndexError) as error:
        raise CorruptionError(f"{path} is not a checkpoint file: {error}") from error
    if version != FORMAT_VERSION or count != len(offsets):
        raise CorruptionError(f"{path} says version {version}, {count} lines; it has {len(offsets)}")
    return offsets


def find_partitions(filesystem: Filesystem, data_directory: str) -> dict[str, TopicPartition]:
    """Returns the partitions in a data directory, by the names of their directories. Raises OSError.

    A directory that cannot be read counts unless the checkpoint files show that it is unknown."""
    found = classify_names(filesystem, data_directory, filesystem.list(data_directory))
    if not found.unreadable:
        return found.partitions
    try:
        known = read_checkpoint(Disk(filesystem, 1), f"{data_directory}/{RECOVERY_POINTS}")
    except StorageError:
        return found.partitions | found.unreadable
    return found.partitions | {name: key for name, key in found.unreadable.items() if key in known}


class ClosedSizes:
    """Segment sizes of each log at a clean shutdown. The next start uses them to detect missing or truncated segments.

    The file is written together with the clean shutdown marker. A start compares the sizes and then removes the file
    before it changes any log. Entries of offline logs stay: without the clean shutdown marker, the next start would
    otherwise serve them with missing records."""

    def __init__(self, disk: Disk, data_directory: str) -> None:
        self._disk = disk
        self._path = f"{data_directory}/{CLOSED_SIZES}"
        self._bytes: dict[TopicPartition, int] = {}

    def read(self) -> None:
        try:
            self._bytes = read_checkpoint(self._disk, self._path)
        except CorruptionError as error:
            logger.warning("%s; the end of every log is verified instead", error)

    def get(self, key: TopicPartition) -> int | None:
        """Returns the size of a log at the last clean shutdown, or None if it is not known."""
        return self._bytes.get(key)

    def forget(self, key: TopicPartition) -> None:
        self._bytes.pop(key, None)

    def forget_all_but(self, offline: Container[TopicPartition]) -> None:
        """Keep only the entries of offline logs. Durable after the next sync of the data directory."""
        self._bytes = {key: size for key, size in self._bytes.items() if key in offline}
        if self._bytes:
            write_checkpoint(self._disk, self._path, self._bytes)
        else:
            self._disk.remove(self._path)

    def write(self, sizes: dict[TopicPartition, int]) -> None:
        write_checkpoint(self._disk, self._path, sizes)


class CheckpointFiles:
    """The checkpoint files of a data directory, and their contents in memory.

    The lock protects both: the event loop lowers an offset for a truncation while a worker thread writes the files."""

    def __init__(self, directory: str) -> None:
        self.directory = directory
        self.lock = threading.Lock()
        self.recovery_points: dict[TopicPartition, int] = {}
        self.log_starts: dict[TopicPartition, int] = {}
        self.empty_until: dict[TopicPartition, int] = {}
        self.cleaned_until: dict[TopicPartition, int] = {}
        # For each partition: the creation id (a random number that identifies one directory) of the directory to which
        # the checkpointed offsets and the journal's entries belong.
        self.creation_ids: dict[TopicIdPartition, int] = {}
        # Creation ids that changed since the last checkpoint began. They are not written yet, because the journal may
        # still describe the former directories. UNKNOWN_CREATION: the directory was removed.
        self._changed_creation_ids: dict[TopicIdPartition, int] = {}
        # Creation ids that changed before the running checkpoint began. That checkpoint writes them, once the journal
        # has their entries.
        self._begun_creation_ids: dict[TopicIdPartition, int] = {}
        self._written_creation_ids: dict[TopicIdPartition, int] = {}
        # The first failure of a sync, after which the segments may lack records. It stays until a restart.
        self.sync_failure = ""
        # Deleted partitions that are still listed in the files.
        self._outdated: set[TopicPartition] = set()
        # Whether a write failed, so that the files are older than the contents in memory.
        self._unwritten = False

    def _files(self) -> list[tuple[str, dict[TopicPartition, int]]]:
        # Write the log start offsets before the recovery points. Otherwise, after a crash in between, a recovery point
        # could claim that segments are synced which retention has deleted without a sync.
        return [
            (LOG_START_OFFSETS, self.log_starts),
            (RECOVERY_POINTS, self.recovery_points),
            (EMPTY_PRODUCER_STATES, self.empty_until),
            (CLEANER_OFFSETS, self.cleaned_until),
        ]

    def sync_failed(self, error: BaseException) -> None:
        """Record and log the first failed sync of a segment.

        Can be called from any thread. The cause is logged here, because nobody waits for some of these threads."""
        if not self.sync_failure:
            self.sync_failure = str(error) or type(error).__name__
            logger.error("a sync of the segments has failed: %s", self.sync_failure)

    def read(self, disk: Disk) -> None:
        for name, offsets in self._files():
            try:
                offsets.update(read_checkpoint(disk, f"{self.directory}/{name}"))
            except CorruptionError as error:
                logger.warning("%s; all logs are verified from their start instead", error)
        try:
            self._written_creation_ids = read_by_topic_id(disk, f"{self.directory}/{CREATION_IDS}")
        except CorruptionError as error:
            logger.warning("%s; partitions that were put back from a copy cannot be recognised", error)
        self.creation_ids = dict(self._written_creation_ids)

    def write(self, disk: Disk) -> None:
        """Write all files. The caller holds the lock."""
        self._unwritten = True
        # Write the creation ids first. Once the journal is trimmed, only they say which directory its remaining entries
        # belong to.
        self._write_creation_ids(disk)
        for name, offsets in self._files():
            # Do not create a file without entries, such as the cleaner's on a node without compacted topics.
            if offsets or disk.exists(f"{self.directory}/{name}"):
                write_checkpoint(disk, f"{self.directory}/{name}", offsets)
        self._unwritten = False
        self._outdated.clear()

    def _write_creation_ids(self, disk: Disk) -> None:
        if self.creation_ids != self._written_creation_ids:
            write_by_topic_id(disk, f"{self.directory}/{CREATION_IDS}", self.creation_ids)
            self._written_creation_ids = dict(self.creation_ids)

    def name_directories(self, disk: Disk, keys: Iterable[TopicIdPartition]) -> None:
        """Durably write the creation ids of these partitions, without waiting for a checkpoint. Raises StorageError.

        The journal must have these ids already, if there is one."""
        with self.lock:
            for key in keys:
                creation_id = self._begun_creation_ids.pop(key, None)
                self._apply_creation_id(key, self._changed_creation_ids.pop(key, creation_id))
            self._write_creation_ids(disk)

    def checkpoint_began(self) -> None:
        """Set aside the creation ids that have changed so far, for the checkpoint that begins now to write.

        That checkpoint calls `journal_caught_up` once the journal has all entries up to this moment."""
        with self.lock:
            self._begun_creation_ids |= self._changed_creation_ids
            self._changed_creation_ids.clear()

    def journal_caught_up(self) -> None:
        """Move the ids that `checkpoint_began` set aside into `creation_ids`, now that the journal has their entries.

        The caller holds the lock."""
        for key, creation_id in self._begun_creation_ids.items():
            self._apply_creation_id(key, creation_id)
        self._begun_creation_ids.clear()

    def _apply_creation_id(self, key: TopicIdPartition, creation_id: int | None) -> None:
        if creation_id == UNKNOWN_CREATION:
            self.creation_ids.pop(key, None)
        elif creation_id is not None:
            self.creation_ids[key] = creation_id

    def forget(self, key: TopicPartition) -> None:
        with self.lock:
            self._forget(key)

    def _forget(self, key: TopicPartition) -> None:
        self._outdated.add(key)
        for _, offsets in self._files():
            offsets.pop(key, None)

    def forget_all_but(self, known: set[TopicPartition]) -> None:
        for key in {key for _, offsets in self._files() for key in offsets} - known:
            self._forget(key)

    def set_creation(self, key: TopicIdPartition, creation_id: int) -> None:
        """Record the creation id of the directory that a partition uses now. The next checkpoint writes it."""
        with self.lock:
            self._changed_creation_ids[key] = creation_id

    def forget_creation(self, key: TopicIdPartition) -> None:
        self.set_creation(key, UNKNOWN_CREATION)

    def forget_creations_but(self, assigned: Container[TopicIdPartition]) -> None:
        with self.lock:
            forgotten = [key for key in self.creation_ids if key not in assigned]
        for key in forgotten:
            self.forget_creation(key)

    def begin_log(self, disk: Disk, identity: LogIdentity) -> None:
        """Prepare the files for a new partition. Entries of a deleted partition with the same name must not apply to
        it."""
        key = (identity.topic, identity.partition)
        self.set_creation((identity.topic_id, identity.partition), identity.creation_id)
        with self.lock:
            if key in self._outdated:
                self.write(disk)
            self.empty_until[key] = 0

    def lower(self, disk: Disk, log: RecoverableLog, *, recovery_point: int, log_start: int) -> None:
        """Lower the recovery point and the log start offset before a truncation. Both are durable when this returns.

        If the log start offset stayed above the truncation, records appended below it later would count as deleted. The
        recovery point is written first: a recovery point above the log start offset states that all segments from there
        on exist, but the truncation may remove them.

        The records that replace the truncated ones are not compacted yet, so the cleaner's offset is lowered, too."""
        key = (log.topic, log.partition)
        with self.lock:
            if log.is_closed:
                return  # the entries under this name may belong to a new log by now
            self._lower(disk, CLEANER_OFFSETS, self.cleaned_until, key, recovery_point)
            self._lower(disk, RECOVERY_POINTS, self.recovery_points, key, recovery_point)
            self._lower(disk, LOG_START_OFFSETS, self.log_starts, key, log_start)

    def restarted(self, disk: Disk, log: RecoverableLog) -> None:
        """Durably record the new start offset of a log that has deleted all its records.

        Without it, a start after a crash would consider the earlier records lost. With `flush=os`, the journal does not
        have this information."""
        key = (log.topic, log.partition)
        with self.lock:
            if not log.is_closed and self.log_starts.get(key, 0) < log.log_start_offset:
                self._set(disk, LOG_START_OFFSETS, self.log_starts, key, log.log_start_offset)

    def forget_cleaned(self, disk: Disk, log: PartitionLog) -> None:
        """Durably set the cleaner's offset of a log to 0."""
        with self.lock:
            if not log.is_closed:
                self._lower(disk, CLEANER_OFFSETS, self.cleaned_until, (log.topic, log.partition), 0)

    def _lower(self, disk: Disk, name: str, offsets: dict[TopicPartition, int], key: TopicPartition, to: int) -> None:
        if offsets.get(key, 0) > to:
            self._set(disk, name, offsets, key, to)

    def _set(self, disk: Disk, name: str, offsets: dict[TopicPartition, int], key: TopicPartition, to: int) -> None:
        before = offsets.get(key, 0)
        offsets[key] = to
        try:
            if self._unwritten:
                self.write(disk)
            else:
                write_checkpoint(disk, f"{self.directory}/{name}", offsets)
        except StorageError:
            # Undo the change in memory. Otherwise a retry would find the value already set, and skip the write.
            offsets[key] = before
            raise

    def record_synced(self, checkpoint: LogCheckpoint) -> None:
        """Record one log that was synced. The caller holds the lock."""
        log, changes = checkpoint.log, checkpoint.changes
        key = (log.topic, log.partition)
        self.log_starts[key] = checkpoint.finish()
        self.recovery_points[key] = log.recovery_point
        if changes.empty_until >= 0:
            self.empty_until[key] = changes.empty_until
        else:
            self.empty_until.pop(key, None)
