"""Refuses to start a node if a newer release wrote its partition files or journal entries in an unknown format.

The check runs before recovery, which would treat such data as damaged. Recovery would replace checkpoint files and skip
journal entries, and the newer release could not use the directory afterwards. The metadata log and the segments of the
journal have checks of their own.

A flipped bit can also raise a version. If a checksum proves that, the file is left to recovery like any damaged one.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from millstream.broker.log import (
    CHECKPOINT_VERSION,
    METADATA_FILE,
    Disk,
    has_damaged_checkpoint_version,
    has_damaged_metadata_version,
    is_node_file,
    journal_entries,
)
from millstream.broker.metadata_log import WrongDirectory
from millstream.wal import Filesystem, StorageError, committed_kinds

CHECKPOINT_SUFFIX = "-checkpoint"
# These patterns match the format version in the first line of a checkpoint file and of a partition's metadata file.
# They also require a second line, so that a damaged file is not mistaken for a newer format.
_OF_CHECKPOINT = re.compile(rb"([0-9]{1,4})\n.")
_OF_PARTITION = re.compile(rb"version: ([0-9]{1,4})\n.")
PARTITION_VERSION = 0


def refuse_newer_files(filesystem: Filesystem, data: str, names: Sequence[str], partitions: Sequence[str]) -> None:
    """Raises WrongDirectory if a checkpoint or partition has a newer format. `names` are the files in `data`."""
    disk = Disk(filesystem, 1)
    try:
        for name in names:
            if name.endswith(CHECKPOINT_SUFFIX) and is_node_file(name):
                is_damaged = partial(has_damaged_checkpoint_version, disk, data, name)
                _check_version(disk, f"{data}/{name}", _OF_CHECKPOINT, CHECKPOINT_VERSION, is_damaged)
        for name in partitions:
            path = f"{data}/{name}/{METADATA_FILE}"
            _check_version(disk, path, _OF_PARTITION, PARTITION_VERSION, has_damaged_metadata_version)
    finally:
        disk.close()


def _check_version(
    disk: Disk, path: str, first_line: re.Pattern[bytes], version_max: int, is_damaged: Callable[[bytes], bool]
) -> None:
    with suppress(StorageError):  # recovery deals with files that cannot be read
        content = disk.read_if_exists(path) or b""
        found = first_line.match(content)
        if found is not None and int(found[1]) > version_max and not is_damaged(content):
            raise _newer(f"{path} has format {int(found[1])}")


def refuse_newer_entries(filesystem: Filesystem, directory: str) -> None:
    """Raises WrongDirectory if the journal in `directory` has unknown kinds of entries.

    Raises StorageError if an entry is damaged."""
    if unknown := committed_kinds(filesystem, directory).difference(journal_entries.KINDS):
        raise _newer(f"{directory} has entries of kind {min(unknown)}")


def _newer(what: str) -> WrongDirectory:
    return WrongDirectory(
        f"{what}, which this version of the program does not know. Nothing was changed: start the version that wrote "
        "it, or a newer one"
    )
