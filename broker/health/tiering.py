"""What is wrong with the object store of tiered storage."""

from __future__ import annotations

from collections.abc import Iterator

from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.health.replicas import LISTED_MAX
from millstream.broker.metadata import some_partitions
from millstream.broker.partition import TieredStorage

_ADVICE = "Its log has the reason. Check the store, and the address and keys in rsm.config.*."


def tiering_findings(node_id: int, tiering: TieredStorage | None) -> Iterator[Finding]:
    if tiering is None:
        return
    for kind, severity, action, partitions in (
        (Kind.REMOTE_READS_FAIL, Severity.CRITICAL, "read old records from", tiering.failed_reads()),
        (Kind.REMOTE_UPLOADS_FAIL, Severity.WARNING, "upload segments to", tiering.failed_uploads()),
    ):
        if partitions:
            names = [str(each) for each in sorted(partitions, key=lambda each: (each.topic, each.index))]
            problem, listed = f"Node {node_id} cannot {action} the object store", some_partitions(names, LISTED_MAX)
            yield Finding(kind, severity, problem, _ADVICE, node_id, tuple(listed), len(names))
