"""Deletes the expired objects of a partition, and compares its folder with the metadata.

Its leader does this in a task of its own, so that no upload waits for a listing or a deletion.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import islice

from millstream.broker.event_loop.background import growing_pause_s
from millstream.broker.extensions.tiering.failures import Failures
from millstream.broker.extensions.tiering.inventory import Inventory
from millstream.broker.extensions.tiering.object_store import (
    ObjectsRefused,
    ObjectStore,
    ObjectStoreError,
    object_keys,
    partition_prefix,
    probes_of,
)
from millstream.broker.extensions.tiering.ownership import Ownership
from millstream.broker.extensions.tiering.remote_log_requests import Leadership, RemoteLogRequests
from millstream.broker.metadata import RemoteChange, RemoteLog, RemoteSegment
from millstream.broker.partition import Partition
from millstream.broker.platform.clock import Clock

logger = logging.getLogger(__name__)

# A new leader compares the object store with the metadata. It repeats that after INVENTORY_INTERVAL_CHECKS periodic
# checks, or after INVENTORY_AGAIN_CHECKS the first time and while they differ: by default, one day and ten minutes.
INVENTORY_AGAIN_CHECKS = 20
INVENTORY_INTERVAL_CHECKS = 2880
UNKNOWN_NAMED_MAX = 50
# An abandoned upload is deleted after this many periodic checks, because its last request may still be on its way.
ABANDONED_WAIT_CHECKS = 5
# How many remote segments are deleted before the controller is notified. An error repeats at most this many deletions.
DELETED_AT_ONCE = 100
# The pause after a failed deletion or listing doubles up to this many periodic checks.
RETRY_CHECKS_MAX = 16

Step = Callable[[], Awaitable[None]]


class Operation:
    """Counts and remembers the failures of a broker's listings, or of its deletions.

    Each request is for a partition, or for the id of a deleted topic. The counts are by the topic's name or id."""

    def __init__(self, verb: str, clock: Clock) -> None:
        self._verb = verb
        self._clock = clock
        self._has_logged = False
        self.failures = Failures[Partition | bytes](0)
        self.attempts = Counter[str]()
        self.errors = Counter[str]()

    @contextmanager
    def attempt(self, subject: Partition | bytes) -> Iterator[None]:
        topic = subject.hex() if isinstance(subject, bytes) else subject.topic
        self.attempts[topic] += 1
        if not self.failures:
            self._has_logged = False
        try:
            yield
        except ObjectStoreError as error:
            if subject in self.failures and not self._has_logged:  # a single failure is only counted
                self._has_logged = True
                name = "a deleted topic" if isinstance(subject, bytes) else subject
                logger.error("cannot %s the objects of %s, so expired objects stay: %s", self._verb, name, error)
            self.errors[topic] += 1
            self.failures.failed(subject, error, self._clock.monotonic_ms() / 1000)
            raise
        self.failures.forget(subject)


