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
    probe_key,
    write_probe,
)
from millstream.broker.extensions.tiering.remote_log_requests import RemoteLogRequests
from millstream.broker.metadata import MetadataPublisher, RemoteLog, RemoteSegment, is_own, owner_of
from millstream.broker.platform.clock import Clock
from millstream.protocol.errors import ErrorCode, KafkaError

logger = logging.getLogger(__name__)

# A starting broker lists the objects of this many partitions, those with the latest uploads.
COMPARED_PARTITIONS_MAX = 10
# All of these listings must succeed in one check, also on a store that loses requests.
LIST_ATTEMPTS = 3
# How long uploads wait while only listings fail, unless the store says that it refuses them.
LIST_WAIT_MS_MAX = 3_600_000


class Ownership:
    def __init__(
        self,
        store: ObjectStore,
        requests: RemoteLogRequests,
        *,
        publisher: MetadataPublisher,
        config: Callable[[], BrokerConfig],
        clock: Clock,
    ) -> None:
        self._store = store
        self._requests = requests
        self._publisher = publisher
        self._config = config
        self._clock = clock
        # The time of the checks in which only a listing failed.
        self._waited_ms = 0
        self._has_warned = False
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
        """Raises ObjectStoreError. But a store that can never be listed counts as empty: tiering must work there."""
        began_ms = self._clock.monotonic_ms()
        for _ in range(LIST_ATTEMPTS - 1):
            with suppress(ObjectStoreError):
                return await list_partition(self._store, topic_id, partition)
        # Before the last attempt, so that an outage that has just ended is not taken for a fault of listings.
        await self._check_access(topic_id, partition, known)
        try:
            return await list_partition(self._store, topic_id, partition)
        except ObjectStoreError as error:
            if not isinstance(error, ObjectsRefused) and self._waited_ms < LIST_WAIT_MS_MAX:
                pause_ms = self._config().remote_log_manager_task_interval_ms
                self._waited_ms += self._clock.monotonic_ms() - began_ms + pause_ms
                raise
            if not self._has_warned:
                self._has_warned = True
                logger.warning("the object store cannot be listed, so a clone would count as its original: %s", error)
            return []

    async def _check_access(self, topic_id: bytes, partition: int, known: RemoteSegment) -> None:
        """Raises ObjectStoreError if other requests fail too, as in an outage or while a key has expired."""
        try:
            await self._store.head(object_key(topic_id, partition, known, LOG))
        except ObjectsRefused:
            # The object may be gone, and S3 refuses to say so to a key that may not list.
            await write_probe(self._store, probe_key(topic_id, partition, self.owner, known.segment_id))

    async def _report(self, topic_id: bytes, partition: int, found: RemoteSegment) -> None:
        try:
            await self._requests.report_newer(topic_id, partition, found)
        except KafkaError as error:
            if error.code is not ErrorCode.INVALID_REQUEST:  # the response of a controller of an earlier release
                raise
        if not is_own(self._publisher.image, found.owner):
            logger.warning("the object store is newer than the metadata, so this cluster counts as a copy")
