"""The backup of one node's data directory: copies its files, and later what has changed in them.

`copying.py` decides when each step runs, and explains why the result is consistent.
"""

from __future__ import annotations

import errno
import os
import shutil
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from millstream.broker.config.node_settings import PROCESSES_DIRECTORY
from millstream.broker.extensions.backup.completeness import (
    CopiedNode,
    copied_metadata,
)
from millstream.broker.extensions.backup.manifest import (
    JOURNAL,
    METADATA,
    Manifest,
    ReadOnlyFilesystem,
    write_manifest,
)
from millstream.broker.extensions.backup.pace import OnCopied
from millstream.broker.extensions.object_lineage import LINEAGE_FILE
from millstream.broker.log import (
    ALL_TABLES,
    METADATA_FILE,
    RECOVERY_POINTS,
    Disk,
    decode_metadata,
    find_partitions,
    is_node_file,
    is_partition_file,
    read_recovery_points,
    verified_batches,
)
from millstream.broker.metadata import MetadataImage
from millstream.broker.metadata_log import read_meta_properties
from millstream.broker.partition import HIGH_WATERMARKS
from millstream.broker.platform.data_directory import (
    BACKUP_LOCK_FILE,
    CLAIM_FILE,
    LOCK_FILE,
    PROBE_FILE,
    create_private,
    hide_from_others,
)
from millstream.broker.platform.disk_reserve import RESERVE_FILE
from millstream.checksum import crc32c
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE
from millstream.wal import Buffer, CorruptionError, OsFilesystem, StorageError, read_committed, sync_data, sync_error

SNAPSHOT = f"{METADATA}/snapshot"
SKIPPED_FILES = {LOCK_FILE, BACKUP_LOCK_FILE, CLAIM_FILE, PROBE_FILE, RESERVE_FILE}
SKIPPED_FILES |= {f"{LINEAGE_FILE}.tmp", "queue-settings.tmp"}  # a node writes these during a backup, too
SKIPPED_SUFFIXES = (".deleted", ".tmp", ".cleaned", ".damaged")

# How often the metadata log is copied again because a snapshot was taken meanwhile.
METADATA_ATTEMPTS_MAX = 20
COPY_BYTES = 1 << 20
# A backup file is synced each time this many bytes were written. If the backup is on the node's disk, syncing more at
# once would hold up the syncs of the node's journal for longer.
SYNC_BYTES = 1 << 20
# The errors of a directory that this process may not read, or that its file system cannot sync.
_CANNOT_SYNC = frozenset({errno.EACCES, errno.EPERM, errno.EINVAL, errno.ENOTSUP, errno.EROFS})


@dataclass(slots=True)
class CopiedFile:
    """One file in the backup.

    `source` identifies the content that was copied: the inode number, size and time of the last change.

    For logs, `last_header` is the header of the last batch that was copied."""

    source: tuple[int, int, int] | None = None
    inode: int = 0
    size: int = 0
    crc: int = 0
    end_offset: int = 0
    last_position: int = 0
    last_header: bytes = b""


