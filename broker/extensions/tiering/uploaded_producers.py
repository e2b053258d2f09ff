"""The producer state at the end of the previous upload, with which an upload reads no older local segments.

Those segments may be many, or deleted already. A leader remembers the state of its own last upload. After a restart or
an election, it downloads the state from the newest remote segment.
"""

from __future__ import annotations

import logging

from millstream.broker.extensions.tiering.failures import Failures
from millstream.broker.extensions.tiering.object_store import ObjectMissing, ObjectStore, ObjectStoreError
from millstream.broker.extensions.tiering.segment_objects import SegmentObjects, download_producers
from millstream.broker.log import KnownProducers, SegmentSource
from millstream.broker.metadata import RemoteSegment
from millstream.broker.partition import Partition
from millstream.wal import CorruptionError

logger = logging.getLogger(__name__)

# A larger snapshot is downloaded again when it is needed.
REMEMBERED_BYTES_MAX = 64 * 1024


class UploadedProducers:
    """Belongs to one leader epoch of one partition."""

    def __init__(self, store: ObjectStore, partition: Partition, read_failures: Failures[Partition]) -> None:
        self._store = store
        self._partition = partition
        self._read_failures = read_failures
        self._last: tuple[RemoteSegment, KnownProducers] | None = None

    def remember(self, segment: RemoteSegment, snapshot: bytes) -> None:
        is_small = len(snapshot) <= REMEMBERED_BYTES_MAX
        self._last = (segment, KnownProducers(segment.end_offset, snapshot)) if is_small else None

    async def before(self, source: SegmentSource, previous: RemoteSegment | None) -> KnownProducers | None:
        """Returns the state at the end of `previous`, the remote segment that the upload of `source` continues.

        Returns None if `source` does not need it, or if it is not available. The local log then has to do.
        Raises ObjectStoreError if the local log lacks producers that a later download can give."""
        if previous is None or not source.base_offset <= previous.end_offset < source.end_offset:
            return None
        if not source.needs_earlier_producers:
            return None
        if self._last is not None and self._last[0] == previous:
            return self._last[1]
        partition = self._partition
        if partition in self._read_failures and not source.has_lost_earlier_producers:
            return None  # uploads go on while the store cannot be read
        try:
            return await download_producers(
                self._store, SegmentObjects.of(partition.topic_id, partition.index, previous)
            )
        except (ObjectStoreError, CorruptionError) as error:
            if not source.has_lost_earlier_producers:
                logger.info("%s: the next upload reads its producers from older local segments: %s", partition, error)
            elif isinstance(error, ObjectMissing | CorruptionError):
                logger.warning(
                    "%s: uploads continue without the producers that last wrote before offset %d, so a new replica "
                    "may not recognise their retries: %s",
                    partition,
                    source.log.segments[0].base_offset,
                    error,
                )
            else:
                raise
            return None
