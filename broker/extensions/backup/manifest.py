"""`backup.json`: which files a backup has. It is written last, so a backup without it is incomplete.

{"format": 1, "cluster_id": "MkU3...", "node_id": 1, "created_ms": 1767225600000,
 "files": {"orders-0/00000000000000000000.log": [4096, 2774552283], ...}}      size and CRC-32C of each file

With `serve --processes`, the main process runs additional ones. Their backups are in processes/1, processes/2 and so
on. The format is then 2, and the field `processes` lists these numbers.

`moment_ms` is a time after the segments of all processes were copied, and before their journals. A manifest may lack
it.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from pathlib import Path

import msgspec

from millstream.broker.config.node_settings import PROCESSES_DIRECTORY
from millstream.wal import CorruptionError, OsFile, OsFilesystem, StorageError, write_atomically

FILE_NAME = "backup.json"
JOURNAL, METADATA = "journal", "metadata"
FORMAT = 1
FORMAT_WITH_PROCESSES = 2


class Manifest(msgspec.Struct, frozen=True, omit_defaults=True):
    cluster_id: str
    node_id: int
    created_ms: int
    files: Mapping[str, tuple[int, int]]
    processes: tuple[int, ...] = ()
    moment_ms: int | None = None


def find_processes(data: str) -> list[int]:
    """The numbers of the other processes that have a data directory in this one."""
    found = Path(data, PROCESSES_DIRECTORY).glob("*/meta.properties")
    return sorted(int(path.parent.name) for path in found if path.parent.name.isdecimal())


class ReadOnlyFilesystem(OsFilesystem):
    """Opens files only for reading, so that a backup may be on a read-only disk."""

    def open(self, path: str, *, create: bool = False) -> OsFile:
        assert not create, path
        return OsFile(os.open(path, os.O_RDONLY | os.O_CLOEXEC))


def write_manifest(directory: str, manifest: Manifest) -> None:
    content = {"format": FORMAT_WITH_PROCESSES if manifest.processes else FORMAT, **msgspec.to_builtins(manifest)}
    write_atomically(OsFilesystem(), f"{directory}/{FILE_NAME}", json.dumps(content, indent=1).encode())


def read_manifest(directory: str) -> Manifest:
    """Read the manifest of a backup. Raises StorageError if this is no complete backup."""
    path = f"{directory}/{FILE_NAME}"
    try:
        with open(path, "rb") as file:
            content = json.load(file)
        if content["format"] not in (FORMAT, FORMAT_WITH_PROCESSES):
            raise StorageError(f"{path} has format {content['format']}: restore it with the version that wrote it")
        return msgspec.convert(content, Manifest)
    except (FileNotFoundError, NotADirectoryError):
        raise StorageError(
            f"{directory} is not a complete backup: {FILE_NAME} is missing. It was interrupted, or is not a backup"
        ) from None
    except (ValueError, KeyError, TypeError, msgspec.ValidationError) as error:
        raise CorruptionError(f"{path} is damaged: {error}") from None
