"""Checks a backup, and restores it into an empty data directory."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from millstream.broker.config import BrokerConfig
from millstream.broker.config.node_settings import PROCESSES_DIRECTORY
from millstream.broker.controller.mirrors import decide_mirror_change, pauses_after_restore
from millstream.broker.controller.move_throttles import decide_speed
from millstream.broker.extensions.backup.combining import Source, choose_replicas, combine
from millstream.broker.extensions.backup.completeness import (
    Completeness,
    CopiedNode,
    compare,
    copied_metadata,
    newest_metadata,
)
from millstream.broker.extensions.backup.expiry import expiring_topics
from millstream.broker.extensions.backup.left_out import left_out_of_backup
from millstream.broker.extensions.backup.lineages import end_lineages
from millstream.broker.extensions.backup.manifest import JOURNAL, METADATA, Manifest, ReadOnlyFilesystem, read_manifest
from millstream.broker.extensions.backup.node_backup import COPY_BYTES, copy_files
from millstream.broker.extensions.backup.reconciling import Moment, Reconciled, is_whole_cluster, reconcile
from millstream.broker.log import (
    BOOT_ID,
    KEEP_OLD_RECORDS,
    PAUSE_MIRRORS,
    RESTORED,
    REWIND_GROUPS,
    Disk,
    parse_directory_name,
    verified_batches,
)
from millstream.broker.metadata import (
    NO_LEADER,
    MetadataDelta,
    MetadataImage,
    MetadataRecord,
    PartitionChangeRecord,
    RemoveMirrorRecord,
    UnregisterBrokerRecord,
    has_used_tiering,
    name_partitions,
    new_owner_records,
)
from millstream.broker.metadata.mirrors import RESTORED_AND_PAUSED, RESTORED_AND_WAITING
from millstream.broker.metadata_log import (
    begin_new_cluster,
    is_voter,
    new_uuid,
    read_meta_properties,
    read_metadata,
    uuid_text,
    write_meta_properties,
)
from millstream.broker.platform.data_directory import DirectoryLock
from millstream.broker.text.printing import count_text
from millstream.checksum import crc32c
from millstream.wal import CorruptionError, OsFilesystem, StorageError, read_committed, write_atomically

# Entries that do not make a directory count as non-empty, because file systems create them in their root directory.
IGNORED = re.compile(r"lost\+found|\.(Trash.*|snapshots?|zfs|DS_Store|fseventsd|Spotlight-V100)")
INCOMPLETE_METADATA = f"{METADATA}.incomplete"


@dataclass(slots=True)
class Checked:
    """The result of checking or restoring a backup.

    `missing`: partitions that are empty in the new cluster, because no backup has a replica of them.
    `chosen`: the node whose replica the new cluster gets, by partition.
    `deleted`: topics that only some of several backups have, because they were deleted before the newest one.
    `segment_ends`: where the segments of each partition end, by node id and directory.
    `oldest_ms`: the time of each topic's oldest segment. `expiring`: the topics with expired records.
    `paused_mirrors`: the incoming mirrors, which a restore pauses.
    `left_out`: the kinds of state that are missing, wholly or in part."""

    manifest: Manifest
    partitions: int
    batches: int = 0
    records: int = 0
    bytes: int = 0
    sources: list[Source] = field(default_factory=list)
    missing: Sequence[str] = ()
    chosen: Mapping[str, int] = field(default_factory=dict)
    deleted: Sequence[str] = ()
    completeness: Completeness = field(default_factory=Completeness)
    segment_ends: dict[tuple[int, str], int] = field(default_factory=dict)
    oldest_ms: dict[str, int] = field(default_factory=dict)
    expiring: Sequence[str] = ()
    paused_mirrors: Sequence[str] = ()
    left_out: list[str] = field(default_factory=list)
    reconciled: Reconciled = field(default_factory=Reconciled)


def check_backup(
    backup: str,
    on_read: Callable[[int], None] = lambda size: None,
    *,
    others: Sequence[str] = (),
    as_new_cluster: bool = False,
    accept_loss: bool = False,
) -> Checked:
    """Read every file, check every batch of records, and compare the partitions with the metadata.

    `others` are backups of other nodes of the cluster, which are checked together with this one. With `as_new_cluster`,
    they must have all partitions of the cluster. With `accept_loss`, partitions may lack their records.

    Raises StorageError if the backup is incomplete, CorruptionError with file and position if it is damaged, and
    UnknownMetadata if it is of a newer version."""
    manifests: dict[str, Manifest] = {}
    for each in (backup, *others):
        parts = _parts(each)
        _require_another_node(each, parts[""], manifests)
        manifests |= {f"{each}{part}": manifest for part, manifest in parts.items()}
    checked = Checked(manifests[backup], 0)
    for directory, manifest in manifests.items():
        _check_files(directory, manifest, checked, on_read)
        node = CopiedNode(directory, manifest.node_id, manifest.files, copied_metadata(directory, manifest.files))
        checked.sources.append(Source(directory, manifest, node))
    nodes = [each.node for each in checked.sources]
    image = newest_metadata(nodes)
    gaps = checked.completeness = compare(image, nodes)
    now_ms = time.time_ns() // 1_000_000
    checked.expiring = sorted(expiring_topics(image, checked.manifest.node_id, checked.oldest_ms, now_ms))
    checked.paused_mirrors = sorted({pause.mirror for pause in pauses_after_restore(image)})
    if others:
        topics = {topic_id: topic.name for node in nodes for topic_id, topic in node.image.topics_by_id.items()}
        checked.deleted = sorted(name for topic_id, name in topics.items() if topic_id not in image.topics_by_id)
    checked.left_out = left_out_of_backup(image, gaps.lacking)
    if as_new_cluster:
        if any(each.is_outgoing for each in image.mirrors.values()):
            checked.left_out.append("outgoing mirrors")
        checked.chosen = choose_replicas(image, checked.sources, checked.segment_ends)
        checked.missing = [name for name in gaps.lacking if name not in checked.chosen]
    if not accept_loss:
        _require_complete(checked, [backup, *others], as_new_cluster=as_new_cluster)
    return checked


def _require_another_node(backup: str, manifest: Manifest, known: Mapping[str, Manifest]) -> None:
    """Raises StorageError unless the backup can be combined with the `known` ones."""
    for directory, other in known.items():
        if other.cluster_id not in ("", manifest.cluster_id):  # a new process may not have joined yet
            raise StorageError(f"{directory} and {backup} are backups of different clusters")
        if manifest.node_id == other.node_id:
            raise StorageError(f"{directory} and {backup} are both backups of node {other.node_id}: name one of them")


def _require_complete(checked: Checked, backups: Sequence[str], *, as_new_cluster: bool) -> None:
    gaps, names = checked.completeness, ", ".join(backups)
    if gaps.lost:
        what = "are not a complete backup: they lack" if len(backups) > 1 else "is not a complete backup: it lacks"
        raise StorageError(
            f"{names} {what} records of {name_partitions(gaps.lost)}. They may have moved while it was made. Use "
            "another backup, or restore the rest with --accept-loss"
        )
    # A replica that has moved away, or was not in sync, can be in the backup. It is restored, but it is not complete.
    if as_new_cluster and (lacking := list(dict.fromkeys([*gaps.elsewhere, *gaps.behind, *checked.missing]))):
        raise StorageError(
            f"the new cluster would lack the records of {count_text(len(lacking), 'partition')} that only other nodes "
            f"have: {name_partitions(lacking)}. Name the backups of those nodes too, or restore the rest with "
            "--accept-loss"
        )


def _parts(backup: str) -> dict[str, Manifest]:
    """The manifest of each process in the backup, keyed by its path suffix, such as "/processes/1".

    The main process comes first, with the key ""."""
    first = read_manifest(backup)
    parts = [f"/{PROCESSES_DIRECTORY}/{number}" for number in first.processes]
    others = {part: read_manifest(f"{backup}{part}") for part in parts}
    for part, manifest in others.items():
        if manifest.moment_ms != first.moment_ms or manifest.cluster_id not in ("", first.cluster_id):
            raise StorageError(f"{backup}{part} belongs to another backup than {backup}: put the right one back")
    return {"": first} | others


def _check_files(backup: str, manifest: Manifest, checked: Checked, on_read: Callable[[int], None]) -> None:
    directories = {name.partition("/")[0] for name in manifest.files}
    checked.partitions += sum(parse_directory_name(name) is not None for name in directories)
    for name, (size, crc) in manifest.files.items():
        path = f"{backup}/{name}"
        found = os.path.getsize(path) if os.path.exists(path) else None
        if found != size:
            what = "is missing" if found is None else f"is damaged: it has {found} bytes instead of {size}"
            raise CorruptionError(f"{path} {what}")
        if name.endswith(".log"):
            key = (manifest.node_id, name.partition("/")[0])
            checked.segment_ends[key] = max(checked.segment_ends.get(key, 0), _check_log(path, size, crc, checked))
        elif crc_of(path) != crc:
            raise CorruptionError(_where_damaged(backup, name))
        checked.bytes += size
        on_read(size)


def _check_log(path: str, size: int, crc: int, checked: Checked) -> int:
    """Verify the batches and the checksum of a segment. Returns the end offset of the segment."""
    disk = Disk(ReadOnlyFilesystem(), 1)
    position, offset, found = 0, int(os.path.basename(path)[:20]), 0
    newest_ms = -1
    for _, batch, header in verified_batches(disk, path, 0, size):
        newest_ms = max(newest_ms, header.max_timestamp)
        checked.batches += 1
        checked.records += header.record_count
        found = crc32c(batch, found)
        position, offset = position + len(batch), header.next_offset
    disk.close()
    if position != size or found != crc:
        raise CorruptionError(f"{path} is damaged at byte {position} (offset {offset})")
    if newest_ms >= 0:
        topic = os.path.basename(os.path.dirname(path)).rpartition("-")[0]
        checked.oldest_ms[topic] = min(checked.oldest_ms.get(topic, newest_ms), newest_ms)
    return offset


def crc_of(path: str) -> int:
    crc = 0
    with open(path, "rb") as file:
        while part := file.read(COPY_BYTES):
            crc = crc32c(part, crc)
    return crc


def _where_damaged(backup: str, name: str) -> str:
    """The error message for a damaged file. For a journal file, which can be large, it includes the byte position."""
    directory, _, file = name.rpartition("/")
    position = 0
    if directory in (JOURNAL, METADATA) and file.endswith(".wal"):
        try:
            for segment, parts in read_committed(ReadOnlyFilesystem(), f"{backup}/{directory}"):
                position += sum(map(len, parts)) if segment == file else 0
        except CorruptionError as error:
            return str(error)
    is_cut = 0 < position < os.path.getsize(f"{backup}/{name}")
    return f"{backup}/{name} is damaged" + (f" at byte {position}" if is_cut else "")


def restore_backup(
    backup: str,
    data: str,
    on_copied: Callable[[int], None] = lambda size: None,
    *,
    others: Sequence[str] = (),
    as_new_cluster: bool = False,
    accept_loss: bool = False,
    apply_retention: bool = False,
) -> Checked:
    """Check the backup and copy it to `data`, which must be empty or missing.

    With `as_new_cluster`, the node can then run without the other nodes of its cluster. It also gets the partitions in
    `others`, which are backups of those nodes. The partitions of all processes then belong to the main process.
    With `apply_retention`, the node does not keep expired records.

    The metadata log is renamed last. Without it, a node does not start, so an incomplete restore is never used.
    Raises DirectoryInUse, StorageError and CorruptionError."""
    assert as_new_cluster or not others, "a node of the former cluster keeps its own replicas"
    if os.path.isdir(data) and not all(map(IGNORED.fullmatch, os.listdir(data))):
        raise StorageError(f"{data} is not empty: a backup can only be restored into an empty directory")
    checked = check_backup(backup, on_copied, others=others, as_new_cluster=as_new_cluster, accept_loss=accept_loss)
    is_combined = as_new_cluster and len(checked.sources) > 1
    parts = {"": checked.manifest} if is_combined else _parts(backup)
    filesystem, metadata = OsFilesystem(), f"{data}/{INCOMPLETE_METADATA}"
    lock = DirectoryLock(data)
    try:
        lock.claim()
        if is_combined:
            combine(checked.sources, checked.chosen, data, INCOMPLETE_METADATA, on_copied)
        else:
            for part, manifest in parts.items():
                name = METADATA if part else INCOMPLETE_METADATA
                copy_files(f"{backup}{part}", f"{data}{part}", manifest.files, name, on_copied)
        has_peers = is_combined or len(read_metadata(filesystem, metadata).brokers) > 1
        if as_new_cluster:
            separate(checked.manifest.node_id, data, metadata)
        # The file BOOT_ID shows that a node ran with flush=os or flush=interval, so that its journal may lack records.
        # Only a complete journal brings all partitions to the same moment. Without one, they must be reconciled.
        has_journals = not any(BOOT_ID in each.manifest.files for each in checked.sources)
        if has_peers or not has_journals or checked.completeness.lacking:
            moment = _common_moment(checked) if has_journals and not others else None
            outdated = set(checked.chosen) if others else _outdated(checked)
            checked.reconciled = _reconcile(data, parts, moment, outdated)
        image = newest_metadata([each.node for each in checked.sources])
        marks = [RESTORED, REWIND_GROUPS, *([] if apply_retention else [KEEP_OLD_RECORDS])]
        marks += [PAUSE_MIRRORS] if checked.paused_mirrors and not as_new_cluster else []
        for part in parts:
            end_lineages(f"{data}{part}", image, read_meta_properties(filesystem, data).cluster_id)
            Path(f"{data}{part}/{KEEP_OLD_RECORDS}").unlink(missing_ok=True)  # the backup may have it
            for name in marks:
                write_atomically(filesystem, f"{data}{part}/{name}", b"")
        filesystem.rename(metadata, f"{data}/{METADATA}")
        filesystem.sync_directory(data)
    finally:
        lock.release()
    return checked


def _common_moment(checked: Checked) -> Moment | None:
    """The moment of one backup, if it has several processes that were the whole cluster."""
    moment_ms, nodes = checked.manifest.moment_ms, [each.node for each in checked.sources]
    node_ids = {node.node_id for node in nodes}
    if moment_ms is None or len(nodes) == 1 or not is_whole_cluster(newest_metadata(nodes), node_ids):
        return None
    ends = checked.segment_ends
    moved = {(checked.manifest.node_id, name): ends[node_id, name] for name, node_id in checked.chosen.items()}
    return Moment(moment_ms, ends | moved)


def _outdated(checked: Checked) -> set[str]:
    """The partitions that may lack records from before the final copy."""
    if checked.manifest.moment_ms is None:  # the processes were copied one after the other
        return {name for _, name in checked.segment_ends}
    return {*checked.completeness.behind, *checked.completeness.lost}


def _reconcile(data: str, parts: Mapping[str, Manifest], moment: Moment | None, outdated: set[str]) -> Reconciled:
    """Make the restored logs consistent with each other, if the backup has all nodes of the cluster.

    Otherwise nothing is changed, because the replicas on the other nodes would then differ."""
    metadata = f"{data}/{INCOMPLETE_METADATA}"
    image = read_metadata(OsFilesystem(), metadata)
    directories = {manifest.node_id: f"{data}{part}" for part, manifest in parts.items()}
    if not is_whole_cluster(image, set(directories)) or not is_voter(OsFilesystem(), metadata, parts[""].node_id):
        return Reconciled()
    return reconcile(directories, metadata, image, moment, outdated)


# --- a restored node as a cluster of its own -------------------------------------------------------------------------


def separate(node_id: int, data: str, metadata: str) -> None:
    """Turn the node that was restored to `data` into a cluster of its own. `metadata` is its metadata log's directory.

    The cluster gets a new id, so that the node never joins its former cluster. All partitions are assigned to this
    node. Those that it has no directory of are empty."""
    filesystem, cluster_id = OsFilesystem(), uuid_text(new_uuid())
    alone = partial(with_replicas_on, [node_id], cluster_id, pause_reason=RESTORED_AND_WAITING)
    begin_new_cluster(filesystem, metadata, [node_id], alone)
    properties = replace(read_meta_properties(filesystem, data), cluster_id=cluster_id, node_id=node_id)
    write_meta_properties(filesystem, data, properties)


def with_replicas_on(
    nodes: list[int], cluster_id: str, image: MetadataImage, *, pause_reason: str = RESTORED_AND_PAUSED
) -> MetadataImage:
    """The metadata of a new cluster with these nodes, which have a replica of every partition.

    No partition has a leader until the nodes register. Incoming mirrors are paused with `pause_reason`. By default
    they stay paused, so that no test reaches their source."""
    delta = MetadataDelta(replace(image, cluster_id=cluster_id, members={}))
    for broker in image.brokers.values():
        delta.replay(UnregisterBrokerRecord(broker.node_id, broker.broker_epoch))
    for topic in image.topics_by_id.values():
        for partition in topic.partitions:
            delta.replay(
                PartitionChangeRecord(
                    topic.topic_id,
                    partition.partition,
                    replicas=nodes,
                    isr=nodes,
                    leader=NO_LEADER,
                    adding_replicas=[],
                    removing_replicas=[],
                    last_directory=b"",
                )
            )
    delta.replay_all(decide_speed(0, image, list(image.topics_by_name))[0])  # no partition moves any more
    delta.replay_all(_end_mirrors(image, pause_reason))
    if has_used_tiering(image):
        delta.replay_all(new_owner_records(image, cluster_id.encode()))
    # A node's start must still know what the former nodes' set-up files had.
    return replace(delta.complete(image.metadata_offset), applied_setups=image.applied_setups)


def _end_mirrors(image: MetadataImage, pause_reason: str) -> list[MetadataRecord]:
    """Returns records that remove outgoing mirrors and pause incoming ones.

    The original cluster may still run, so the restored one must not write to the same targets."""
    records: list[MetadataRecord] = [
        RemoveMirrorRecord(name) for name, each in image.mirrors.items() if each.is_outgoing
    ]
    for pause in pauses_after_restore(image, pause_reason):
        records += decide_mirror_change(image, BrokerConfig.from_properties({}), pause, new_uuid)[0]
    return records
