"""Rewinds restored groups whose position is beyond the end of a partition. They would skip the next records."""

from __future__ import annotations

from dataclasses import replace

import msgspec

from millstream.broker.coordination import NO_TRANSACTION, TransactionalProducer, load
from millstream.broker.event_loop.slices import finish
from millstream.broker.extensions.backup.restored_logs import RestoredLogs
from millstream.broker.groups import records as group_records
from millstream.broker.groups.offset_store import OffsetStore
from millstream.broker.groups.records import OffsetRecord
from millstream.broker.metadata import CONSUMER_OFFSETS, SHARE_GROUP_STATE
from millstream.broker.share_coordinator import records as share_records
from millstream.broker.share_coordinator.records import SharePartitionId, ShareSnapshot, ShareState, ShareUpdate
from millstream.broker.share_coordinator.state_batches import StateBatches
from millstream.protocol.primitives import ZERO_UUID
from millstream.protocol.records import ControlType

UNKNOWN = -1


def rewind_consumer_groups(logs: RestoredLogs) -> list[str]:
    """Lower committed offsets that are beyond the end of their partition. Returns the groups that had one."""
    rewound = set()
    for log in logs.of_topic(CONSUMER_OFFSETS):
        finish(load(log, log.log_end_offset, offsets := _Offsets()))
        records = []
        for group_id, name, index, committed in offsets.store.of_topics(offsets.store.topics()):
            topic = logs.image.topic(name)
            if topic is None or committed.topic_id not in (ZERO_UUID, topic.topic_id):
                continue  # the topic was deleted, so the group coordinator will delete this offset
            end_offset = logs.end_offset(topic.topic_id, index)
            if end_offset is not None and committed.offset > end_offset:
                records.append(msgspec.structs.replace(committed, offset=end_offset, leader_epoch=UNKNOWN))
                rewound.add(group_id)
        logs.append_records(log, records, group_records.encode_record)
    return sorted(rewound)


class _Offsets:
    """The committed offsets in one partition of `__consumer_offsets`."""

    def __init__(self) -> None:
        self.store = OffsetStore()

    def replay_record(self, key: bytes, value: bytes | None, offset: int, producer: TransactionalProducer) -> None:
        record = group_records.decode_record(key, value)
        if not isinstance(record, OffsetRecord):
            return
        if producer == NO_TRANSACTION:
            self.store.replay(record, offset)
        else:
            self.store.replay_pending(record, offset, producer.producer_id)

    def replay_marker(self, producer: TransactionalProducer, control_type: ControlType) -> None:
        self.store.end_transaction(producer.producer_id, committed=control_type is ControlType.COMMIT)


def rewind_share_groups(logs: RestoredLogs) -> list[str]:
    """Drop share state about records beyond the end of their partition. Returns the groups that had some."""
    rewound = set()
    for log in logs.of_topic(SHARE_GROUP_STATE):
        finish(load(log, log.log_end_offset, states := _ShareStates()))
        records = []
        for partition, (state, batches) in states.found.items():
            end_offset = logs.end_offset(partition.topic_id, partition.index)
            if end_offset is None or not (state.start_offset > end_offset or batches.part(end_offset, 1)):
                continue
            kept = tuple(
                batch._replace(last_offset=min(batch.last_offset, end_offset - 1))
                for batch in batches
                if batch.first_offset < end_offset
            )
            snapshot = replace(
                state,
                snapshot_epoch=state.snapshot_epoch + 1,
                start_offset=min(state.start_offset, end_offset),
                delivery_complete_count=UNKNOWN if kept else 0,
                written_ms=logs.now_ms,
                batches=kept,
            )
            records.append(ShareSnapshot(partition, snapshot))
            rewound.add(partition.group_id)
        logs.append_records(log, records, share_records.encode_record)
    return sorted(rewound)


class _ShareStates:
    """The states in one partition of `__share_group_state`."""

    def __init__(self) -> None:
        self.found: dict[SharePartitionId, tuple[ShareState, StateBatches]] = {}

    def replay_record(self, key: bytes, value: bytes | None, offset: int, producer: TransactionalProducer) -> None:
        record = share_records.decode_record(key, value)
        if isinstance(record, ShareUpdate) and record.partition in self.found:
            state, batches = self.found[record.partition]
            batches.add(record.batches, record.start_offset)
            state = replace(state, leader_epoch=record.leader_epoch, start_offset=record.start_offset)
            self.found[record.partition] = state, batches
        elif isinstance(record, ShareSnapshot) and record.state is not None:
            self.found[record.partition] = record.state, StateBatches(record.state.batches)
        elif isinstance(record, ShareSnapshot):
            self.found.pop(record.partition, None)

    def replay_marker(self, producer: TransactionalProducer, control_type: ControlType) -> None:
        """Does nothing: the coordinator's own records do not belong to transactions."""
