"""The files and directories that repairs have set aside. They take disk space, but no log reads them.

<topic>-<partition>.<topic id>[-<number>]-failed-stray      the former directory of a failed replica
<topic>-<partition>.<topic id>-<number>-diverged-stray      records of another history
<topic>-<partition>.<topic id>-<number>-uncompared-stray    records that could not be compared with the leader's
<topic>-<partition>.<topic id>[-<number>]-stray             any other directory
<topic>-<partition>/<offset>.log.damaged or .set-aside      a segment
"""

from __future__ import annotations

import re
from contextlib import suppress

from millstream.protocol import TopicIdPartition
from millstream.wal import Filesystem

DIVERGED_SUFFIX = "-diverged-stray"
UNCOMPARED_SUFFIX = "-uncompared-stray"
FORMER_SUFFIX = "-failed-stray"
LEFTOVER_FILE_SUFFIXES = (".damaged", ".set-aside")
_FORMER = re.compile(r".+-([0-9]+)\.([0-9a-f]{32})(-[0-9]+)?" + FORMER_SUFFIX)
_STRAY = re.compile(r".+-[0-9]+\.([0-9a-f]{32})(-[0-9]+)?-stray")


class Leftovers:
    """The start adds the paths that it finds, and each repair adds its own. So nothing has to search for them."""

    __slots__ = ("former", "paths")

    def __init__(self) -> None:
        self.paths: set[str] = set()
        # The former directories of each replica.
        self.former: dict[TopicIdPartition, set[str]] = {}

    def add(self, path: str) -> None:
        self.paths.add(path)
        if key := _replica_of(path):
            self.former.setdefault(key, set()).add(path)

    def discard(self, path: str) -> None:
        self.paths.discard(path)
        if (key := _replica_of(path)) and (others := self.former.pop(key, set()) - {path}):
            self.former[key] = others


def _replica_of(path: str) -> TopicIdPartition | None:
    found = _FORMER.fullmatch(path)
    return None if found is None else (bytes.fromhex(found[2]), int(found[1]))


def stray_topic_id(path: str) -> bytes | None:
    """The topic id in the name of a plain `-stray` directory. None for other leftovers."""
    found = _STRAY.fullmatch(path)
    return None if found is None else bytes.fromhex(found[1])


def leftover_partition(path: str) -> str:
    """The name of the partition to which a leftover belonged, such as `orders-0`."""
    parent, name = path.split("/")[-2:]
    return parent if name.endswith(LEFTOVER_FILE_SUFFIXES) else re.sub(r"\.[0-9a-f]{32}[^.]*(\.new)?$", "", name)


def used_bytes(filesystem: Filesystem, path: str) -> int:
    """The size of a leftover or of a partition's directory. Files that cannot be measured count as empty."""
    paths, size_bytes = [path], 0
    with suppress(OSError):
        paths = [f"{path}/{name}" for name in filesystem.list(path)]
    for each in paths:
        with suppress(OSError):
            size_bytes += filesystem.size(each)
    return size_bytes
