"""Keeps a broker's file `object-lineage` up to date with the metadata, see `extensions/object_lineage.py`.

The file has all tiered partitions of the cluster, because `recover` also creates those without a replica on its node.
It is written when a partition or an owner is new. An upload changes nothing, and an expiry waits for the next `flush`.

Metadata from a backup may not know that a topic is tiered. If this node has deleted uploaded records of such a topic,
it refuses to start, and its lineage stays for `recover`.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress

from millstream.broker.event_loop.background import Drainer, in_worker
from millstream.broker.extensions.object_lineage import (
    LINEAGE_FILE,
    Lineage,
    Lineages,
    is_tiered_topic,
    lineage_of,
    read_lineages,
    renewed,
    write_lineages,
)
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    RESOURCE_TOPIC,
    MetadataDelta,
    MetadataImage,
    MetadataPublisher,
    RemoteLog,
    TopicImage,
    owner_of,
)
from millstream.broker.metadata_log import WrongDirectory
from millstream.broker.partition import PartitionTable
from millstream.wal import Filesystem, StorageError

logger = logging.getLogger(__name__)


class LineageCheckpoint:
    def __init__(
        self,
        filesystem: Filesystem,
        directory: str,
        publisher: MetadataPublisher,
        partitions: PartitionTable,
        loop: asyncio.AbstractEventLoop,
        former_metadata: MetadataImage = EMPTY_IMAGE,
    ) -> None:
        """`former_metadata` is what the data directory had before this start."""
        self._former_metadata = former_metadata
        self._filesystem = filesystem
        self._directory = directory
        self._publisher = publisher
        self._partitions = partitions
        self._lineages: Lineages = {}
        self._is_changed = False
        self._has_failed = False
        self._is_closed = False
        self._writing = Drainer("object-lineage", self._write, loop=loop)

    def open(self, *, may_lack_topics: bool) -> None:
        """Read the file and begin to renew it, once the broker has joined its cluster.

        `may_lack_topics`: the metadata is older than the disk, so the topics that it lacks keep their lineages.
        Raises WrongDirectory."""
        image = self._publisher.image
        try:
            stored = read_lineages(self._filesystem, self._directory, image.cluster_id) or {}
        except StorageError as error:
            logger.warning("the lineage of remote segments is made again from the metadata: %s", error)
            stored = {}
        self._lineages = {key: each for key, each in stored.items() if may_lack_topics or key in image.topics_by_id}
        for topic in image.topics_by_id.values():
            self._refuse_unlisted(image, topic)
        for topic in image.topics_by_id.values():
            self._renew_topic(image, topic)
        self._publisher.subscribe(self._metadata_updated)
        self._is_changed = True
        self._writing.begin()

    def of(self, topic_id: bytes, index: int) -> Lineage:
        return lineage_of(self._lineages, topic_id, index)

    async def flush(self) -> None:
        """Wait until the file has all changes. A failure is only logged, and the next call tries again."""
        if self._is_changed:
            self._writing.begin()
        await self._writing.settled()

    async def close(self) -> None:
        self._is_closed = True
        await self.flush()

    def _refuse_unlisted(self, image: MetadataImage, topic: TopicImage) -> None:
        former = self._former_metadata
        # If the former metadata agrees with the file, tiering was turned off while this node was down.
        if topic.topic_id not in former.topics_by_id or is_tiered_topic(former, topic) or _is_decided(image, topic):
            return
        for index, partition in self._partitions.of_topic(topic.name).items():
            start_offset = self.of(topic.topic_id, index).start_offset
            if start_offset is not None and start_offset < partition.log.log_start_offset:
                raise WrongDirectory(
                    f"the metadata is from before {topic.name} was tiered, so consumers would skip its records in the "
                    "object store. Take the metadata from a newer backup, or remove it and run `millstream recover`. "
                    f"To give those records up, remove {self._directory}/{LINEAGE_FILE}"
                )

    def _metadata_updated(self, delta: MetadataDelta, image: MetadataImage) -> None:
        if self._is_closed:
            return
        for topic in delta.deleted_topics:
            self._set(topic.topic_id, ())
        names = {topic.name for topic in delta.created_topics}
        names.update(change.topic.name for change in delta.partition_changes if change.previous is None)
        names.update(name for kind, name in delta.changed_configs if kind == RESOURCE_TOPIC)
        if owner_of(image) != owner_of(delta.base):
            names.update(image.topics_by_name)
        for topic in filter(None, map(image.topics_by_name.get, sorted(names))):
            self._renew_topic(image, topic)
        for (topic_id, index), log in delta.changed_remote_logs.items():
            if index < len(self._lineages.get(topic_id, ())):
                self._renew_partition(image, topic_id, index, log)

    def _renew_topic(self, image: MetadataImage, topic: TopicImage) -> None:
        topic_id, count = topic.topic_id, len(topic.partitions)
        if is_tiered_topic(image, topic):
            listed = [self._renewed(image, topic_id, index) for index in range(count)]
            self._set(topic_id, (*listed, *self._lineages.get(topic_id, ())[count:]))
        else:
            self._set(topic_id, ())

    def _renew_partition(self, image: MetadataImage, topic_id: bytes, index: int, log: RemoteLog) -> None:
        lineages = list(self._lineages[topic_id])
        if not lineages[index].is_continued_by(log, owner_of(image)):
            lineages[index] = self._renewed(image, topic_id, index)
            self._set(topic_id, tuple(lineages))
        elif lineages[index].start_offset != log.start_offset:
            lineages[index] = lineages[index].after_deletion(log)
            self._lineages[topic_id], self._is_changed = tuple(lineages), True

    def _renewed(self, image: MetadataImage, topic_id: bytes, index: int) -> Lineage:
        own = self._partitions.find_by_id(topic_id, index)
        return renewed(self.of(topic_id, index), image, topic_id, index, own.log.log_start_offset if own else 0)

    def _set(self, topic_id: bytes, lineages: tuple[Lineage, ...]) -> None:
        if lineages != self._lineages.pop(topic_id, ()):
            self._is_changed = True
            self._writing.begin()
        if lineages:
            self._lineages[topic_id] = lineages

    async def _write(self) -> None:
        while self._is_changed:
            self._is_changed = False
            lineages, cluster_id = dict(self._lineages), self._publisher.image.cluster_id
            try:
                await in_worker(write_lineages, self._filesystem, self._directory, lineages, cluster_id)
            except StorageError as error:
                if not self._has_failed:
                    logger.error("the lineage of remote segments cannot be stored; trying again: %s", error)
                self._is_changed = self._has_failed = True
                return
            self._has_failed = False


def refuse_discarded_history(filesystem: Filesystem, directory: str, image: MetadataImage) -> None:
    """Raises WrongDirectory if the directory's metadata, `image`, lists uploads that a restore has discarded.

    Consumers would get those in place of the present records, and local retention would delete the present ones."""
    lineages: Lineages = {}
    with suppress(StorageError):  # `LineageCheckpoint.open` reports it
        lineages = read_lineages(filesystem, directory, image.cluster_id) or {}
    for (topic_id, index), log in image.remote_logs.items():
        offset = lineage_of(lineages, topic_id, index).first_discarded(log, owner_of(image))
        if offset is not None and (topic := image.topics_by_id.get(topic_id)) is not None:
            raise WrongDirectory(
                f"{directory}/metadata is from a history that a restore has discarded: it lists other records for "
                f"{topic.name}-{index} from offset {offset} on. Nothing was changed. Take the metadata from the backup "
                "that you restored, or from one that you made after the restore. To start with the discarded records "
                f"and lose the present ones, remove {directory}/{LINEAGE_FILE}"
            )


def _is_decided(image: MetadataImage, topic: TopicImage) -> bool:
    """Whether an operator has turned the topic's tiering on, or has given its remote records up."""
    gives_up = image.topic_configs(topic.name).get("remote.log.delete.on.disable", "").strip().lower() == "true"
    return gives_up or is_tiered_topic(image, topic)
