"""The groups of one `__consumer_offsets` partition, and their committed offsets."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any

from millstream.broker.config import BrokerConfig
from millstream.broker.config.group_configs import GroupConfigs
from millstream.broker.coordination import NO_TRANSACTION, TimerKey, TransactionalProducer
from millstream.broker.groups.classic import rebalance, timers
from millstream.broker.groups.classic.group import ClassicGroup, GroupState
from millstream.broker.groups.common.group import AssignedGroup, Topics
from millstream.broker.groups.common.records import Part, PartRecord
from millstream.broker.groups.consumer.conversion import downgrade_if_possible
from millstream.broker.groups.consumer.group import ConsumerGroup
from millstream.broker.groups.group import Group
from millstream.broker.groups.offset_expiry import expired_records, orphaned_records
from millstream.broker.groups.offset_store import OffsetStore
from millstream.broker.groups.records import (
    CommittedOffset,
    DeletedOffset,
    GroupDecision,
    GroupLogRecord,
    GroupRecord,
    decode_record,
    encode_record,
)
from millstream.broker.platform.clock import ExpiryClock
from millstream.protocol.messages.groups import CONSUMER_PROTOCOL, SHARE_PROTOCOL
from millstream.protocol.records import ControlType

logger = logging.getLogger(__name__)

_RETENTION_TIMER: TimerKey = ("retention",)
_MS_PER_MINUTE = 60 * 1000


class GroupShard:
    """The groups and committed offsets that one partition of `__consumer_offsets` stores.

    Replicated state changes only when a record or a transaction marker is applied, in `replay` and `replay_marker`. The
    code that handles requests produces those records. It is in the packages of the group protocols, and in `offsets`
    and `administration`."""

    def __init__(
        self,
        broker_config: Callable[[], BrokerConfig],
        group_configs: GroupConfigs,
        cluster_topics: Topics,
        clock: ExpiryClock,
        check_new_group: Callable[[str], None],
        may_lack_topics: Callable[[], bool] = lambda: False,
    ) -> None:
        """Create an empty shard.

        `clock` decides when offsets expire. `check_new_group` raises KafkaError if the node has too many groups.
        `may_lack_topics`: the metadata is older than the disk, so an unknown topic need not be a deleted one."""
        self.groups: dict[str, Group] = {}
        # Those of `groups` that are share groups.
        self.share_groups: dict[str, AssignedGroup[Any, Any]] = {}
        self.offsets = OffsetStore()
        self.broker_config = broker_config
        self.group_config = group_configs
        self.cluster_topics = cluster_topics
        self._clock = clock
        self._may_lack_topics = may_lack_topics
        self._check_new_group = check_new_group

    def check_space_for(self, group_id: str) -> None:
        """Raises KafkaError if this group is new, and the node has reached its limit of groups."""
        if group_id not in self.groups:
            self._check_new_group(group_id)

    # --- records -----------------------------------------------------------------------------------------------

    encode = staticmethod(encode_record)
    decode = staticmethod(decode_record)

    def base_key(self, key: bytes) -> bytes | None:
        return None

    def replay(self, record: GroupLogRecord, offset: int, producer: TransactionalProducer) -> None:
        if isinstance(record, (CommittedOffset, DeletedOffset)):
            if record.group_id not in self.groups and isinstance(record, CommittedOffset):
                # Create the group for its first offset: a group that never had members has no group record.
                self.groups[record.group_id] = self._new_classic_group(record.group_id)
            if producer == NO_TRANSACTION:
                self.offsets.replay(record, offset)
            else:
                self.offsets.replay_pending(record, offset, producer.producer_id)
        elif isinstance(record, PartRecord):
            self._replay_part(record)
        else:
            self._replay_classic_group(record)

    def _replay_classic_group(self, record: GroupRecord) -> None:
        group = self.groups.get(record.group_id)
        if record.value is None:
            if isinstance(group, ClassicGroup):
                del self.groups[record.group_id]
                group.enter(GroupState.DEAD)
            return
        if not isinstance(group, ClassicGroup):
            group = self.groups[record.group_id] = self._new_classic_group(record.group_id)
            self.share_groups.pop(record.group_id, None)
        group.replay(record.value)

    def _new_classic_group(self, group_id: str) -> ClassicGroup:
        return ClassicGroup(group_id, self.broker_config().group_initial_rebalance_delay_ms)

    def _replay_part(self, record: PartRecord) -> None:
        group = self.groups.get(record.group_id)
        if group is None or isinstance(group, ClassicGroup) or group.group_type != record.group_type:
            if record.value is None:
                return
            group = self.groups[record.group_id] = _class_of(record.group_type)(record.group_id, self.cluster_topics)
            self.share_groups.pop(record.group_id, None)
            if record.group_type == SHARE_PROTOCOL:
                self.share_groups[record.group_id] = group
        if record.value is None and record.part is Part.GROUP:
            del self.groups[record.group_id]
            self.share_groups.pop(record.group_id, None)
        else:
            group.replay(record)

    def replay_marker(self, producer: TransactionalProducer, control_type: ControlType) -> None:
        self.offsets.end_transaction(producer.producer_id, committed=control_type is ControlType.COMMIT)

    # --- time --------------------------------------------------------------------------------------------------

    def loaded(self, decision: GroupDecision) -> None:
        """Restart the session timeout of every member, so that it has time to find the new coordinator."""
        decision.schedule(_RETENTION_TIMER, self.broker_config().offsets_retention_check_interval_ms)
        for group in self.groups.values():
            if not isinstance(group, ClassicGroup):
                group.start_timers(self.group_config(group.group_id), decision)
                continue
            timers.start_timers(group, decision)
            if len(group.members) > self.broker_config().group_max_size and group.can_rebalance:
                reason = (
                    f"{len(group.members)} members are more than group.max.size={self.broker_config().group_max_size}"
                )
                rebalance.prepare_rebalance(group, decision, reason)
        # Delete the offsets of deleted topics. The previous coordinator may have stopped before it could do so.
        if not self._may_lack_topics():
            decision.records += orphaned_records(self.offsets, self.cluster_topics())
        decision.may_be_split = True

    def expire(self, key: TimerKey, decision: GroupDecision) -> None:
        if key == _RETENTION_TIMER:
            decision.schedule(key, self.broker_config().offsets_retention_check_interval_ms)
            self._expire_offsets(decision)
            return
        group = self.groups.get(key[1])
        if isinstance(group, ClassicGroup):
            timers.timer_expired(group, key, decision)
        elif group is not None:
            group.timer_expired(key, self.group_config(group.group_id), decision)
            downgrade_if_possible(self.groups, group.group_id, self.broker_config(), decision)

    def _expire_offsets(self, decision: GroupDecision) -> None:
        retention_ms = self.broker_config().offsets_retention_minutes * _MS_PER_MINUTE
        decision.may_be_split = True
        now_ms, dated = self._clock.expiry_ms(), self._clock.dated_by_node
        for group in self.groups.values():
            decision.records += expired_records(
                group, self.offsets, now_ms=now_ms, retention_ms=retention_ms, dated=dated
            )
        if decision.records:
            logger.info("deleting %d expired offsets and empty groups", len(decision.records))


def _class_of(group_type: str) -> type[AssignedGroup[Any, Any]]:
    """The group class of a group protocol. Those of share and streams groups are imported at their first use."""
    if group_type == CONSUMER_PROTOCOL:
        return ConsumerGroup
    if group_type == SHARE_PROTOCOL:
        from millstream.broker.groups.share.group import ShareGroup

        return ShareGroup
    from millstream.broker.groups.streams.group import StreamsGroup

    return StreamsGroup
