"""The topic part of a metadata delta: applies topic and partition records, and lists what they changed."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TypeAlias

import msgspec

from millstream.broker.metadata.image import NO_LEADER, MetadataImage, PartitionImage, TopicImage
from millstream.broker.metadata.records import (
    LeaderEpochRecord,
    PartitionChangeRecord,
    PartitionRecord,
    TopicRecord,
)
from millstream.broker.text.topic_names import collision_key, is_internal
from millstream.protocol import ZERO_UUID

# An image remembers names and ids of this many deleted topics, which is as many as one request can create.
DELETED_NAMES_MAX = 10_000

# The three topic mappings of an image: topics by name, topics by id, and topic names by collision key.
TopicMaps: TypeAlias = tuple[Mapping[str, TopicImage], Mapping[bytes, TopicImage], Mapping[str, str]]


@dataclass(frozen=True, slots=True)
class PartitionChange:
    """A changed partition of a topic that existed before. `previous` is None if the partition is new."""

    topic: TopicImage
    partition: PartitionImage
    previous: PartitionImage | None


class _TopicInProgress:
    """A topic while the delta changes it. Its partitions are a list until the delta is complete."""

    __slots__ = ("changed", "name", "partitions", "topic_id")

    def __init__(self, name: str, topic_id: bytes, partitions: Iterable[PartitionImage] = ()) -> None:
        self.name = name
        self.topic_id = topic_id
        self.partitions = list(partitions)
        self.changed: set[int] = set()

    def image(self) -> TopicImage:
        return TopicImage(self.name, self.topic_id, tuple(self.partitions), is_internal(self.name))


class TopicsDelta:
    def __init__(self, base: MetadataImage) -> None:
        self._base = base
        self._topics: dict[bytes, _TopicInProgress] = {}
        self._removed_ids: dict[bytes, None] = {}
        # Copies of the image's `deleted_topic_names` and `deleted_topic_ids`, from their first change on.
        self._deleted_names: dict[str, None] | None = None
        self._deleted_ids: dict[bytes, str] | None = None
        # Net changes in the order of the records. Filled by `complete`, or by `compare`.
        self.created: list[TopicImage] = []
        self.deleted: list[TopicImage] = []
        self.partition_changes: list[PartitionChange] = []

    # --- records -----------------------------------------------------------------------------------------------

    def create(self, record: TopicRecord) -> None:
        assert len(record.topic_id) == 16, "a topic id has 16 bytes"
        is_known = record.topic_id in self._base.topics_by_id and record.topic_id not in self._removed_ids
        assert record.topic_id not in self._topics and not is_known
        self._topics[record.topic_id] = _TopicInProgress(record.name, record.topic_id)
        if record.name in self.deleted_names:
            del self._changing_deleted_names()[record.name]
        if record.topic_id in self.deleted_ids:  # a mirrored topic has the id of its source
            del self._changing_deleted_ids()[record.topic_id]

    def remove(self, topic_id: bytes) -> str:
        """Remove a topic. Returns its name."""
        in_progress = self._topics.pop(topic_id, None)
        base = self._base.topics_by_id.get(topic_id)
        if base is not None:
            assert in_progress is not None or topic_id not in self._removed_ids, "a topic is removed once"
            self._removed_ids[topic_id] = None
        name = in_progress.name if in_progress is not None else base.name if base is not None else None
        assert name is not None, "only a topic that exists can be removed"
        names = self._changing_deleted_names()
        names[name] = None
        if len(names) > DELETED_NAMES_MAX:
            del names[next(iter(names))]
        if topic_id != ZERO_UUID:  # see snapshot.py
            ids = self._changing_deleted_ids()
            ids[topic_id] = name
            if len(ids) > DELETED_NAMES_MAX:
                del ids[next(iter(ids))]
        return name

    def _changing_deleted_ids(self) -> dict[bytes, str]:
        if self._deleted_ids is None:
            self._deleted_ids = dict(self._base.deleted_topic_ids)
        return self._deleted_ids

    def _changing_deleted_names(self) -> dict[str, None]:
        if self._deleted_names is None:
            self._deleted_names = dict(self._base.deleted_topic_names)
        return self._deleted_names

    def add_partition(self, record: PartitionRecord) -> None:
        partitions = self._partitions_to_change(record.topic_id, record.partition)
        assert record.partition == len(partitions), "partitions are created in order"
        partitions.append(
            PartitionImage(
                partition=record.partition,
                replicas=tuple(record.replicas),
                isr=tuple(record.isr),
                leader=record.leader,
                leader_epoch=record.leader_epoch,
                partition_epoch=record.partition_epoch,
                adding_replicas=tuple(record.adding_replicas),
                removing_replicas=tuple(record.removing_replicas),
                last_directory=record.last_directory,
                eligible_replicas=tuple(record.eligible_replicas),
                unclean_leader_epoch=record.unclean_leader_epoch,
            )
        )

    def change_partition(self, record: PartitionChangeRecord) -> None:
        partitions = self._partitions_to_change(record.topic_id, record.partition)
        old = partitions[record.partition]
        new_leader = record.leader is not None
        last_directory = old.last_directory if record.last_directory is None else record.last_directory
        changed = PartitionImage(  # faster than `replace`; a node's start changes each partition several times
            partition=old.partition,
            replicas=old.replicas if record.replicas is None else tuple(record.replicas),
            isr=old.isr if record.isr is None else tuple(record.isr),
            leader=record.leader if record.leader is not None else old.leader,
            leader_epoch=old.leader_epoch + new_leader,
            partition_epoch=old.partition_epoch + 1,
            adding_replicas=old.adding_replicas if record.adding_replicas is None else tuple(record.adding_replicas),
            removing_replicas=(
                old.removing_replicas if record.removing_replicas is None else tuple(record.removing_replicas)
            ),
            # Clear `last_directory` once a leader is elected: the partition no longer waits for that directory.
            last_directory=last_directory if record.leader in (None, NO_LEADER) else b"",
            eligible_replicas=(
                old.eligible_replicas if record.eligible_replicas is None else tuple(record.eligible_replicas)
            ),
            unclean_leader_epoch=old.leader_epoch + 1 if record.is_unclean else old.unclean_leader_epoch,
        )
        assert changed.leader == NO_LEADER or changed.leader in changed.isr, "a leader is in sync with itself"
        partitions[record.partition] = changed

    def raise_leader_epoch(self, record: LeaderEpochRecord) -> None:
        partitions = self._partitions_to_change(record.topic_id, record.partition)
        old = partitions[record.partition]
        assert record.leader_epoch > old.leader_epoch, "leader epochs only grow"
        partitions[record.partition] = msgspec.structs.replace(
            old,
            leader_epoch=record.leader_epoch,
            partition_epoch=old.partition_epoch + 1,
            unclean_leader_epoch=record.leader_epoch if record.is_unclean else old.unclean_leader_epoch,
        )

    def _partitions_to_change(self, topic_id: bytes, index: int) -> list[PartitionImage]:
        topic = self._topics.get(topic_id)
        if topic is None:
            assert topic_id not in self._removed_ids, "a removed topic has no partitions to change"
            base = self._base.topics_by_id[topic_id]
            topic = self._topics[topic_id] = _TopicInProgress(base.name, topic_id, base.partitions)
        topic.changed.add(index)
        return topic.partitions

    # --- the result --------------------------------------------------------------------------------------------

    @property
    def deleted_names(self) -> Mapping[str, None]:
        return self._base.deleted_topic_names if self._deleted_names is None else self._deleted_names

    @property
    def deleted_ids(self) -> Mapping[bytes, str]:
        return self._base.deleted_topic_ids if self._deleted_ids is None else self._deleted_ids

    def complete(self) -> TopicMaps:
        base = self._base
        if not self._topics and not self._removed_ids:
            return base.topics_by_name, base.topics_by_id, base.names_by_collision_key
        by_name = dict(base.topics_by_name)
        by_id = dict(base.topics_by_id)
        by_collision_key = dict(base.names_by_collision_key)
        # Removals first, because a new topic may have the name of a removed one.
        for topic_id in self._removed_ids:
            topic = by_id.pop(topic_id)
            del by_name[topic.name]
            key = collision_key(topic.name)
            if key is not None:
                del by_collision_key[key]
            self.deleted.append(topic)
        for topic_id, in_progress in self._topics.items():
            topic = in_progress.image()
            # A topic whose id this delta has removed counts as new. Ids can return, because a mirrored topic has the id
            # of its source.
            previous = None if topic_id in self._removed_ids else base.topics_by_id.get(topic_id)
            by_name[topic.name] = topic
            by_id[topic_id] = topic
            if previous is None:
                self.created.append(topic)
                key = collision_key(topic.name)
                if key is not None:
                    by_collision_key[key] = topic.name
            else:
                self._list_partition_changes(topic, previous, sorted(in_progress.changed))
        return by_name, by_id, by_collision_key

    def compare(self, image: MetadataImage) -> None:
        """List the changes between the base image and `image`, instead of replaying records."""
        topics = self._base.topics_by_id
        self.deleted += [topic for topic_id, topic in topics.items() if topic_id not in image.topics_by_id]
        for topic_id, topic in image.topics_by_id.items():
            previous = topics.get(topic_id)
            if previous is None:
                self.created.append(topic)
            elif previous != topic:
                self._list_partition_changes(topic, previous, range(len(topic.partitions)))

    def _list_partition_changes(self, topic: TopicImage, previous: TopicImage, indexes: Iterable[int]) -> None:
        before = previous.partitions
        for index in indexes:
            partition, old = topic.partitions[index], before[index] if index < len(before) else None
            if old is not partition and old != partition:
                self.partition_changes.append(PartitionChange(topic, partition, old))
