"""Checks after a start that the object store is the cluster's, and not a wrong bucket or an unmounted directory.

Until then, a broker uploads and deletes nothing. One object of any topic is enough. A store whose objects were all
deleted looks like a wrong one, so the check then waits until the operator has given up the missing segments.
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
from millstream.broker.partition import PartitionTable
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
        # Why the last check did not pass: the store had none of these uploads, or it failed with this cause.
        self.missing: list[Upload] = []
        self.cause: str | None = None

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
        if not self.has_passed and not self.missing:
            logger.error(
                "the object store has none of the copies that the cluster made, for example %s. So segments stay on "
                "this disk. Check rsm.config.url, and whether the folder is mounted. If the objects were deleted, "
                "`millstream cluster health` says how to go on",
                object_key(*sought[0], LOG),
            )
        self.missing, self.cause = [] if self.has_passed else sought, None

    def _latest_uploads(self) -> list[Upload]:
        """The latest ones, because the original of a copy may have deleted older ones."""
        image, counts, sought = self._publisher.image, Counter[bytes](), []
        uploads = [(*key, log.segments[-1]) for key, log in image.remote_logs.items() if log.segments]
        for topic_id, index, segment in sorted(uploads, key=lambda each: -each[2].copied_ms):
            is_wanted = topic_id in image.topics_by_id and counts[topic_id] < SOUGHT_PER_TOPIC
            if is_wanted and self._is_expected(topic_id, segment):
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

    def _is_expected(self, topic_id: bytes, segment: RemoteSegment) -> bool:
        """False if tiering was turned off, or if the owner of an inherited segment may have deleted it for its age."""
        image = self._publisher.image
        config = self._partitions.log_config_of(image.topics_by_id[topic_id].name)
        has_expired = config.delete and 0 <= config.retention_ms < self._clock.expiry_ms() - segment.age_timestamp
        return config.remote_storage_enable and (is_own(image, segment.owner) or not has_expired)
