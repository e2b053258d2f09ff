"""Runs the requests of all group protocols on the groups of this node.

The logic of a request is a rule: a function that reads the groups of one `__consumer_offsets` partition, and adds
records, replies and timers to a `Decision`. The runtime then appends the records and sends the replies."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import TypeAlias, TypeVar

from millstream.broker.config import BrokerConfig
from millstream.broker.config.group_configs import GroupConfigs
from millstream.broker.coordination import CoordinatorRuntime, DataNeeded, Reply, partition_for
from millstream.broker.event_loop.background import shared
from millstream.broker.event_loop.slices import Slices
from millstream.broker.groups.common.assignment import TargetAssignment, Unassigned
from millstream.broker.groups.common.group import Topics
from millstream.broker.groups.records import GroupDecision, GroupLogRecord
from millstream.broker.groups.shard import GroupShard
from millstream.broker.metadata import CONSUMER_OFFSETS
from millstream.broker.network import LimitedWarnings
from millstream.broker.platform.clock import ExpiryClock
from millstream.protocol.errors import ErrorCode, KafkaError

logger = logging.getLogger(__name__)

T = TypeVar("T")
Rule: TypeAlias = Callable[[GroupShard, GroupDecision, Reply[T]], None]
# Like `Rule`, with one more argument: the target assignment that was computed for this request, or None at first.
AssignedRule: TypeAlias = Callable[[TargetAssignment | None, GroupShard, GroupDecision, Reply[T | DataNeeded]], None]


class GroupRuntime(CoordinatorRuntime[GroupShard, GroupLogRecord]):
    def __init__(
        self,
        broker_config: Callable[[], BrokerConfig],
        group_configs: GroupConfigs,
        cluster_topics: Topics,
        *,
        clock: ExpiryClock,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
        may_lack_topics: Callable[[], bool],
    ) -> None:
        super().__init__(
            lambda index, leader_epoch: GroupShard(
                broker_config, group_configs, cluster_topics, clock, self._check_new_group, may_lack_topics
            ),
            clock=clock,
            loop=loop,
            slices=slices,
            commit_timeout_ms=broker_config().offsets_commit_timeout_ms,
        )
        self.broker_config = broker_config
        self.group_configs = group_configs
        self.cluster_topics = cluster_topics
        # Assignments of large groups that are being computed, by group id.
        self._computing: dict[str, asyncio.Future[TargetAssignment]] = {}
        self._warnings = LimitedWarnings(logger, clock)

    def _check_new_group(self, group_id: str) -> None:
        limit = self.broker_config().max_groups
        if sum(len(shard.groups) for shard in self.shards()) >= limit:
            self._warnings.write(
                "this broker has too many groups: %r was refused because of max.groups=%d; see `millstream groups "
                "list`",
                group_id[:100],
                limit,
            )
            raise KafkaError(ErrorCode.POLICY_VIOLATION, f"this broker has {limit} groups (max.groups)")

    def partition_of(self, group_id: str) -> int:
        """The partition of `__consumer_offsets` whose leader coordinates the group."""
        topic = self.cluster_topics().get(CONSUMER_OFFSETS)
        count = self.broker_config().offsets_topic_num_partitions if topic is None else len(topic.partitions)
        return partition_for(group_id, count)

    async def ask_about(self, group_id: str, rule: Rule[T]) -> T:
        """Call `rule` with the state of the `__consumer_offsets` partition that stores the group.

        Returns the reply that `rule` adds to its decision. Raises KafkaError."""
        return await self.ask(self.partition_of(group_id), rule)

    async def ask_assigned(self, group_id: str, rule: AssignedRule[T]) -> T:
        """Like `submit_assigned`, but returns the reply or raises the KafkaError."""
        return await self.reply_of(partial(self.submit_assigned, group_id, rule))

    def submit_assigned(self, group_id: str, rule: AssignedRule[T], reply: Reply[T]) -> None:
        """Run `rule` for a request that may need a new target assignment.

        If `rule` replies with `Unassigned`, the assignment is computed, and `rule` runs again with it. The result may
        come from a computation that began before the requesting member joined. `rule` then asks for another one."""

        async def obtain(_: TargetAssignment | None, unassigned: Unassigned) -> TargetAssignment | None:
            return await self.compute(group_id, unassigned)

        self.submit_with(self.partition_of(group_id), None, rule, obtain, reply)

    async def compute(self, group_id: str, unassigned: Unassigned) -> TargetAssignment:
        """Compute the target assignment of a large group, with pauses in which other requests are served.

        If a computation for the group is already running, returns its result, which may be for an older group epoch."""
        running = self._computing.get(group_id)
        if running is None:
            running = self.slices.start(unassigned.steps)
            if not running.done():
                self._computing[group_id] = running
                running.add_done_callback(lambda _: self._computing.pop(group_id))
        # `shared` keeps the computation running if this request is cancelled, because other requests may wait for it.
        return await shared(running)
