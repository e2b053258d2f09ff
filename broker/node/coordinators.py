"""The coordinators of a node: for groups, transactions and share groups, and those of optional parts."""

from __future__ import annotations

import uuid
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING

from millstream.broker.controller import NewTopic
from millstream.broker.coordination import Coordinator, CoordinatorRegistry, LazyCoordinator
from millstream.broker.groups import GroupCoordinator
from millstream.broker.health.findings import Finding
from millstream.broker.health.queues import expired_lock_findings
from millstream.broker.metadata import (
    DEAD_LETTERS_MIN_LEVEL,
    RESOURCE_GROUP,
    SHARE_GROUP_STATE,
    SHARE_VERSION,
    MetadataDelta,
    MetadataImage,
    finalized,
)
from millstream.broker.network.request import internal_session
from millstream.broker.node.core import NodeCore
from millstream.broker.node.metadata_services import MetadataServices
from millstream.broker.partition import LargeBatches, PartitionTable, TieredStorage
from millstream.broker.transactions import BrokerChannel, MarkerWriter, TransactionCoordinator

if TYPE_CHECKING:
    from millstream.broker.share_coordinator import ShareCoordinator, ShareStateClient
    from millstream.broker.share_coordinator.reminders import Reminders
    from millstream.broker.share_partitions import SharePartitionManager


