"""Directory of one partition: its name, and `partition.metadata`, which has the topic id (KIP-516).

    version: 0
    topic_id: 22 characters, the topic id in URL-safe base64 without padding
    creation_id: a random number
    checksums: the CRC-32C of each other line. An operator may remove creation_id, so the file has none as a whole

Kafka does not have the last two lines, and a file may lack them.

The creation id tells apart the directories that one replica had. If a directory was missing and is put back later, the
journal and the checkpoint files describe the one that replaced it meanwhile. See replay.py.

The directory of a deleted partition is renamed to `<topic>-<partition>.<topic id>-delete` and removed later. A replica
that is not assigned to this node is renamed to `…-stray`. It stays until the deletion of its topic, or until
an operator removes it.
"""

from __future__ import annotations

import logging
import threading
from base64 import b64decode, urlsafe_b64encode
from collections.abc import Container, Iterable
from contextlib import suppress
from dataclasses import dataclass
from itertools import count

from millstream.broker.event_loop.background import end_if_interrupted
from millstream.broker.log.files.disk import Disk, LogDisk, parent_of
from millstream.broker.log.files.leftovers import FORMER_SUFFIX
from millstream.broker.log.files.own_files import METADATA_FILE, remove_partition
from millstream.checksum import crc32c
from millstream.wal import CorruptionError, Filesystem, StorageError

logger = logging.getLogger(__name__)

DELETE_SUFFIX = "-delete"
STRAY_SUFFIX = "-stray"
NAME_BYTES_MAX = 255
# Stands for a missing creation id: `partition.metadata` may lack this random number.
UNKNOWN_CREATION = 0


@dataclass(slots=True)
class LogIdentity:
    directory: str
    topic: str
    topic_id: bytes
    partition: int
    creation_id: int = UNKNOWN_CREATION

    def __str__(self) -> str:
        return directory_name(self.topic, self.partition)


def directory_name(topic: str, partition: int) -> str:
    return f"{topic}-{partition}"


def renamed(topic: str, partition: int, topic_id: bytes, suffix: str) -> str:
    """Returns the name for a deleted or stray partition directory. Shortens topic names that would not fit."""
    ending = f"-{partition}.{topic_id.hex()}{suffix}"
    return topic[: NAME_BYTES_MAX - len(ending)] + ending


def encode_metadata(topic_id: bytes, creation_id: int = UNKNOWN_CREATION) -> bytes:
    lines = [b"version: 0", b"topic_id: " + urlsafe_b64encode(topic_id).rstrip(b"=")]
    if creation_id:
        lines.append(b"creation_id: %d" % creation_id)
    lines.append(b"checksums: " + b" ".join(map(_checksum, lines)))
    return b"\n".join([*lines, b""])


def _checksum(line: bytes) -> bytes:
    return b"%08x" % crc32c(line)


def decode_metadata(data: bytes, path: str) -> bytes:
    """Returns the topic id. Raises CorruptionError if the file is damaged."""
    try:
        lines = dict(line.split(": ", 1) for line in data.decode().splitlines())
        # From Python 3.15 on, `urlsafe_b64decode` warns of "+" and "/", and it will drop them.
        topic_id = b64decode(lines["topic_id"].replace("-", "+").replace("_", "/") + "==")
    except (ValueError, KeyError) as error:
        raise CorruptionError(f"{path} has no valid topic id") from error
    if lines.get("version") != "0" and has_damaged_metadata_version(data):
        raise CorruptionError(f"{path} is damaged (its first line must be `version: 0`)")
    if lines.get("version") != "0" or len(topic_id) != 16:
        raise CorruptionError(f"{path} has version {lines.get('version')} and a topic id of {len(topic_id)} bytes")
    if data.rpartition(b"\n")[2].startswith(b"creation_id"):
        raise CorruptionError(f"{path} ends inside its creation id")
    checksums = lines.get("checksums", "").encode().split(b" ")
    if b"\0" in data or (b"checksums: " in data and not _has_checksums(data, checksums)):
        raise CorruptionError(f"{path} has a wrong checksum (if its other lines are right, remove the line checksums)")
    return topic_id


def _has_checksums(data: bytes, checksums: list[bytes]) -> bool:
    found = [_checksum(line) for line in data.splitlines() if line and not line.startswith(b"checksums")]
    return data.endswith(b"\n") and found in (checksums, checksums[:2]) and all(len(each) == 8 for each in checksums)


def has_damaged_metadata_version(data: bytes) -> bool:
    """Whether the checksums in `partition.metadata` prove that it was written with version 0, whatever it says now."""
    original = b"version: 0\n" + data.partition(b"\n")[2]
    return _has_checksums(original, original.rpartition(b"checksums: ")[2].split())


def decode_creation_id(data: bytes) -> int:
    """Returns the creation id in `partition.metadata`, or UNKNOWN_CREATION. `data` must pass `decode_metadata`."""
    lines = dict(line.split(": ", 1) for line in data.decode().splitlines())
    number = lines.get("creation_id", "")
    return int(number) if number.isdigit() else UNKNOWN_CREATION


