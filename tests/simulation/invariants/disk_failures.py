"""What must hold while disks fail and no operator acts. Each invariant returns how it is violated, or None."""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from itertools import pairwise

from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.health.node import REFUSES_WRITES
from millstream.protocol import TopicPartition
from simulation.clients.round_writer import Written

WRITABLE_WITHIN_S = 10.0
# Of three: `min.insync.replicas`, and the majority of the controllers.
ENOUGH = 2
# These findings name no partition, and explain why any takes no writes.
_OF_ALL_PARTITIONS = {*REFUSES_WRITES, Kind.NO_CONTROLLER, Kind.REPLICAS_OFFLINE}


@dataclass(frozen=True, slots=True)
class Aftermath:
    """The time from the first failure on. All partitions have a replica on each node."""

    began_s: float
    ended_s: float
    partitions: Sequence[TopicPartition]
    written: Sequence[Written]
    # For each node that ran at the beginning: see `FailingDisks.failed`.
    failed: Mapping[int, Set[str]]
    # Why nodes have stopped by themselves.
    stopped: Mapping[int, str]
    # The health of the cluster at the end. None if no node runs.
    findings: Sequence[Finding] | None

    def waits_s(self, partition: TopicPartition) -> list[float]:
        """The times between its acknowledgements. The last wait has not ended."""
        times = [each.answered_s for each in self.written if each.partition == partition]
        times = [self.began_s, *(each for each in times if self.began_s < each < self.ended_s), self.ended_s]
        return [later - earlier for earlier, later in pairwise(times)]


def the_cluster_never_stops_itself(seen: Aftermath) -> str | None:
    return f"these nodes have stopped: {seen.stopped}" if len(seen.failed) - len(seen.stopped) < ENOUGH else None


def a_partition_with_enough_healthy_replicas_takes_writes_within_ten_seconds(seen: Aftermath) -> str | None:
    for topic, index in seen.partitions:
        healthy = [node_id for node_id, failed in seen.failed.items() if failed.isdisjoint(("", f"{topic}-{index}"))]
        if len(healthy) >= ENOUGH and (wait_s := max(seen.waits_s((topic, index)))) > WRITABLE_WITHIN_S:
            return f"{topic}-{index} took none for {wait_s:.1f} s, although it is healthy on the nodes {healthy}"
    return None


def a_partition_that_takes_no_writes_is_in_health(seen: Aftermath) -> str | None:
    if seen.findings is None or any(each.kind in _OF_ALL_PARTITIONS for each in seen.findings):
        return None
    named = {name for each in seen.findings if each.severity == Severity.CRITICAL for name in each.partitions}
    for topic, index in seen.partitions:
        if seen.waits_s((topic, index))[-1] > WRITABLE_WITHIN_S and f"{topic}-{index}" not in named:
            return f"{topic}-{index} is not in {[each.sentence for each in seen.findings]}"
    return None


INVARIANTS = (
    the_cluster_never_stops_itself,
    a_partition_with_enough_healthy_replicas_takes_writes_within_ten_seconds,
    a_partition_that_takes_no_writes_is_in_health,
)
