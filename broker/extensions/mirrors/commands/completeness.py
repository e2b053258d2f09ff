"""Finds the source's records that are not copied yet, and describes them for `sync`, `promote` and `failover`."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple, TypeVar

from millstream.broker.client.client import Client
from millstream.broker.client.mirrors import PartitionStatus, TopicStatus
from millstream.broker.client.offsets import end_offsets
from millstream.broker.extensions.mirrors.incoming.link import Link, require_same_cluster
from millstream.broker.extensions.mirrors.source import SourceMetadata, ask_once, read_metadata
from millstream.broker.metadata import MetadataImage, MirrorState
from millstream.protocol import TopicPartition
from millstream.protocol.errors import KafkaError

T = TypeVar("T")


class Missing(NamedTuple):
    """The result of checking whether the copies have all records of the source.

    `failed` has a sentence for each failed partition, and `behind` for each other incomplete one. `has_new_partitions`
    is true if the source has partitions that were not added here yet. `ends` has the source's end offsets."""

    failed: list[str]
    behind: list[str]
    has_new_partitions: bool
    ends: Mapping[TopicPartition, int]


async def find_missing(link: Link, topics: Sequence[TopicStatus]) -> Missing:
    """Why these copies are incomplete. Raises KafkaError if the source does not answer."""
    mirrored_partitions = {
        (topic.name, partition.partition): (topic, partition) for topic in topics for partition in topic.partitions
    }

    def read_ends(client: Client, metadata: SourceMetadata) -> dict[TopicPartition, int]:
        found = {(name, each.partition_index) for name, topic in metadata.topics.items() for each in topic.partitions}
        named = {link.settings.at_source(one): one for one in sorted(found | mirrored_partitions.keys())}
        return {named[one]: end for one, end in end_offsets(client, named).items()}

    ends = await ask_source(link, [topic.name for topic in topics], read_ends)
    missing = Missing([], [], has_new_partitions=len(ends) > len(mirrored_partitions), ends=ends)
    for one, end in ends.items():
        topic, mirrored = mirrored_partitions.get(one, (None, None))
        if why := why_incomplete("{}-{}".format(*one), topic, mirrored, source_end=end):
            has_failed = mirrored is not None and mirrored.state == MirrorState.FAILED.name
            (missing.failed if has_failed else missing.behind).append(why)
    return missing


async def still_growing(link: Link, topics: Sequence[TopicStatus], before: Missing) -> list[str]:
    """The partitions that the source has written to since `before`. Raises KafkaError if it does not answer."""
    ends = (await find_missing(link, topics)).ends
    growing = [one for one, end in ends.items() if end != before.ends.get(one)]
    return ["{}-{} still gets records at the source".format(*one) for one in growing]


def why_incomplete(name: str, topic: TopicStatus | None, mirrored: PartitionStatus | None, *, source_end: int) -> str:
    """A sentence about why a partition is not equal to its source, or "" if it is equal.

    `topic` and `mirrored` are None if the partition does not exist in this cluster yet."""
    if mirrored is None or topic is None:
        return f"{name}: {source_end} records are not copied yet" if source_end else ""
    if mirrored.state == MirrorState.FAILED.name:
        return f"{name} has failed: {mirrored.reason or topic.reason}"
    if mirrored.state == MirrorState.LOG_TRUNCATION.name or mirrored.end_offset > source_end:
        return f"{name} has records that the source lacks, or is still being compared with it"
    missing = source_end - max(mirrored.end_offset, 0)
    return f"{name}: {missing} records are not copied yet" if missing else ""


def known_losses(topics: Sequence[TopicStatus], *, may_skip: bool = False) -> list[str]:
    """Sentences about records that the source deleted before they were copied, and about tombstones possibly missed.

    `may_skip` is for outgoing mirrors, whose losses include the records of `mirrors skip`."""
    found, cause = [], "skipped, or deleted" if may_skip else "deleted"
    for topic in topics:
        for each in topic.partitions:
            name = f"{topic.name}-{each.partition}"
            if each.lost_records:
                found.append(f"{name} lacks {each.lost_records} records that were {cause} before they were copied.")
            found += [f"{name}: {event.text}." for event in each.events if event.kind == "tombstones"][:1]
    return found


async def ask_source(link: Link, topics: list[str] | None, work: Callable[[Client, SourceMetadata], T]) -> T:
    """Run `work` with a new client of the source, and its metadata of `topics` or of all topics.

    Raises KafkaError if the source does not answer, or is another cluster by now."""

    def call(client: Client) -> T:
        metadata = read_metadata(client, link.settings, topics)
        require_same_cluster(link.mirror, metadata)
        return work(client, metadata)

    try:
        return await ask_once(link.name, link.settings, call)
    except KafkaError as error:
        advice = f"To write to the copies without the source: millstream mirrors failover {link.name}"
        raise KafkaError(error.code, f"{error.message}. {advice}") from None


def not_sent(topics: Sequence[TopicStatus], ends: Mapping[TopicPartition, int]) -> list[str]:
    """A sentence for each partition that an outgoing mirror has not copied up to its offset in `ends`."""
    sent = {(topic.name, each.partition): each for topic in topics for each in topic.partitions}
    found = []
    for one, end in sorted(ends.items()):
        if one not in sent or sent[one].end_offset < 0:
            found.append("{}-{} is not copied yet".format(*one))
        elif (missing := end - sent[one].end_offset) > 0:
            why = f": {sent[one].reason}" if sent[one].reason else ""
            found.append("{}-{}: {} records are not copied yet{}".format(*one, missing, why))
    return found


# --- failover -------------------------------------------------------------------------------------------------------


def final_end(image: MetadataImage, topic: str, partition: int) -> int:
    """Where a copy ended when it was stopped. -1 until its leader has reported it."""
    found = image.topics_by_name.get(topic)
    mirrored = None if found is None else image.mirror_topics.get(found.topic_id)
    return -1 if mirrored is None else mirrored.partition(partition).end_offset


def at_risk(topics: Sequence[TopicStatus], image: MetadataImage) -> list[str]:
    """A warning for each stopped copy of a partition that may lack records of the source.

    `topics` has the status of the copies from before they were stopped."""
    found = []
    for topic in topics:
        for status in topic.partitions:
            if why := _risk_of(status, final_end(image, topic.name, status.partition)):
                found.append(f"{topic.name}-{status.partition}: {why}")
    return found


def _risk_of(status: PartitionStatus, end_offset: int) -> str:
    """A sentence about what one partition may lack.

    Empty if nothing is known to be missing. `end_offset` is where the copy ended, or -1 if that is not known yet."""
    if status.state == MirrorState.LOG_TRUNCATION.name:
        return "it may have other records than the source, because the two were still being compared"
    if status.lag is None and status.source_end_offset < 0:
        return "the source has not been reached since this node started, so the missing records are not known"
    if status.lag is None or (status.lag and (status.reason or status.state != MirrorState.MIRRORING.name)):
        # The end of the source is from before a pause or a failure.
        first = status.end_offset if end_offset < 0 else end_offset
        known = f". It is at least {count}" if (count := status.source_end_offset - first) > 0 else ""
        return (
            f"the source is not being read, so the number of missing records from offset {first} on is unknown{known}"
        )
    if end_offset < 0 and status.lag:
        return f"up to {status.lag} records of the source are missing, from offset {status.end_offset} on or later"
    if 0 <= end_offset < status.source_end_offset:
        return f"{status.source_end_offset - end_offset} records of the source are missing, from offset {end_offset} on"
    if status.behind_ms:
        return f"what the source got in the last {status.behind_ms / 1000:.0f} s may be missing"
    return ""
