"""Public interface of the group coordinator.

The attributes `classic`, `consumer`, `share` and `streams` of `GroupCoordinator` handle the requests of members with
that group protocol. `offsets` handles requests for committed offsets, and `administration` those of administrators.

Each method takes the request of its API and returns the response of the newest version, with error codes. The handlers
translate it for older versions. They also check that topics and partitions exist.
"""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import Callable, Iterator, Mapping, Set
from functools import cached_property
from typing import TYPE_CHECKING

from millstream.broker.config import BrokerConfig
from millstream.broker.config.group_configs import GroupConfigs
from millstream.broker.coordination import CoordinatorPartition
from millstream.broker.event_loop.slices import Slices
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.groups.administration import GroupAdministration
from millstream.broker.groups.classic.requests import ClassicGroups
from millstream.broker.groups.common.group import Topics
from millstream.broker.groups.consumer.heartbeat import ConsumerGroups
from millstream.broker.groups.group import Group
from millstream.broker.groups.offset_requests import GroupOffsets
from millstream.broker.groups.offset_store import Partitions
from millstream.broker.groups.runtime import GroupRuntime
from millstream.broker.metadata import CONSUMER_OFFSETS
from millstream.broker.platform.clock import ExpiryClock

if TYPE_CHECKING:
    from millstream.broker.groups.share.heartbeat import ShareGroups
    from millstream.broker.groups.streams.heartbeat import StreamsGroups
    from millstream.broker.share_coordinator import ShareStateClient


class GroupCoordinator:
    """Coordinates the groups of this node. Implements `coordination.Coordinator` for `__consumer_offsets`."""

    topic = CONSUMER_OFFSETS

    def __init__(
        self,
        broker_config: Callable[[], BrokerConfig],
        *,
        clock: ExpiryClock,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
        topics: Topics,
        share_states: Callable[[], ShareStateClient],
        configs_of: Callable[[str], Mapping[str, str]] = lambda group_id: {},
        fresh_id: Callable[[], str] = lambda: str(uuid.uuid4()),
        may_lack_topics: Callable[[], bool] = lambda: False,
    ) -> None:
        """Create the coordinator. `configs_of(group id)` returns the settings that were changed for a group."""
        self._share_states = share_states
        self._loop = loop
        self._adding: set[asyncio.Task[None]] = set()
        self._runtime = GroupRuntime(
            broker_config,
            GroupConfigs(broker_config, configs_of),
            topics,
            clock=clock,
            loop=loop,
            slices=slices,
            may_lack_topics=may_lack_topics,
        )
        self.partition_of = self._runtime.partition_of
        self.end_transaction = self._runtime.end_transaction
        self.classic = ClassicGroups(self._runtime, fresh_id)
        self.consumer = ConsumerGroups(self._runtime, fresh_id)
        self.offsets = GroupOffsets(self._runtime)
        self.administration = GroupAdministration(self._runtime, share=lambda: self.share)

    @cached_property
    def share(self) -> ShareGroups:
        """Handles the requests of share groups. Its module is imported at the first use."""
        from millstream.broker.groups.share.heartbeat import ShareGroups

        return ShareGroups(self._runtime, self._share_states())

    @cached_property
    def streams(self) -> StreamsGroups:
        """Handles the requests of streams groups. Its module is imported at the first use."""
        from millstream.broker.groups.streams.heartbeat import StreamsGroups

        return StreamsGroups(self._runtime)

    # --- metadata changes --------------------------------------------------------------------------------------

    def on_elected(self, partition: CoordinatorPartition, leader_epoch: int) -> None:
        self._runtime.elect_or_continue(partition, leader_epoch)

    def on_resigned(self, index: int) -> None:
        self._runtime.resign(index)

    def on_topics_deleted(self, topics: Mapping[str, bytes]) -> None:
        self.offsets.delete_topics(topics)

    def on_partitions_added(self, topic_ids: Set[bytes]) -> None:
        """Create share states for the new partitions of these topics, so that share groups read them from offset 0."""
        if topic_ids:
            self._runtime.run_on_all(lambda shard, _: self._add_share_partitions(shard.share_groups, topic_ids))

    def _add_share_partitions(self, groups: Mapping[str, Group], topic_ids: Set[bytes]) -> None:
        if shared := list(groups.values()):
            start_task(
                self.share.add_partitions(shared, topic_ids),
                TaskKind.ROUTINE,
                name="add-share-partitions",
                loop=self._loop,
                kept_in=self._adding,
            )

    def close(self) -> None:
        for task in self._adding:
            task.cancel()
        self._runtime.close()

    # --- diagnostics -------------------------------------------------------------------------------------------

    def partition_states(self) -> dict[int, str]:
        """The coordinator's state, such as "loading" or "active", for each led partition of `__consumer_offsets`."""
        return self._runtime.states()

    def group_states(self) -> Iterator[str]:
        """The state of each group that this node coordinates."""
        return (group.state.value for shard in self._runtime.shards() for group in shard.groups.values())

    def groups_with_offsets(self) -> Iterator[tuple[Group, Mapping[str, Partitions]]]:
        """Each group that this node coordinates, with a copy of its committed offsets by topic and partition.

        Groups may change between two steps of the iterator."""
        for shard in self._runtime.shards():
            for group in tuple(shard.groups.values()):
                yield group, shard.offsets.copy_of_group(group.group_id, None)
