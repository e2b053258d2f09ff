"""Notices files that another program removes, moves or replaces while the node runs.

Writes and syncs of an open file succeed even if it has no name any more, but the next start would not find the data.

| missing | effect |
|---|---|
| files of a partition | its log fails, and the node saves a copy of what is still open |
| an older segment | a finding |
| the journal's current file | as after a failed sync |
| `meta.properties` or the metadata log | a finding, because the next start would fail |

Checkpoints check each changed partition, too, before the journal is trimmed. The metadata log checks each commit.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from millstream.broker.cluster import StorageFailures
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.health.replicas import missing_segment_findings
from millstream.broker.log import Segment, check_in_place, rescue_segments
from millstream.broker.node.storage import Storage
from millstream.broker.partition import Partition, PartitionTable
from millstream.protocol import TopicIdPartition
from millstream.wal import StorageError

FILE_CHECK_S = 1.0
# A node with more partitions needs several checks for all of them.
PARTITIONS_PER_CHECK = 32
# How many older segments of a partition one check covers.
SEGMENTS_PER_CHECK = 4
_NEEDED_TO_START = ("meta.properties", "metadata", "metadata/snapshot")


class FileWatch:
    """Checks that the node's files are in place. Call `check` every FILE_CHECK_S."""

    def __init__(
        self,
        storage: Storage,
        partitions: PartitionTable,
        failures: StorageFailures,
        *,
        on_journal_lost: Callable[[StorageError], None],
    ) -> None:
        self._storage = storage
        self._partitions = partitions
        self._on_journal_lost = on_journal_lost
        self._failures = failures
        self._watches_journal = storage.flush != "os"
        # Only the keys, because a round can take minutes, and would keep deleted partitions in memory.
        self._unchecked: list[TopicIdPartition] = []
        self._rounds = 0
        self._missing_segments: dict[Partition, Segment] = {}
        self._seen = {"meta.properties", "metadata"}  # the snapshot is optional
        self._missing: set[str] = set()

    async def check(self) -> None:
        self._check_metadata()
        self._check_journal()
        if not self._unchecked:
            self._unchecked = [(each.topic_id, each.index) for each in self._partitions]
            self._rounds += 1
            self._missing_segments = self._still_missing()
        for _ in range(min(PARTITIONS_PER_CHECK, len(self._unchecked))):
            partition = self._partitions.find_by_id(*self._unchecked.pop())
            if partition is None:
                continue
            check_in_place(partition.log)
            self._check_older_segments(partition)
        for key in self._failures.unsaved:
            if (log := self._storage.logs.find(*key)) is not None:
                await rescue_segments(log, self._storage.logs.disk.filesystem, self._partitions.clock.now_ms())
            self._failures.files_saved(key)

    def _check_older_segments(self, partition: Partition) -> None:
        segments = partition.log.segments
        count = len(segments) - 1
        for number in range(min(count, SEGMENTS_PER_CHECK)):
            segment = segments[(self._rounds * SEGMENTS_PER_CHECK + number) % count]
            if _is_missing(partition, segment):
                self._missing_segments.setdefault(partition, segment)

    def _still_missing(self) -> dict[Partition, Segment]:
        return {each: segment for each, segment in self._missing_segments.items() if _is_missing(each, segment)}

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
        yield from missing_segment_findings(
            node_id, {each: segment.base_offset for each, segment in self._still_missing().items()}
        )
        if self._missing:
            yield Finding(
                Kind.FILES_REMOVED,
                Severity.WARNING,
                f"Node {node_id} cannot start again, because {min(self._missing)} was removed from its data directory",
                "Put it back, and keep clean-up jobs away from the data directory.",
                node_id,
            )


def _is_missing(partition: Partition, segment: Segment) -> bool:
    log = partition.log
    return log.is_open and log.segments.has(segment) and not log.disk.filesystem.exists(segment.log_path)
