"""The lineage of a tiered partition: which cluster has uploaded which of its offsets.

Restored clusters and mirrors use the topic ids and offsets of their original, so a store can have several histories of
one partition. The metadata says which objects count. Each broker repeats that in the file `object-lineage`, for the day
on which the metadata is lost or replaced by a backup. The file is JSON after a length and a checksum.

Metadata from a backup lacks the latest uploads. So a lineage keeps its runs after the listed segments until the present
cluster begins an upload, which it does only after its search for lost segments. That search may be an outdated
leader's, so a node also keeps the runs while records that it has deleted from its disk are not listed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from millstream.broker.metadata import (
    EMPTY_REMOTE_LOG,
    MetadataImage,
    RemoteLog,
    RemoteSegment,
    TopicImage,
    is_internal,
    owner_of,
    recovered_end_offset,
)
from millstream.wal import CorruptionError, Filesystem, read_checked, write_checked

LINEAGE_FILE = "object-lineage"
OFFSET_MAX = 2**63 - 1


class Run(msgspec.Struct, frozen=True, array_like=True):
    """Offsets that one cluster has uploaded. `owner` is its number, or None if that was not recorded."""

    owner: int | None
    start_offset: int = 0
    end_offset: int = OFFSET_MAX


class Lineage(msgspec.Struct, frozen=True, omit_defaults=True):
    """The default is that of a partition about which nothing was recorded."""

    runs: tuple[Run, ...] = (Run(None),)
    # The first remote record, if there is one. It may have expired since.
    start_offset: int | None = None
    # Until the present cluster uploads: the end of the listed segments. The runs after it count only for records
    # that this node has deleted from its disk. The other offsets belong to `next_owner`, if that cluster has started.
    listed_end_offset: int | None = None
    next_owner: int | None = None
    # For each restore: the uploads of the original cluster after the backup, which are not part of this history.
    discarded: tuple[Run, ...] = ()

    def following(self, log: RemoteLog, owner: int, local_start: int) -> Lineage:
        """The lineage after the metadata of the cluster `owner` has listed these segments."""
        listed = [Run(each.owner, each.start_offset, each.end_offset) for each in log.segments]
        later = self.between(log.next_offset, OFFSET_MAX)
        is_search_over = local_start <= log.next_offset and any(each.owner == owner for each in log.copying)
        # Another node may have been restored from a later backup, whose uploads count. And if only this node was
        # restored, the original cluster continues, and nothing of it is discarded.
        discarded = tuple(
            Run(each.owner, max(each.start_offset, _end_of(log, each.owner)))
            for each in self.discarded
            if each.owner != owner
        )
        if is_search_over or {each.owner for each in later} == {owner}:
            return Lineage(_joined([*listed, Run(owner, log.next_offset)]), log.start_offset, discarded=discarded)
        return Lineage(_joined([*listed, *later]), log.start_offset, log.next_offset, owner, discarded)

    def first_discarded(self, log: RemoteLog, owner: int) -> int | None:
        """The first offset whose upload a restore has discarded, if the metadata of the cluster `owner` lists it.

        Nothing is discarded before the restored cluster has started, because it then chooses the newest metadata."""
        if self.listed_end_offset is not None and self.next_owner is None:
            return None
        own = (each.start_offset for each in self.discarded if each.owner == owner)
        return next((offset for offset in own if offset < _end_of(log, owner)), None)

    def is_continued_by(self, log: RemoteLog, owner: int) -> bool:
        """Whether the last run already covers the uploads of the cluster `owner`. Much cheaper than `following`."""
        if self.listed_end_offset is not None or not self.runs:
            return False
        last = self.runs[-1]
        is_own = all(each.owner == owner or each.end_offset <= last.start_offset for each in log.segments[-1:])
        return last.owner == owner and last.start_offset <= log.next_offset and is_own

    def after_deletion(self, log: RemoteLog) -> Lineage:
        """For a log that continues this lineage. Inherited objects outlast their records, which must not return."""
        first_offset = log.segments[0].start_offset if log.segments else log.next_offset
        return Lineage(tuple(self.between(first_offset, OFFSET_MAX)), log.start_offset, discarded=self.discarded)

    def settled(self, local_start: int) -> Lineage:
        """Only the runs that count for a replica whose log begins at `local_start`, also those beyond its end."""
        if self.listed_end_offset is None:
            return self
        offset = max(self.listed_end_offset, local_start)
        last = [] if self.next_owner is None else [Run(self.next_owner, offset)]
        return Lineage(_joined([*self.between(0, offset), *last]), self.start_offset)

    def between(self, start_offset: int, end_offset: int) -> list[Run]:
        cut = [
            Run(each.owner, max(each.start_offset, start_offset), min(each.end_offset, end_offset))
            for each in self.runs
        ]
        return [each for each in cut if each.start_offset < each.end_offset]

    def select(self, found: Iterable[RemoteSegment], start_offset: int, end_offset: int) -> Iterator[RemoteSegment]:
        """The segments, cut to the offsets of this range for which no other owner is recorded."""
        for segment in found:
            runs = self.between(max(segment.base_offset, start_offset), min(segment.end_offset, end_offset))
            if runs := [each for each in runs if each.owner in (None, segment.owner)]:
                start, end = runs[0].start_offset, runs[-1].end_offset
                epochs = tuple(entry for entry in segment.epochs if entry[1] < end)
                yield replace(segment, start_offset=start, end_offset=end, epochs=epochs)


# The lineages of all partitions, by the id of each tiered topic.
Lineages = dict[bytes, tuple[Lineage, ...]]


def lineage_of(lineages: Mapping[bytes, Sequence[Lineage]], topic_id: bytes, index: int) -> Lineage:
    of_topic = lineages.get(topic_id, ())
    return of_topic[index] if index < len(of_topic) else Lineage()


def is_tiered_topic(image: MetadataImage, topic: TopicImage) -> bool:
    setting = image.topic_configs(topic.name).get("remote.storage.enable", "")
    return setting.strip().lower() == "true" and not is_internal(topic.name)


def renewed(former: Lineage, image: MetadataImage, topic_id: bytes, index: int, local_start: int = 0) -> Lineage:
    """A partition's lineage according to `image`. What `recover` has written stays until the search has used it."""
    log = image.remote_logs.get((topic_id, index), EMPTY_REMOTE_LOG)
    if not (log.end_offset or log.copying) and recovered_end_offset(image, topic_id, index) is not None:
        return former
    return former.following(log, owner_of(image), local_start)


