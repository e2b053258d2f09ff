"""Checks the segments of this node for damage, and has them repaired.

    background round, command ──> check ──damage──> repair ──fails──> again after a pause
    report of a follower, failed read ──┘

A check reads on a worker thread, in small steps. The background round is the periodic check of all segments. Only that
round has a limit on its read rate.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass

from millstream.broker.config import BrokerConfig
from millstream.broker.event_loop.background import BackgroundTasks, Drainer, growing_pause_s
from millstream.broker.log import STEP_BYTES, Damage, PartitionLog, Segment, check_segment, offsets_text
from millstream.broker.metadata import MetadataPublisher
from millstream.broker.network import PeerConnection
from millstream.broker.partition import Partition, PartitionTable
from millstream.broker.replication.repair import NotRepaired, Repair, SegmentUpkeep, report_damage
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

CLIENT_ID = "repair"
# The first background check of all segments begins at most this long after the start, even if log.check.interval.ms is
# longer. Otherwise a node that is often restarted would never be checked.
FIRST_ROUND_S = 600.0
# How soon a change of log.check.interval.ms has an effect.
INTERVAL_CHECK_S = 10.0
# The shortest time between two checks of a segment that is suspected of damage. It also limits how often a follower
# reports damaged records of one partition to the leader.
SUSPICIONS_APART_S = 5.0
RETRY_S_MIN = 0.5
RETRY_S_MAX = 30.0
# How many times `check_now` tries to check a segment that keeps changing during the check.
ATTEMPTS_MAX = 5


@dataclass(slots=True)
class _Damaged:
    """A partition that waits for its repair. `problem` is why the last attempt failed."""

    problem: str = ""
    failures: int = 0
    retry: asyncio.TimerHandle | None = None


@dataclass(frozen=True, slots=True)
class Checked:
    """The result of checking one segment for damage.

    `next_offset` is the base offset of the next segment, or -1 after the last segment. `problem` says why damage could
    not be repaired, and is empty if none is left."""

    path: str
    size_bytes: int
    next_offset: int
    damage: tuple[Damage, ...]
    problem: str


class LogChecks:
    """Checks the segments of this node for damage, and repairs them from other replicas.

    Call `use` before partitions are opened. Use this class on the event loop's thread."""

    def __init__(
        self,
        *,
        config: Callable[[], BrokerConfig],
        connect: Callable[[int, str], PeerConnection],
        partitions: PartitionTable,
        publisher: MetadataPublisher,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self._config = config
        self._connect = connect
        self._partitions = partitions
        self._publisher = publisher
        self._loop = loop
        self._upkeep: SegmentUpkeep
        self._on_damage = self._suspect
        self._last_round_s: float | None = None
        self._started_s = loop.time()
        self._suspected: dict[Segment, PartitionLog] = {}
        self._to_report: dict[Partition, tuple[int, int]] = {}
        self._to_repair: dict[Partition, None] = {}
        # When each suspected segment was last checked, and each partition's damage was last reported to its leader.
        self._followed_up_s: dict[Segment | Partition, float] = {}
        self._damaged: dict[Partition, _Damaged] = {}
        self._checking = Drainer("suspected segments", self._check_suspected, loop=loop)
        self._reporting = Drainer("damage of leaders", self._report, loop=loop)
        self._repairing = Drainer("repairs", self._repair_due, loop=loop)
        # One repair runs at a time.
        self._repair_lock = asyncio.Lock()
        self._is_stopped = False
        partitions.on_role(self._role_changed)

    def use(self, upkeep: SegmentUpkeep) -> None:
        self._upkeep = upkeep

    def start(self, background: BackgroundTasks) -> None:
        background.every(self._period_s, "log checks", self._check_all_if_due)

    async def stop(self) -> None:
        self._is_stopped = True
        for damaged in self._damaged.values():
            if damaged.retry is not None:
                damaged.retry.cancel()
        for drainer in (self._checking, self._reporting, self._repairing):
            await drainer.cancel()

    def problems(self) -> dict[Partition, str]:
        """The damaged partitions, each with the reason why its last repair failed, or "" before the first attempt."""
        return {each: damaged.problem for each, damaged in self._damaged.items() if _is_damaged(each)}

    def _role_changed(self, partition: Partition) -> None:
        partition.log.on_damage = self._on_damage
        if _is_damaged(partition):
            self._repair_soon(partition)

    # --- checks ------------------------------------------------------------------------------------------------------

    def _period_s(self) -> float:
        interval_ms = self._config().log_check_interval_ms
        return min(interval_ms / 1000, INTERVAL_CHECK_S) if interval_ms > 0 else INTERVAL_CHECK_S

    async def _check_all_if_due(self) -> None:
        interval_s = self._config().log_check_interval_ms / 1000
        if self._last_round_s is None:
            due_s = self._started_s + min(interval_s, FIRST_ROUND_S)
        else:
            due_s = self._last_round_s + interval_s
        if interval_s <= 0 or self._loop.time() < due_s:
            return
        self._last_round_s = self._loop.time()
        logs = [partition.log for partition in self._partitions]
        # Begin each round at an arbitrary log, so that all get checked even if the node restarts before a round ends.
        first = self._partitions.clock.now_ms() % max(1, len(logs))
        for log in logs[first:] + logs[:first]:
            for segment in list(log.segments):
                if self._config().log_check_interval_ms <= 0:
                    return
                await self._check(log, segment, is_paced=True)
            await asyncio.sleep(0)

    async def _check(self, log: PartitionLog, segment: Segment, *, is_paced: bool) -> None:
        try:
            if not log.is_closed and log.segments.has(segment) and (segment.size_bytes or segment is not log.active):
                await check_segment(log, segment, self._keep_rate if is_paced else None)
        except StorageError as error:
            logger.error("%s could not be checked for damage: %s", log, error)

    async def _keep_rate(self, size_bytes: int) -> None:
        """Pause after a check has read `size_bytes`, to stay below `log.check.bytes.per.second`.

        A short read counts as STEP_BYTES, because small batches cost more processor time for each byte."""
        # This sleep enforces the rate limit. It does not wait for anything.
        await asyncio.sleep(max(size_bytes, STEP_BYTES) / self._config().log_check_bytes_per_second)

    def _suspect(self, log: PartitionLog, offset: int) -> None:
        partition = self._partitions.find_by_id(log.topic_id, log.partition)
        if partition is None or partition.log is not log or self._is_stopped:
            return
        segment = log.segments[log.segments.index_of(offset)]
        if segment.damage and partition not in self.problems():
            self._repair_soon(partition)
        is_known = any(each.start_offset <= offset <= each.end_offset for each in segment.damage)
        if not is_known and self._may_follow_up(segment):
            self._suspected[segment] = log
            self._checking.begin()

    def _may_follow_up(self, subject: Segment | Partition) -> bool:
        now_s = self._loop.time()
        if now_s - self._followed_up_s.get(subject, now_s - SUSPICIONS_APART_S) < SUSPICIONS_APART_S:
            return False
        recent = {each: at_s for each, at_s in self._followed_up_s.items() if now_s - at_s < SUSPICIONS_APART_S}
        self._followed_up_s = recent | {subject: now_s}
        return True

    async def _check_suspected(self) -> None:
        while self._suspected:
            segment = next(iter(self._suspected))
            try:
                await self._check(self._suspected[segment], segment, is_paced=False)
            finally:
                del self._suspected[segment]

    async def check_now(self, partition: Partition, offset: int, *, gives_up: bool) -> Checked:
        """Check the segment with this offset, and try to repair it. Raises KafkaError and StorageError."""
        log = partition.log
        for _ in range(ATTEMPTS_MAX):
            index = log.segments.index_of(offset)
            segment = log.segments[index]
            next_offset = -1 if segment is log.active else log.segments[index + 1].base_offset
            if await check_segment(log, segment):
                break
        else:
            raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log} changes too often to be checked")
        size_bytes, damage, problem = segment.size_bytes, segment.damage, ""
        if damage:
            problem = await self._repair(partition, gives_up=gives_up)
        is_left = bool(segment.damage) and log.segments.has(segment)
        return Checked(segment.log_path, size_bytes, next_offset, damage, problem if is_left else "")

    # --- reporting damaged records to the leader ---------------------------------------------------------------------

    def leader_sent_damage(self, partition: Partition, leader_id: int) -> None:
        """Report to the leader that its records after the end of this follower's log are damaged."""
        if not self._is_stopped and self._may_follow_up(partition):
            self._to_report[partition] = (leader_id, partition.log.log_end_offset)
            self._reporting.begin()

    async def _report(self) -> None:
        while self._to_report:
            partition, (leader_id, offset) = self._to_report.popitem()
            with closing(self._connect(leader_id, CLIENT_ID)) as peer:
                await report_damage(peer, partition, offset)

    # --- repairs -----------------------------------------------------------------------------------------------------

    def _repair_soon(self, partition: Partition) -> None:
        if not self._is_stopped:
            self._damaged.setdefault(partition, _Damaged())
            self._to_repair[partition] = None
            self._repairing.begin()

    async def _repair_due(self) -> None:
        while self._to_repair:
            partition = next(iter(self._to_repair))
            del self._to_repair[partition]
            await self._repair(partition, gives_up=False)

    async def _repair(self, partition: Partition, *, gives_up: bool) -> str:
        """Try to repair a partition. If damage is left, returns why, and tries again later."""
        async with self._repair_lock:
            damaged, problem = self._damaged.setdefault(partition, _Damaged()), ""
            if damaged.retry is not None:
                damaged.retry.cancel()
            if _is_damaged(partition) and not self._is_stopped:
                with ExitStack() as stack:
                    sources = {
                        node_id: stack.enter_context(closing(self._connect(node_id, CLIENT_ID)))
                        for node_id in self._other_replicas(partition)
                    }
                    try:
                        await Repair(partition, sources, self._upkeep, gives_up=gives_up).run()
                    except NotRepaired as error:
                        problem = str(error)
            if _is_damaged(partition):
                self._failed(partition, damaged, problem or "this node is stopping")
                return damaged.problem
            del self._damaged[partition]
            return ""

    def _other_replicas(self, partition: Partition) -> list[int]:
        """Returns the other replicas whose nodes run: the leader, then those that are in sync, then the others."""
        image = self._publisher.image
        assigned = image.partition(partition.topic, partition.index)
        if assigned is None:
            return []
        others = [
            node_id
            for node_id in assigned.replicas
            if node_id != self._partitions.node_id and node_id in image.brokers and not image.brokers[node_id].fenced
        ]
        return sorted(others, key=lambda node_id: (node_id != assigned.leader, node_id not in assigned.isr))

    def _failed(self, partition: Partition, damaged: _Damaged, problem: str) -> None:
        if problem != damaged.problem:
            logger.error(
                "%s: the damaged offsets %s are not repaired, because %s. This node keeps trying. Start the other "
                "replicas, or stop this node and restore the file from a backup. To give these records up, run "
                "`millstream partitions check %s:%d --give-up`",
                partition,
                damaged_offsets(partition),
                problem,
                partition.topic,
                partition.index,
            )
        damaged.problem = problem
        damaged.failures += 1
        if not self._is_stopped:
            pause_s = growing_pause_s(damaged.failures, RETRY_S_MIN, RETRY_S_MAX)
            damaged.retry = self._loop.call_later(pause_s, self._repair_soon, partition)


def damaged_offsets(partition: Partition) -> str:
    return offsets_text([each for segment in partition.log.segments.damaged for each in segment.damage])


def _is_damaged(partition: Partition) -> bool:
    return not partition.log.is_closed and bool(partition.log.segments.damaged)
