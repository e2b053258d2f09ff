"""Copies the data directory of a node while it serves clients. The backup is like the disk after a power failure.

    1. Copy everything, while files may still change.
    2. Ask the node not to replace or delete files. It goes on appending. Copy what has changed since then:
       high watermarks, partitions, checkpoints, the journal, partitions that are new, and the metadata log.

The journal has every append since the last checkpoint, and no checkpoint is made during step 2. So when the restored
node replays the journal, all partitions have the same state: that of the moment when the journal was copied. The
metadata are newer than the records, never older: no leader epoch, topic id or producer id is used twice.

With `serve --processes`, all processes take each step together. The main one, which has the newest metadata, is last.
Step 2 is repeated until the backups have all partitions that the metadata gives to these nodes (`completeness.py`).

With flush=interval, the journal lacks the last interval. With flush=os there is none, and each partition has the state
of the moment when it was copied.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from millstream.broker.config.node_settings import PROCESSES_DIRECTORY
from millstream.broker.extensions.backup.completeness import (
    Completeness,
    compare,
    copied_metadata,
    newest_metadata,
)
from millstream.broker.extensions.backup.left_out import left_out_of_backup
from millstream.broker.extensions.backup.manifest import (
    JOURNAL,
    Manifest,
    find_processes,
)
from millstream.broker.extensions.backup.node_backup import NodeBackup
from millstream.broker.extensions.backup.pace import OnCopied, at_most, yielding_to_clients
from millstream.broker.metadata import name_partitions
from millstream.broker.platform.data_directory import no_changed_files
from millstream.wal import StorageError

# How long to wait for the node to pause its clean-up. It may first have to finish the compaction of a large partition.
PAUSE_WAIT_S = 600.0
# The most attempts at the final copy, which copies what has changed since the full copy. It is repeated if a node was
# started or stopped, or truncated a log, or if a partition moved.
ATTEMPTS_MAX = 20


@dataclass(frozen=True, slots=True)
class Created:
    """The result of `create_backup`.

    With `serve --processes`, each process has its own backup. `manifest` is that of the main process, and `bytes` is
    the total size of all. `left_out` are the kinds of state that it lacks, wholly or in part."""

    manifest: Manifest
    bytes: int
    completeness: Completeness
    left_out: Sequence[str]


def create_backup(
    data: str, target: str, on_copied: OnCopied = lambda size: None, *, bytes_per_second: int | None = None
) -> Created:
    """Copy the data directory `data`, with those of other processes in it, to `target`, which must be empty or missing.

    `bytes_per_second` limits the first, full copy. Without it, that copy slows down while clients write
    (`yielding_to_clients`). The final copy of what has changed is never slowed, because the node postpones its clean-up
    meanwhile.
    Raises WrongDirectory, DirectoryInUse, UnknownMetadata, StorageError, and CorruptionError if `data` is damaged.
    """
    first = NodeBackup(data, target)
    if Path(target).resolve().is_relative_to(Path(data).resolve()):
        raise StorageError(f"{target} is inside of the data directory: choose another place, if possible another disk")
    # Only the owner may read it, because it contains the records and the keys of users.
    os.makedirs(target, mode=0o700, exist_ok=True)
    if os.listdir(target):
        raise StorageError(f"{target} is not empty: name a new directory for each backup")
    processes = find_processes(data)
    parts = [f"{PROCESSES_DIRECTORY}/{number}" for number in processes]
    copies = [*(NodeBackup(f"{data}/{part}", f"{target}/{part}") for part in parts), first]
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
    size = sum(file.size for copy in copies for file in copy.files.values())
    left_out = left_out_of_backup(copied_metadata(target, first.files), completeness.lacking)
    return Created(manifest, size, completeness, left_out)


def _require_processes(data: str, processes: Sequence[int]) -> None:
    if find_processes(data) != processes:
        raise StorageError(f"the number of processes in {data} has changed during the backup: make a new one")


def _until_complete(copies: Sequence[NodeBackup], require_processes: Callable[[], None]) -> tuple[int, Completeness]:
    """Copy what has changed since the first, full copy, and repeat that until the backup is complete.

    The copy is repeated if meanwhile a node was started or stopped, a node lowered a recovery point, or a partition
    moved. `copies` has one backup per process, with the main process last. Returns the time to store as
    `Manifest.moment_ms`, and which partitions the backups have."""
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
            f"there is no complete backup, because {data} lacks records of {name_partitions(lost)}. If these "
            "partitions are moving, try again later. Otherwise see `millstream cluster health`"
        )
    raise StorageError(f"{data} changes too often to be copied: wait until the node has settled")


def _copy_changes(copies: Sequence[NodeBackup]) -> tuple[int, Completeness]:
    earlier = [copy.begin() for copy in copies]
    for copy in copies:
        copy.segments_and_checkpoints()
    moment_ms = time.time_ns() // 1_000_000
    for copy in copies:
        copy.journal()
    for copy in copies:
        copy.new_partitions()
    later = [copy.end() for copy in copies]
    # A replica is only complete if it was in sync both before and after the copy, so check both versions of the
    # metadata. The backup keeps only the later version, so a restore could not make this check.
    nodes = [copy.as_node(image) for copy, image in zip(copies, later, strict=True)][::-1]
    image = newest_metadata(nodes)
    completeness = compare(image, nodes)
    before = compare(image, [copy.as_node(image) for copy, image in zip(copies, earlier, strict=True)][::-1])
    completeness.lost = sorted({*completeness.lost, *before.lost, *(name for copy in copies for name in copy.returned)})
    return moment_ms, completeness