def _end_of(log: RemoteLog, owner: int | None) -> int:
    """The end offset of the last listed segment of this owner, or 0."""
    return next((each.end_offset for each in reversed(log.segments) if each.owner == owner), 0)


def _joined(runs: Iterable[Run]) -> tuple[Run, ...]:
    joined: list[Run] = []
    for run in runs:
        if joined and joined[-1].owner == run.owner:
            run = Run(run.owner, joined.pop().start_offset, run.end_offset)
        joined.append(run)
    return tuple(joined)


# --- the file --------------------------------------------------------------------------------------------------------


class _Content(msgspec.Struct):
    # `recover` names the former cluster too, so that the command can be repeated after an interruption.
    cluster_ids: list[str]
    topics: Lineages


def read_lineages(filesystem: Filesystem, directory: str, cluster_id: str) -> Lineages | None:
    """None if the file is missing or another cluster's. `cluster_id` is "" if it is lost. Raises StorageError."""
    path = f"{directory}/{LINEAGE_FILE}"
    if (data := read_checked(filesystem, path)) is None:
        return None
    try:
        content = msgspec.json.decode(data, type=_Content)
    except msgspec.DecodeError as error:
        raise CorruptionError(f"{path} is damaged: {error}") from None
    return content.topics if cluster_id in ("", *content.cluster_ids) else None


def write_lineages(filesystem: Filesystem, directory: str, lineages: Lineages, *cluster_ids: str) -> None:
    """The file is durable on return. Raises StorageError."""
    content = _Content(list(cluster_ids), lineages)
    write_checked(filesystem, f"{directory}/{LINEAGE_FILE}", msgspec.json.encode(content))
