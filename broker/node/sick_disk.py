"""What a node does while its disk hangs or is slow. The controller decides whether others take over.

Once they have, no client may keep waiting here. Responses leave a connection in order, so one write that waits for the
disk would also hold up the answers that name the new leaders.
"""

from __future__ import annotations

import asyncio
import logging

from millstream.broker.cluster import CHECK_MS, SLOW_MS
from millstream.broker.event_loop.slices import Steps
from millstream.broker.health.disk import Disk
from millstream.broker.health.node import NodeState
from millstream.broker.metadata import MetadataDelta, MetadataImage
from millstream.broker.node.blocked_loop import BlockedLoopWatch
from millstream.broker.node.core import NodeCore
from millstream.broker.node.metadata_services import MetadataServices
from millstream.broker.partition import PartitionTable

logger = logging.getLogger(__name__)

REFUSAL = "the disk of this broker does not answer"


class SickDisk:
    """Drives the `DiskWatch` of a node, and acts on its report and on the controller's decision."""

    def __init__(
        self, core: NodeCore, metadata: MetadataServices, partitions: PartitionTable, disk: Disk, state: NodeState
    ) -> None:
        self._core = core
        self._metadata = metadata
        self._watch = metadata.disk_watch
        self._partitions = partitions
        self._disk = disk
        self._state = state
        self._timer: asyncio.TimerHandle | None = None
        # The controller's metadata offset at the last check. This node should have reached it by the next one.
        self._due_offset = 0
        self._refuses_writes = False

    def start(self) -> None:
        """Call it when the node has joined its cluster. The next start relies on its stored registration."""
        self._metadata.quorum.bypass_stalled_disk()
        if self._core.dynamic_config.static.is_broker:
            self._core.publisher.subscribe(self._on_metadata_update)
            self._timer = self._core.loop.call_later(CHECK_MS / 1000, self._check)

    async def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        await self._watch.stop()

    def watch_event_loop(self, ports: set[int]) -> BlockedLoopWatch:
        return BlockedLoopWatch(
            ports,
            limit_s=self._core.dynamic_config.static.broker_session_timeout_ms / 1000,
            has_successors=lambda: bool(ports and self._metadata.lifecycle.other_active_brokers),
        )

    def _check(self) -> None:
        self._timer = self._core.loop.call_later(CHECK_MS / 1000, self._check)
        state, image, former = self._state, self._core.publisher.image, self._watch.report
        if len(image.brokers) == 1 and not (former.worst_ms or state.is_demoted):
            return
        self._watch.check(max(self._disk.commit_waits_ms, self._metadata.quorum.write_waits_ms))
        report = self._watch.report
        if report.delay_ms and (report.hangs > former.hangs or not former.delay_ms):
            logger.warning("the disk %s: other brokers take over if theirs are far faster", report.symptom)
            self._metadata.lifecycle.report_now()
        state.disk_hangs, state.disk_is_slow = report.hangs, bool(report.delay_ms)
        state.has_old_metadata = report.hangs and image.metadata_offset < self._due_offset
        self._due_offset = self._watch.asked_at_offset or 0
        self._release_clients()

    def _on_metadata_update(self, delta: MetadataDelta, image: MetadataImage) -> Steps[None]:
        own, state = image.brokers.get(self._partitions.node_id), self._state
        is_demoted = own is not None and own.in_controlled_shutdown and not self._metadata.lifecycle.is_stopping
        if is_demoted == state.is_demoted:
            return
        yield  # the partitions resign first, so that their waiting requests get the new leaders
        state.is_demoted = is_demoted
        if is_demoted:
            logger.warning("this broker is demoted because of its disk: it leads only what no other replica can")
            self._metadata.quorum.begin_transfer()
        elif own is not None and own.is_active:
            logger.warning("this broker is no longer demoted: its replicas join the in-sync sets again")
        self._release_clients()

    def _release_clients(self) -> None:
        """Answer the writes that wait for a commit that hangs, and refuse new ones until it has ended."""
        state = self._state
        if state.storage_failure:
            return
        if state.disk_hangs and (state.is_demoted or state.has_old_metadata) and self._disk.commit_waits_ms >= SLOW_MS:
            self._refuses_writes = True
            self._partitions.fail_all(REFUSAL)
        elif self._refuses_writes:
            self._refuses_writes = False
            for partition in self._partitions:
                partition.recover()
