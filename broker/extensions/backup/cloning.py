"""Starts the cluster of a test with the data of a backup. Each node gets a copy, and the backup never changes.

The files are copied by the kernel. Btrfs, XFS and other file systems with reflinks then share the blocks until a node
changes them. Hard links would not be safe, because a node truncates logs and reuses journal files in place.
"""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from millstream.broker.extensions.backup.manifest import METADATA, Manifest, read_manifest
from millstream.broker.extensions.backup.restoring import check_backup, crc_of, with_replicas_on
from millstream.broker.log import KEEP_OLD_RECORDS, RESTORED
from millstream.broker.metadata_log import (
    MetaProperties,
    begin_new_cluster,
    new_uuid,
    uuid_text,
    write_meta_properties,
)
from millstream.wal import OsFilesystem, StorageError


def clone_backup(backup: str, directories: Mapping[int, str]) -> None:
    """Copy the backup to the data directory of each node, by node id. The nodes then form a new cluster.

    Every node has a replica of every partition. Partitions that the backup lacks are empty. Nothing is synced to disk.
    Raises StorageError if the backup is incomplete or of a newer version, UnknownMetadata if only its metadata log is
    too new, and CorruptionError with file and position if it is damaged."""
    manifest = read_manifest(backup)
    if manifest.processes:
        raise StorageError(
            f"{backup} has the data of {len(manifest.processes) + 1} processes. Combine them with `millstream restore "
            "--as-new-cluster`, and make a backup of the result"
        )
    if not all(_is_whole(f"{backup}/{name}", size, crc) for name, (size, crc) in manifest.files.items()):
        check_backup(backup)  # a slower check, which raises an error that says what is damaged
    cluster_id, nodes = uuid_text(new_uuid()), list(directories)
    for node_id, data in directories.items():
        _copy_files(backup, manifest, data)
        filesystem = OsFilesystem()
        begin_new_cluster(filesystem, f"{data}/{METADATA}", nodes, partial(with_replicas_on, nodes, cluster_id))
        properties = MetaProperties(cluster_id, node_id, uuid_text(new_uuid()))
        write_meta_properties(filesystem, data, properties)
        Path(data, RESTORED).touch()
        Path(data, KEEP_OLD_RECORDS).unlink(missing_ok=True)  # tests decide when retention applies


def _copy_files(backup: str, manifest: Manifest, data: str) -> None:
    for directory in {os.path.dirname(name) for name in manifest.files}:
        os.makedirs(f"{data}/{directory}", mode=0o700, exist_ok=True)
    for name, (size, _) in manifest.files.items():
        _copy_file(f"{backup}/{name}", f"{data}/{name}", size)


def _is_whole(path: str, size: int, crc: int) -> bool:
    return os.path.exists(path) and os.path.getsize(path) == size and crc_of(path) == crc


def _copy_file(source: str, target: str, size: int) -> None:
    if not _copy_within_kernel(source, target, size):
        shutil.copyfile(source, target)
    # Keep the modification time, which gives the age of a segment without timestamps.
    shutil.copystat(source, target)


def _copy_within_kernel(source: str, target: str, size: int) -> bool:
    """Copy a file with `copy_file_range`.

    Returns False if the platform or the file system cannot do it. The target may then be missing or cut."""
    # conda-forge builds Python for old Linux systems, so it can lack `os.copy_file_range` even on Linux.
    if sys.platform != "linux" or not hasattr(os, "copy_file_range"):
        return False
    try:
        with open(source, "rb") as reader, open(target, "wb") as writer:
            while size > 0 and (copied := os.copy_file_range(reader.fileno(), writer.fileno(), size)):
                size -= copied
    except OSError:
        return False
    return True
