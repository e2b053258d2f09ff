"""The share partitions of this broker. There is one for each share group and partition that it reads from here."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.event_loop.background import shared
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.partition import Partition, RemoteRecords
from millstream.broker.platform.clock import ExpiryClock
from millstream.broker.share_coordinator.client import ShareStateClient
from millstream.broker.share_coordinator.records import SharePartitionId
from millstream.broker.share_partitions.dead_letter_queues import DeadLetterQueues
from millstream.broker.share_partitions.dead_letters import WaitingLetters
from millstream.broker.share_partitions.expired_locks import ExpiredLocks
from millstream.broker.share_partitions.job_counts import JobCounter
from millstream.broker.share_partitions.member_limits import MemberLimits
from millstream.broker.share_partitions.share_partition import Jobs, SharePartition
from millstream.broker.share_partitions.skipped_time import SkippedTime
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.share_group_state import ReadShareGroupStateResponsePartitionResult

# How many new share partitions store their start offset at the same time.
PARTITIONS_AT_ONCE = 50
# How many share partitions may write released records to the share coordinator at once.
# A member that leaves may release records in thousands of share partitions.
RELEASES_AT_ONCE = 50


class SharePartitionTable:
    """Opens and closes the share partitions of this broker. `config_of` returns the settings of a group."""

    def __init__(
        self,
        states: ShareStateClient,
        config_of: Callable[[str], GroupConfig],
        *,
        clock: ExpiryClock,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
        queues: DeadLetterQueues,
        remote_records: RemoteRecords | None = None,
    ) -> None:
        self._queues = queues
        self._remote_records = remote_records
        self._states = states
        self.config_of = config_of
        self._clock = clock
        self._loop = loop
        self._slices = slices
        self._by_id: dict[SharePartitionId, SharePartition] = {}
        # The inner dicts are used as ordered sets.
        self._by_partition: dict[Partition, dict[SharePartition, None]] = {}
        self._by_group: dict[str, dict[SharePartition, None]] = {}
        self._loading: set[asyncio.Task[None]] = set()
        self._releasing = asyncio.Semaphore(RELEASES_AT_ONCE)
        self._skipped: list[SkippedTime] = []
        self.member_limits = MemberLimits()
        self.expired_locks = ExpiredLocks(config_of, clock)
        self.counter = JobCounter(
            states, self.find, clock=clock, loop=loop, remote_records=remote_records, skipped=self._skipped
        )

    def find(self, identity: SharePartitionId) -> SharePartition | None:
        return self._by_id.get(identity)

    @property
    def groups(self) -> set[str]:
        return set(self._by_group)

    def of_group(self, group_id: str) -> list[SharePartition]:
        return list(self._by_group.get(group_id, ()))

    def waiting_letters(self) -> dict[SharePartitionId, WaitingLetters]:
        """The records of each share partition that still have to be written to a dead-letter topic."""
        waiting = {identity: each.waiting_letters for identity, each in self._by_id.items()}
        return {identity: letters for identity, letters in waiting.items() if letters.count}

    def jobs(self, group_id: str) -> dict[SharePartitionId, Jobs]:
        return {each.identity: each.jobs for each in self.of_group(group_id) if each.loaded.done()}

    def records_in_backoff(self) -> Counter[str]:
        """The number of records, by group, that a member has released and that wait out a delay before redelivery."""
        counts: Counter[str] = Counter()
        for identity, each in self._by_id.items():
            if count := each.backoff_count:
                counts[identity.group_id] += count
        return counts

    def open(self, group_id: str, partitions: Iterable[Partition]) -> asyncio.Future[list[SharePartition]]:
        """The share partitions of a group. Wait for `loaded` before you use them. This node leads `partitions`."""
        # The work continues if the caller is cancelled. Otherwise, some share partitions would never be loaded.
        return shared(self._slices.start(self._open(group_id, partitions)))

    def _open(self, group_id: str, partitions: Iterable[Partition]) -> Steps[list[SharePartition]]:
        opened, missing = [], []
        for partition in partitions:
            identity = SharePartitionId(group_id, partition.topic_id, partition.index)
            found = self._by_id.get(identity)
            if found is not None and found.is_unused:
                # Replace an unused share partition with a freshly loaded one: while it had no members, its group may
                # have been deleted and created again.
                found.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)
                found = None
            if found is None:
                found = self._add(identity, partition)
                missing.append(found)
            opened.append(found)
            yield
        if missing:
            loading = self._load(group_id, missing)
            start_task(loading, TaskKind.VITAL, name="load-share-state", loop=self._loop, kept_in=self._loading)
        return opened

    def _add(self, identity: SharePartitionId, partition: Partition) -> SharePartition:
        share_partition = SharePartition(
            identity,
            partition,
            partition.leader_epoch,
            states=self._states,
            config=lambda: self.config_of(identity.group_id),
            clock=self._clock,
            loop=self._loop,
            slices=self._slices,
            releasing=self._releasing,
            on_closed=self._remove,
            queues=self._queues,
            member_limits=self.member_limits,
            expired_locks=self.expired_locks,
            remote_records=self._remote_records,
            skipped=self._skipped,
        )
        self._by_id[identity] = share_partition
        self._by_partition.setdefault(partition, {})[share_partition] = None
        self._by_group.setdefault(identity.group_id, {})[share_partition] = None
        return share_partition

    async def _load(self, group_id: str, missing: Sequence[SharePartition]) -> None:
        by_partition = {(each.identity.topic_id, each.identity.index): each for each in missing}
        stored = await self._states.read(
            group_id, {topic_partition: each.leader_epoch for topic_partition, each in by_partition.items()}
        )
        # Choose all start offsets before storing any. Otherwise, a group that begins at the end of its partitions
        # would skip the records that are produced while the first offsets are being stored.
        await self._slices.run(_load_all(by_partition, stored))
        unstored = [each for each in missing if not each.loaded.done()]
        for start in range(0, len(unstored), PARTITIONS_AT_ONCE):
            await asyncio.gather(*(each.store_start() for each in unstored[start : start + PARTITIONS_AT_ONCE]))

    def _remove(self, share_partition: SharePartition) -> None:
        if self._by_id.get(share_partition.identity) is share_partition:
            del self._by_id[share_partition.identity]
        _discard(self._by_partition, share_partition.partition, share_partition)
        _discard(self._by_group, share_partition.identity.group_id, share_partition)

    async def load(self, group_id: str, partitions: Iterable[Partition]) -> list[SharePartition]:
        """Load and return the share partitions that are not open yet.

        Each one continues with the records that it still has to write to a dead-letter topic."""
        missing = [
            each for each in partitions if self.find(SharePartitionId(group_id, each.topic_id, each.index)) is None
        ]
        opened = await self.open(group_id, missing)
        if opened:
            await asyncio.wait([each.loaded for each in opened])
        return opened

    def leadership_changed(self, partition: Partition, leader_epoch: int | None) -> None:
        """Close the share partitions of `partition` from other leader epochs. None means this node is not leader."""
        for share_partition in tuple(self._by_partition.get(partition, ())):
            if share_partition.leader_epoch != leader_epoch:
                share_partition.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    async def close_replaced(self, group_id: str) -> None:
        """Close the share partitions whose state was replaced or deleted.

        This can happen while a member still has a session: the member was suspended, and the group removed it."""
        had_start = {each: each.stored.has_start for each in self.of_group(group_id) if each.loaded.done()}
        if not had_start:
            return
        places = {(each.identity.topic_id, each.identity.index): each for each in had_start}
        for place, summary in (await self._states.summarize(group_id, places.keys())).items():
            if places[place].stored.is_replaced(summary, had_start=had_start[places[place]]):
                places[place].close(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    def pass_time(self, ms: int) -> None:
        self._skipped.append(SkippedTime(self._clock.now_ms(), ms))
        self.counter.forget_all()
        for share_partition in tuple(self._by_id.values()):
            share_partition.pass_time(ms)

    def forget_passed_time(self) -> None:
        self._skipped.clear()

    def close_group(self, group_id: str) -> None:
        """Close the share partitions of a group whose last session on this broker has ended.

        They must not stay cached, because the stored state of a group without members can be reset."""
        for share_partition in self.of_group(group_id):
            share_partition.close_when_unused()

    def close(self) -> None:
        self.counter.forget_all()
        for task in self._loading:
            task.cancel()
        for share_partition in tuple(self._by_id.values()):
            share_partition.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)


def _discard(index: dict[Any, dict[SharePartition, None]], key: object, share_partition: SharePartition) -> None:
    others = index.get(key, {})
    others.pop(share_partition, None)
    if not others:
        index.pop(key, None)


def _load_all(
    by_partition: Mapping[TopicIdPartition, SharePartition],
    stored: Mapping[TopicIdPartition, ReadShareGroupStateResponsePartitionResult],
) -> Steps[None]:
    for topic_partition, share_partition in by_partition.items():
        yield from share_partition.cache_start(stored[topic_partition])
        search = share_partition.search_remote(stored[topic_partition])
        if search is None:
            share_partition.load(stored[topic_partition])
        else:
            yield search
            share_partition.load_after(search, stored[topic_partition])
        yield
