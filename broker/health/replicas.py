"""What is wrong with the replicas that a node has opened."""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence

from msgspec.structs import replace

from millstream.broker.cluster import Cause, StorageFailures
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.log import DIVERGED_SUFFIX, UNCOMPARED_SUFFIX, leftover_partition
from millstream.broker.metadata import some_partitions
from millstream.broker.partition import Partition, PartitionTable
from millstream.broker.replication import damaged_offsets
from millstream.broker.text.printing import size_text
from millstream.wal import Journal

# How many partitions a finding lists. It counts all of them.
LISTED_MAX = 100


def damage_findings(node_id: int, problems: Mapping[Partition, str]) -> Iterator[Finding]:
    """The findings about damaged replicas.

    `problems` has the damaged replicas, each with the reason why it is not repaired, or "" before the first try."""
    offsets = {partition: f"offsets {damaged_offsets(partition)}" for partition in problems}
    if repairing := {partition: offsets[partition] for partition, problem in problems.items() if not problem}:
        yield _finding(
            Kind.REPLICAS_DAMAGED,
            Severity.WARNING,
            f"Node {node_id} is repairing damaged records",
            "Check its disk.",
            node_id,
            repairing,
        )
    if failed := {partition: f"{offsets[partition]}: {problem}" for partition, problem in problems.items() if problem}:
        yield _finding(
            Kind.REPLICAS_DAMAGED,
            Severity.CRITICAL if any(partition.is_leader for partition in failed) else Severity.WARNING,
            f"Node {node_id} has damaged records that it cannot repair, and does not send them",
            "Start the other replicas, or stop the node and restore the file that its log names from a backup. To give "
            "the records up, run `millstream partitions check TOPIC:PARTITION --give-up`.",
            node_id,
            failed,
        )


def stalled_findings(node_id: int, stalled: Mapping[int, Mapping[Partition, str]]) -> Iterator[Finding]:
    """One finding for each leader from which replicas of this node make no progress.

    `stalled` has the followers that make no progress, by their leader, with the reason."""
    for leader_id, reasons in sorted(stalled.items()):
        yield _finding(
            Kind.REPLICAS_STALLED,
            Severity.WARNING,
            f"Node {node_id} makes no progress in copying records from node {leader_id}",
            "Look at the logs of both nodes, and at the network between them.",
            node_id,
            reasons,
        )


def blocked_retention_findings(partitions: PartitionTable) -> Iterator[Finding]:
    """The finding about leaders that refuse even acks=1, see `partition/min_isr.py`."""
    if limits := {each: limit for each in partitions.at_limit if (limit := each.reached_limit())}:
        yield _finding(
            Kind.RETENTION_BLOCKED,
            Severity.CRITICAL,
            f"Node {partitions.node_id} refuses all writes to partitions at their retention limit, because it can "
            "delete no new records below min.insync.replicas",
            "Bring the missing nodes back, lower min.insync.replicas, or raise that limit.",
            partitions.node_id,
            limits,
        )


def failure_findings(partitions: PartitionTable, failures: StorageFailures) -> Iterator[Finding]:
    """The findings about open replicas that accept no records."""
    node_id = partitions.node_id
    for keys, kind, problem, advice in (
        (
            failures.replicas(Cause.REMOVED_FILES),
            Kind.FILES_REMOVED,
            f"Files of node {node_id} were removed or replaced while it used them",
            "It copies them again if other replicas have taken over. Otherwise put them back, or the `*-stray` copy "
            "that its log names, and restart the node. Keep clean-up jobs away from its data directory.",
        ),
        (
            failures.replicas(Cause.FAILED_LOG),
            Kind.REPLICAS_FAILED,
            f"Replicas of node {node_id} have failed after an error of its disk",
            "Its log has the error. It copies them again if other replicas have taken over. Otherwise restart the node "
            "when the disk is in order.",
        ),
        (
            failures.failed_writes,
            Kind.REPLICAS_FAILED,
            f"Node {node_id} cannot write some of its replicas",
            "Its log has the error. They return by themselves when the disk is in order.",
        ),
    ):
        if found := {each: "accepts no records" for key in keys if (each := partitions.find_by_id(*key))}:
            yield _finding(kind, Severity.CRITICAL, problem, advice, node_id, found)


def waiting_copy_findings(node_id: int, reasons: Mapping[str, str]) -> Iterator[Finding]:
    """`reasons` says by the name of a partition why its new copy does not begin."""
    if reasons:
        problem = f"Node {node_id} waits before it copies failed replicas again, and keeps their files"
        advice = (
            "Free space, or enlarge the disk. If earlier copies have failed, repair the disk, and move their "
            "`*-failed-stray` directories out of the data directory."
        )
        yield _listing(Finding(Kind.COPY_WAITS, Severity.WARNING, problem, advice, node_id), reasons)


