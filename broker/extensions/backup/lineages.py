"""What `restore` and `recover` make of the file `object-lineage`, see `extensions/object_lineage.py`."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from msgspec.structs import replace

from millstream.broker.extensions.backup.manifest import ReadOnlyFilesystem
from millstream.broker.extensions.object_lineage import (
    LINEAGE_FILE,
    Lineage,
    Lineages,
    Run,
    is_tiered_topic,
    lineage_of,
    read_lineages,
    renewed,
    write_lineages,
)
from millstream.broker.metadata import EMPTY_REMOTE_LOG, MetadataImage, owner_of
from millstream.broker.platform.data_directory import was_claimed_without_lineage
from millstream.wal import CorruptionError, OsFilesystem, StorageError


def end_lineages(data: str, image: MetadataImage, cluster_id: str) -> None:
    """Record in a restored directory that the original's uploads after the backup are not part of its history.

    `image` is the metadata of the backup, and `cluster_id` that of the restored cluster. Raises StorageError."""
    lineages: Lineages = {}
    with suppress(CorruptionError):  # the metadata has all that is needed, except during a search for lost segments
        lineages = read_lineages(OsFilesystem(), data, image.cluster_id) or {}

    def ended(topic_id: bytes, index: int) -> Lineage:
        lineage = renewed(lineage_of(lineages, topic_id, index), image, topic_id, index)
        end_offset = image.remote_logs.get((topic_id, index), EMPTY_REMOTE_LOG).next_offset
        discarded = (*lineage.discarded, Run(owner_of(image), end_offset))
        return replace(lineage, listed_end_offset=end_offset, next_owner=None, discarded=discarded)

    restored = {
        topic_id: tuple(ended(topic_id, index) for index in range(len(topic.partitions)))
        for topic_id, topic in image.topics_by_id.items()
        if is_tiered_topic(image, topic)
    }
    if restored or lineages:
        write_lineages(OsFilesystem(), data, restored, cluster_id)


def find_lineages(cluster_ids: Mapping[str, str]) -> tuple[Lineages, str]:
    """The lineages of a node whose metadata is lost, and why they are unknown, or "".

    `cluster_ids` is by the directory of each process. Every process has a whole file, so one that is usable is enough.
    An outdated file still says which topics are tiered."""
    found: Lineages = {}
    unknown: Lineages = {}
    problems = []
    for directory, cluster_id in cluster_ids.items():
        path = f"{directory}/{LINEAGE_FILE}"
        try:
            lineages = read_lineages(ReadOnlyFilesystem(), directory, cluster_id)
        except StorageError:
            problems.append(f"{path} is damaged or cannot be read")
            continue
        if lineages is None:
            problems.append(f"{directory} has no file {LINEAGE_FILE} of its cluster")
        elif was_claimed_without_lineage(directory):
            problems.append(f"{path} may be outdated, because the last node in this directory did not renew it")
            unknown = {topic_id: (Lineage(),) * len(each) for topic_id, each in lineages.items()} | unknown
        else:
            found = lineages | found
    return (unknown, problems[0]) if len(problems) == len(cluster_ids) else (found, "")
