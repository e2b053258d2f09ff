"""`millstream backup`, `restore` and `recover`: back up a node's data directory, restore it, or save what is left."""

from __future__ import annotations

import errno
import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Annotated

import typer

from millstream.broker.client.errors import ClientError, InvalidArgument
from millstream.broker.metadata import name_partitions, name_some
from millstream.broker.text.printing import size_text
from millstream.broker.tools.cli.options import Json
from millstream.broker.tools.cli.output import counted, progress_bar, say, show_json, show_result, show_rows

if TYPE_CHECKING:
    from millstream.broker.extensions.backup import Checked, Completeness, Manifest, Reconciled, Recovered

DEFAULT_DATA = "data"
STOP_CLIENTS = (
    "Stop all clients before the node takes the place of the former one: they remember offsets and schema ids that "
    "are no longer valid."
)


def backup(
    directory: Annotated[str, typer.Argument(metavar="DIRECTORY", help="A new directory for the backup.")],
    data: Annotated[
        str,
        typer.Option("--data", "-d", metavar="DIRECTORY", help="Data directory of the node (the setting log.dirs)."),
    ] = DEFAULT_DATA,
    throttle: Annotated[
        int | None,
        typer.Option(
            "--throttle",
            min=1,
            metavar="BYTES",
            help="Maximum bytes that are copied per second. By default, the copy is only slow while clients write.",
        ),
    ] = None,
    as_json: Json = False,
) -> None:
    """Copy the data directory of a node, even while it serves clients.

    The copy is consistent: it shows all partitions, topics, settings, committed offsets, users and open transactions of
    this node at one moment. The command checks every batch of records, and fails if a partition is missing. Run it on
    the machine of the node, as the same user.

    \b
    Examples:
      millstream backup /backups/monday
      millstream backup /backups/monday --data /var/lib/millstream --throttle 50000000
    """
    from millstream.broker.extensions.backup import create_backup

    if not os.path.exists(data):
        raise InvalidArgument(f"there is no directory {data}: name the data directory of the node with --data")
    with progress_bar("Copying", total=size_of(data)) as advance:
        try:
            created = create_backup(data, directory, advance, bytes_per_second=throttle)
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT) or error.filename:
                raise
            raise ClientError(f"{directory}: {error.strerror}. The copy there is incomplete: delete it") from None
    manifest, size = created.manifest, created.bytes
    show_result(
        {"cluster_id": manifest.cluster_id, "node_id": manifest.node_id, "bytes": size, "left_out": created.left_out}
        | asdict(created.completeness),
        f"Copied node {manifest.node_id} of cluster {manifest.cluster_id} to {directory} ({size_text(size)}).",
        as_json=as_json,
    )
    if not as_json:
        _say_gaps(created.completeness)
        _say_left_out(created.left_out)


def restore(
    backup: Annotated[
        list[str],
        typer.Argument(metavar="BACKUP", help="Directory of the backup. With --as-new-cluster, one for each node."),
    ],
    data: Annotated[
        str, typer.Option("--data", "-d", metavar="DIRECTORY", help="Data directory of the new node. It must be empty.")
    ] = DEFAULT_DATA,
    as_new_cluster: Annotated[
        bool,
        typer.Option(
            "--as-new-cluster", help="Let the node run alone, even if it belonged to a cluster of several nodes."
        ),
    ] = False,
    check: Annotated[bool, typer.Option("--check", help="Only check the backup, and restore nothing.")] = False,
    accept_loss: Annotated[
        bool,
        typer.Option("--accept-loss", help="Restore the rest if partitions, or some of their records, are missing."),
    ] = False,
    apply_retention: Annotated[
        bool, typer.Option("--apply-retention", help="Let the node delete the restored records that have expired.")
    ] = False,
    as_json: Json = False,
) -> None:
    """Check a backup, and restore it into an empty data directory.

    Stop all clients first. Afterwards, start the node with its former settings. The node.id must be the same.
    It turns off the retention of topics whose restored records have expired, until you set it again.

    With --as-new-cluster, the restored node is a cluster of its own. You can use it to copy a deleted topic back to the
    old cluster. Start it without the settings that name other nodes. If the node did not have all partitions, name the
    backups of other nodes too. The restored node has the node.id of the first one.

    \b
    Examples:
      millstream restore /backups/monday --check
      millstream restore /backups/monday --data /var/lib/millstream
      millstream restore /backups/monday --data /tmp/monday --as-new-cluster
      millstream restore /backups/node-1 /backups/node-2 --data /tmp/monday --as-new-cluster
    """
    from millstream.broker.extensions.backup import check_backup, restore_backup

    first, *others = backup
    if others and not (as_new_cluster or check):
        raise InvalidArgument("several backups can only be restored together with --as-new-cluster")
    if absent := [each for each in backup if not os.path.exists(each)]:
        raise InvalidArgument(f"{absent[0]} does not exist")
    size = sum(map(size_of, backup))
    what, total = ("Checking", size) if check else ("Restoring", 2 * size)
    with progress_bar(what, total=total) as advance:
        checked = (
            check_backup(first, advance, others=others, as_new_cluster=as_new_cluster, accept_loss=accept_loss)
            if check
            else restore_backup(
                first,
                data,
                advance,
                others=others,
                as_new_cluster=as_new_cluster,
                accept_loss=accept_loss,
                apply_retention=apply_retention,
            )
        )
    if as_json:
        show_json(_as_object(checked) | {"restored": not check})
        return
    _say_contents(checked, [each.manifest for each in checked.sources] if others else [checked.manifest])
    _say_gaps(checked.completeness)
    if checked.deleted:
        say(f"Left out, because they were deleted before the newest of these backups: {name_some(checked.deleted)}.")
    _say_changes(checked.reconciled)
    _say_left_out(checked.left_out)
    if checked.expiring:
        outcome = "deletes them" if apply_retention else "keeps them, with retention.ms=-1 until you set it again"
        say(f"Records of {name_some(checked.expiring)} have expired. The node {outcome}.")
    for mirror in checked.paused_mirrors:
        say(f"The mirror {mirror} continues if that deletes no restored record. Otherwise it waits, and health fails.")
    if not check:
        say(STOP_CLIENTS)
        say(f"It was restored to {data}. Start the node with node.id={checked.manifest.node_id}.")
    if checked.missing:
        count, verb = counted(len(checked.missing), "partition"), "would be" if check else "will be"
        say(f"{count} {verb} empty in the new cluster: {name_partitions(checked.missing)}.")


