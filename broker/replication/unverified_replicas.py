"""The replicas that may have records of another history, and must be compared with their leaders.

    <data>/unverified-replicas      one line for each: the name of its directory, a space, and a `DoubtCause`

The file exists only while there are such replicas. See `history_checks.py`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum

from millstream.broker.event_loop.background import in_worker
from millstream.broker.log import Disk, LogManager
from millstream.broker.metadata import MetadataImage, name_partitions
from millstream.broker.metadata_log import WrongDirectory
from millstream.wal import Filesystem

FILE_NAME = "unverified-replicas"


class DoubtCause(StrEnum):
    # The node's metadata was older than its partitions, so a leader may lack acknowledged records.
    OLD_METADATA = "old-metadata"
    # The node had no `meta.properties`, so its partitions may be those of another cluster.
    UNKNOWN_CLUSTER = "unknown-cluster"


class UnverifiedReplicas:
    """`doubts` is by the name of the directory."""

    def __init__(self, filesystem: Filesystem, data_directory: str, names: Iterable[str]) -> None:
        """`names` are the partitions in the data directory. Raises StorageError."""
        self._filesystem = filesystem
        self._path = f"{data_directory}/{FILE_NAME}"
        lines = set((Disk(filesystem, 1).read_if_exists(self._path) or b"").decode(errors="replace").splitlines())
        self.doubts = {name: each for name in names if lines for each in DoubtCause if f"{name} {each}" in lines}
        self._stored_count = len(lines)

    @property
    def has_file(self) -> bool:
        return self._stored_count > 0

    def add(self, names: Iterable[str], doubt: DoubtCause) -> None:
        """Call it at the start, before the reason for the doubt disappears. Blocks, and raises StorageError."""
        self.doubts |= {name: doubt for name in names if self.doubts.get(name) is not DoubtCause.UNKNOWN_CLUSTER}
        if self.doubts:
            self._write(self.doubts)

    def discard(self, name: str) -> None:
        self.doubts.pop(name, None)

    async def store(self) -> None:
        """Remove the discarded replicas from the file. Raises StorageError."""
        if len(self.doubts) != self._stored_count:
            await in_worker(self._write, dict(self.doubts))

    def _write(self, doubts: Mapping[str, DoubtCause]) -> None:
        disk = Disk(self._filesystem, 1)
        if doubts:
            disk.write_atomically(self._path, "".join(f"{name} {each}\n" for name, each in doubts.items()).encode())
        else:
            disk.remove(self._path)
        self._stored_count = len(doubts)


def refuse_discarded_partitions(logs: LogManager, unverified: UnverifiedReplicas, image: MetadataImage) -> None:
    """Raises WrongDirectory if the node has brought records of a partition that its topic does not have.

    A topic never loses partitions, so a restore or a recovery has discarded them. A partition that is added later
    would begin with these records, and no leader could correct it."""
    discarded = [
        str(log)
        for log in logs.logs.values()
        if log.log_end_offset and unverified.doubts.get(str(log)) is DoubtCause.UNKNOWN_CLUSTER
        if (topic := image.topics_by_id.get(log.topic_id)) is not None and log.partition >= len(topic.partitions)
    ]
    if discarded:
        raise WrongDirectory(
            f"{logs.data_directory} has records of {name_partitions(discarded)}, which this cluster has lost in a "
            "restore or a recovery. Keep the directory if you need them, and start this node with an empty one"
        )
