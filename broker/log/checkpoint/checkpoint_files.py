"""The checkpoint of a node: a few numbers for each log, which decide what a start skips and what it deletes.

`logs-checkpoint` has all tables under one checksum, and is replaced atomically. Most tables also have a file of their
own in Kafka's format, which is written first. A start relies on those only if `logs-checkpoint` is damaged, outdated or
missing. checkpoint_format.py has both formats.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Container, Iterable, Mapping, Sequence
from contextlib import suppress

from millstream.broker.log.checkpoint.log_checkpoint import LogCheckpoint
from millstream.broker.log.files.checkpoint_format import (
    FORMAT_VERSION,
    Table,
    by_hex_id,
    by_topic_id,
    decode_checkpoint,
    decode_tables,
    encode_checkpoint,
    encode_tables,
    has_valid_checksum,
    read_by_topic_id,
    read_checkpoint,
    write_by_topic_id,
    write_checkpoint,
)
from millstream.broker.log.files.disk import Disk
from millstream.broker.log.files.own_files import classify_names, partition_files
from millstream.broker.log.files.partition_directory import UNKNOWN_CREATION, LogIdentity
from millstream.broker.log.files.recovery_point import Lowering, RecoverableLog
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.leader_epochs import stored_start_offset
from millstream.broker.log.segments.segment import LOG_SUFFIX
from millstream.protocol import TopicIdPartition, TopicPartition
from millstream.wal import CorruptionError, Filesystem, StorageError

logger = logging.getLogger(__name__)

ALL_TABLES = "logs-checkpoint"
# The checksum of the leader epochs of each log, from its start to its recovery point. It has no file of its own.
EPOCH_CHECKSUMS = "leader-epoch-checksums"
RECOVERY_POINTS = "recovery-point-offset-checkpoint"
LOG_START_OFFSETS = "log-start-offset-checkpoint"
CLEANER_OFFSETS = "cleaner-offset-checkpoint"
# This file has the offset below which a log is known to have no producer state. A log without idempotent producers then
# needs neither snapshot files nor a scan. Kafka has no such file.
EMPTY_PRODUCER_STATES = "empty-producer-state-checkpoint"
# This file has the size of each log at a clean shutdown, in bytes. A start compares them to detect missing or
# truncated segments, and removes the file before it changes any log. Kafka has no such file.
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
# This file exists from a restore until the next start. That start recovers the logs, although nothing has crashed.
RESTORED = "restored"
# On a controller, that start renames the file to this name. It stays until the controller has skipped the producer ids
# that may have been assigned after the backup.
OLD_PRODUCER_IDS = "old-producer-ids"
# `restore` and `recover` leave these files for the first start of a broker, see `extensions/after_restore.py`.
KEEP_OLD_RECORDS = "keep-old-records"
REWIND_GROUPS = "rewind-groups"
PAUSE_MIRRORS = "pause-mirrors"
# That start leaves this file, see `extensions/lifted_retention.py`.
LIFTED_RETENTION = "lifted-retention"


def read_recovery_points(disk: Disk, data_directory: str) -> Table:
    """Returns the recovery points that a start would use. Raises StorageError."""
    path = f"{data_directory}/{ALL_TABLES}"
    with suppress(CorruptionError):
        return decode_tables(disk.read_if_exists(path) or b"", path)[RECOVERY_POINTS]
    return read_checkpoint(disk, f"{data_directory}/{RECOVERY_POINTS}")


def has_damaged_checkpoint_version(disk: Disk, data_directory: str, name: str, data: bytes) -> bool:
    """Whether the checkpoint file with this content was written in the known format, and only its first line differs.

    Its checksum proves that, or else the copy of its table in `logs-checkpoint`. Raises StorageError."""
    path, original = f"{data_directory}/{ALL_TABLES}", b"%d\n" % FORMAT_VERSION + data.partition(b"\n")[2]
    if has_valid_checksum(original):
        return True
    try:
        return decode_checkpoint(original, name) == decode_tables(disk.read_if_exists(path) or b"", path).get(name)
    except CorruptionError:
        return False


def find_partitions(filesystem: Filesystem, data_directory: str) -> dict[str, TopicPartition]:
    """Returns the partitions in a data directory, by the names of their directories. Raises OSError.

    A directory that cannot be read counts unless the checkpoint files show that it is unknown."""
    found = classify_names(filesystem, data_directory, filesystem.list(data_directory))
    if not found.unreadable:
        return found.partitions
    try:
        known = read_recovery_points(Disk(filesystem, 1), data_directory)
    except StorageError:
        return found.partitions | found.unreadable
    return found.partitions | {name: key for name, key in found.unreadable.items() if key in known}


class CheckpointFiles:
    """The checkpoint files of a data directory, and their contents in memory.

    The lock protects both: the event loop lowers an offset for a truncation while a worker thread writes the files.
    The event loop postpones truncations and creations of logs while the lock is held."""

    def __init__(self, directory: str) -> None:
        self.directory = directory
        self.lock = threading.Lock()
        self.recovery_points: dict[TopicPartition, int] = {}
        self.log_starts: dict[TopicPartition, int] = {}
        self.empty_until: dict[TopicPartition, int] = {}
        self.cleaned_until: dict[TopicPartition, int] = {}
        self.epoch_checksums: dict[TopicPartition, int] = {}
        self.closed_sizes: dict[TopicPartition, int] = {}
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
        # Deleted partitions that are still listed in the files.
        self._outdated: set[TopicPartition] = set()
        # Whether a file may differ from the contents in memory, as after a failed write.
        self._unwritten = False
        # The files whose last write by this process has succeeded.
        self._durable_names: set[str] = set()
        # The tables of the separate files, if they differed from `logs-checkpoint` at the start.
        self._separate: dict[str, Table] = {}

    def _files(self) -> list[tuple[str, dict[TopicPartition, int]]]:
        # Write the log start offsets before the recovery points. Otherwise, after a crash in between, a recovery point
        # could claim that segments are synced which retention has deleted without a sync.
        return [
            (LOG_START_OFFSETS, self.log_starts),
            (RECOVERY_POINTS, self.recovery_points),
            (EMPTY_PRODUCER_STATES, self.empty_until),
            (CLEANER_OFFSETS, self.cleaned_until),
        ]

    def _tables(self) -> dict[str, Table]:
        return dict(self._files()) | {EPOCH_CHECKSUMS: self.epoch_checksums, CLOSED_SIZES: self.closed_sizes}

    def read(self, disk: Disk) -> None:
        tables = {name: self._read_one(disk, name) for name in (*dict(self._files()), CLOSED_SIZES, CREATION_IDS)}
        if (checked := self._read_all(disk)) is not None:
            if not disk.exists(f"{self.directory}/{CLOSED_SIZES}"):
                checked[CLOSED_SIZES] = {}
            for name in (name for name, table in tables.items() if table != checked[name]):
                # `begin_log` adds an entry of 0, which can reach `logs-checkpoint` before the separate file.
                if name != EMPTY_PRODUCER_STATES or dict.fromkeys(checked[name], 0) | tables[name] != checked[name]:
                    logger.warning("%s/%s is not used, because it differs from %s", self.directory, name, ALL_TABLES)
                self._unwritten, self._separate = True, tables
            tables = checked
        for name, table in self._tables().items():
            table.update(tables.get(name, {}))
        self.creation_ids = by_topic_id(tables[CREATION_IDS], CREATION_IDS)
        self._written_creation_ids = {} if self._unwritten else dict(self.creation_ids)

    def replace_outdated(self, disk: Disk, identity: LogIdentity) -> None:
        """Use the separate files for this log if its directory proves that they are newer than `logs-checkpoint`.

        An old copy of that file has a valid checksum. Call it before the log is opened. Raises StorageError."""
        if not self._separate or not self._is_outdated(disk, identity):
            return
        logger.info("%s: %s is older than this log, so the other checkpoint files are used", identity, ALL_TABLES)
        key = (identity.topic, identity.partition)
        with self.lock:
            self._separate[CREATION_IDS].pop((identity.topic_id.hex(), identity.partition), None)
            for name, table in self._tables().items():
                table.pop(key, None)
                if key in self._separate.get(name, ()):
                    table[key] = self._separate[name].pop(key)

    def _is_outdated(self, disk: Disk, identity: LogIdentity) -> bool:
        """Whether only the separate files know this directory, or know that its first records were deleted."""
        creation_id = self._separate[CREATION_IDS].get((identity.topic_id.hex(), identity.partition))
        if creation_id == identity.creation_id and (identity.topic_id, identity.partition) not in self.creation_ids:
            return True
        key = (identity.topic, identity.partition)
        checked_start, separate_start = self.log_starts.get(key, 0), self._separate[LOG_START_OFFSETS].get(key, 0)
        if checked_start >= separate_start:
            return False
        names = partition_files(disk, identity.directory)
        first_offset = min((int(name[:20]) for name in names if name.endswith(LOG_SUFFIX)), default=0)
        # A deletion inside of a segment leaves its trace only in the leader epochs, which a checkpoint writes first.
        return checked_start < first_offset <= separate_start or (
            stored_start_offset(disk, identity.directory) == separate_start
        )

    def _read_one(self, disk: Disk, name: str) -> Table:
        path = f"{self.directory}/{name}"
        try:
            return by_hex_id(read_by_topic_id(disk, path)) if name == CREATION_IDS else read_checkpoint(disk, path)
        except CorruptionError as error:
            logger.warning("%s; the logs are opened without it", error)
            return {}

    def _read_all(self, disk: Disk) -> dict[str, Table] | None:
        path = f"{self.directory}/{ALL_TABLES}"
        if (data := disk.read_if_exists(path)) is None:
            return None
        try:
            return decode_tables(data, path)
        except CorruptionError as error:
            logger.warning("%s; the other checkpoint files are used instead", error)
            return None

    def _write_all(self, disk: Disk) -> None:
        tables = self._tables() | {CREATION_IDS: by_hex_id(self.creation_ids)}
        self._replace(disk, ALL_TABLES, encode_tables(tables))

    def _replace(self, disk: Disk, name: str, data: bytes) -> None:
        """Durably give a file this content. Most checkpoints change few files, and each write costs two syncs."""
        path = f"{self.directory}/{name}"
        with suppress(StorageError):  # the write replaces an unreadable file
            if name in self._durable_names and disk.read_if_exists(path) == data:
                return
        self._durable_names.discard(name)
        disk.write_atomically(path, data)
        self._durable_names.add(name)

    def set_closed_sizes(self, disk: Disk, sizes: Table) -> None:
        """Record the sizes of the logs at a clean shutdown. Durable after the next sync of the data directory."""
        with self.lock:
            self.closed_sizes = sizes
            if sizes:
                write_checkpoint(disk, f"{self.directory}/{CLOSED_SIZES}", sizes)
                self._write_all(disk)
            else:
                disk.remove(f"{self.directory}/{CLOSED_SIZES}")  # this also works on a full disk

    def keep_closed_sizes(self, disk: Disk, offline: Container[TopicPartition]) -> None:
        """Keep only the sizes of offline logs. Without them, the next start would serve these with missing records."""
        self.set_closed_sizes(disk, {key: size for key, size in self.closed_sizes.items() if key in offline})

    def write(self, disk: Disk) -> None:
        """Bring all files up to date. The caller holds the lock."""
        self._unwritten = True
        # Write the creation ids first. Once the journal is trimmed, only they say which directory its remaining entries
        # belong to.
        self._write_creation_ids(disk)
        for name, offsets in self._files():
            # Do not create a file without entries, such as the cleaner's on a node without compacted topics.
            if offsets or disk.exists(f"{self.directory}/{name}"):
                self._replace(disk, name, encode_checkpoint(offsets))
        self._write_all(disk)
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
            self._write_all(disk)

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
            # Before its first checkpoint, the files have nothing about a log that would not apply to any new one.
            is_listed = self._unwritten or key in self.recovery_points
            for offsets in self._tables().values():
                is_listed |= bool(offsets.pop(key, 0))
            if is_listed:
                self._outdated.add(key)

    def forget_all_but(self, known: set[TopicPartition]) -> None:
        for key in {key for _, offsets in self._files() for key in offsets} - known:
            self.forget(key)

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

    def would_block(self, key: TopicPartition) -> bool:
        """Whether the creation or deletion of this partition's log would wait for the disk. See `prepare_for`."""
        return self.lock.locked() or key in self._outdated

    def prepare_for(self, disk: Disk, key: TopicPartition) -> None:
        """Wait until no other thread writes the files, and do the write of `begin_log`. Runs on a worker thread."""
        with self.lock, suppress(StorageError):  # `begin_log` tries again, and reports the error
            if key in self._outdated:
                self.write(disk)

    def begin_log(self, disk: Disk, identity: LogIdentity) -> None:
        """Prepare the files for a new partition. Entries of a deleted partition with the same name must not apply to
        it."""
        key = (identity.topic, identity.partition)
        self.set_creation((identity.topic_id, identity.partition), identity.creation_id)
        with self.lock:
            if key in self._outdated:
                self.write(disk)
            self.empty_until[key] = 0

    def lower(self, disk: Disk, lowerings: Sequence[Lowering]) -> None:
        """Lower recovery points and log start offsets before truncations. Both are durable when this returns.

        If the log start offset stayed above the truncation, records appended below it later would count as deleted. The
        recovery point is written first: a recovery point above the log start offset states that all segments from there
        on exist, but the truncation may remove them.

        The records that replace the truncated ones are not compacted yet, so the cleaner's offset is lowered, too."""
        with self.lock:
            points, starts = {}, {}
            for point, recovery_point, log_start in lowerings:
                if not point.log.is_closed:  # otherwise the entries under this name may belong to a new log by now
                    key = (point.log.topic, point.log.partition)
                    points[key], starts[key] = recovery_point, log_start
            self._lower(disk, {CLEANER_OFFSETS: points, RECOVERY_POINTS: points, LOG_START_OFFSETS: starts})

    def has_lowered(self, lowering: Lowering) -> bool:
        """Whether `lower` would return at once: the offsets are low enough, and no thread is writing the files."""
        key = (lowering.point.log.topic, lowering.point.log.partition)
        return (
            not self.lock.locked()
            and max(self.cleaned_until.get(key, 0), self.recovery_points.get(key, 0)) <= lowering.recovery_point
            and self.log_starts.get(key, 0) <= lowering.log_start
        )

    def restarted(self, disk: Disk, logs: Sequence[RecoverableLog]) -> None:
        """Durably record the new start offsets of logs that have deleted all their records.

        Without it, a start after a crash would consider the earlier records lost. With `flush=os`, the journal does not
        have this information."""
        with self.lock:
            starts = {(log.topic, log.partition): log.log_start_offset for log in logs if not log.is_closed}
            if raised := {key: start for key, start in starts.items() if self.log_starts.get(key, 0) < start}:
                self._set(disk, {LOG_START_OFFSETS: raised})

    def forget_cleaned(self, disk: Disk, log: PartitionLog) -> None:
        """Durably set the cleaner's offset of a log to 0."""
        with self.lock:
            if not log.is_closed:
                self._lower(disk, {CLEANER_OFFSETS: {(log.topic, log.partition): 0}})

    def _lower(self, disk: Disk, limits: Mapping[str, Table]) -> None:
        tables, changes = self._tables(), {}
        for name, of_table in limits.items():
            if lowered := {key: limit for key, limit in of_table.items() if tables[name].get(key, 0) > limit}:
                changes[name] = lowered
        if changes:
            self._set(disk, changes)

    def _set(self, disk: Disk, changes: Mapping[str, Table]) -> None:
        """Durably change some offsets of these tables. Their files are written in this order."""
        if self._unwritten:
            self.write(disk)
        tables = self._tables()
        before = {name: {key: tables[name].get(key, 0) for key in offsets} for name, offsets in changes.items()}
        for key in {key for offsets in changes.values() for key in offsets}:
            self.epoch_checksums.pop(key, None)
        try:
            for name, offsets in changes.items():
                tables[name].update(offsets)
                self._replace(disk, name, encode_checkpoint(tables[name]))
            self._write_all(disk)
        except StorageError:
            # Undo the change in memory. Otherwise a retry would find the value already set, and skip the write.
            for name, offsets in before.items():
                tables[name].update(offsets)
            self._unwritten = True
            raise

    def record_synced(self, checkpoint: LogCheckpoint) -> None:
        """Record one log that was synced. The caller holds the lock."""
        log = checkpoint.log
        key = (log.topic, log.partition)
        self.log_starts[key] = checkpoint.finish()
        self.recovery_points[key] = log.recovery_point
        is_as_begun = (self.log_starts[key], self.recovery_points[key]) == (
            checkpoint.log_start_offset,
            checkpoint.end_offset,
        )
        if is_as_begun and checkpoint.leader_epochs_crc is not None:
            self.epoch_checksums[key] = checkpoint.leader_epochs_crc
        else:
            self.epoch_checksums.pop(key, None)
        if checkpoint.empty_until >= 0:
            self.empty_until[key] = checkpoint.empty_until
        else:
            self.empty_until.pop(key, None)