class RemoteLogCleanup:
    """Cleans up the folder of a partition while this broker leads it in one leader epoch."""

    def __init__(
        self,
        leadership: Leadership,
        *,
        store: ObjectStore,
        requests: RemoteLogRequests,
        ownership: Ownership,
        listings: Operation,
        deletions: Operation,
        remote_log: Callable[[], RemoteLog],
        clock: Clock,
        check_interval_ms: int,
    ) -> None:
        self.leadership = leadership
        self._folder = partition_prefix(leadership.partition.topic_id, leadership.partition.index)
        self._store = store
        self._requests = requests
        self._ownership = ownership
        self._listings = listings
        self._deletions = deletions
        self._remote_log = remote_log
        self._clock = clock
        self._check_interval_ms = check_interval_ms
        # The results of the last inventory.
        self.unknown_count = 0
        self._missing: RemoteSegment | None = None
        self._probes: list[str] = []
        self._has_inventory = False
        # Whether an inventory is due although the metadata lists no upload.
        self._expects_objects = False
        self._failed_inventories = self._failed_deletions = 0
        self._next_inventory_ms = self._next_deletion_ms = clock.monotonic_ms()
        self._abandoned_ms = self._after(ABANDONED_WAIT_CHECKS)

    @property
    def lacks_objects(self) -> bool:
        return self._missing is not None and self._remote_log().find(self._missing.end_offset - 1) == self._missing

    def upload_abandoned(self) -> None:
        self._abandoned_ms = self._after(ABANDONED_WAIT_CHECKS)

    def request_inventory(self, within_checks: int = INVENTORY_AGAIN_CHECKS) -> None:
        self._expects_objects = True
        self._next_inventory_ms = min(self._next_inventory_ms, self._after(within_checks))

    async def next_step(self) -> Step | None:
        """The step that is due, if any. It raises KafkaError."""
        partition, now_ms = self.leadership.partition, self._clock.monotonic_ms()
        if not self.leadership.is_current:
            return None
        if self._probes or self._deletable():
            if now_ms >= self._next_deletion_ms:
                return self._delete
        else:
            self._deletions.failures.forget(partition)
            if partition in self._listings.failures:
                self.request_inventory(RETRY_CHECKS_MAX)  # only a listing can end that failure
        has_objects = self._expects_objects or self._remote_log().end_offset
        return self._take_inventory if has_objects and now_ms >= self._next_inventory_ms else None

    def _deletable(self) -> tuple[RemoteSegment, ...]:
        """Inherited segments stay in the metadata, so that they can be deleted after a hand-over."""
        log, has_waited = self._remote_log(), self._clock.monotonic_ms() >= self._abandoned_ms
        due = (each for each in log.deleting if has_waited or each.end_offset <= log.log_start_offset)
        return tuple(islice(filter(self._ownership.may_delete, due), DELETED_AT_ONCE))

    async def _delete(self) -> None:
        partition = self.leadership.partition
        try:
            await self._confirm_ownership()
            segments = self._deletable()  # only now, because a listing can show that they are inherited
            keys = [key for segment in segments for key in object_keys(partition.topic_id, partition.index, segment)]
            with self._deletions.attempt(partition):
                await self._store.delete(keys + self._probes)
        except ObjectStoreError:
            self._failed_deletions += 1
            self._next_deletion_ms = self._after_failures(self._failed_deletions)
            return
        self._probes, self._failed_deletions = [], 0
        if segments:
            await self._requests.send(self.leadership, RemoteChange.FINISH_DELETION, segments=segments)
            logger.info("%s: deleted %d segments from the object store", partition, len(segments))

    async def _confirm_ownership(self) -> None:
        """Look for signs of a copy. Where the store refuses that, only the operator's hand-over allows deletions."""
        try:
            with self._listings.attempt(self.leadership.partition):
                await self._ownership.list_folder(self._folder)
                await self._ownership.compare_latest()
        except ObjectsRefused:
            if not self._ownership.is_handed_over:
                raise

    async def _take_inventory(self) -> None:
        """Report unknown and missing objects, and find this cluster's probes."""
        partition = self.leadership.partition
        self._next_inventory_ms = self._after(INVENTORY_INTERVAL_CHECKS)
        is_settled = False
        try:
            with self._listings.attempt(partition):
                keys = await self._ownership.list_folder(self._folder)
            if self.leadership.is_current:
                await self._compare(keys)
            is_settled = self._has_inventory and not self.unknown_count and self._missing is None
            self._has_inventory, self._failed_inventories = True, 0
        except ObjectStoreError:
            self._failed_inventories += 1
            self._next_inventory_ms = self._after_failures(self._failed_inventories)
        finally:
            if not is_settled:
                self.request_inventory()

    async def _compare(self, keys: Sequence[str]) -> None:
        inventory = Inventory.of(keys, self._remote_log())
        unknown = inventory.unknown_keys
        if unknown and len(unknown) != self.unknown_count:
            partition, names = self.leadership.partition, ", ".join(unknown[:UNKNOWN_NAMED_MAX])
            logger.warning("%s leaves %d unknown objects in the store, such as %s", partition, len(unknown), names)
        self.unknown_count = len(unknown)
        self._probes = probes_of(self._ownership.owner, keys)
        self._missing = await self._confirm_missing(inventory.unlisted)

    async def _confirm_missing(self, unlisted: Sequence[RemoteSegment]) -> RemoteSegment | None:
        """Returns the last of these segments if it lacks an object. The listings of some stores lag."""
        partition = self.leadership.partition
        for key in object_keys(partition.topic_id, partition.index, unlisted[-1]) if unlisted else ():
            if await self._store.head(key) is None:
                if unlisted[-1] != self._missing:
                    logger.error(
                        "%s: the object store lacks %d segments between the offsets %d and %d, such as %s",
                        partition,
                        len(unlisted),
                        unlisted[0].start_offset,
                        unlisted[-1].end_offset,
                        key,
                    )
                return unlisted[-1]
        return None

    def _after_failures(self, count: int) -> int:
        return self._after(int(growing_pause_s(count, 1, RETRY_CHECKS_MAX)))

    def _after(self, checks: int) -> int:
        """The monotonic time in ms at which this many more periodic checks will have run."""
        return self._clock.monotonic_ms() + checks * self._check_interval_ms