def leftover_findings(node_id: int, sizes: Mapping[str, int], unmatched: Container[str]) -> Iterator[Finding]:
    """`sizes` is by path. The `unmatched` paths were compared with a new copy, and must stay."""
    by_partition: dict[str, list[str]] = {}
    for path, size_bytes in sorted(sizes.items()):
        remark = ", which may have records that the replica lacks" if path in unmatched else ""
        if path.endswith(DIVERGED_SUFFIX):
            remark = ", with records that the partition may have lost in a recovery"
        elif path.endswith(UNCOMPARED_SUFFIX):
            remark = ", kept as a precaution because the replica could not be compared with its leader"
        # Scripts search for "damaged", which must not stay after a repair.
        name = path.rpartition("/")[2].replace(".damaged", ".* from before a repair")
        text = f"{size_text(size_bytes)} in {name}{remark}"
        by_partition.setdefault(leftover_partition(path), []).append(text)
    if by_partition:
        problem = f"Node {node_id} keeps {size_text(sum(sizes.values()))} in files that it has set aside"
        advice = (
            "It deletes a `*-failed-stray` directory when the replica has all of its records. Delete the other files "
            "yourself if you do not need their records."
        )
        details = {name: "; ".join(texts) for name, texts in by_partition.items()}
        yield _listing(Finding(Kind.LEFTOVER_FILES, Severity.WARNING, problem, advice, node_id), details)


def held_journal_findings(node_id: int, journal: Journal) -> Iterator[Finding]:
    if journal.held_bytes:
        problem = f"The journal of node {node_id} keeps {size_text(journal.held_bytes)} for offline or failed replicas"
        advice = "The next checkpoint after their return frees that space. Do not delete `*.kept` or `*.wal` files."
        yield Finding(Kind.LEFTOVER_FILES, Severity.WARNING, problem, advice, node_id)
    if journal.lacks_room_to_trim:
        problem = f"The journal of node {node_id} grows, because the entries of offline or failed replicas need room"
        advice = "Free space, enlarge the disk, or bring these replicas back."
        yield Finding(Kind.JOURNAL_NOT_TRIMMED, Severity.WARNING, problem, advice, node_id)


def missing_segment_findings(node_id: int, base_offsets: Mapping[Partition, int]) -> Iterator[Finding]:
    """The finding about replicas that still accept records, although an older segment was removed."""
    if base_offsets:
        yield _finding(
            Kind.FILES_REMOVED,
            Severity.CRITICAL,
            f"Older segments of node {node_id} were removed",
            "Put them back, or these replicas are offline after the next start. Keep clean-up jobs away from them.",
            node_id,
            {each: f"from offset {offset}" for each, offset in base_offsets.items()},
        )


def hanging_transaction_findings(node_id: int, first_offsets: Mapping[Partition, int]) -> Iterator[Finding]:
    """The command asks the coordinators, because one that was only unavailable may still commit the transaction."""
    if first_offsets:
        finding = _finding(
            Kind.TRANSACTION_HANGS,
            Severity.CRITICAL,
            f"Transactions hang on node {node_id}, so that consumers with read_committed, compaction and uploads wait",
            "Bring missing nodes back first. Then use `millstream transactions abort` for those that this lists:",
            node_id,
            {each: f"from offset {offset}" for each, offset in first_offsets.items()},
        )
        yield replace(finding, command="millstream transactions find-hanging --max-transaction-timeout 0")


def unknown_findings(node_id: int, names: Sequence[str]) -> Iterator[Finding]:
    """`names` are partitions on the disk that metadata from a backup, or of another cluster, does not assign here."""
    if names:
        yield Finding(
            Kind.REPLICAS_UNKNOWN,
            Severity.WARNING,
            f"Node {node_id} has partitions on its disk that the metadata does not assign to it",
            "Their directories may be the only copy of their records. Restore newer metadata, reassign the partitions "
            'to this node, or follow "Topics are missing" in the manual\'s page on disaster recovery.',
            node_id,
            tuple(some_partitions(names, LISTED_MAX)),
            len(names),
        )


def _finding(
    kind: Kind, severity: Severity, problem: str, advice: str, node_id: int, details: Mapping[Partition, str]
) -> Finding:
    by_name = {str(each): details[each] for each in sorted(details, key=lambda each: (each.topic, each.index))}
    return _listing(Finding(kind, severity, problem, advice, node_id), by_name)


def _listing(finding: Finding, details: Mapping[str, str]) -> Finding:
    listed = tuple(some_partitions(details, LISTED_MAX))
    return replace(finding, partitions=listed, count=len(details), details=tuple(details[name] for name in listed))
