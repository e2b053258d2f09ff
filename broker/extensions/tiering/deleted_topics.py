"""Deletes the objects of deleted topics. The active broker with the lowest id does this for the cluster.

While brokers join or leave, two of them may both believe that they have the lowest id. Deleting an object twice is
harmless. A mirror or a copy of the topic has the same folder, so only the objects that the metadata names are deleted.
"""

from __future__ import annotations

import logging

from millstream.broker.extensions.tiering.cleanup import Operation
from millstream.broker.extensions.tiering.object_store import (
    ObjectStore,
    ObjectStoreError,
    probes_of,
    segment_of_key,
    topic_prefix,
)
from millstream.broker.extensions.tiering.ownership import Ownership
from millstream.broker.extensions.tiering.remote_log_requests import RemoteLogRequests
from millstream.broker.metadata import EMPTY_REMOTE_LOG, MetadataPublisher
from millstream.protocol.errors import KafkaError

logger = logging.getLogger(__name__)

# A deleted topic is removed from the metadata only after this many periodic checks in a row have found none of its
# objects, by default after ten minutes. The delay catches objects that a former leader was still writing.
EMPTY_CHECKS = 20


class DeletedTopics:
    def __init__(
        self,
        store: ObjectStore,
        requests: RemoteLogRequests,
        ownership: Ownership,
        *,
        listings: Operation,
        deletions: Operation,
        node_id: int,
        publisher: MetadataPublisher,
    ) -> None:
        self._store = store
        self._requests = requests
        self._ownership = ownership
        self._listings = listings
        self._deletions = deletions
        self._node_id = node_id
        self._publisher = publisher
        # How many checks in a row have found no objects, by topic id.
        self._empty_checks: dict[bytes, int] = {}
        # The id of the topic at which the last check failed, or empty. The next check takes that topic last, so that
        # a folder which cannot be listed does not hold up the others.
        self._failed_id = b""

    async def remove(self) -> None:
        """Delete the objects of deleted topics, and tell the controller which topics have no objects any more."""
        image = self._publisher.image
        deleted: dict[bytes, list[int]] = {}
        for topic_id, partition in image.remote_logs:
            if topic_id not in image.topics_by_id:
                deleted.setdefault(topic_id, []).append(partition)
        self._empty_checks = {topic_id: count for topic_id, count in self._empty_checks.items() if topic_id in deleted}
        active = [node_id for node_id, broker in image.brokers.items() if broker.is_active]
        if self._node_id != min(active, default=None):
            deleted = {}
        for operation in (self._listings, self._deletions):
            operation.failures.keep_only(lambda subject, _: not isinstance(subject, bytes) or subject in deleted)
        for topic_id in sorted(deleted, key=lambda each: (each <= self._failed_id, each)):
            try:
                await self._remove(topic_id, deleted[topic_id])
            except (KafkaError, ObjectStoreError) as error:
                if not self._failed_id and isinstance(error, KafkaError):  # `Operation` logs the others
                    logger.error("the objects of a deleted topic cannot be deleted; trying again: %s", error)
                self._failed_id = topic_id
                return
        self._failed_id = b""

    async def _remove(self, topic_id: bytes, partitions: list[int]) -> None:
        logs = [self._publisher.image.remote_logs.get((topic_id, each), EMPTY_REMOTE_LOG) for each in partitions]
        named = {each.segment_id: each for log in logs for each in log.attempts}
        checks = self._empty_checks.get(topic_id, 0)
        if checks > EMPTY_CHECKS and checks % EMPTY_CHECKS and not all(map(self._ownership.may_delete, named.values())):
            self._empty_checks[topic_id] += 1  # the hand-over may never come, so list less often
            return
        with self._listings.attempt(topic_id):
            listed = await self._ownership.list_folder(topic_prefix(topic_id))
            ids = {key: segment.segment_id for key in listed if (segment := segment_of_key(key)) is not None}
            if not named.keys().isdisjoint(ids.values()):
                await self._ownership.compare_latest()
        keys = [key for key, each in ids.items() if each in named and self._ownership.may_delete(named[each])]
        keys += probes_of(self._ownership.owner, listed)
        if keys:
            with self._deletions.attempt(topic_id):
                await self._store.delete(keys)
            self._empty_checks.pop(topic_id, None)
            logger.info("deleted %d objects of a deleted topic from the object store", len(keys))
            return
        self._deletions.failures.forget(topic_id)
        self._empty_checks[topic_id] = checks + 1
        if checks + 1 >= EMPTY_CHECKS and named.keys().isdisjoint(ids.values()):
            await self._requests.forget_topic(topic_id)
            if ids:
                logger.warning("%d unknown objects stay in the folder %s of a deleted topic", len(ids), topic_id.hex())
        elif checks + 1 == EMPTY_CHECKS:
            logger.warning("the folder %s of a deleted topic keeps inherited objects until a hand-over", topic_id.hex())
