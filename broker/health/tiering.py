"""What is wrong with the object store of tiered storage."""

from __future__ import annotations

from collections.abc import Iterator

from millstream.broker.config.tiering_settings import DELETE_INHERITED
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.health.replicas import LISTED_MAX
from millstream.broker.metadata import some_partitions
from millstream.broker.partition import TieredStorage

_ADVICE = "Its log has the reason. Check the store, and the address and keys in rsm.config.*."
_MISSING = "Its log names their offsets. Put the objects back, or give up the records with `millstream records delete`."
_UNKNOWN = "Another cluster, such as this one's original, may need them. Only if none does, remove those in its log."
_INHERITED = "This cluster was restored or copied. Only if its original is gone for good, hand the objects over:"
_HAND_OVER = f"millstream configs alter broker --set {DELETE_INHERITED}=true"


def tiering_findings(node_id: int, tiering: TieredStorage | None) -> Iterator[Finding]:
    if tiering is None:
        return
    for kind, problem, advice, partitions in (
        (Kind.REMOTE_READS_FAIL, "cannot read old records from", _ADVICE, tiering.failed_reads()),
        (Kind.REMOTE_UPLOADS_FAIL, "cannot upload segments to", _ADVICE, tiering.failed_uploads()),
        (Kind.REMOTE_UPLOADS_FAIL, "cannot read its uploads back from", _ADVICE, tiering.unreadable_uploads()),
        (Kind.REMOTE_OBJECTS_MISSING, "misses segments in", _MISSING, tiering.missing_objects()),
        (Kind.REMOTE_OBJECTS_UNKNOWN, "leaves unknown objects in", _UNKNOWN, list(tiering.unknown_objects())),
        (Kind.REMOTE_OBJECTS_INHERITED, "deletes no inherited objects from", _INHERITED, tiering.inherited_objects()),
    ):
        if partitions:
            names = [str(each) for each in sorted(partitions, key=lambda each: (each.topic, each.index))]
            yield Finding(
                kind,
                Severity.CRITICAL if kind is Kind.REMOTE_READS_FAIL else Severity.WARNING,
                f"Node {node_id} {problem} the object store",
                advice,
                node_id,
                tuple(some_partitions(names, LISTED_MAX)),
                len(names),
                command=_HAND_OVER if kind is Kind.REMOTE_OBJECTS_INHERITED else "",
            )
