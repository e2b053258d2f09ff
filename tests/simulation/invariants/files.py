"""What a cluster must keep when operators remove, restore or exchange the files of its nodes.

**Records, and with them committed offsets.** A partition keeps every acknowledged record if one member of its in-sync
set keeps its files: those of the partition, and everything in the data directory that is not a partition. The in-sync
set in the metadata decides. Every member has all acknowledged records, also one that has been down since.

**Topics, settings and in-sync sets.** They are in the metadata log of the voters. A voter without its log has no vote
until it has copied the log from a leader. A voter with an older copy votes, and does not know what it has lost. So the
cluster keeps its metadata if enough voters have a log to form a majority, and each such majority has a member with
every committed entry.

Files that are returned unchanged count as kept. Until then, the partition or the cluster waits for them. But if one
in-sync replica is destroyed, another one must stay in its place: while both are missing, the cluster cannot know which
of them will be back, and may wait for the destroyed one. An unclean election then chooses the returned one. Nodes with
empty data directories are no reason to wait: if they are a majority and reach no other node, they are a new cluster.

The simulated operator asks `Losses` before each deed, and never destroys more. So all invariants of records, offsets
and topics apply to every run.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import combinations

from millstream.broker.metadata import MetadataImage
from simulation.invariants.run_result import RunResult

Replica = tuple[int, bytes, int]
"""Node id, topic id and partition."""


@dataclass(frozen=True, slots=True)
class Losses:
    """What was destroyed since all replicas were in sync. The replicas in `away` will be returned.

    `metadata_ends` has the last metadata offset of each voter that still has a log."""

    replicas: frozenset[Replica]
    metadata_ends: Mapping[int, int]
    away: frozenset[Replica] = frozenset()

    def spare_records_of(self, image: MetadataImage) -> bool:
        """Whether each partition has an in-sync replica that keeps its files."""
        in_sync = (
            {(node_id, topic.topic_id, partition.partition) for node_id in partition.isr}
            for topic in image.topics_by_id.values()
            for partition in topic.partitions
        )
        return all(replicas.isdisjoint(self.replicas) or replicas - self.replicas - self.away for replicas in in_sync)

    def spare_metadata(self, voters: Iterable[int], committed_end: int) -> bool:
        """Whether every majority that can be formed knows everything up to `committed_end`, and there is one."""
        all_voters = set(voters)
        majority = len(all_voters) // 2 + 1
        able = sorted(all_voters & self.metadata_ends.keys())
        return len(able) >= majority and all(
            any(self.metadata_ends[node_id] >= committed_end for node_id in members)
            for members in combinations(able, majority)
        )


def a_refused_start_changes_no_file(run_result: RunResult) -> str | None:
    """A service manager starts the node again, so the next start must find the same reason to refuse."""
    for refused in run_result.refused_starts:
        if refused.changed:
            return f"node {refused.node_id} changed {', '.join(refused.changed[:5])}, and then ended: {refused.reason}"
    return None


INVARIANTS = (a_refused_start_changes_no_file,)