def _say_contents(checked: Checked, manifests: Sequence[Manifest]) -> None:
    """Say what the backups of these nodes have. Several of them can have replicas of the same partition."""
    times = sorted({f"{datetime.fromtimestamp(each.created_ms / 1000, UTC):%Y-%m-%d %H:%M}" for each in manifests})
    taken = times[0] if len(times) == 1 else f"{times[0]} to {times[-1]}"
    subject, unit = ("Backup of node", "partition") if len(manifests) == 1 else ("Backups of nodes", "replica")
    nodes = ", ".join(str(each.node_id) for each in manifests)
    verdict = "" if checked.completeness.lost or checked.completeness.behind else " No damage was found."
    contents = f"{counted(checked.partitions, unit)}, {counted(checked.records, 'record')}, {size_text(checked.bytes)}"
    say(f"{subject} {nodes} of cluster {checked.manifest.cluster_id}, from {taken} UTC: {contents}.{verdict}")


def _say_gaps(gaps: Completeness) -> None:
    for names, what in (
        (gaps.lost, "Records are missing"),
        (gaps.behind, "Records may be missing, because this node was not in sync"),
        (gaps.moving, "Backups of other nodes may not fit this one, because replicas were moving"),
        (gaps.new, "Empty, because they were being created"),
        (gaps.elsewhere, "Only on other nodes, which need backups of their own"),
    ):
        if names:
            say(f"{what}: {name_partitions(names)}.")


def _say_left_out(kinds: Sequence[str]) -> None:
    say(f"Left out: {', '.join(kinds)}.")


def _say_changes(reconciled: Reconciled) -> None:
    transactions = reconciled.transactions
    for names, what in (
        (
            reconciled.cut,
            "So that all partitions fit together, records from the last moments of the backup were dropped in",
        ),
        (transactions.committed, "Open transactions were committed, as their coordinators had decided, in"),
        (transactions.aborted, "Open transactions were aborted in"),
        (reconciled.offline, "Transactions and groups were not checked, because these partitions cannot be opened:"),
    ):
        if names:
            say(f"{what} {name_partitions(sorted(set(names)))}.")
    if transactions.fenced:
        say(f"Producers with these transactional ids must start again: {name_some(sorted(transactions.fenced))}.")
    if groups := name_some(reconciled.groups):
        say(f"These groups stood beyond the end of a partition, and continue at its end: {groups}.")


def _as_object(checked: Checked) -> dict[str, object]:
    return {
        "cluster_id": checked.manifest.cluster_id,
        "node_id": checked.manifest.node_id,
        "created_ms": checked.manifest.created_ms,
        "partitions": checked.partitions,
        "batches": checked.batches,
        "records": checked.records,
        "bytes": checked.bytes,
        "missing": checked.missing,
        "deleted": checked.deleted,
        "expired": checked.expiring,
        "paused_mirrors": checked.paused_mirrors,
        "left_out": checked.left_out,
        "reconciled": asdict(checked.reconciled),
    } | asdict(checked.completeness)


def size_of(directory: str) -> int:
    size = 0
    for root, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):  # a running node has just deleted it
                size += os.path.getsize(os.path.join(root, name))
    return size


