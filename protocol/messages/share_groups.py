"""Share groups: their members and offsets (KIP-932)."""

from __future__ import annotations

from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.consumer_groups import (
    Assignment,
    DescribedAssignment,
)
from millstream.protocol.schema import (
    Array,
    Boolean,
    Int16,
    Int32,
    Int64,
    NullableArray,
    NullableString,
    Request,
    Response,
    String,
    Struct,
    Uuid,
    field,
)

# The prefix of the record headers that say where a dead letter came from, and why.
DEAD_LETTER_HEADER_PREFIX = "__dlq.errors."


class ShareGroupHeartbeatRequest(Request, api=ApiKey.SHARE_GROUP_HEARTBEAT, versions=(1, 1), flexible_since=0):
    """ShareGroupHeartbeat (API key 76): join, stay in or leave a share group (KIP-932).

    v0 was an early access version and was removed.
    """

    group_id: String = ""
    member_id: String = ""
    member_epoch: Int32 = 0
    rack_id: NullableString = None
    subscribed_topic_names: NullableArray[String] = None


class ShareGroupHeartbeatResponse(Response, api=ApiKey.SHARE_GROUP_HEARTBEAT, versions=(1, 1), flexible_since=0):
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: NullableString = None
    member_id: NullableString = None
    member_epoch: Int32 = 0
    heartbeat_interval_ms: Int32 = 0
    assignment: Assignment | None = None


class ShareGroupDescribeRequest(Request, api=ApiKey.SHARE_GROUP_DESCRIBE, versions=(1, 1), flexible_since=0):
    """ShareGroupDescribe (API key 77): state and members of share groups (KIP-932).

    v0 was an early access version and was removed.
    """

    group_ids: Array[String] = field()
    include_authorized_operations: Boolean = False


class ShareGroupDescribeResponse(Response, api=ApiKey.SHARE_GROUP_DESCRIBE, versions=(1, 1), flexible_since=0):
    throttle_time_ms: Int32 = 0
    groups: Array[DescribedGroup] = field()


class DescribedGroup(Struct):
    error_code: Int16 = 0
    error_message: NullableString = None
    group_id: String = ""
    group_state: String = ""
    group_epoch: Int32 = 0
    assignment_epoch: Int32 = 0
    assignor_name: String = ""
    members: Array[Member] = field()
    authorized_operations: Int32 = -0x8000_0000


class Member(Struct):
    member_id: String = ""
    rack_id: NullableString = None
    member_epoch: Int32 = 0
    client_id: String = ""
    client_host: String = ""
    subscribed_topic_names: Array[String] = field()
    assignment: DescribedAssignment = field()


class DescribeShareGroupOffsetsRequest(
    Request, api=ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, versions=(0, 1), flexible_since=0
):
    """DescribeShareGroupOffsets, AlterShareGroupOffsets, DeleteShareGroupOffsets (API keys 90 to 92) (KIP-932).

    DescribeShareGroupOffsets v1 adds lag (KIP-1226).
    """

    groups: Array[DescribeShareGroupOffsetsRequestGroup] = field()


class DescribeShareGroupOffsetsRequestGroup(Struct):
    group_id: String = ""
    topics: NullableArray[DescribeShareGroupOffsetsRequestTopic] = field()


class DescribeShareGroupOffsetsRequestTopic(Struct):
    topic_name: String = ""
    partitions: Array[Int32] = field()


class DescribeShareGroupOffsetsResponse(
    Response, api=ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, versions=(0, 1), flexible_since=0
):
    throttle_time_ms: Int32 = 0
    groups: Array[DescribeShareGroupOffsetsResponseGroup] = field()


class DescribeShareGroupOffsetsResponseGroup(Struct):
    group_id: String = ""
    topics: Array[DescribeShareGroupOffsetsResponseTopic] = field()
    error_code: Int16 = 0
    error_message: NullableString = None


