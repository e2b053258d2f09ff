"""What is wrong with the share groups that read from this node."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from millstream.broker.health.findings import Finding, Kind, Severity


def expired_lock_findings(node_id: int, partitions: Iterable[str]) -> Iterator[Finding]:
    """A warning that record locks of share groups have expired in `partitions`, so records may be processed twice.

    No group is named, because the reader may not be allowed to see it."""
    if names := tuple(sorted(set(partitions))):
        yield Finding(
            Kind.SHARE_LOCKS_EXPIRED,
            Severity.WARNING,
            f"Locks of share groups have expired on node {node_id}, so jobs may run twice",
            "Set share.member.max.record.locks of the group, or raise its share.record.lock.duration.ms. "
            "`millstream groups describe` shows whether a group is affected.",
            node_id,
            names,
            len(names),
        )