# `copy-source`: a new replica of a compacted topic records the leader from which it catches up.
#
# The file has the leader's node id as text. It exists until the replica is in sync for the first time. A log without
# this file is complete up to its end.
#
# If the leader changes earlier, the catch-up must start again. The former leader may still have records that the new
# one has compacted away, together with the tombstones or transaction markers that came after them. A log that was
# copied from both would keep such records for ever. Apache Kafka does not check this.


CATCH_UP_SOURCE_FILE = "copy-source"
# Leader id of a catch-up if the partition had no leader, or if a power failure damaged the file.
UNKNOWN_LEADER = -1


class CatchUpSource:
    """The `copy-source` file, which names the leader from which a new replica catches up.

    `leader_id` is None if the log is not catching up."""

    __slots__ = ("_disk", "_new_files", "_path", "leader_id")

    def __init__(self, disk: LogDisk, directory: str, new_files: NewFiles, leader_id: int | None) -> None:
        self._disk = disk
        self._path = f"{directory}/{CATCH_UP_SOURCE_FILE}"
        self._new_files = new_files
        self.leader_id = leader_id

    def begin_catch_up(self, leader_id: int) -> None:
        """Record that the log is empty, and that it catches up from `leader_id`. Raises StorageError.

        The file is durable before the first write is acknowledged."""
        if self.leader_id == leader_id:
            return
        self._disk.write_new(self._path, [b"%d\n" % leader_id])
        self._new_files.add(self._path)
        self.leader_id = leader_id

    def end_catch_up(self) -> None:
        """Remove the `copy-source` file, because the replica has caught up and is in sync."""
        if self.leader_id is None:
            return
        self.leader_id = None
        self._new_files.became_durable([self._path])
        try:
            self._disk.remove(self._path)
        except StorageError as error:
            logger.warning("%s could not be removed, so a restart may copy the log again: %s", self._path, error)


def read_catch_up_source(disk: Disk, directory: str, names: Container[str]) -> int | None:
    """Returns the id of the leader from which the log catches up.

    `names` are the files in the directory. Returns None if the log is complete."""
    if CATCH_UP_SOURCE_FILE not in names:
        return None
    content = disk.read_all(f"{directory}/{CATCH_UP_SOURCE_FILE}").strip()
    return int(content) if content.isdigit() else UNKNOWN_LEADER


class DelayedDeletions:
    """Deleted segments and directories of deleted logs. They are removed after a delay.

    The event loop and worker threads both add paths, so a lock protects them."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._due: list[tuple[int, str, int]] = []  # (due ms, path, bytes)
        self._delayed: list[tuple[int, str, int]] = []  # (delay ms, path, bytes); the delay starts at the next `take`

    @property
    def waiting_bytes(self) -> int:
        """The size of the files from `add_delayed` that were not taken yet."""
        with self._lock:
            return sum([entry[2] for entry in self._due + self._delayed])

    def add(self, path: str, *, due_ms: int) -> None:
        self._due.append((due_ms, path, 0))

    def add_delayed(self, path: str, *, delay_ms: int, size_bytes: int = 0) -> None:
        """Like `add`, for worker threads, which do not know the time. The delay starts at the next `take`."""
        with self._lock:
            self._delayed.append((delay_ms, path, size_bytes))

    def take(self, now_ms: int, *, at_once: bool = False) -> list[str]:
        with self._lock:
            delayed, self._delayed = self._delayed, []
        self._due += [(now_ms + delay_ms, path, size_bytes) for delay_ms, path, size_bytes in delayed]
        due = [path for due_ms, path, _ in self._due if at_once or due_ms <= now_ms]
        self._due = [] if at_once else [entry for entry in self._due if entry[0] > now_ms]
        return due


def remove_paths(filesystem: Filesystem, paths: list[str]) -> int:
    """Remove the paths that `take_deleted` returned. Returns how many were removed. Runs on a worker thread.

    The next start removes those that the disk refuses to remove, or that an interruption leaves.
    Raises StorageError if none can be removed safely."""
    disk, removed = Disk(filesystem, 1), 0
    for parent in {parent_of(path) for path in paths if path.endswith(DELETE_SUFFIX)}:
        # Sync the rename first. If a crash restores the old name, its directory must be complete.
        disk.sync_directory(parent)
    for path in paths:
        end_if_interrupted()
        try:
            if path.endswith(DELETE_SUFFIX):
                remove_partition(disk, path)
            else:
                disk.remove(path)
            removed += 1
        except StorageError as error:
            logger.error("%s; it takes disk space until the next start", error)
    return removed


# Files of a log that were created, but whose names may not be durable yet.
#
# Journal entries have only the topic id. So a replay after a crash needs the log's directory with `partition.metadata`,
# and these must be durable before the first write is acknowledged.


class NewFiles:
    """The files of a log whose names may not be durable yet.

    `paths` is an ordered set. The event loop adds files, and a checkpoint's thread reports them as durable."""

    __slots__ = ("_directory", "_disk", "paths")

    def __init__(self, disk: LogDisk, directory: str, paths: Iterable[str]) -> None:
        self._disk = disk
        self._directory = directory
        self.paths = dict.fromkeys(paths)

    def add(self, path: str) -> None:
        self.paths[path] = None

    def current(self) -> tuple[str, ...]:
        """Returns the paths as they are now.

        The checkpoint's thread may remove paths meanwhile. Without the GIL, `copy` is then safe, but iterating is
        not."""
        return tuple(self.paths.copy())

    def make_durable(self) -> None:
        """Sync the files, their names, and the name of the directory. Raises StorageError."""
        if not self.paths:
            return
        paths = self.current()
        for path in paths:
            self._disk.sync(path)
        self._disk.sync_directory(self._directory)
        self._disk.sync_directory(parent_of(self._directory))
        self.became_durable(paths)

    def became_durable(self, paths: Iterable[str]) -> None:
        """Forget these files: they and their names are durable, or they were removed."""
        for path in paths:
            self.paths.pop(path, None)


