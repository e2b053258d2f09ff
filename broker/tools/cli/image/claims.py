"""Gives each node its own directory on a volume that several containers share.

A node's name consists of its id and its file's `log.dirs`. The first node writes its name into the claim file of the
volume's data directory. Each other node gets a subdirectory with its name.

A new name with the id of a stopped node means that the user has changed `log.dirs`. The node keeps its directory, whose
claim file then has both names.
"""

from __future__ import annotations

import fcntl
import os
from pathlib import Path
from urllib.parse import quote

from millstream.broker.client.errors import ClientError
from millstream.broker.platform.data_directory import CLAIM_FILE, LOCK_FILE, create_private


def name_of_node(node_id: str, configured: Path) -> str:
    """Identifies a node across containers: `node2_tmp_kafka-logs.data`. No partition has such a name."""
    return quote(f"node{node_id}{os.path.abspath(configured)}.data").replace("/", "_")


def claim(shared: Path, node: str, warnings: list[str], *, has_data: bool) -> Path:
    """Return `shared`, or a subdirectory if another node came first. Raises ClientError."""
    if not has_data and directory_of(shared, node) == shared:
        _add_name(shared, node, only_as_first=True)
    own = directory_of(shared, node) or shared / node
    if own != shared:
        warnings.append(
            f"{shared} belongs to a node with another node.id or log.dirs, so this node uses a subdirectory. "
            f"If that was this node, set KAFKA_LOG_DIRS={shared}"
        )
    return own


def directory_of(shared: Path, node: str, *, has_other_data: bool = False) -> Path | None:
    """The node's directory, or else `shared` if it is unclaimed. Records a changed name. Raises ClientError."""
    prefix = node.partition("_")[0] + "_"
    names = {each: [each.name, *_names_in(each)] for each in sorted(shared.glob(f"{prefix}*.data"))}
    names[shared] = _names_in(shared)
    for directory, known in names.items():
        if node in known:
            return directory
    for directory, known in names.items():
        if not has_other_data and any(name.startswith(prefix) for name in known) and _has_stopped_node(directory):
            _add_name(directory, node)
            return directory
    return None if names[shared] else shared


def _names_in(directory: Path) -> list[str]:
    file = directory / CLAIM_FILE
    return file.read_text(encoding="latin-1").split() if os.access(file, os.R_OK) else []


def _add_name(directory: Path, node: str, *, only_as_first: bool = False) -> None:
    try:
        create_private(str(directory))
        with open(directory / CLAIM_FILE, "ab", buffering=0) as file:
            fcntl.flock(file, fcntl.LOCK_EX)  # containers start at the same time
            if not (only_as_first and file.seek(0, os.SEEK_END)):
                file.write(f"{node}\n".encode())
                os.fsync(file.fileno())
    except OSError as error:
        raise ClientError(f"cannot write {directory / CLAIM_FILE}: {error.strerror}") from None


def _has_stopped_node(directory: Path) -> bool:
    """True also for an unreadable directory, so that no empty cluster takes its place."""
    try:
        os.stat(directory / "metadata")
    except OSError as error:
        return not isinstance(error, FileNotFoundError | NotADirectoryError)
    try:
        with open(directory / LOCK_FILE, "rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return not isinstance(error, BlockingIOError)
    return True