class Coordinators:
    def __init__(
        self,
        core: NodeCore,
        metadata: MetadataServices,
        partitions: PartitionTable,
        large_batches: LargeBatches,
        tiering: TieredStorage | None,
        optional: Sequence[Coordinator],
        may_lack_topics: Callable[[], bool],
    ) -> None:
        self._may_lack_topics = may_lack_topics
        self._large_batches = large_batches
        self._core = core
        self._metadata = metadata
        self._partitions = partitions
        self._tiering = tiering
        dynamic_config, publisher = core.dynamic_config, core.publisher
        self.groups = GroupCoordinator(
            dynamic_config.current,
            clock=core.clock,
            loop=core.loop,
            slices=core.slices,
            topics=lambda: publisher.image.topics_by_name,
            share_states=lambda: self._share_states,
            configs_of=self._configs_of_group,
            fresh_id=lambda: str(uuid.UUID(bytes=core.new_uuid())),
            may_lack_topics=may_lack_topics,
        )
        self.transaction_channel = BrokerChannel(metadata.connection_to)
        # The objects that have connections to other nodes. `close_channels` closes them in the order of this list.
        self._channels: list[BrokerChannel | ShareStateClient | SharePartitionManager | Reminders] = [
            self.transaction_channel
        ]
        self.transactions = TransactionCoordinator(
            dynamic_config.static,
            clock=core.clock,
            loop=core.loop,
            slices=core.slices,
            partition_count_of=self._partition_count_of,
            next_producer_id=metadata.controller.next_producer_id,
            publisher=publisher,
            send_markers=self.transaction_channel.write_markers,
            marker_writer=MarkerWriter(partitions, publisher, self.groups, core.clock),
        )
        share_coordinator = LazyCoordinator(SHARE_GROUP_STATE, self.share_coordinator)
        self.registry = CoordinatorRegistry([self.groups, self.transactions, share_coordinator, *optional])
        partitions.on_leadership(self.registry.leadership_changed)
        publisher.subscribe(self._find_added_partitions)

    def _find_added_partitions(self, delta: MetadataDelta, _: MetadataImage) -> None:
        changes = delta.partition_changes
        self.groups.on_partitions_added({each.topic.topic_id for each in changes if each.previous is None})

    # Few clusters have share groups, so their packages are imported when the first one needs them.

    def share_coordinator(self) -> ShareCoordinator:
        return self._share_states.coordinator

    @cached_property
    def _share_states(self) -> ShareStateClient:
        from millstream.broker.share_coordinator import ShareCoordinator, ShareStateClient

        config = self._core.dynamic_config.static
        coordinator = ShareCoordinator(
            config,
            clock=self._core.clock,
            loop=self._core.loop,
            slices=self._core.slices,
            publisher=self._core.publisher,
            remind=lambda share_partitions: self._reminders.send(share_partitions),
            may_lack_topics=self._may_lack_topics,
        )
        states = ShareStateClient(
            node_id=config.node_id,
            publisher=self._core.publisher,
            coordinator=coordinator,
            ensure_topic=lambda: self._metadata.controller.ensure_internal_topic(SHARE_GROUP_STATE),
            connect=self._metadata.connection_to,
            write_timeout_ms=config.share_coordinator_write_timeout_ms,
            on_fenced=self._partitions.files.report_used_epoch,
        )
        self._channels.append(states)
        self._reminders.keep_watched(coordinator.share_partitions)
        return states

    def share_partitions(self) -> SharePartitionManager:
        return self._share_partitions

    @cached_property
    def _share_partitions(self) -> SharePartitionManager:
        from millstream.broker.config.group_configs import GroupConfigs
        from millstream.broker.share_partitions import DeadLetterQueues, SharePartitionManager

        dynamic_config, publisher = self._core.dynamic_config, self._core.publisher
        queues = DeadLetterQueues(
            node_id=dynamic_config.static.node_id,
            config=dynamic_config.current,
            publisher=publisher,
            partitions=self._partitions,
            large_batches=self._large_batches,
            create=self._create_topic,
            connect=self._metadata.connection_to,
            clock=self._core.clock,
        )
        manager = SharePartitionManager(
            dynamic_config.static,
            states=self._share_states,
            clock=self._core.clock,
            loop=self._core.loop,
            slices=self._core.slices,
            partitions=self._partitions,
            publisher=publisher,
            config_of=GroupConfigs(dynamic_config.current, self._configs_of_share_group),
            queues=queues,
            remote_records=None if self._tiering is None else self._tiering.reader,
        )
        self._channels.insert(0, manager)
        return manager

    @cached_property
    def _reminders(self) -> Reminders:
        from millstream.broker.share_coordinator.reminders import Reminders

        reminders = Reminders(
            node_id=self._core.dynamic_config.static.node_id,
            publisher=self._core.publisher,
            connect=self._metadata.connection_to,
            write=lambda group_id, partitions: self._share_partitions.write_dead_letters(group_id, partitions),
            watch=lambda group_id, partitions: self._share_partitions.deletions.watch(group_id, partitions),
            loop=self._core.loop,
            slices=self._core.slices,
        )
        self._channels.insert(0, reminders)
        return reminders

    def _configs_of_group(self, group_id: str) -> Mapping[str, str]:
        """The group settings that were set for this group in the metadata, without the defaults."""
        return self._core.publisher.image.resource_configs(RESOURCE_GROUP, group_id)

    def _configs_of_share_group(self, group_id: str) -> Mapping[str, str]:
        """The settings of a share group. Its dead letter queue is left out while share.version is too low for it."""
        from millstream.broker.config.group_configs import DEAD_LETTER_QUEUE

        configs = self._configs_of_group(group_id)
        if (
            DEAD_LETTER_QUEUE in configs
            and finalized(self._core.publisher.image)[SHARE_VERSION] < DEAD_LETTERS_MIN_LEVEL
        ):
            return {name: value for name, value in configs.items() if name != DEAD_LETTER_QUEUE}
        return configs

    async def _create_topic(self, name: str, configs: Mapping[str, str]) -> None:
        """Create a topic, unless it exists. Raises KafkaError."""
        session = internal_session(self._core.dynamic_config.static.node_id)
        errors = await self._metadata.controller.create_missing_topics([NewTopic(name, configs=configs)], session)
        for error in errors.values():
            raise error

    def share_partitions_in_use(self) -> SharePartitionManager | None:
        """The manager of share partitions if it exists already, or else None.

        It is created on demand: for example when a share group first reads from this node, or when a share coordinator
        reminds this node of a share partition."""
        return self.__dict__.get("_share_partitions")

    def findings(self) -> list[Finding]:
        shared = self.share_partitions_in_use()
        expired = [] if shared is None else [each.partition for each in shared.expired_locks.recent().values()]
        return list(expired_lock_findings(self._core.dynamic_config.static.node_id, expired))

    def _partition_count_of(self, topic_name: str) -> int | None:
        topic = self._core.publisher.image.topics_by_name.get(topic_name)
        return None if topic is None else len(topic.partitions)

    def close_channels(self) -> None:
        """Close the connections to other coordinators. Call it when all requests have their responses."""
        for channel in self._channels:
            channel.close()
