"""Decides which remote segments this broker may delete from the object store, see `metadata/object_owners.py`.

Before a deletion, a broker lists the folder of the objects, and the folders of the COMPARED_PARTITIONS_MAX partitions
with the latest uploads. A new upload of a clone or of the original there makes this cluster a copy. Both sides check,
so both can become copies. Uploads of a restored backup or of a mirror have another owner's number, and do not count.
"""

from __future__ import annotations

import asyncio
import heapq
import logging
from collections.abc import Callable
from contextlib import suppress
from math import inf

from millstream.broker.config import BrokerConfig
from millstream.broker.extensions.tiering.object_store import (
    INDEXES,
    LOG,
    ObjectsRefused,
    ObjectStore,
    partition_of_key,
    partition_prefix,
    segment_of_key,
)
from millstream.broker.extensions.tiering.remote_log_requests import RemoteLogRequests
from millstream.broker.metadata import MetadataPublisher, RemoteLog, RemoteSegment, is_from_clone, is_own, owner_of
from millstream.broker.platform.clock import Clock
from millstream.protocol.errors import ErrorCode, KafkaError

logger = logging.getLogger(__name__)

# Before a deletion, a broker also lists this many other partitions, those with the latest uploads.
COMPARED_PARTITIONS_MAX = 10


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
        self._comparing = asyncio.Lock()
        self._compared_ms = -inf

    @property
    def owner(self) -> int:
        return owner_of(self._publisher.image)

    @property
    def is_handed_over(self) -> bool:
        return self._config().remote_log_delete_inherited

    def may_delete(self, segment: RemoteSegment) -> bool:
        return self.is_handed_over or is_own(self._publisher.image, segment.owner)

    def has_inherited(self, remote_log: RemoteLog) -> bool:
        """Inherited segments are older than own ones, so the first of each list tells."""
        return not all(map(self.may_delete, (*remote_log.segments[:1], *remote_log.deleting[:1])))

    async def list_folder(self, folder: str) -> list[str]:
        """List a topic or a partition, and give up all objects if it has an upload of a clone or of the original.

        This finds copies whose place tells nothing, such as cloned machines. Raises KafkaError or ObjectStoreError."""
        keys = await self._store.list(folder)
        listed, known, seen = set(keys), set[str](), set[tuple[bytes, int]]()
        for name in [key.removesuffix(LOG) for key in keys if key.endswith(LOG)]:
            if name[-32:] in known or name + INDEXES not in listed or not (found := segment_of_key(name + LOG)):
                continue
            image, partition = self._publisher.image, partition_of_key(name)
            if partition not in seen and partition in image.remote_logs:
                seen.add(partition)
                known.update(each.segment_id.hex() for each in image.remote_logs[partition].attempts)
            # A listing can still show a segment that this cluster has deleted.
            if is_from_clone(image, partition, found) and await self._store.head(name + LOG) is not None:
                await self._report(partition, found)
        return keys

    async def compare_latest(self) -> None:
        """List the partitions to which an original most likely uploads. All deletions of one periodic check share that.

        Raises like `list_folder`."""
        async with self._comparing:
            if self._clock.monotonic_ms() < self._compared_ms + self._config().remote_log_manager_task_interval_ms:
                return
            logs = self._publisher.image.remote_logs
            latest = [(log.segments[-1].copied_ms, key) for key, log in logs.items() if log.segments]
            for _, partition in heapq.nlargest(COMPARED_PARTITIONS_MAX, latest):
                with suppress(ObjectsRefused):  # such a folder stops only its own deletions
                    await self.list_folder(partition_prefix(*partition))
            self._compared_ms = self._clock.monotonic_ms()

    async def _report(self, partition: tuple[bytes, int], found: RemoteSegment) -> None:
        await self._requests.report_newer(*partition, found)
        if is_from_clone(self._publisher.image, partition, found):
            raise KafkaError(ErrorCode.UNSUPPORTED_VERSION, "this cluster may be a copy; upgrade its controllers")
        if not is_own(self._publisher.image, found.owner):
            logger.warning("the object store is newer than the metadata, so this cluster counts as a copy")
