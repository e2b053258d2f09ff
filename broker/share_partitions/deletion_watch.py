"""Gives up the jobs that a topic has deleted, whether or not their group has members.

Retention and DeleteRecords move the start of a log, and compaction leaves holes in it. The watch notices both within a
second, loads the share partition if necessary, and lets it report its jobs. The share coordinators say which groups
read a partition (share_coordinator/reminders.py).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.event_loop.task_failures import note_failure, note_success
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.metadata import MetadataPublisher
from millstream.broker.partition import Partition
from millstream.broker.platform.clock import Clock
from millstream.broker.share_coordinator.client import ShareStateClient
from millstream.broker.share_coordinator.records import NO_START_OFFSET, SharePartitionId
from millstream.broker.share_partitions.holes import NO_HOLES, find_holes
from millstream.broker.share_partitions.log_reader import EARLIEST
from millstream.broker.share_partitions.table import PARTITIONS_AT_ONCE, SharePartitionTable
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

CHECK_S = 1.0
# The pause before a partition is checked again, if its deleted jobs could not all be given up.
RETRY_MS = 5_000
# How long a share partition is watched after the share coordinator last asked for it. The coordinator stops asking when
# the group is deleted, or the partition has another leader.
WATCHED_MS = 120_000
# How long `check_now` waits for deleted jobs to be given up.
WAIT_S = 0.5


class _Deletions(NamedTuple):
    """The values of a log that show deletions: if one of them changes, the log may have lost records."""

    leader_epoch: int
    compaction_count: int
    log_start_offset: int


@dataclass(slots=True)
class _Watched:
    """The state of one watched share partition.

    `checked` describes the log at the last complete check. Another check is needed when the log differs from it."""

    until_ms: int = 0
    checked: _Deletions | None = None
    retry_ms: int = 0


class DeletionWatch:
    """Watches share partitions for jobs that retention, DeleteRecords or compaction has deleted.

    `led` selects the partitions that this node leads. `has_members` says whether a group has members that read from
    this node."""

    def __init__(
        self,
        table: SharePartitionTable,
        states: ShareStateClient,
        *,
        led: Callable[[Collection[TopicIdPartition]], list[Partition]],
        has_members: Callable[[str], bool],
        publisher: MetadataPublisher,
        clock: Clock,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
    ) -> None:
        self._table = table
        self._states = states
        self._led = led
        self._has_members = has_members
        self._publisher = publisher
        self._clock = clock
        self._loop = loop
        self._slices = slices
        self._groups: dict[str, dict[TopicIdPartition, _Watched]] = {}
        self._watching: asyncio.Task[None] | None = None
        # The running check of each group, by group id. A group has at most one.
        self._checks: dict[str, asyncio.Task[None]] = {}

    def close(self) -> None:
        self._groups.clear()
        for task in (self._watching, *self._checks.values()):
            if task is not None:
                task.cancel()

    @property
    def groups(self) -> list[str]:
        return list(self._groups)

    def partitions_of(self, group_id: str) -> list[TopicIdPartition]:
        return list(self._groups.get(group_id, ()))

    def watch(self, group_id: str, partitions: Iterable[TopicIdPartition]) -> None:
        until_ms = self._clock.monotonic_ms() + WATCHED_MS
        for place in partitions:
            self._groups.setdefault(group_id, {}).setdefault(place, _Watched()).until_ms = until_ms
        if self._watching is None:
            self._watching = start_task(self._watch(), TaskKind.VITAL, name="watch-deleted-jobs", loop=self._loop)

    async def check_now(self, group_id: str) -> None:
        """Returns when the deleted jobs of a group are given up, or after WAIT_S."""
        if group_id in self._checks:
            # The running check may have begun before the latest deletion, so wait for it and then begin another.
            await asyncio.wait([self._checks[group_id]], timeout=WAIT_S / 2)
        await self._slices.run(self._begin_check(group_id))
        if group_id in self._checks:
            await asyncio.wait([self._checks[group_id]], timeout=WAIT_S / 2)

    # --- noticing ----------------------------------------------------------------------------------------------

    async def _watch(self) -> None:
        while self._groups:
            await asyncio.sleep(CHECK_S)
            await self._slices.run(self._begin_checks())
        self._watching = None

    def _begin_checks(self) -> Steps[None]:
        for group_id in self.groups:
            yield from self._begin_check(group_id)

    def _begin_check(self, group_id: str) -> Steps[None]:
        now_ms, changed = self._clock.monotonic_ms(), []
        of_group = self._groups.get(group_id, {})
        for place, watched in list(of_group.items()):
            if watched.until_ms <= now_ms:
                of_group.pop(place, None)
            elif watched.retry_ms <= now_ms:
                changed += [
                    (each, watched)
                    for each in self._led([place])
                    if _deletions(each) != watched.checked and self._knows_all_records(each)
                ]
            yield
        if not self._groups.get(group_id):
            self._groups.pop(group_id, None)
        elif changed and group_id not in self._checks:
            check = self._check(group_id, changed)
            task = start_task(check, TaskKind.AWAITED, name=f"deleted-jobs-{group_id}", loop=self._loop)
            self._checks[group_id] = task
            task.add_done_callback(partial(self._checked, group_id))

    def _knows_all_records(self, partition: Partition) -> bool:
        """Whether this node can tell which jobs are deleted.

        It cannot in a mirrored topic, whose jobs run in another cluster, or if object storage may have jobs before a
        gap."""
        remote_log = self._publisher.image.remote_logs.get((partition.topic_id, partition.index))
        remote_start = None if remote_log is None else remote_log.start_offset
        return not partition.mirror and (remote_start is None or remote_start >= partition.log_start_offset)

    def _checked(self, group_id: str, check: asyncio.Task[None]) -> None:
        del self._checks[group_id]
        if check.cancelled():
            return
        if (error := check.exception()) is None:
            note_success(self._loop, "deleted jobs", group_id)
        else:
            logger.error("cannot look for deleted jobs of share group %s", group_id, exc_info=error)
            note_failure(self._loop, "deleted jobs", error, group_id)

    # --- giving up ---------------------------------------------------------------------------------------------

    async def _check(self, group_id: str, changed: Sequence[tuple[Partition, _Watched]]) -> None:
        for start in range(0, len(changed), PARTITIONS_AT_ONCE):
            some = changed[start : start + PARTITIONS_AT_ONCE]
            for _, watched in some:
                watched.retry_ms = self._clock.monotonic_ms() + RETRY_MS
            summaries = await self._states.summarize(group_id, [(each.topic_id, each.index) for each, _ in some])
            await asyncio.gather(
                *(
                    self._check_partition(group_id, partition, watched, summary.start_offset)
                    for partition, watched in some
                    if (summary := summaries[partition.topic_id, partition.index]).error is ErrorCode.NONE
                )
            )

    async def _check_partition(self, group_id: str, partition: Partition, watched: _Watched, start_offset: int) -> None:
        """Give up the deleted jobs of one share partition. `start_offset` is its stored start offset."""
        deletions, config, holes = _deletions(partition), self._table.config_of(group_id), NO_HOLES
        if start_offset == NO_START_OFFSET:
            # The group has no start offset yet. With `earliest`, load the share partition now, which stores one.
            # With other reset policies, the start offset is chosen when the first member fetches.
            must_load = config.share_auto_offset_reset == EARLIEST
        else:
            must_load = start_offset < deletions.log_start_offset
            if partition.log.config.compact and (watched.checked is None or watched.checked[:2] != deletions[:2]):
                try:
                    holes = await find_holes(partition, start_offset, config)
                except (KafkaError, StorageError):
                    return  # The error is reported when a member fetches from this log.
        if must_load or holes.spans:
            identity = SharePartitionId(group_id, partition.topic_id, partition.index)
            found = self._table.find(identity)
            # A share partition without members may still be writing dead letters. Try again later, because opening
            # it now would interrupt that and write some of them twice.
            if found is not None and found.is_unused and not found.waiting_letters.problem:
                watched.retry_ms = 0
                return
            if partition.check_leader(deletions.leader_epoch) is not ErrorCode.NONE:
                return
            [share_partition] = await self._table.open(group_id, [partition])
            await asyncio.wait([share_partition.loaded])
            is_complete = await share_partition.give_up_deleted(holes)
            if not self._has_members(group_id):
                share_partition.close_when_unused()
            if not is_complete:
                return
        watched.checked, watched.retry_ms = deletions, 0


def _deletions(partition: Partition) -> _Deletions:
    return _Deletions(partition.leader_epoch, partition.log.compaction_count, partition.log_start_offset)