def recover(
    data: Annotated[
        str, typer.Option("--data", "-d", metavar="DIRECTORY", help="Data directory with the partitions.")
    ] = DEFAULT_DATA,
    node_id: Annotated[
        int | None,
        typer.Option("--node-id", min=0, metavar="ID", help="The setting node.id, if meta.properties is lost, too."),
    ] = None,
    check: Annotated[
        bool, typer.Option("--check", help="Only show which partitions the directory has, and change nothing.")
    ] = False,
    as_json: Json = False,
) -> None:
    """Begin a new cluster with the partitions in a data directory whose metadata is lost.

    Use it only if no other node has the metadata, and no backup of `metadata` has all your topics. The records, and
    the offsets and settings of groups, are kept. Settings of topics, ACLs, quotas and users are lost. Topics keep
    their records without limit until you set their retention again. Records in an object store return when the node
    runs with that store.

    If several nodes have the same partitions, run it on the one with the most records: --check shows the end offsets.

    \b
    Examples:
      millstream recover --data /var/lib/millstream --check
      millstream recover --data /var/lib/millstream
    """
    from millstream.broker.extensions.backup import recover_partitions

    with progress_bar("Reading", total=size_of(data)) as advance:
        recovered = recover_partitions(data, advance, node_id=node_id, only_check=check)
    if as_json:
        show_json(_recovered_as_object(recovered))
        return
    if check:
        columns = {"topic": "TOPIC", "partition": "PARTITION", "end_offset": "END OFFSET", "records": "RECORDS"}
        show_rows(_rows(recovered), columns=columns, as_json=False)
    records = counted(sum(found.records for found in recovered.partitions), "record")
    say(f"Found {counted(len(recovered.partitions), 'partition')} with {records}.")
    if recovered.missing:
        missing = counted(len(recovered.missing), "partition")
        say(f"{missing} of these topics will be empty: {name_partitions(recovered.missing)}.")
    if recovered.unverified:
        say(
            "This node joined its last cluster with these partitions, so they may have the records of an earlier "
            f"cluster: {name_partitions(recovered.unverified)}. Prefer another node, even with lower end offsets."
        )
    _say_remote_records(recovered)
    _say_left_out(recovered.left_out)
    say(
        "With SCRAM, create a super user and the nodes' own user before the start: "
        f"millstream users set NAME --data {data}"
    )
    if logs := ", ".join(recovered.former_logs):
        say(
            f'Other processes still have the metadata: {logs}. To keep it, see "The metadata is lost" in the manual.'
            if check
            else f"The former metadata of the other processes is kept in {logs}."
        )
    if not check:
        say(STOP_CLIENTS)
        if not recovered.queue_settings:
            say(
                "No settings of groups were found. If you had some, set them again before workers start. Otherwise "
                "delayed jobs run at once, and rejected jobs get no dead letters."
            )
        if recovered.tiered:
            say(
                "When the uploaded records are back, and before clients start, correct the groups of tiered topics: "
                "millstream groups reset-offsets --all-groups --all-topics --beyond-end --execute"
            )
        say(
            f"Created the cluster {recovered.cluster_id}. Start the node with node.id={recovered.node_id}, and without "
            "settings that name other nodes. Then set the retention of your topics again: it is unlimited now."
        )


def _say_remote_records(recovered: Recovered) -> None:
    shortened = [found for found in recovered.partitions if found.may_have_remote_records]
    for found in shortened:
        say(
            f"{found.topic}-{found.index} has no records before offset {found.start_offset} on this disk. With tiered "
            f"storage, they are in the folder {found.topic_id.hex()}/{found.index} of the object store."
        )
    if recovered.tiered:
        say(f"Start the node with its object store. Tiered storage is on for: {name_some(recovered.tiered)}.")
    problem = recovered.lineage_problem
    if not problem and (others := sorted({found.topic for found in shortened} - set(recovered.tiered))):
        problem = f"no uploads are recorded for {name_some(others)}"
    if problem:
        say(
            f"If you use tiered storage: {problem}. Set remote.storage.enable=true on the topics "
            'that had it, and see "Remote records do not return" in the manual. Queues may skip their remote jobs.'
        )
    say("Keep the directories of other nodes: they may have topics and partitions that this node lacks.")


def _recovered_as_object(recovered: Recovered) -> dict[str, object]:
    return {
        "cluster_id": recovered.cluster_id or None,
        "node_id": recovered.node_id,
        "partitions": _rows(recovered),
        "missing": recovered.missing,
        "left_out": recovered.left_out,
        "former_metadata": recovered.former_logs,
        "unverified": recovered.unverified,
        "tiered": recovered.tiered,
        "lineage_problem": recovered.lineage_problem or None,
        "possibly_remote": [
            {"topic": found.topic, "partition": found.index, "before_offset": found.start_offset}
            for found in recovered.partitions
            if found.may_have_remote_records
        ],
    }


def _rows(recovered: Recovered) -> list[dict[str, object]]:
    return [
        {"topic": found.topic, "partition": found.index, "end_offset": found.end_offset, "records": found.records}
        for found in recovered.partitions
    ]
