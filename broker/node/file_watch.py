"""Notices files that another program removes, moves or replaces while the node runs.

Writes and syncs of an open file succeed even if it has no name any more, but the next start would not find the data.

| missing | effect |
|---|---|
| files of a partition | it refuses records. The node stops if another replica is in sync |
| the journal's current file | as after a failed sync |
| `meta.properties` or the metadata log | a finding, because the next start would fail |

Checkpoints check each changed partition, too, before the journal is trimmed. The metadata log checks each commit.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.health.replicas import removed_findings
from millstream.broker.log import check_in_place
from millstream.broker.metadata import MetadataPublisher
from millstream.broker.node.storage import Storage
from millstream.broker.partition import Partition, PartitionTable
from millstream.wal import StorageError

FILE_CHECK_S = 1.0
# A node with more partitions needs several checks for all of them.
PARTITIONS_PER_CHECK = 32
_NEEDED_TO_START = ("meta.properties", "metadata", "metadata/snapshot")


class FileWatch:
    """Checks that the node's files are in place. Call `check` every FILE_CHECK_S."""

    def __init__(
        self,
        storage: Storage,
        partitions: PartitionTable,
        publisher: MetadataPublisher,
        *,
        on_journal_lost: Callable[[StorageError], None],
        stop_node: Callable[[str], None],
    ) -> None:
        self._storage = storage
        self._partitions = partitions
        self._on_journal_lost = on_journal_lost
        self._publisher = publisher
        self._stop_node = stop_node
        self._watches_journal = storage.flush != "os"
        self._unchecked: list[Partition] = []
        self._seen = {"meta.properties", "metadata"}  # the snapshot is optional
        self._missing: set[str] = set()

    async def check(self) -> None:
        self._check_metadata()
        self._check_journal()
        self._unchecked = self._unchecked or list(self._partitions)
        for _ in range(min(PARTITIONS_PER_CHECK, len(self._unchecked))):
            partition = self._unchecked.pop()
            check_in_place(partition.log)
            if partition.log.has_lost_files and not partition.log.is_closed and self._has_successor(partition):
                self._stop_node(partition.log.failure)

    def _has_successor(self, partition: Partition) -> bool:
        topic = self._publisher.image.topics_by_id.get(partition.log.topic_id)
        isr = () if topic is None else topic.partitions[partition.index].isr
        return any(node_id != self._partitions.node_id for node_id in isr)

    def _check_metadata(self) -> None:
        logs = self._storage.logs
        present = {name for name in _NEEDED_TO_START if logs.disk.exists(f"{logs.data_directory}/{name}")}
        self._seen |= present
        self._missing = self._seen - present

    def _check_journal(self) -> None:
        try:
            if self._watches_journal:
                self._storage.journal.require_in_place()
        except StorageError as error:
            self._watches_journal = False
            self._on_journal_lost(error)

    def findings(self) -> Iterator[Finding]:
        node_id = self._partitions.node_id
        yield from removed_findings(node_id, [each for each in self._partitions if each.log.has_lost_files])
        if self._missing:
            yield Finding(
                Kind.FILES_REMOVED,
                Severity.WARNING,
                f"Node {node_id} cannot start again, because {min(self._missing)} was removed from its data directory",
                "Put it back, and keep clean-up jobs away from the data directory.",
                node_id,
            )