# Millstream's own tagged fields in DescribeShareGroupOffsets. Other implementations ignore them, and Kafka's own tags
# start at 0. A job is a record that a share group processes.
#
# In a request: describe only the partitions that the node leads and that have records waiting to be written to a
# dead-letter topic. If topics are named, the node first loads their state and writes the waiting records. In a
# partition of the response: the number of waiting records, a space, and why they are not written yet.
DEAD_LETTERS_TAG = 10_000
# In a request: also describe the jobs, which the leaders of all partitions know.
# In a group of the response: the group is paused.
# In a partition of the response: four numbers separated by spaces. They are the counts of delayed jobs, of jobs being
# processed and of jobs waiting for a retry, then the Unix time in ms when the first delayed job is due, or -1.
# With DEAD_LETTERS_TAG in a request: the node counts the jobs of the named partitions.
JOBS_TAG = 10_001
# An empty field in a partition of the response. The node has not read the due times of all jobs yet, so the count of
# delayed jobs may be too low.
INCOMPLETE_TAG = 10_002
# In a partition of the response: the number of acquisition locks that expired recently, a space, and the Unix time in
# ms of the last expiry. Readers ignore further numbers.
EXPIRED_LOCKS_TAG = 10_003
# In a request: the node starts to watch the named partitions for deleted jobs of the named groups. The response
# describes no offsets.
WATCH_TAG = 10_004


class DescribeShareGroupOffsetsResponseTopic(Struct):
    topic_name: String = ""
    topic_id: Uuid = field()
    partitions: Array[DescribeShareGroupOffsetsResponsePartition] = field()


class DescribeShareGroupOffsetsResponsePartition(Struct):
    partition_index: Int32 = 0
    start_offset: Int64 = 0
    leader_epoch: Int32 = 0
    lag: Int64 = field(since=1, default=-1)
    error_code: Int16 = 0
    error_message: NullableString = None


class AlterShareGroupOffsetsRequest(Request, api=ApiKey.ALTER_SHARE_GROUP_OFFSETS, versions=(0, 0), flexible_since=0):
    group_id: String = ""
    topics: Array[AlterShareGroupOffsetsRequestTopic] = field()


class AlterShareGroupOffsetsRequestTopic(Struct):
    topic_name: String = ""
    partitions: Array[AlterShareGroupOffsetsRequestPartition] = field()


class AlterShareGroupOffsetsRequestPartition(Struct):
    partition_index: Int32 = 0
    start_offset: Int64 = 0


class AlterShareGroupOffsetsResponse(Response, api=ApiKey.ALTER_SHARE_GROUP_OFFSETS, versions=(0, 0), flexible_since=0):
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: NullableString = None
    responses: Array[AlterShareGroupOffsetsResponseTopic] = field()


class AlterShareGroupOffsetsResponseTopic(Struct):
    topic_name: String = ""
    topic_id: Uuid = field()
    partitions: Array[AlterShareGroupOffsetsResponsePartition] = field()


class AlterShareGroupOffsetsResponsePartition(Struct):
    partition_index: Int32 = 0
    error_code: Int16 = 0
    error_message: NullableString = None


class DeleteShareGroupOffsetsRequest(Request, api=ApiKey.DELETE_SHARE_GROUP_OFFSETS, versions=(0, 0), flexible_since=0):
    group_id: String = ""
    topics: Array[DeleteShareGroupOffsetsRequestTopic] = field()


class DeleteShareGroupOffsetsRequestTopic(Struct):
    topic_name: String = ""


class DeleteShareGroupOffsetsResponse(
    Response, api=ApiKey.DELETE_SHARE_GROUP_OFFSETS, versions=(0, 0), flexible_since=0
):
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: NullableString = None
    responses: Array[DeleteShareGroupOffsetsResponseTopic] = field()


class DeleteShareGroupOffsetsResponseTopic(Struct):
    topic_name: String = ""
    topic_id: Uuid = field()
    error_code: Int16 = 0
    error_message: NullableString = None