class PartitionDirectories:
    """Names, deletes and sets aside the partition directories of a data directory.

    `has_changed` is true while the data directory needs a sync."""

    def __init__(self, disk: Disk, data_directory: str) -> None:
        self._disk = disk
        self._data_directory = data_directory
        self.deletions = DelayedDeletions()
        self.has_changed = False

    def path(self, topic: str, partition: int) -> str:
        return f"{self._data_directory}/{directory_name(topic, partition)}"

    def refuse_other_case(self, topic: str, partition: int) -> None:
        """Raise StorageError if another topic has this directory, because the file system ignores case, as on macOS."""
        name = directory_name(topic, partition)
        if not self._disk.exists(self.path(topic, partition)):
            return
        names = self._disk.list(self._data_directory)
        others = [other for other in names if other.lower() == name.lower()]
        if name not in names and others:
            raise StorageError(
                f"{name} needs the same directory as {others[0]}, because the file system of {self._data_directory} "
                "ignores case: delete one of the topics"
            )

    def delete(self, topic: str, partition: int, topic_id: bytes, due_ms: int) -> None:
        """Rename the directory now, and remove it at `due_ms`."""
        self.deletions.add(self._rename(topic, partition, topic_id, DELETE_SUFFIX), due_ms=due_ms)

    def set_aside(self, topic: str, partition: int, topic_id: bytes) -> None:
        target = self._rename(topic, partition, topic_id, STRAY_SUFFIX)
        self._disk.leftovers.add(target)
        logger.warning(
            "%s is no longer assigned to this node, or its topic was created again; its files are kept in %s: remove "
            "them to free disk space",
            directory_name(topic, partition),
            target,
        )

    def set_aside_failed(self, topic: str, partition: int, topic_id: bytes, creation_id: int | None) -> None:
        """Make way for a new copy. `creation_id` is None unless the directory is known to belong to this topic."""
        if self._disk.exists(self.path(topic, partition)):
            target = self._rename(topic, partition, topic_id, FORMER_SUFFIX)
            self._disk.leftovers.add(target)
            logger.warning("the former files of %s are in %s", directory_name(topic, partition), target)
            if creation_id is not None:
                with suppress(StorageError):  # the directory may then stay until an operator deletes it
                    self._restore_metadata(f"{target}/{METADATA_FILE}", topic_id, creation_id)

    def _restore_metadata(self, path: str, topic_id: bytes, creation_id: int) -> None:
        """Write a lost topic id again. After compaction or retention, no batch shows that the topic is the same."""
        try:
            decode_metadata(self._disk.read_if_exists(path) or b"", path)
        except CorruptionError:
            self._disk.write_new(path, [encode_metadata(topic_id, creation_id)])

    def has_topic_id(self, directory: str, topic_id: bytes) -> bool:
        """A directory that was in the way of a new log has that log's topic id in its name, whatever it contains."""
        path = f"{directory}/{METADATA_FILE}"
        with suppress(StorageError):
            return decode_metadata(self._disk.read_all(path), path) == topic_id
        return False

    def delete_former(self, path: str) -> None:
        """Delete a directory that was set aside. Raises StorageError."""
        name, _, ending = path.rpartition(".")
        targets = (f"{name}.{ending.partition('-')[0]}-{number}{DELETE_SUFFIX}" for number in count(1))
        target = next(each for each in targets if not self._disk.exists(each))
        self._disk.rename(path, target)
        logger.info("%s is no longer needed, and is deleted", path)
        self.deletions.add(target, due_ms=0)

    def _rename(self, topic: str, partition: int, topic_id: bytes, suffix: str) -> str:
        """Rename the directory to a name that nothing else has. Returns the new path."""
        ending, number = suffix, 1
        while self._disk.exists(target := f"{self._data_directory}/{renamed(topic, partition, topic_id, ending)}"):
            number += 1
            ending = f"-{number}{suffix}"
        self._disk.rename(self.path(topic, partition), target)
        self.has_changed = True
        return target
