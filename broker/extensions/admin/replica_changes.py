"""Counts how often replicas left and joined the in-sync sets of the partitions that this node leads."""

from __future__ import annotations

from millstream.broker.metadata import MetadataDelta, MetadataImage


class ReplicaChanges:
    """Counts ISR shrinks and expansions. The owner must register `metadata_updated` as a metadata listener."""

    def __init__(self, node_id: int) -> None:
        self._node_id = node_id
        self.isr_shrinks = 0
        self.isr_expands = 0

    def metadata_updated(self, delta: MetadataDelta, image: MetadataImage) -> None:
        for change in delta.partition_changes:
            if change.previous is None or change.partition.leader != self._node_id:
                continue
            former, present = set(change.previous.isr), set(change.partition.isr)
            self.isr_shrinks += bool(former - present)
            self.isr_expands += bool(present - former)
