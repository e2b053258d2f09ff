"""Mirrors and mirrored topics while a delta changes them."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from millstream.broker.metadata.image import MetadataImage
from millstream.broker.metadata.mirrors import NO_PARTITIONS, Mirror, MirrorTopic, SentOffsets, SentPartitions
from millstream.broker.metadata.records import (
    MirrorPartitionRecord,
    MirrorRecord,
    MirrorTopicRecord,
    RemoveMirrorRecord,
    SentOffsetsRecord,
)


class MirrorsDelta:
    def __init__(self, base: MetadataImage) -> None:
        self._base = base
        # The mirrors after the records so far.
        self.mirrors: Mapping[str, Mirror] = base.mirrors
        # All mirrored topics, with the changes of this delta. None until the first change: the base image has them.
        self._topics: dict[bytes, MirrorTopic] | None = None
        self.changed: set[str] = set()
        # The ids of mirrored topics that are new, have another state, or are ordinary topics now.
        self.changed_topics: set[bytes] = set()
        # The (topic id, partition) of each mirrored partition whose own `MirrorPartition` entry has changed.
        self.changed_partitions: set[tuple[bytes, int]] = set()
        # All sent offsets of each mirror for which this delta changes any.
        self._sent: dict[str, dict[tuple[bytes, int], SentOffsets]] = {}

    @property
    def has_changed_sent_offsets(self) -> bool:
        return bool(self._sent)

    def sent_offsets(self) -> Mapping[str, SentPartitions]:
        """The sent offsets after the records so far."""
        if not self._sent:
            return self._base.sent_offsets
        return {name: found for name, found in {**self._base.sent_offsets, **self._sent}.items() if found}

    @property
    def topics(self) -> Mapping[bytes, MirrorTopic]:
        """The mirrored topics after the records so far."""
        return self._base.mirror_topics if self._topics is None else self._topics

    def _changing_topics(self) -> dict[bytes, MirrorTopic]:
        if self._topics is None:
            self._topics = dict(self._base.mirror_topics)
        return self._topics

    def set_mirror(self, record: MirrorRecord) -> None:
        deleted = frozenset(record.deleted_topics), frozenset(record.deleted_copies)
        mirror = Mirror(record.name, record.source_cluster_id, record.settings, *deleted)
        self.mirrors = {**self.mirrors, record.name: mirror}
        self.changed.add(record.name)

    def remove_mirror(self, record: RemoveMirrorRecord) -> None:
        assert record.name in self.mirrors, "only a mirror that exists can be removed"
        self.mirrors = {name: mirror for name, mirror in self.mirrors.items() if name != record.name}
        self.changed.add(record.name)
        self._sent[record.name] = {}
        mirrored_topics = self._changing_topics()
        for topic_id in [topic_id for topic_id, topic in mirrored_topics.items() if topic.mirror == record.name]:
            del mirrored_topics[topic_id]
            self.changed_topics.add(topic_id)

    def set_topic(self, record: MirrorTopicRecord) -> None:
        assert record.mirror in self.mirrors, "a copy belongs to a mirror"
        mirrored_topics = self._changing_topics()
        known = mirrored_topics.get(record.topic_id)
        partitions = NO_PARTITIONS if known is None else known.partitions
        mirrored_topics[record.topic_id] = MirrorTopic(
            mirror=record.mirror,
            topic_id=record.topic_id,
            source_topic_id=record.source_topic_id,
            state=record.state,
            reason=record.reason,
            partitions={index: msgspec.structs.replace(each, state=-1) for index, each in partitions.items()},
        )
        self.changed_topics.add(record.topic_id)

    def set_partition(self, record: MirrorPartitionRecord) -> None:
        mirrored_topics = self._changing_topics()
        topic = mirrored_topics[record.topic_id]
        partitions = {**topic.partitions, record.partition: record.status}
        mirrored_topics[record.topic_id] = msgspec.structs.replace(topic, partitions=partitions)
        self.changed_partitions.add((record.topic_id, record.partition))

    def set_sent_offsets(self, record: SentOffsetsRecord) -> None:
        assert record.mirror in self.mirrors, "sent offsets belong to a mirror"
        if record.mirror not in self._sent:
            self._sent[record.mirror] = dict(self._base.sent_offsets.get(record.mirror, {}))
        if record.offsets is None:
            self._sent[record.mirror].pop((record.topic_id, record.partition), None)
        else:
            self._sent[record.mirror][record.topic_id, record.partition] = record.offsets

    def topic_removed(self, topic_id: bytes, name: str) -> None:
        """Forget a deleted topic. If it was mirrored, its mirror remembers the deletion."""
        mirrored = self.topics.get(topic_id)
        if mirrored is None:
            return
        mirror = self.mirrors[mirrored.mirror]
        if mirrored.is_writable:
            mirror = msgspec.structs.replace(mirror, deleted_topics=mirror.deleted_topics | {name})
        else:
            mirror = msgspec.structs.replace(mirror, deleted_copies=mirror.deleted_copies | {topic_id})
        self.mirrors = {**self.mirrors, mirrored.mirror: mirror}
        del self._changing_topics()[topic_id]
        self.changed_topics.add(topic_id)

    def compare(self, image: MetadataImage) -> None:
        """List the changes between the base image and `image`, instead of replaying records."""
        base = self._base
        mirrors = base.mirrors.keys() | image.mirrors.keys()
        self.changed |= {name for name in mirrors if base.mirrors.get(name) != image.mirrors.get(name)}
        mirrored_topics = base.mirror_topics.keys() | image.mirror_topics.keys()
        self.changed_topics |= {i for i in mirrored_topics if base.mirror_topics.get(i) != image.mirror_topics.get(i)}
