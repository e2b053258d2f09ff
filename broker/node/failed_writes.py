"""What a node does when it cannot write records. It never stops where that would end reads.

| failure | the node |
|---|---|
| a write to a segment | reports that its disk refuses writes. Other replicas lead where they can write |
| the journal | does the same. Only a restart helps, so it also stops as soon as the others can do without it |
"""

from __future__ import annotations

from collections.abc import Callable

from millstream.broker.health.disk import Disk
from millstream.broker.metadata import MetadataPublisher
from millstream.broker.node.metadata_services import MetadataServices
from millstream.broker.partition import Partition, PartitionTable


class FailedWrites:
    """`stop_node` gets the reason."""

    def __init__(
        self,
        disk: Disk,
        partitions: PartitionTable,
        publisher: MetadataPublisher,
        metadata: MetadataServices,
        *,
        stop_node: Callable[[str], None],
    ) -> None:
        self._disk = disk
        self._partitions = partitions
        self._publisher = publisher
        self._metadata = metadata
        self._stop_node = stop_node
        # The partitions that this node leads and could not write, with the end of their logs.
        self._stuck: dict[Partition, int] = {}
        self._has_stopped_node = False
        self.journal_failure = ""
        partitions.on_write_failed(self._segment_failed)

    def _segment_failed(self, partition: Partition, error: Exception) -> None:
        self._disk.write_failed()
        self._stuck[partition] = partition.log.written_end_offset

    def journal_failed(self, reason: str) -> None:
        self.journal_failure = reason
        self.stop_if_replaceable()

    def refuses_writes(self) -> bool:
        """Whether the disk refuses all writes, or those of a partition that another replica could lead."""
        if self._disk.refuses_writes() or self.journal_failure:
            self._stuck.clear()
            return True
        self._stuck = {
            partition: end_offset
            for partition, end_offset in self._stuck.items()
            if partition.leading and len(partition.leading.isr) > 1 and partition.log.written_end_offset == end_offset
        }
        return bool(self._stuck)

    def stop_if_replaceable(self) -> None:
        """Call it regularly."""
        if self.journal_failure and not self._has_stopped_node and self._has_majority() and self._has_successors():
            self._has_stopped_node = True
            self._stop_node(self.journal_failure)

    def _has_majority(self) -> bool:
        """Whether the controllers keep their majority without this node, and without others that are stopping."""
        own_id, brokers = self._partitions.node_id, self._publisher.image.brokers
        voters = self._metadata.quorum.configuration.voters
        staying = [
            node_id
            for node_id in voters
            if self._metadata.transport.is_connected(node_id) and (node_id not in brokers or brokers[node_id].is_active)
        ]
        return own_id not in voters or len(staying) > len(voters) // 2

    def _has_successors(self) -> bool:
        """Whether another broker can take over each replicated partition that this node leads."""
        others = self._metadata.lifecycle.other_active_brokers - self._metadata.quorum.watch.lost
        roles = (partition.leading for partition in self._partitions)
        return bool(others) and not any(
            role and len(role.replicas) > 1 and others.isdisjoint(role.isr) for role in roles
        )
