"""Tells the files that a node has made from everything else on its volume.

A node reads, renames and removes only its own files. The whole name must match, never just its ending. A directory is
a partition only if it also has a partition's files: `backup-2026-11-30` is a valid name of one.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Sequence
from dataclasses import dataclass, field

from millstream.broker.log.files.disk import Disk
from millstream.protocol import TopicPartition
from millstream.wal import Filesystem, remove_own_files, storage_error

logger = logging.getLogger(__name__)

METADATA_FILE = "partition.metadata"
# How many names of a directory one log line lists.
NAMED_MAX = 20

_PARTITION = re.compile(r"(.+)-(0|[1-9][0-9]*)")
_RENAMED = r".+-[0-9]+\.[0-9a-f]{32}(-[0-9]+)?"
_DELETED = re.compile(_RENAMED + "-delete")
_STRAY = re.compile(_RENAMED + r"(-failed|-diverged|-uncompared)?-stray(\.new)?")
_IN_PARTITION = re.compile(
    r"""[0-9]{20}\.(log|index|timeindex|txnindex|summary)(\.(deleted|cleaned|swap|tmp))?
      | [0-9]{20}\.(snapshot|needs-repair)(\.deleted)?
      | [0-9]{20}\.log(\.[0-9]+)?\.(damaged|set-aside)
      | (partition\.metadata|leader-epoch-checkpoint)(\.tmp)?
      | producers\.tmp | copy-source | replace-all""",
    re.VERBOSE,
)
# What a node appends to the name of a file that is not, or not yet, a part of a log.
_ADDED_SUFFIX = re.compile(r"(\.(deleted|cleaned|swap|tmp)|(\.[0-9]+)?\.(damaged|set-aside))$")
_IN_DATA_DIRECTORY = re.compile(
    r"""( (recovery-point|log-start|cleaner|replication|metadata)-offset-checkpoint
        | (logs|empty-producer-state|closed-size|creation-id)-checkpoint | unverified-replicas
        | meta\.properties | first-users | first-cluster-id | first-controllers
        | waits-for-vote | boot-id | may-lack-records | restored | old-producer-ids | object-lineage
        | keep-old-records | lifted-retention | rewind-groups | pause-mirrors | applied-setup | queue-settings
        | \.kafka_cleanshutdown | \.lock | \.backup\.lock | \.claim | \.reserve | \.write-check | \.disk-probe
        )(\.tmp)?""",
    re.VERBOSE,
)
# Directories of the node that are not partitions, and one that file systems make.
_EXPECTED = frozenset({"journal", "metadata", "metadata.incomplete", "processes", "test-control", ".run", "lost+found"})


@dataclass(slots=True)
class DataListing:
    """The names in a data directory, by what they are.

    `unreadable` have the name of a partition, but their content is unknown."""

    partitions: dict[str, TopicPartition] = field(default_factory=dict)
    unreadable: dict[str, TopicPartition] = field(default_factory=dict)
    deleted: list[str] = field(default_factory=list)
    strays: list[str] = field(default_factory=list)
    foreign: list[str] = field(default_factory=list)


def classify_names(filesystem: Filesystem, data_directory: str, names: Sequence[str]) -> DataListing:
    """Find out what the `names` in a data directory are."""
    found = DataListing()
    for name in names:
        if (key := parse_directory_name(name)) is not None:
            try:
                if _has_partition_files(filesystem, f"{data_directory}/{name}"):
                    found.partitions[name] = key
                else:
                    found.foreign.append(name)
            except OSError:
                found.unreadable[name] = key
        elif is_deleted_partition(name):
            found.deleted.append(name)
        elif _STRAY.fullmatch(name):
            found.strays.append(name)
        elif not is_node_file(name) and name not in _EXPECTED:
            found.foreign.append(name)
    return found


def _has_partition_files(filesystem: Filesystem, path: str) -> bool:
    try:
        return filesystem.exists(f"{path}/{METADATA_FILE}") or any(map(is_partition_file, filesystem.list(path)))
    except NotADirectoryError:
        return False


def parse_directory_name(name: str) -> TopicPartition | None:
    """Returns (topic, partition), or None if no partition can have this name."""
    found = _PARTITION.fullmatch(name)
    return None if found is None else (found[1], int(found[2]))


def is_deleted_partition(name: str) -> bool:
    return _DELETED.fullmatch(name) is not None


def is_node_file(name: str) -> bool:
    """Whether a node makes a file of this name directly in its data directory."""
    return _IN_DATA_DIRECTORY.fullmatch(name) is not None


def is_partition_file(name: str) -> bool:
    """Whether a node makes a file of this name in the directory of a partition."""
    return _IN_PARTITION.fullmatch(name) is not None


def original_name(name: str) -> str:
    """The name without a suffix such as `.swap` or `.2.set-aside`. These suffixes do not change the file's format."""
    return _ADDED_SUFFIX.sub("", name)


def partition_files(disk: Disk, directory: str) -> list[str]:
    """Returns the sorted names of the node's files in the directory of a partition. Raises StorageError."""
    return list(filter(is_partition_file, disk.list(directory)))


def remove_partition(disk: Disk, directory: str) -> None:
    """Remove the files of a partition, and its directory unless that has other files. Raises StorageError."""
    disk.forget_directory(directory)
    try:
        name_foreign(directory, remove_own_files(disk.filesystem, directory, is_partition_file))
    except OSError as error:
        raise storage_error(error, "remove", directory) from error


def name_foreign(directory: str, names: Sequence[str]) -> None:
    """Log the names in `directory` that are not the node's, if there are any."""
    if names:
        more = f" and {len(names) - NAMED_MAX} more" if len(names) > NAMED_MAX else ""
        listed = ", ".join(map(repr, names[:NAMED_MAX]))
        logger.warning("%s has files that this node did not make, and leaves alone: %s%s", directory, listed, more)


def name_unused(data_directory: str, found: DataListing) -> None:
    """Log what takes space in the data directory, although the node does not use it."""
    name_foreign(data_directory, found.foreign)
    if found.strays:
        logger.warning(
            "%d directories in %s were set aside, for example %s. `millstream cluster health` lists them. Remove "
            "them to free disk space if you do not need their records",
            len(found.strays),
            data_directory,
            found.strays[0],
        )
