"""What is wrong with the compaction of a node's logs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from millstream.broker.health.findings import Finding, Kind, Severity


def compaction_findings(node_id: int, *, behind: Iterable[str], failed: Iterable[str]) -> Iterator[Finding]:
    """Both arguments are names of partitions."""
    if names := tuple(sorted(behind)):
        yield Finding(
            Kind.COMPACTION_BEHIND,
            Severity.WARNING,
            f"Logs on node {node_id} grow faster than they are compacted",
            "Raise log.cleaner.dedupe.buffer.size to 27 bytes for each key of the largest partition. If it is that "
            "large already, produce less, or move partitions to other nodes.",
            node_id,
            names,
            len(names),
        )
    if names := tuple(sorted(failed)):
        yield Finding(
            Kind.COMPACTION_BEHIND,
            Severity.WARNING,
            f"Logs on node {node_id} grow, because their compaction has failed",
            "The node's log has the error. If the disk lacks space for a copy of the partition, free some. Otherwise "
            "restart the node when the cause is gone.",
            node_id,
            names,
            len(names),
        )