class NodeBackup:
    """The backup of one node.

    `returned` names the replicas that moved away and came back while the backup was made. Their copies may be
    incomplete."""

    def __init__(self, data: str, target: str) -> None:
        self._properties = read_meta_properties(ReadOnlyFilesystem(), data)
        self.files: dict[str, CopiedFile] = {}
        self.on_copied: OnCopied = lambda size: None
        self.data = data
        self.returned: list[str] = []
        self._target = target
        self._disk = Disk(ReadOnlyFilesystem(), 1)
        self._target_disk = Disk(OsFilesystem(), 1)
        self._seen: set[str] = set()
        self._recovery_points: dict[tuple[str, int], int] = {}
        # The content of partition.metadata in each directory that was copied. It differs for each new directory.
        self._identities: dict[str, bytes | None] = {}

    def state_of_node(self) -> list[bytes | None]:
        return [self._disk.read_if_exists(f"{self.data}/{name}") for name in (LOCK_FILE, RECOVERY_POINTS, ALL_TABLES)]

    def as_node(self, image: MetadataImage) -> CopiedNode:
        return CopiedNode(self._target, self._properties.node_id, self.files, image)

    # --- the final copy: call these methods in this order ------------------------------------------------------------

    def begin(self) -> MetadataImage:
        """Begin the final copy, which adds what has changed since the full copy (step 2 in `copying.py`).

        Copies the metadata log and the high watermarks. Returns the metadata from before the final copy of the
        records."""
        self._seen = set(self.files)
        image = self.end()
        self._seen, self._identities, self.returned = set(), {}, []
        # Copy the high watermarks before the records. If they were copied later, one could be above the end of its
        # copied log, which would look as if records were lost.
        self._file(HIGH_WATERMARKS)
        return image

    def segments_and_checkpoints(self) -> None:
        self._recovery_points = read_recovery_points(self._disk, self.data)
        self.partitions(self._recovery_points)
        for entry in os.scandir(self.data):
            # Files of the operator, such as settings, are copied if they can be read.
            is_wanted = is_node_file(entry.name) or os.access(entry, os.R_OK)
            if is_wanted and entry.is_file() and entry.name not in SKIPPED_FILES and entry.name != HIGH_WATERMARKS:
                self._file(entry.name)
        if os.path.isdir(f"{self.data}/{PROCESSES_DIRECTORY}"):
            for entry in os.scandir(f"{self.data}/{PROCESSES_DIRECTORY}"):
                if entry.is_file():
                    self._file(f"{PROCESSES_DIRECTORY}/{entry.name}")

    def journal(self) -> None:
        self._journal(JOURNAL)

    def new_partitions(self) -> None:
        """Copy the partition directories that were created or replaced since `segments_and_checkpoints` ran."""
        same = set()
        for name, former in self._identities.items():
            present = self._identity(name)
            if present in (former, None):
                same.add(name)
                continue
            self._forget_directory(name)
            # A new directory with the same topic id means that the replica moved away and came back. Decoding can fail,
            # because partition.metadata is incomplete while the node creates the directory.
            with suppress(CorruptionError):
                if decode_metadata(former or b"", name) == decode_metadata(present or b"", name):
                    self.returned.append(name)
        self.partitions(self._recovery_points, without=same)

    def end(self) -> MetadataImage:
        """Copy the metadata and return it. Remove the copies of files that are gone."""
        self._metadata()
        gone = self.files.keys() - self._seen
        for name in gone:
            self._target_disk.remove(f"{self._target}/{name}")
            del self.files[name]
        for directory in {os.path.dirname(name) for name in gone} - {""}:
            # A directory that still has files stays.
            with suppress(OSError):
                os.rmdir(f"{self._target}/{directory}")
        return copied_metadata(self._target, self.files)

    def finish(self, processes: Sequence[int], moment_ms: int) -> Manifest:
        """Make the backup durable, and write its manifest."""
        sync_files(self._target_disk, self._target, self.files)
        files = {name: (file.size, file.crc) for name, file in sorted(self.files.items())}
        cluster_id, node_id = self._properties.cluster_id, self._properties.node_id
        manifest = Manifest(cluster_id, node_id, time.time_ns() // 1_000_000, files, tuple(processes), moment_ms)
        write_manifest(self._target, manifest)
        return manifest

    # --- partitions --------------------------------------------------------------------------------------------------

    def partitions(
        self, recovery_points: dict[tuple[str, int], int] | None = None, *, without: Iterable[str] = ()
    ) -> None:
        """Copy the directories of all partitions, except those in `without`.

        Without `recovery_points`, errors are ignored: a later call copies the partitions again."""
        try:
            found = find_partitions(self._disk.filesystem, self.data)
        except FileNotFoundError:
            raise StorageError(f"{self.data} was removed during the backup: make a new one") from None
        for name in sorted(found.keys() - set(without)):
            key = found[name]
            identity = self._identity(name)
            try:
                self._partition(name, None if recovery_points is None else recovery_points.get(key, 0))
            except (StorageError, FileNotFoundError):
                is_same = os.path.exists(f"{self.data}/{name}") and self._identity(name) == identity
                if recovery_points is not None and is_same:
                    raise
            if self._identity(name) == identity:
                self._identities[name] = identity
            else:
                # The directory was deleted or replaced during the copy. Discard its copy, which may lack files or mix
                # two topics.
                self._forget_directory(name)

    def _identity(self, directory: str) -> bytes | None:
        try:
            return Path(self.data, directory, METADATA_FILE).read_bytes()
        except (FileNotFoundError, NotADirectoryError):
            return None

    def _forget_directory(self, directory: str) -> None:
        self._seen = {name for name in self._seen if not name.startswith(f"{directory}/")}

    def _partition(self, directory: str, recovery_point: int | None) -> None:
        """Copy the directory of one partition.

        Raises CorruptionError if records before `recovery_point` are damaged. The journal has all later ones."""
        names = sorted(filter(is_partition_file, os.listdir(f"{self.data}/{directory}")))
        logs = [name for name in names if name.endswith(".log")]
        for name in names:
            if name.endswith(".log"):
                file = self._log(f"{directory}/{name}", first_offset=int(name[:20]))
                if recovery_point is None or file is None:
                    continue
                # A batch that is being written may be incomplete, but only at the end of the last file.
                is_whole = file.end_offset >= recovery_point if name == logs[-1] else file.source is not None
                if not is_whole:
                    raise _damaged(f"{self.data}/{directory}/{name}", file)
            elif not name.endswith(SKIPPED_SUFFIXES):
                self._file(f"{directory}/{name}")

    def _log(self, name: str, *, first_offset: int) -> CopiedFile | None:
        """Verify and copy the batches of a segment that are not in the backup yet. None if the segment is gone.

        The result's `source` is None if the segment ends with an incomplete or damaged batch."""
        path = f"{self.data}/{name}"
        self._disk.forget(path)  # compaction may have replaced the file
        source = self._identify(path)
        if source is None:
            return None
        self._seen.add(name)
        file = self.files.get(name)
        if file is not None and file.source == source:
            return file
        if file is None or file.inode != source[0] or not self._continues(path, file):
            file = self.files[name] = CopiedFile(inode=source[0], end_offset=first_offset)
        with self._open_target(name, file.size) as target:
            for position, batch, header in verified_batches(self._disk, path, file.size, source[1]):
                target.write(batch)
                file.crc = crc32c(batch, file.crc)
                file.size += len(batch)
                file.end_offset, file.last_position = header.next_offset, position
                file.last_header = bytes(batch[:RECORD_BATCH_HEADER_SIZE])
                self.on_copied(len(batch))
        file.source = source if file.size == source[1] else None
        os.utime(f"{self._target}/{name}", ns=(source[2], source[2]))
        return file

    def _continues(self, path: str, file: CopiedFile) -> bool:
        """Whether the segment at `path` still begins with the bytes that were already copied to `file`.

        The node may have truncated the segment and written it again. Comparing the header of the last copied batch is
        enough: two logs with the same batch (offset, leader epoch and checksum) are equal up to that batch."""
        return self._disk.pread(path, RECORD_BATCH_HEADER_SIZE, file.last_position) == file.last_header

    # --- journal, metadata, other files --------------------------------------------------------------------------

    def _journal(self, directory: str) -> None:
        """Copy the committed entries of a journal. It is always copied from its start, because its files are reused."""
        self._seen -= {
            name for name in self._seen if name.startswith(f"{directory}/") and name.endswith((".wal", ".kept"))
        }
        previous = ""
        for name, parts in read_committed(ReadOnlyFilesystem(), f"{self.data}/{directory}"):
            self._write(f"{directory}/{name}", parts, is_new=name != previous)
            previous = name

    def _metadata(self) -> None:
        """Copy the metadata log. Begins again if a snapshot was taken meanwhile, which deletes the log before it."""
        failure = StorageError(f"{self.data}/{SNAPSHOT} changes too often to be copied: try again")
        for _ in range(METADATA_ATTEMPTS_MAX):
            before = self._identify(f"{self.data}/{SNAPSHOT}")
            try:
                self._file(SNAPSHOT)
                self._journal(METADATA)
                if self._identify(f"{self.data}/{SNAPSHOT}") == before:
                    return
            except StorageError as error:
                failure = error
        raise failure

    def _file(self, name: str) -> None:
        source = self._identify(f"{self.data}/{name}")
        if source is None:
            return
        known = self.files.get(name)
        self._seen.add(name)
        if known is not None and known.source == source:
            return
        with open(f"{self.data}/{name}", "rb") as file:
            self._write(name, iter(lambda: file.read(COPY_BYTES), b""), is_new=True)
        self.files[name].source = source
        os.utime(f"{self._target}/{name}", ns=(source[2], source[2]))

    def _write(self, name: str, content: Iterable[Buffer], *, is_new: bool) -> None:
        self._seen.add(name)
        file = self.files[name] = CopiedFile() if is_new else self.files[name]
        with self._open_target(name, file.size) as target:
            for part in content:
                target.write(part)
                file.crc = crc32c(part, file.crc)
                file.size += len(part)
                self.on_copied(len(part))

    @contextmanager
    def _open_target(self, name: str, position: int) -> Iterator[_TargetFile]:
        path = f"{self._target}/{name}"
        OsFilesystem().make_directory(os.path.dirname(path))
        if not position:
            self._target_disk.write_new(path, [])
        with open(path, "ab") as file:
            file.truncate(position)
            yield _TargetFile(file)

    @staticmethod
    def _identify(path: str) -> tuple[int, int, int] | None:
        """Inode number, size, and time of the last change. None if the file was deleted."""
        try:
            stat = os.stat(path)
        except FileNotFoundError:
            return None
        return stat.st_ino, stat.st_size, stat.st_mtime_ns


class _TargetFile:
    """A file of the backup. It is synced in small steps while it is written."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._unsynced = 0

    def write(self, data: Buffer) -> None:
        self._file.write(data)
        self._unsynced += len(data)
        if self._unsynced >= SYNC_BYTES:
            self._file.flush()
            sync_data(self._file.fileno())
            self._unsynced = 0


def _damaged(path: str, file: CopiedFile) -> CorruptionError:
    return CorruptionError(
        f"{path} is damaged at byte {file.size} (offset {file.end_offset}), so there is no complete backup. Run "
        "`millstream partitions check`, which repairs it from another replica, and try again"
    )


def copy_files(
    backup: str, data: str, files: Mapping[str, tuple[int, int]], metadata: str, on_copied: OnCopied
) -> None:
    """Copy `files` of a manifest out of a backup, and sync them. The metadata log gets the name `metadata`."""
    create_private(data)
    renamed = {name: name.replace(METADATA, metadata, 1) if name.startswith(f"{METADATA}/") else name for name in files}
    disk = Disk(OsFilesystem(), 1)
    for name, target in renamed.items():
        disk.filesystem.make_directory(os.path.dirname(f"{data}/{target}"))
        disk.write_new(f"{data}/{target}", [])
        shutil.copyfile(f"{backup}/{name}", f"{data}/{target}")
        shutil.copystat(f"{backup}/{name}", f"{data}/{target}")
        hide_from_others(f"{data}/{target}")
        on_copied(files[name][0])
    sync_files(disk, data, renamed.values())


def sync_files(disk: Disk, directory: str, names: Iterable[str]) -> None:
    """Make the files and their whole paths durable.

    `disk.write_new` must have created them. It then reports lost writes, also those of other descriptors."""
    folders = {directory}
    for name in names:
        disk.sync(f"{directory}/{name}")
        folders.add(os.path.dirname(f"{directory}/{name}"))
    for folder in sorted(folders, reverse=True):
        disk.sync_directory(folder)
    disk.close()
    _sync_parents(Path(directory).resolve())


def _sync_parents(path: Path) -> None:
    """Sync the directories above `path` on its file system, as far as they allow it. Any of them may be new."""
    while path != path.parent and not os.path.ismount(path):
        path = path.parent
        try:
            OsFilesystem().sync_directory(str(path))
        except OSError as error:
            if error.errno not in _CANNOT_SYNC:
                raise sync_error(error, "sync directory", str(path)) from error
