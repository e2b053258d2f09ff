"""Copies the data directory of a node while it serves clients. The backup is like the disk after a power failure.

    1. Copy everything, while files may still change.
    2. Ask the node not to replace or delete files. It goes on appending. Copy what has changed since then:
       high watermarks, partitions, checkpoints, the journal, partitions that are new, and the metadata log.

The journal has every append since the last checkpoint, and no checkpoint is made during step 2. So when the restored
node replays the journal, all partitions have the same state: that of the moment when the journal was copied. The
metadata are newer than the records, never older: no leader epoch, topic id or producer id is used twice.

The processes of a service take each step together, and process 0, which has the newest metadata, comes last. Step 2 is
repeated until the backups have all partitions that the metadata gives to these nodes, see `completeness.py`.

With flush=interval, the journal lacks the last interval. With flush=os there is none, and each partition has the state
of the moment when it was copied.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from millstream.broker.config.node_settings import PROCESSES_DIRECTORY
from millstream.broker.extensions.backup.completeness import (
    Completeness,
    CopiedNode,
    compare,
    copied_metadata,
    newest_metadata,
    some_of,
)
from millstream.broker.extensions.backup.manifest import (
    JOURNAL,
    METADATA,
    Manifest,
    ReadOnlyFilesystem,
    find_processes,
    write_manifest,
)
from millstream.broker.log import (
    METADATA_FILE,
    RECOVERY_POINTS,
    Disk,
    decode_metadata,
    parse_directory_name,
    read_checkpoint,
    verified_batches,
)
from millstream.broker.metadata import MetadataImage
from millstream.broker.metadata_log import read_meta_properties
from millstream.broker.partition import HIGH_WATERMARKS
from millstream.broker.platform.data_directory import BACKUP_LOCK_FILE, LOCK_FILE, no_changed_files
from millstream.broker.platform.disk_reserve import RESERVE_FILE
from millstream.checksum import crc32c
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE
from millstream.wal import Buffer, CorruptionError, OsFilesystem, StorageError, read_committed, sync_data

SNAPSHOT = f"{METADATA}/snapshot"
SKIPPED_FILES = {LOCK_FILE, BACKUP_LOCK_FILE, RESERVE_FILE}
SKIPPED_SUFFIXES = (".deleted", ".tmp", ".cleaned", ".damaged")

# How long to wait for the node to pause its clean-up. It may first have to finish the compaction of a large partition.
PAUSE_WAIT_S = 600.0
# How often the backup begins again because the node was started, stopped, or truncated a log, or a partition moved.
ATTEMPTS_MAX = 20
COPY_BYTES = 1 << 20
# Bytes between two syncs of a backup file. A larger sync would delay the next sync of the node's journal more, if both
# are on the same disk.
SYNC_BYTES = 1 << 20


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


@dataclass(frozen=True, slots=True)
class Created:
    """The result of `create_backup`. `manifest` is that of process 0, and `bytes` counts all processes."""

    manifest: Manifest
    bytes: int
    completeness: Completeness


def create_backup(
    data: str, target: str, on_copied: OnCopied = lambda size: None, *, bytes_per_second: int | None = None
) -> Created:
    """Copy the data directory `data`, with those of other processes in it, to `target`, which must be empty or missing.

    `bytes_per_second` limits step 1. Without it, step 1 is slow while clients write, see `yielding_to_clients`. Step 2
    is not delayed, because the node postpones its clean-up meanwhile.
    Raises WrongDirectory, DirectoryInUse, UnknownMetadata, StorageError, and CorruptionError if `data` is damaged.
    """
    first = _Copy(data, target)
    if Path(target).resolve().is_relative_to(Path(data).resolve()):
        raise StorageError(f"{target} is inside of the data directory: choose another place, if possible another disk")
    # Only the owner may read it, because it contains the records and the keys of users.
    os.makedirs(target, mode=0o700, exist_ok=True)
    if os.listdir(target):
        raise StorageError(f"{target} is not empty: name a new directory for each backup")
    processes = find_processes(data)
    parts = [f"{PROCESSES_DIRECTORY}/{number}" for number in processes]
    copies = [*(_Copy(f"{data}/{part}", f"{target}/{part}") for part in parts), first]
    for copy in copies:
        if bytes_per_second is None:
            copy.on_copied = yielding_to_clients(on_copied, f"{copy.data}/{JOURNAL}")
        else:
            copy.on_copied = at_most(bytes_per_second, on_copied)
        copy.partitions()
        copy.on_copied = on_copied
    try:
        with ExitStack() as pauses:
            for copy in copies:
                _require_processes(data, processes)
                pauses.enter_context(no_changed_files(copy.data, wait_s=PAUSE_WAIT_S))
            moment_ms, completeness = _until_complete(copies, lambda: _require_processes(data, processes))
    except TimeoutError:
        raise StorageError(f"the node did not pause its clean-up within {PAUSE_WAIT_S:.0f} s: try again") from None
    for copy in copies:
        manifest = copy.finish(processes if copy is first else (), moment_ms)
    return Created(manifest, sum(file.size for copy in copies for file in copy.files.values()), completeness)


def _require_processes(data: str, processes: Sequence[int]) -> None:
    if find_processes(data) != processes:
        raise StorageError(f"the number of processes in {data} has changed during the backup: make a new one")


def _until_complete(copies: Sequence[_Copy], require_processes: Callable[[], None]) -> tuple[int, Completeness]:
    """Repeat step 2 until the backup is complete.

    Begins again if a node was started or stopped, or lowered a recovery point, or if a partition moved. Returns
    `Manifest.moment_ms`, and what the backups have. The last of `copies` is process 0."""
    lost: list[str] = []
    for _ in range(ATTEMPTS_MAX):
        require_processes()
        states = [copy.state_of_node() for copy in copies]
        try:
            moment_ms, completeness = _copy_changes(copies)
        except (StorageError, FileNotFoundError):
            require_processes()
            if [copy.state_of_node() for copy in copies] == states:
                raise
            continue
        require_processes()
        lost = completeness.lost
        if not lost and [copy.state_of_node() for copy in copies] == states:
            return moment_ms, completeness
    data = copies[-1].data
    if lost:
        raise StorageError(
            f"there is no complete backup, because {data} lacks records of {some_of(lost)}. If these partitions are "
            "moving, try again later. Otherwise see `millstream cluster health`"
        )
    raise StorageError(f"{data} changes too often to be copied: wait until the node has settled")


def _copy_changes(copies: Sequence[_Copy]) -> tuple[int, Completeness]:
    earlier = [copy.begin() for copy in copies]
    for copy in copies:
        copy.segments_and_checkpoints()
    moment_ms = time.time_ns() // 1_000_000
    for copy in copies:
        copy.journal()
    for copy in copies:
        copy.new_partitions()
    later = [copy.end() for copy in copies]
    # A replica must have been in sync before its records were copied. A restore can only check that it was afterwards.
    nodes = [copy.as_node(image) for copy, image in zip(copies, later, strict=True)][::-1]
    image = newest_metadata(nodes)
    completeness = compare(image, nodes)
    before = compare(image, [copy.as_node(image) for copy, image in zip(copies, earlier, strict=True)][::-1])
    completeness.lost = sorted({*completeness.lost, *before.lost, *(name for copy in copies for name in copy.returned)})
    return moment_ms, completeness


class _Copy:
    """The backup of one node. `returned` are the replicas that moved away and came back during step 2."""

    def __init__(self, data: str, target: str) -> None:
        self._properties = read_meta_properties(ReadOnlyFilesystem(), data)
        self.files: dict[str, CopiedFile] = {}
        self.on_copied: OnCopied = lambda size: None
        self.data = data
        self.returned: list[str] = []
        self._target = target
        self._disk = Disk(ReadOnlyFilesystem(), 1)
        self._seen: set[str] = set()
        self._recovery_points: dict[tuple[str, int], int] = {}
        # The content of partition.metadata in each directory that was copied. It differs for each new directory.
        self._identities: dict[str, bytes | None] = {}

    def state_of_node(self) -> list[bytes | None]:
        return [self._disk.read_if_exists(f"{self.data}/{name}") for name in (LOCK_FILE, RECOVERY_POINTS)]

    def as_node(self, image: MetadataImage) -> CopiedNode:
        return CopiedNode(self._target, self._properties.node_id, self.files, image)

    # --- step 2, in this order ---------------------------------------------------------------------------------------

    def begin(self) -> MetadataImage:
        """Begin step 2: copy the metadata and the high watermarks.

        Returns the metadata, from before any record is copied."""
        self._seen = set(self.files)
        image = self.end()
        self._seen, self._identities, self.returned = set(), {}, []
        # Copied before the records: a high watermark above the end of a log would mean that records were lost.
        self._file(HIGH_WATERMARKS)
        return image

    def segments_and_checkpoints(self) -> None:
        self._recovery_points = read_checkpoint(self._disk, f"{self.data}/{RECOVERY_POINTS}")
        self.partitions(self._recovery_points)
        for entry in os.scandir(self.data):
            if entry.is_file() and entry.name not in SKIPPED_FILES and entry.name != HIGH_WATERMARKS:
                self._file(entry.name)
        if os.path.isdir(f"{self.data}/{PROCESSES_DIRECTORY}"):
            for entry in os.scandir(f"{self.data}/{PROCESSES_DIRECTORY}"):
                if entry.is_file():
                    self._file(f"{PROCESSES_DIRECTORY}/{entry.name}")

    def journal(self) -> None:
        self._journal(JOURNAL)

    def new_partitions(self) -> None:
        """Copy the directories that were created or replaced since the others were copied."""
        same = set()
        for name, former in self._identities.items():
            present = self._identity(name)
            if present in (former, None):
                same.add(name)
                continue
            self._forget_directory(name)
            with suppress(CorruptionError):  # it is being created
                if decode_metadata(former or b"", name) == decode_metadata(present or b"", name):
                    self.returned.append(name)
        self.partitions(self._recovery_points, without=same)

    def end(self) -> MetadataImage:
        """Copy the metadata and return it. Remove the copies of files that are gone."""
        self._metadata()
        gone = self.files.keys() - self._seen
        for name in gone:
            os.unlink(f"{self._target}/{name}")
            del self.files[name]
        for directory in {os.path.dirname(name) for name in gone} - {""}:
            with suppress(OSError):  # it has other files
                os.rmdir(f"{self._target}/{directory}")
        return copied_metadata(self._target, self.files)

    def finish(self, processes: Sequence[int], moment_ms: int) -> Manifest:
        """Make the backup durable, and write its manifest."""
        sync_files(self._target, self.files)
        files = {name: (file.size, file.crc) for name, file in sorted(self.files.items())}
        cluster_id, node_id = self._properties.cluster_id, self._properties.node_id
        manifest = Manifest(cluster_id, node_id, time.time_ns() // 1_000_000, files, processes, moment_ms)
        write_manifest(self._target, manifest)
        return manifest

    # --- partitions --------------------------------------------------------------------------------------------------

    def partitions(
        self, recovery_points: dict[tuple[str, int], int] | None = None, *, without: Iterable[str] = ()
    ) -> None:
        """Copy the directories of all partitions, except those in `without`.

        Without `recovery_points`, errors are ignored: a later call copies the partitions again."""
        try:
            names = {name for name in os.listdir(self.data) if parse_directory_name(name) is not None} - set(without)
        except FileNotFoundError:
            raise StorageError(f"{self.data} was removed during the backup: make a new one") from None
        for name in sorted(names):
            key = parse_directory_name(name)
            assert key is not None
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
                # It was deleted or replaced. Some files may be missing, or be those of another topic.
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
        names = sorted(os.listdir(f"{self.data}/{directory}"))
        logs = [name for name in names if name.endswith(".log")]
        for name in names:
            if name in logs:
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
        """Copy the batches that are new, and check them. `source` stays None if they end before the file does."""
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
        """Whether the file still begins with what was copied. It may have been truncated and written again.

        Two logs that have the same batch (offset, leader epoch and checksum) are equal up to there."""
        return self._disk.pread(path, RECORD_BATCH_HEADER_SIZE, file.last_position) == file.last_header

    # --- journal, metadata, other files --------------------------------------------------------------------------

    def _journal(self, directory: str) -> None:
        """Copy what is committed. A journal is always copied as a whole, because its files are reused."""
        self._seen = {name for name in self._seen if not (name.startswith(f"{directory}/") and name.endswith(".wal"))}
        previous = ""
        for name, parts in read_committed(ReadOnlyFilesystem(), f"{self.data}/{directory}"):
            self._write(f"{directory}/{name}", parts, is_new=name != previous)
            previous = name

    def _metadata(self) -> None:
        """Copy the metadata log. Begins again if a snapshot was taken meanwhile, which deletes the log before it."""
        failure = StorageError(f"{self.data}/{SNAPSHOT} changes too often to be copied: try again")
        for _ in range(ATTEMPTS_MAX):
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
        os.makedirs(os.path.dirname(path), exist_ok=True)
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


def sync_files(directory: str, names: Iterable[str]) -> None:
    """Make the files and their names durable."""
    disk = Disk(OsFilesystem(), 1)
    folders = {directory}
    for name in names:
        disk.sync(f"{directory}/{name}")
        folders.add(os.path.dirname(f"{directory}/{name}"))
    for folder in sorted(folders, reverse=True):
        disk.sync_directory(folder)
    disk.close()


# How fast a backup copies: slowly while clients write, or at the rate of `--throttle`.
#
# The backup and the node compete for the disk and the processor. While clients write, the backup therefore pauses after
# each piece, for PAUSE_FACTOR times as long as the piece took. So it uses the same share of a fast and of a slow disk.
# When nobody writes, it does not pause.

OnCopied = Callable[[int], None]

# How much longer a pause is than the work before it. With 9, the backup works a tenth of the time.
PAUSE_FACTOR = 9
# The shortest work before a pause. Shorter work is added up, so that small files do not cause many short pauses.
WORK_S_MIN = 0.002


class Timer:
    """The time of this computer."""

    def now_s(self) -> float:
        return time.monotonic()

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)


def yielding_to_clients(on_copied: OnCopied, journal: str, timer: Timer | None = None) -> OnCopied:
    """Returns `on_copied` with pauses as long as the node writes to the directory `journal`."""
    timer = timer or Timer()
    began_s, last_write = timer.now_s(), _last_write(journal)

    def call(size: int) -> None:
        nonlocal began_s, last_write
        on_copied(size)
        work_s = timer.now_s() - began_s
        if work_s < WORK_S_MIN:
            return
        before, last_write = last_write, _last_write(journal)
        if last_write != before:
            timer.sleep(PAUSE_FACTOR * work_s)
        began_s = timer.now_s()

    return call


def _last_write(directory: str) -> int:
    """Returns when a file in `directory` was last written, in ns, or 0 if there is no file, as with flush=os."""
    try:
        return max((entry.stat().st_mtime_ns for entry in os.scandir(directory)), default=0)
    except FileNotFoundError:  # the node may delete a file at this moment
        return 0


def at_most(bytes_per_second: int, on_copied: OnCopied, timer: Timer | None = None) -> OnCopied:
    """Returns `on_copied` with pauses that limit the backup to this rate."""
    timer = timer or Timer()
    began_s, total = timer.now_s(), 0

    def call(size: int) -> None:
        nonlocal total
        total += size
        on_copied(size)
        ahead_s = began_s + total / bytes_per_second - timer.now_s()
        if ahead_s > 0:
            timer.sleep(ahead_s)

    return call
