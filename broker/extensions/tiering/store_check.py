"""Checks after a start that the object store is the cluster's, and not a wrong bucket or an unmounted directory.

Until then, a broker uploads and deletes nothing. One object of any topic is enough.
"""

from __future__ import annotations

import logging
from collections import Counter
from contextlib import suppress

from millstream.broker.extensions.tiering.object_store import (
    LOG,
    ObjectsRefused,
    ObjectStore,
    ObjectStoreError,
    object_key,
    partition_prefix,
    segment_of_key,
)
from millstream.broker.metadata import MetadataPublisher, RemoteSegment, is_own, owner_of
from millstream.broker.partition import Partition, PartitionTable
from millstream.broker.platform.clock import ExpiryClock

logger = logging.getLogger(__name__)

# One check looks for the latest upload of this many partitions of each topic, and lists this many folders.
SOUGHT_PER_TOPIC = 3
SOUGHT_MAX = 1000

Upload = tuple[bytes, int, RemoteSegment]


class StoreCheck:
    def __init__(
        self, store: ObjectStore, *, publisher: MetadataPublisher, partitions: PartitionTable, clock: ExpiryClock
    ) -> None:
        self._store = store
        self._publisher = publisher
        self._partitions = partitions
        self._clock = clock
        self.has_passed = False
        # Why the last check did not pass: the store had none of the objects, or it failed with this cause.
        self.found_nothing = False
        self.cause: str | None = None
        # The only topic with uploads, if they are inherited and missing. The original may have deleted that topic.
        self._lone_topic_id: bytes | None = None

    def allows(self, partition: Partition) -> bool:
        return self.has_passed or self._lone_topic_id not in (None, partition.topic_id)

    async def run(self) -> None:
        """Repeat it until `has_passed`."""
        sought = self._latest_uploads()
        try:
            self.has_passed = not sought or await self._finds_any(sought)
        except ObjectStoreError as error:
            if self.cause is None:
                logger.error(
                    "no segment is copied, or deleted from this disk, until the object store responds: %s", error
                )
            self.cause = error.cause
            return
        if not self.has_passed and not self.found_nothing:
            logger.error(
                "the object store has none of the copies that the cluster made, for example %s. So segments stay on "
                "this disk. Check rsm.config.url, and whether the folder is mounted",
                object_key(*sought[0], LOG),
            )
        self.found_nothing, self.cause = not self.has_passed, None
        topic_ids = {topic_id for topic_id, _, _ in sought}
        has_own = any(is_own(self._publisher.image, segment.owner) for _, _, segment in sought)
        self._lone_topic_id = topic_ids.pop() if len(topic_ids) == 1 and not has_own else None

    def _latest_uploads(self) -> list[Upload]:
        """The latest ones, because the original of a copy may have deleted older ones."""
        image, counts, sought = self._publisher.image, Counter[bytes](), []
        uploads = [(*key, log.segments[-1]) for key, log in image.remote_logs.items() if log.segments]
        for topic_id, index, segment in sorted(uploads, key=lambda each: -each[2].copied_ms):
            is_wanted = topic_id in image.topics_by_id and counts[topic_id] < SOUGHT_PER_TOPIC
            if is_wanted and not self._has_expired_in_original(topic_id, segment):
                counts[topic_id] += 1
                sought.append((topic_id, index, segment))
        return sought[:SOUGHT_MAX]

    async def _finds_any(self, sought: list[Upload]) -> bool:
        refusal = None
        for upload in sought:
            try:
                if await self._store.head(object_key(*upload, LOG)) is not None:
                    return True
            except ObjectsRefused as error:  # S3 does not tell a key that may not list that an object is missing
                refusal = error
        for topic_id, index, latest in sought[:SOUGHT_PER_TOPIC]:
            with suppress(ObjectsRefused):
                found = map(segment_of_key, await self._store.list(partition_prefix(topic_id, index)))
                if any(each and each.owner in (latest.owner, owner_of(self._publisher.image)) for each in found):
                    return True
        if refusal is not None:
            raise refusal
        return False

    def _has_expired_in_original(self, topic_id: bytes, segment: RemoteSegment) -> bool:
        """Whether the owner of an inherited segment may have deleted it for its age, so that its absence is no sign."""
        image = self._publisher.image
        if is_own(image, segment.owner):
            return False
        config = self._partitions.log_config_of(image.topics_by_id[topic_id].name)
        return config.delete and 0 <= config.retention_ms < self._clock.expiry_ms() - segment.age_timestamp
