"""Decides which remote segments this broker may delete from the object store, see `metadata/object_owners.py`."""

from __future__ import annotations

import heapq
import logging
from collections.abc import Callable
from contextlib import suppress

from millstream.broker.config import BrokerConfig
from millstream.broker.extensions.tiering.inventory import Inventory, list_partition
from millstream.broker.extensions.tiering.object_store import (
    LOG,
    ObjectsRefused,
    ObjectStore,
    ObjectStoreError,
    object_key,
)
from millstream.broker.extensions.tiering.remote_log_requests import RemoteLogRequests
from millstream.broker.metadata import MetadataPublisher, RemoteLog, RemoteSegment, is_own, owner_of
from millstream.protocol.errors import ErrorCode, KafkaError

logger = logging.getLogger(__name__)

# A starting broker lists the objects of this many partitions, those with the latest uploads.
COMPARED_PARTITIONS_MAX = 10
# All of these listings must succeed in one check, also on a store that loses requests.
LIST_ATTEMPTS = 3


class Ownership:
    def __init__(
        self,
        store: ObjectStore,
        requests: RemoteLogRequests,
        *,
        publisher: MetadataPublisher,
        config: Callable[[], BrokerConfig],
    ) -> None:
        self._store = store
        self._requests = requests
        self._publisher = publisher
        self._config = config
        # Whether `compare_with_store` has ended. Nothing may be uploaded or deleted before.
        self.is_known = False

    @property
    def owner(self) -> int:
        return owner_of(self._publisher.image)

    def may_delete(self, segment: RemoteSegment) -> bool:
        return self._config().remote_log_delete_inherited or is_own(self._publisher.image, segment.owner)

    def has_inherited(self, remote_log: RemoteLog) -> bool:
        """Inherited segments are older than own ones, so the first of each list tells."""
        return not all(map(self.may_delete, (*remote_log.segments[:1], *remote_log.deleting[:1])))

    async def compare_with_store(self) -> None:
        """Give up the objects if another cluster has continued a partition under this one's number.

        This finds copies whose place tells nothing: cloned machines, and files that an earlier release wrote.
        Raises KafkaError or ObjectStoreError, and must then be repeated."""
        logs = [each for each in self._publisher.image.remote_logs.items() if each[1].segments]
        for key, log in heapq.nlargest(COMPARED_PARTITIONS_MAX, logs, key=lambda each: each[1].segments[-1].copied_ms):
            for found in await self.later_uploads(*key, log):
                if is_own(self._publisher.image, found.owner):
                    await self._report(*key, found)
        self.is_known = True

    async def later_uploads(self, topic_id: bytes, partition: int, log: RemoteLog) -> list[RemoteSegment]:
        """The unknown segments that continue `log`, with this cluster's number or that of its last segment."""
        owners = (self.owner, log.segments[-1].owner)
        unknown = Inventory.of(await self._list(topic_id, partition, log.segments[-1]), log).unknown_segments
        return [each for each in unknown if each.owner in owners and log.is_continued_by(each)]

    async def _list(self, topic_id: bytes, partition: int, known: RemoteSegment) -> list[str]:
        """Raises ObjectStoreError. But a key may lack the permission to list, and tiering must work all the same."""
        for _ in range(LIST_ATTEMPTS - 1):
            with suppress(ObjectStoreError):
                return await list_partition(self._store, topic_id, partition)
        try:
            return await list_partition(self._store, topic_id, partition)
        except ObjectsRefused:
            # This raises if the store refuses everything, as it does while a key has expired.
            await self._store.head(self._newest_live_key() or object_key(topic_id, partition, known, LOG))
            return []

    def _newest_live_key(self) -> str | None:
        """Objects of deleted topics may be gone, and S3 refuses to say so to a key that may not list."""
        image = self._publisher.image
        logs = [each for each in image.remote_logs.items() if each[1].segments and each[0][0] in image.topics_by_id]
        if not logs:
            return None
        key, log = max(logs, key=lambda each: each[1].segments[-1].copied_ms)
        return object_key(*key, log.segments[-1], LOG)

    async def _report(self, topic_id: bytes, partition: int, found: RemoteSegment) -> None:
        try:
            await self._requests.report_newer(topic_id, partition, found)
        except KafkaError as error:
            if error.code is not ErrorCode.INVALID_REQUEST:  # the response of a controller of an earlier release
                raise
        if not is_own(self._publisher.image, found.owner):
            logger.warning("the object store is newer than the metadata, so this cluster counts as a copy")
