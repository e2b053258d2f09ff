"""What is wrong with the object store of tiered storage."""

from __future__ import annotations

from collections.abc import Iterator

from millstream.broker.config.tiering_settings import DELETE_INHERITED
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.health.replicas import LISTED_MAX
from millstream.broker.metadata import (
    some_partitions,
)
from millstream.broker.partition import Doubt, Partition, StoreWork, TieredStorage

_ADVICE = "Its log has the whole error. Check the store, and the address and keys in rsm.config.*."
_NEEDS = "Expired objects stay. Its log has the whole error. Check the store, and that the key may {} objects."
_GIVE_UP = "Only if they are lost for good, use `millstream records delete`, which also deletes all earlier records."
_NOT_FOUND = (
    "All uploads wait. Either the store is the wrong one: check rsm.config.url, and mount its directory. Or the "
    "objects were deleted, for example with their topic after a backup: put them back. Only if they are lost for good, "
    "set remote.storage.enable=false and remote.log.delete.on.disable=true for their topics, which keeps only the "
    "local records. Turn tiering on again when this warning has ended."
)
_MISSING = f"Its log names their offsets. Put the objects back. {_GIVE_UP}"
_UNKNOWN = "Its log names them. Keep them: they may be the only copy of records of this cluster or another one."
_INHERITED = (
    "This cluster was restored, copied or moved. Only if no other cluster uses these objects, such as its original or "
    "a clone, hand them over:"
)
_HAND_OVER = f"millstream configs alter broker --set {DELETE_INHERITED}=true"
_OTHER_SERVER = (
    "New segments go to the server of the setting. The variable's server may have older ones, so the node also reads "
    "and deletes objects there. Copy any such objects to the server of the setting, and then restart the node without "
    "the variable."
)
_OTHER_CREDENTIALS = (
    "The node ignores the variable. Restart it without the variable, or move the value into the settings."
)

_FAILURES = {
    StoreWork.FIND: (Kind.REMOTE_UPLOADS_FAIL, "finds none of the cluster's segments in", _NOT_FOUND),
    StoreWork.WRITE: (Kind.REMOTE_UPLOADS_FAIL, "cannot upload segments to", _ADVICE),
    StoreWork.READ_BACK: (Kind.REMOTE_UPLOADS_FAIL, "cannot read its uploads back from", _ADVICE),
    StoreWork.READ: (Kind.REMOTE_READS_FAIL, "cannot read old records from", _ADVICE),
    StoreWork.LIST: (Kind.REMOTE_LISTINGS_FAIL, "cannot list objects in", _NEEDS.format("list")),
    StoreWork.DELETE: (Kind.REMOTE_DELETIONS_FAIL, "cannot delete objects from", _NEEDS.format("delete")),
}
_DOUBTS = {
    Doubt.SEVERAL_OWNERS: (
        "cannot tell which of several clusters has uploaded its old records to",
        "Uploads wait. Its log names the objects. Move those of the other clusters out of the store, if nothing uses "
        "them. Or give the records up with `millstream records delete`, including the first local one.",
    ),
    Doubt.NOT_FOUND: (
        "does not find the records from before `millstream recover` in",
        f"Uploads wait. Check rsm.config.url, mount its directory, or put the objects back. {_GIVE_UP}",
    ),
    Doubt.LATER_RECORDS: (
        "leaves records after the end of its log in",
        "They may belong to another history. If this node was behind, recover the node that has them, and copy the "
        "topic from there. The next record of a partition ends this warning.",
    ),
    Doubt.MORE_PARTITIONS: (
        "finds more partitions of a topic, from several clusters, in",
        "Its log has their number. If the topic had as many, add them with `millstream topics alter`. Otherwise move "
        "their folders out of the store, and restart the node.",
    ),
}


def tiering_findings(node_id: int, tiering: TieredStorage | None) -> Iterator[Finding]:
    if tiering is None:
        return
    for variable, setting, is_address in tiering.variable_conflicts:
        problem = f"The environment variable {variable} of node {node_id} conflicts with {setting}"
        advice = _OTHER_SERVER if is_address else _OTHER_CREDENTIALS
        yield Finding(Kind.STORE_VARIABLE_CONFLICTS, Severity.WARNING, problem, advice, node_id)
    for failure in tiering.failures():
        kind, problem, advice = _FAILURES[failure.work]
        cause = f"Cause: {failure.cause}. " if failure.cause else ""
        yield _finding(node_id, kind, problem, cause + advice, failure.partitions)
    for doubt, partitions in tiering.doubts().items():
        yield _finding(node_id, Kind.REMOTE_RECORDS_UNCLAIMED, *_DOUBTS[doubt], partitions)
    for kind, problem, advice, partitions in (
        (Kind.REMOTE_OBJECTS_MISSING, "misses segments in", _MISSING, tiering.missing_objects()),
        (Kind.REMOTE_OBJECTS_UNKNOWN, "leaves unknown objects in", _UNKNOWN, list(tiering.unknown_objects())),
        (Kind.REMOTE_OBJECTS_INHERITED, "deletes no inherited objects from", _INHERITED, tiering.inherited_objects()),
    ):
        if partitions:
            yield _finding(node_id, kind, problem, advice, partitions)


def _finding(node_id: int, kind: Kind, problem: str, advice: str, partitions: list[Partition]) -> Finding:
    names = [str(each) for each in sorted(partitions, key=lambda each: (each.topic, each.index))]
    return Finding(
        kind,
        Severity.CRITICAL if kind is Kind.REMOTE_READS_FAIL else Severity.WARNING,
        f"Node {node_id} {problem} the object store",
        advice,
        node_id,
        tuple(some_partitions(names, LISTED_MAX)),
        len(names),
        command=_HAND_OVER if kind is Kind.REMOTE_OBJECTS_INHERITED else "",
    )
