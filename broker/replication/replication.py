"""Replication on this broker: fetchers for the partitions it follows, and periodic checks of those it leads."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from itertools import chain

from millstream.broker.config import BrokerConfig
from millstream.broker.event_loop.background import BackgroundTasks, Drainer, in_worker
from millstream.broker.event_loop.slices import Steps
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.metadata import MetadataDelta, MetadataImage, MetadataPublisher, name_some
from millstream.broker.partition import (
    HighWatermarkCheckpoint,
    Partition,
    PartitionTable,
    high_watermarks_of,
)
from millstream.broker.replication.fetch_session_handler import FetchSessionHandler
from millstream.broker.replication.fetcher import Fetcher, Peer
from millstream.broker.replication.fetcher_assignment import BulkAppends, FetcherAssignment, FetcherKind
from millstream.broker.replication.followed import FindEarlierRecords, FollowerServices, OnDamage
from millstream.broker.replication.history_checks import HistoryChecks
from millstream.broker.replication.isr_proposals import Controller, IsrProposals
from millstream.broker.replication.throttle import ReplicationThrottle
from millstream.protocol import TopicIdPartition
from millstream.wal import StorageError

logger = logging.getLogger(__name__)
# Operators set one level for all messages about fetches (config/logger_levels.py).
fetcher_logger = logging.getLogger(Fetcher.__module__)

# How often leaders end expired waits and check for lagging followers.
CHECK_INTERVAL_S = 0.5
# The longest time between two checks for followers that make no progress.
PROGRESS_CHECK_S = 5.0
# A follower is stalled after this time without progress, or after replica.lag.time.max.ms if that is shorter.
STALLED_S_MAX = 30.0
# How many partitions are checked in one event-loop iteration.
PARTITIONS_PER_STEP = 500


class Replication:
    """Owns the fetchers of this broker, and checks its replicas periodically.

    It subscribes to role changes and metadata updates. `start` begins the periodic tasks. Use it on the event loop's
    thread."""

    def __init__(
        self,
        *,
        config: Callable[[], BrokerConfig],
        connect: Callable[[int, str], Peer],
        partitions: PartitionTable,
        publisher: MetadataPublisher,
        channel: Controller,
        high_watermarks: HighWatermarkCheckpoint,
        loop: asyncio.AbstractEventLoop,
        throttle: ReplicationThrottle | None = None,
        on_damage: OnDamage | None = None,
        history_checks: HistoryChecks | None = None,
    ) -> None:
        """`connect(leader_id, client_id)` opens a connection to the leader's inter-broker listener."""
        self._config = config
        self._connect = connect
        self._partitions = partitions
        self._publisher = publisher
        self._high_watermarks = high_watermarks
        self._loop = loop
        self._throttle = throttle
        self._on_damage = on_damage
        self._history_checks = history_checks
        self._node_id = partitions.node_id
        self._bulk_appends = BulkAppends(partitions, loop)
        self._assignment = FetcherAssignment(config, self._bulk_appends, self._is_in_sync)
        # The fetchers by leader id and name.
        self._fetchers: dict[tuple[int, str], Fetcher] = {}
        self._fetcher_of: dict[TopicIdPartition, Fetcher] = {}
        self._isr_proposals = IsrProposals(
            channel, node_id=partitions.node_id, broker_epoch=self._broker_epoch, loop=loop
        )
        self._is_stopped = False
        self._stopping: set[asyncio.Task[None]] = set()
        # Whether the last checkpoint of the high watermarks failed.
        self._checkpoint_failed = False
        self._checkpoint_lock = asyncio.Lock()
        self._accepted_losses = Drainer("accepted-losses", self._checkpoint_accepted_losses, loop=loop)
        self._earlier_records: FindEarlierRecords | None = None
        # Followers that make no progress, by their leader, with the reason.
        self.stalled: dict[int, dict[Partition, str]] = {}
        # The time in ticks, and its value at the last search for stalled followers.
        self._now_s = self._progress_checked_s = 0.0
        partitions.on_role(self._role_changed)
        partitions.on_isr_change(self._isr_proposals.add)
        publisher.subscribe(self._metadata_updated)

    def received_bytes(self) -> dict[int, int]:
        """The bytes received so far from each leader that owes a response."""
        by_leader = {each.leader_id: 0 for each in self._fetchers.values() if each.awaits_leader}
        for fetcher in self._fetchers.values():
            if fetcher.leader_id in by_leader:
                by_leader[fetcher.leader_id] += fetcher.received_bytes
        return by_leader

    def use_remote_logs(self, earlier_records: FindEarlierRecords) -> None:
        """Set how fetchers learn about records that are only in tiered storage. Call it before `start`."""
        self._earlier_records = earlier_records

    def start(self, background: BackgroundTasks) -> None:
        background.every(CHECK_INTERVAL_S, "replicas", self._check_partitions)
        interval_s = self._config().replica_high_watermark_checkpoint_interval_ms / 1000
        background.every(interval_s, "high watermarks", self._checkpoint_if_due)

    async def stop(self) -> None:
        """Stop fetching, and write the high watermarks for the last time."""
        self._is_stopped = True
        while self._fetchers:  # metadata updates may remove fetchers meanwhile
            _, fetcher = self._fetchers.popitem()
            await fetcher.stop()
        await asyncio.gather(*self._stopping, return_exceptions=True)
        await self._bulk_appends.finish()
        await self._isr_proposals.stop()
        await self._accepted_losses.settled()
        await self._checkpoint()

    # --- fetchers ------------------------------------------------------------------------------------------------

    def _role_changed(self, partition: Partition) -> None:
        key = partition.key
        role = partition.following
        fetcher = None if role is None else self._fetcher(role.leader_id, self._assignment.of(partition))
        former = self._fetcher_of.pop(key, None)
        followed = None if former is None or former is fetcher else former.remove(key)
        if fetcher is not None:
            self._fetcher_of[key] = fetcher
            fetcher.add(partition, followed)
        if self._partitions.files.needs_checkpoint and not self._is_stopped:
            self._accepted_losses.begin()

    def _check_fetcher(self, partition: Partition) -> None:
        """Move a followed partition to another fetcher if it has caught up or fallen behind."""
        role = partition.following
        if role is not None and not self._is_stopped:
            fetcher = self._fetchers.get((role.leader_id, self._assignment.of(partition).name))
            if fetcher is not self._fetcher_of.get(partition.key):
                self._role_changed(partition)

    def _fetch_again(self, key: TopicIdPartition) -> None:
        if key in self._fetcher_of:
            self._fetcher_of[key].fetch_again(key)

    def _is_in_sync(self, partition: Partition) -> bool:
        topic = self._publisher.image.topics_by_id.get(partition.topic_id)
        return topic is not None and self._node_id in topic.partitions[partition.index].isr

    def _fetcher(self, leader_id: int, kind: FetcherKind) -> Fetcher:
        fetcher = self._fetchers.get((leader_id, kind.name))
        if fetcher is None:
            services = FollowerServices(
                self._loop,
                self._partitions.end_of_iteration,
                write_some=self._partitions.write_some,
                append=kind.append,
                throttle=self._throttle,
                earlier_records=self._earlier_records,
                directory_sync=self._partitions.directory_sync,
                on_damage=self._on_damage,
                history_checks=self._history_checks,
                on_lag_changed=self._check_fetcher,
            )
            fetcher = self._fetchers[leader_id, kind.name] = Fetcher(
                leader_id,
                self._connect(leader_id, f"broker-{self._node_id}-fetcher-{kind.name}"),
                services,
                new_session=self._new_session,
                limits=kind.limits,
                on_forgotten=self._fetch_again,
            )
        return fetcher

    def _new_session(self) -> FetchSessionHandler:
        return FetchSessionHandler(self._node_id, self._broker_epoch())

    def _broker_epoch(self) -> int:
        broker = self._publisher.image.brokers.get(self._node_id)
        return -1 if broker is None else broker.broker_epoch

    def _metadata_updated(self, delta: MetadataDelta, image: MetadataImage) -> Steps[None]:
        for node_id in delta.changed_broker_ids:
            broker = image.brokers.get(node_id)
            if broker is None:
                self._stop_fetching_from(node_id)
            elif broker.fenced:
                for (leader_id, _), fetcher in self._fetchers.items():
                    if leader_id == node_id:
                        fetcher.leader_fenced()
        for change in delta.partition_changes:
            partition = self._partitions.find_by_id(change.topic.topic_id, change.partition.partition)
            # With another leader epoch, the partition gets a new role, and its fetcher with that.
            if partition is None or partition.leader_epoch != change.partition.leader_epoch:
                continue
            if partition.following is not None and self._node_id not in change.partition.isr:
                partition.following.has_all = False  # the last response may be old
            self._check_fetcher(partition)
            yield

    def _stop_fetching_from(self, node_id: int) -> None:
        for key in [key for key in self._fetchers if key[0] == node_id]:
            if not len(self._fetchers[key]):
                start_task(
                    self._fetchers.pop(key).stop(),
                    TaskKind.ROUTINE,
                    name=f"stop-fetcher-{node_id}",
                    loop=self._loop,
                    kept_in=self._stopping,
                )

    # --- periodic tasks ------------------------------------------------------------------------------------------

    async def _check_partitions(self) -> None:
        now_ms = self._partitions.clock.monotonic_ms()
        for count, partition in enumerate(list(self._partitions.unsettled), 1):
            self._partitions.check_unsettled(partition, now_ms)
            if count % PARTITIONS_PER_STEP == 0:
                await asyncio.sleep(0)

    def tick(self, passed_ms: int, silent_ms: Mapping[int, int]) -> None:
        """Tell leaders about long responses, and the operator about replicas that do not copy.

        `silent_ms` is by leader."""
        for fetcher in self._fetchers.values():
            fetcher.show_progress(passed_ms)
        self._now_s += passed_ms / 1000
        self._isr_proposals.log_changes()
        limit_s = min(self._config().replica_lag_time_max_ms / 1000, STALLED_S_MAX)
        if self._now_s - self._progress_checked_s < min(PROGRESS_CHECK_S, limit_s / 2):
            return
        self._progress_checked_s = self._now_s
        former, self.stalled = self.stalled, {}
        for (leader_id, _), fetcher in self._fetchers.items():
            fetcher.log_problems()
            is_silent = silent_ms.get(leader_id, 0) > 2 * self._config().replica_fetch_wait_max_ms
            if stalled := fetcher.find_stalled(self._now_s, limit_s, is_silent=is_silent):
                self.stalled.setdefault(leader_id, {}).update(stalled)
        all_stalled = {partition for each in self.stalled.values() for partition in each}
        for partition in chain(*former.values(), *self.stalled.values()):
            partition.set_stalled(partition in all_stalled)
        for leader_id in sorted({*former, *self.stalled}):
            _log_stalls(leader_id, former.get(leader_id, {}), self.stalled.get(leader_id, {}))

    async def _checkpoint_accepted_losses(self) -> None:
        """Do not wait for the interval: after a crash, the partition would wait for the lost records again."""
        while self._partitions.files.needs_checkpoint:
            await self._checkpoint()

    async def _checkpoint(self) -> None:
        async with self._checkpoint_lock:
            await self._write_high_watermarks(await self._current_high_watermarks())

    async def _checkpoint_if_due(self) -> None:
        async with self._checkpoint_lock:
            offsets = await self._current_high_watermarks()
            if self._config().flush != "commit" or not self._high_watermarks.postpone(offsets, self._is_only_replica):
                await self._write_high_watermarks(offsets)

    def _is_only_replica(self, key: TopicIdPartition) -> bool:
        assigned = self._partitions.assignment(key)
        return assigned is not None and len(assigned.replicas) == 1

    async def _current_high_watermarks(self) -> dict[TopicIdPartition, int]:
        partitions = list(self._partitions)
        offsets = {}
        for start in range(0, len(partitions), PARTITIONS_PER_STEP):
            offsets.update(high_watermarks_of(partitions[start : start + PARTITIONS_PER_STEP]))
            await asyncio.sleep(0)
        return self._partitions.files.high_watermarks(offsets)

    async def _write_high_watermarks(self, offsets: dict[TopicIdPartition, int]) -> None:
        if self._high_watermarks.is_written(offsets):
            return
        try:
            await in_worker(self._high_watermarks.write, offsets)
        except StorageError as error:
            if not self._checkpoint_failed:  # logged once, not at every attempt
                logger.error("cannot write the high watermark checkpoint, retrying periodically: %s", error)
            self._checkpoint_failed = True
        else:
            if self._checkpoint_failed:
                logger.warning("the high watermark checkpoint is written again")
            self._checkpoint_failed = False


def _log_stalls(leader_id: int, former: Mapping[Partition, str], stalled: Mapping[Partition, str]) -> None:
    if begun := [each for each in stalled if each not in former]:
        names = name_some(list(map(str, begun)))
        fetcher_logger.warning("%s: no progress in copying from leader %d, %s", names, leader_id, stalled[begun[0]])
    followed = (each for each in former if each.following is not None and each.following.leader_id == leader_id)
    if ended := [str(each) for each in followed if each not in stalled]:
        fetcher_logger.warning("%s: copying from leader %d again", name_some(ended), leader_id)
