"""The partitions of a node: their table, the journal's committer, replication, and the worker threads for their files.

These services are built after the metadata services, and stopped before them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager

from millstream.broker import replication
from millstream.broker.durability import Committer, IntervalCommitter, PageCache, durability_of
from millstream.broker.event_loop.background import BackgroundTasks, WorkerQueue
from millstream.broker.health.findings import Finding
from millstream.broker.health.replicas import (
    blocked_retention_findings,
    damage_findings,
    stalled_findings,
    unknown_findings,
)
from millstream.broker.health.tiering import tiering_findings
from millstream.broker.log import LogConfigs
from millstream.broker.node.core import NodeCore
from millstream.broker.node.housekeeping import Housekeeping
from millstream.broker.node.metadata_services import MetadataServices
from millstream.broker.node.storage import Storage
from millstream.broker.partition import (
    LargeBatches,
    LogDirectorySync,
    Partition,
    PartitionTable,
    TieredStorage,
    TruncationQueue,
)
from millstream.broker.replication import HistoryChecks, LogChecks, Replication, UnverifiedReplicas


class PartitionServices:
    """The partitions of a node and the services around them.

    `on_commit` gets the seconds that each commit of the journal took. `on_failure` is called if a sync fails. The node
    then acknowledges no writes until it is restarted."""

    def __init__(
        self,
        core: NodeCore,
        storage: Storage,
        metadata: MetadataServices,
        unverified: UnverifiedReplicas,
        *,
        on_commit: Callable[[float], None] | None,
        on_failure: Callable[[Exception], None],
        changing_files: Callable[[], AbstractContextManager[bool]],
        build_tiering: Callable[[PartitionTable], TieredStorage | None],
    ) -> None:
        self._core = core
        self._storage = storage
        dynamic_config, loop, publisher = core.dynamic_config, core.loop, core.publisher
        self.committer = Committer(
            storage.journal,
            loop=loop,
            end_of_iteration=core.end_of_iteration,
            on_failure=on_failure,
            platform=core.platform,
            volume=storage.logs.disk.volume,
            on_timed=on_commit,
        )
        storage.logs.space.begin_admission(self.committer.pending_bytes)
        storage.logs.space.add_waiter(lambda: storage.journal.lacks_space)
        self._directory_sync = LogDirectorySync(core.platform.filesystem, loop=loop)
        self._checkpoint_writes = WorkerQueue("checkpoint-files", loop=loop)
        self._truncation_queue = TruncationQueue(core.platform.filesystem, loop=loop)
        self.table = PartitionTable(
            storage.logs,
            node_id=dynamic_config.static.node_id,
            durability=durability_of(
                storage.flush, dynamic_config.static, self.committer, loop, on_failure, core.platform.memory.share_bytes
            ),
            clock=core.clock,
            end_of_iteration=core.end_of_iteration,
            log_config_of=LogConfigs(
                config=dynamic_config.current,
                overrides_of=lambda topic: publisher.image.log_configs(topic),
            ).of,
            lag_time_max_ms=lambda: dynamic_config.current().replica_lag_time_max_ms,
            high_watermarks=storage.high_watermarks.read(),
            may_lose_records=storage.flush != "commit",
            directory_sync=self._directory_sync,
            checkpoint_writes=self._checkpoint_writes,
            truncations=self._truncation_queue,
            changing_files=changing_files,
        )
        if storage.logs.lost_starts:
            storage.high_watermarks.store_losses(self.table.files.lost)
        self.large_batches = LargeBatches(
            self._directory_sync, clock=core.clock, other_clocks=metadata.clocks, slices=core.slices, loop=loop
        )
        self.log_checks = LogChecks(
            config=dynamic_config.current,
            connect=metadata.connection_to,
            partitions=self.table,
            publisher=publisher,
            loop=loop,
        )
        self._history_checks = HistoryChecks(
            unverified,
            connect=metadata.connection_to,
            partitions=self.table,
            publisher=publisher,
            remote_records=lambda: None if self.tiering is None else self.tiering.reader,
            slices=core.slices,
        )
        self.replication = Replication(
            config=dynamic_config.current,
            connect=metadata.connection_to,
            partitions=self.table,
            publisher=publisher,
            channel=metadata.channel,
            high_watermarks=storage.high_watermarks,
            loop=loop,
            throttle=self.new_throttle(replication.FOLLOWER),
            on_damage=self.log_checks.leader_sent_damage,
            history_checks=self._history_checks,
        )
        self.tiering: TieredStorage | None = build_tiering(self.table)
        if self.tiering is not None:
            self.replication.use_remote_logs(self.tiering.reader.earlier_records)

    def use(self, housekeeping: Housekeeping) -> None:
        self.log_checks.use(housekeeping)
        if isinstance(self.table.durability, PageCache):
            self.table.durability.checkpoint = housekeeping.checkpoint_deletions

    def new_throttle(self, settings: replication.ThrottleSettings) -> replication.ReplicationThrottle:
        return replication.ReplicationThrottle(
            settings,
            self._core.dynamic_config.static,
            config=self._core.dynamic_config.current,
            publisher=self._core.publisher,
            clock=self._core.clock,
        )

    def reconfigure(self) -> None:
        """Apply broker settings that were changed at run time."""
        if isinstance(self.table.durability, IntervalCommitter):
            self.table.durability.reconfigure(self._core.dynamic_config.current())

    def remote_end_offset(self, partition: Partition) -> int | None:
        """The end of a partition's remote log. None if the partition is not tiered."""
        return None if self.tiering is None else self.tiering.remote_end_offset(partition)

    def findings(self) -> Iterator[Finding]:
        """The health findings about this node's replicas: damaged segments, stalled followers, and the object store."""
        yield from damage_findings(self.table.node_id, self.log_checks.problems())
        yield from stalled_findings(self.table.node_id, self.replication.stalled)
        yield from blocked_retention_findings(self.table)
        yield from tiering_findings(self.table.node_id, self.tiering)
        if (logs := self._storage.logs).unassigned:
            on_disk = {*map(str, logs.logs.values()), *(f"{topic}-{index}" for topic, index in logs.offline)}
            unused = on_disk.intersection(logs.unassigned).difference(map(str, self.table))
            yield from unknown_findings(self.table.node_id, sorted(unused))

    def start_replication(self, background: BackgroundTasks) -> None:
        """Copy records to other brokers, and to the object store if there is one."""
        self.replication.start(background)
        self.log_checks.start(background)
        self._history_checks.start(background)
        if self.tiering is not None:
            self.tiering.start(background, may_lack_topics=self._storage.logs.keeps_unassigned)

    async def stop(self) -> None:
        """Stop replication and the worker threads, and write the remaining records."""
        await self.log_checks.stop()
        if self.tiering is not None:
            await self.tiering.stop()
        # Stop the directory sync before `large_batches`, whose batches may wait for it.
        await self._directory_sync.stop()
        await self.large_batches.stop()
        await self.replication.stop()
        await self._history_checks.tidy()
        await self._truncation_queue.stop()
        await self._checkpoint_writes.stop()
        self.table.write_all()
        if isinstance(self.table.durability, PageCache):
            await self.table.durability.stop()

    def close(self) -> None:
        """Commit the journal, and close all files."""
        self.committer.stop()
        self._storage.logs.close()
        self._storage.journal.close()
