"""Keys and values of the records in `__consumer_offsets` that belong to streams groups (KIP-1071).

`group_records` explains their format, and has the records of other groups.

    17    group                (group) -> epoch
    19    member               (group, member) -> client, process, endpoint
    20    target assignment    (group) -> epoch
    21    target of a member   (group, member) -> tasks
    22    current assignment   (group, member) -> epochs, state, tasks
    23    topology             (group) -> subtopologies

The topology, endpoints and tags have the same structs as in StreamsGroupHeartbeat.
"""

from __future__ import annotations

from millstream.protocol.messages.streams_groups import Endpoint, KeyValue, Subtopology
from millstream.protocol.schema import (
    Array,
    Int8,
    Int32,
    Int64,
    Message,
    NullableArray,
    NullableString,
    String,
    Struct,
    field,
)


class StreamsGroupMetadataKey(Message, versions=(0, 0)):
    group_id: String = ""


class StreamsGroupMetadataValue(Message, versions=(0, 0), flexible_since=0):
    epoch: Int32 = 0
    metadata_hash: Int64 = 0
    validated_topology_epoch: Int32 = field(tag=0, default=-1)
    last_assignment_configs: NullableArray[LastAssignmentConfig] = field(tag=1, default=None)
    stored_description_topology_epoch: Int32 = field(tag=2, default=-1)
    failed_description_topology_epoch: Int32 = field(tag=3, default=-1)


class LastAssignmentConfig(Struct):
    key: String = ""
    value: String = ""


class StreamsGroupMemberMetadataKey(Message, versions=(0, 0)):
    group_id: String = ""
    member_id: String = ""


class StreamsGroupMemberMetadataValue(Message, versions=(0, 0), flexible_since=0):
    instance_id: NullableString = None
    rack_id: NullableString = None
    client_id: String = ""
    client_host: String = ""
    rebalance_timeout_ms: Int32 = -1
    topology_epoch: Int32 = 0
    process_id: String = ""
    user_endpoint: Endpoint | None = None
    client_tags: Array[KeyValue] = field()


class StreamsGroupTargetAssignmentMetadataKey(Message, versions=(0, 0)):
    group_id: String = ""


class StreamsGroupTargetAssignmentMetadataValue(Message, versions=(0, 0), flexible_since=0):
    assignment_epoch: Int32 = 0
    assignment_timestamp: Int64 = field(tag=0, default=0)


class StreamsGroupTargetAssignmentMemberKey(Message, versions=(0, 0)):
    group_id: String = ""
    member_id: String = ""


class StreamsGroupTargetAssignmentMemberValue(Message, versions=(0, 0), flexible_since=0):
    active_tasks: Array[TaskIds] = field()
    standby_tasks: Array[TaskIds] = field()
    warmup_tasks: Array[TaskIds] = field()


class TaskIds(Struct):
    """The tasks of one subtopology.

    `assignment_epochs` are only in the current assignment of a member, and only for active tasks."""

    subtopology_id: String = ""
    partitions: Array[Int32] = field()
    assignment_epochs: NullableArray[Int32] = field(tag=0, default=None)


class StreamsGroupCurrentMemberAssignmentKey(Message, versions=(0, 0)):
    group_id: String = ""
    member_id: String = ""


class StreamsGroupCurrentMemberAssignmentValue(Message, versions=(0, 0), flexible_since=0):
    member_epoch: Int32 = 0
    previous_member_epoch: Int32 = 0
    state: Int8 = 0
    active_tasks: Array[TaskIds] = field()
    standby_tasks: Array[TaskIds] = field()
    warmup_tasks: Array[TaskIds] = field()
    active_tasks_pending_revocation: Array[TaskIds] = field()
    standby_tasks_pending_revocation: Array[TaskIds] = field()
    warmup_tasks_pending_revocation: Array[TaskIds] = field()


class StreamsGroupTopologyKey(Message, versions=(0, 0)):
    group_id: String = ""


class StreamsGroupTopologyValue(Message, versions=(0, 0), flexible_since=0):
    epoch: Int32 = 0
    subtopologies: Array[Subtopology] = field()
