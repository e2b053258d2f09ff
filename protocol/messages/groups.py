"""The classic groups of consumers: their members, and what administrators list, describe and delete."""

from __future__ import annotations

from millstream.protocol.api_keys import ApiKey
from millstream.protocol.schema import (
    Array,
    Boolean,
    Bytes,
    Int16,
    Int32,
    NullableString,
    Request,
    Response,
    String,
    Struct,
    field,
)

# Names of group protocols (KIP-848).
CLASSIC_PROTOCOL = "classic"
CONSUMER_PROTOCOL = "consumer"
SHARE_PROTOCOL = "share"
STREAMS_PROTOCOL = "streams"


class JoinGroupRequest(Request, api=ApiKey.JOIN_GROUP, versions=(0, 9), flexible_since=6):
    """JoinGroup (API key 11): join a classic group, or rejoin it for the next generation.

    v1    rebalance_timeout_ms in addition to the session timeout (KIP-62)
    v2    throttle_time_ms
    v4    the first join fails with MEMBER_ID_REQUIRED and returns a member id (KIP-394)
    v5    group_instance_id (KIP-345)
    v6    flexible
    v7    protocol_type in the response, protocol_name may be null (KIP-559)
    v8    reason (KIP-800)
    v9    skip_assignment: a static leader that rejoins need not compute the assignment (KIP-814)
    """

    group_id: String = ""
    session_timeout_ms: Int32 = 0
    rebalance_timeout_ms: Int32 = field(since=1, default=-1)
    member_id: String = ""
    group_instance_id: NullableString = field(since=5, default=None)
    protocol_type: String = ""
    protocols: Array[JoinGroupRequestProtocol] = field()
    reason: NullableString = field(since=8, default=None)


class JoinGroupRequestProtocol(Struct):
    name: String = ""
    metadata: Bytes = b""


class JoinGroupResponse(Response, api=ApiKey.JOIN_GROUP, versions=(0, 9), flexible_since=6):
    throttle_time_ms: Int32 = field(since=2)
    error_code: Int16 = 0
    generation_id: Int32 = -1
    protocol_type: NullableString = field(since=7, default=None)
    protocol_name: NullableString = field(nullable_since=7)
    leader: String = ""
    skip_assignment: Boolean = field(since=9)
    member_id: String = ""
    members: Array[JoinGroupResponseMember] = field()


class JoinGroupResponseMember(Struct):
    member_id: String = ""
    group_instance_id: NullableString = field(since=5, default=None)
    metadata: Bytes = b""


class SyncGroupRequest(Request, api=ApiKey.SYNC_GROUP, versions=(0, 5), flexible_since=4):
    """SyncGroup (API key 14): the leader sends the assignment, and each member receives its part.

    v1    throttle_time_ms
    v3    group_instance_id (KIP-345)
    v4    flexible
    v5    protocol_type and protocol_name (KIP-559)
    """

    group_id: String = ""
    generation_id: Int32 = 0
    member_id: String = ""
    group_instance_id: NullableString = field(since=3, default=None)
    protocol_type: NullableString = field(since=5, default=None)
    protocol_name: NullableString = field(since=5, default=None)
    assignments: Array[SyncGroupRequestAssignment] = field()


class SyncGroupRequestAssignment(Struct):
    member_id: String = ""
    assignment: Bytes = b""


class SyncGroupResponse(Response, api=ApiKey.SYNC_GROUP, versions=(0, 5), flexible_since=4):
    throttle_time_ms: Int32 = field(since=1)
    error_code: Int16 = 0
    protocol_type: NullableString = field(since=5, default=None)
    protocol_name: NullableString = field(since=5, default=None)
    assignment: Bytes = b""


class HeartbeatRequest(Request, api=ApiKey.HEARTBEAT, versions=(0, 4), flexible_since=4):
    """Heartbeat (API key 12): keep the session of a classic group member alive.

    v1    throttle_time_ms
    v3    group_instance_id (KIP-345)
    v4    flexible
    """

    group_id: String = ""
    generation_id: Int32 = 0
    member_id: String = ""
    group_instance_id: NullableString = field(since=3, default=None)


class HeartbeatResponse(Response, api=ApiKey.HEARTBEAT, versions=(0, 4), flexible_since=4):
    throttle_time_ms: Int32 = field(since=1)
    error_code: Int16 = 0


class LeaveGroupRequest(Request, api=ApiKey.LEAVE_GROUP, versions=(0, 5), flexible_since=4):
    """LeaveGroup (API key 13): leave a group, or remove members from it.

    v1    throttle_time_ms
    v3    several members with group_instance_id and one error each (KIP-345)
    v4    flexible
    v5    reason (KIP-800)
    """

    group_id: String = ""
    member_id: String = field(until=2)
    members: Array[MemberIdentity] = field(since=3)


class MemberIdentity(Struct):
    member_id: String = ""
    group_instance_id: NullableString = None
    reason: NullableString = field(since=5, default=None)


class LeaveGroupResponse(Response, api=ApiKey.LEAVE_GROUP, versions=(0, 5), flexible_since=4):
    throttle_time_ms: Int32 = field(since=1)
    error_code: Int16 = 0
    members: Array[MemberResponse] = field(since=3)


class MemberResponse(Struct):
    member_id: String = ""
    group_instance_id: NullableString = ""
    error_code: Int16 = 0


class DescribeGroupsRequest(Request, api=ApiKey.DESCRIBE_GROUPS, versions=(0, 6), flexible_since=5):
    """DescribeGroups (API key 15): state and members of classic groups.

    v1    throttle_time_ms
    v3    authorized_operations (KIP-430)
    v4    group_instance_id (KIP-345)
    v5    flexible
    v6    error_message, and GROUP_ID_NOT_FOUND instead of a group in state Dead (KIP-1043)
    """

    groups: Array[String] = field()
    include_authorized_operations: Boolean = field(since=3)


class DescribeGroupsResponse(Response, api=ApiKey.DESCRIBE_GROUPS, versions=(0, 6), flexible_since=5):
    throttle_time_ms: Int32 = field(since=1)
    groups: Array[DescribedGroup] = field()


class DescribedGroup(Struct):
    error_code: Int16 = 0
    error_message: NullableString = field(since=6, default=None)
    group_id: String = ""
    group_state: String = ""
    protocol_type: String = ""
    protocol_data: String = ""
    members: Array[DescribedGroupMember] = field()
    authorized_operations: Int32 = field(since=3, default=-0x8000_0000)


class DescribedGroupMember(Struct):
    member_id: String = ""
    group_instance_id: NullableString = field(since=4, default=None)
    client_id: String = ""
    client_host: String = ""
    member_metadata: Bytes = b""
    member_assignment: Bytes = b""


class ListGroupsRequest(Request, api=ApiKey.LIST_GROUPS, versions=(0, 5), flexible_since=3):
    """ListGroups (API key 16): the groups that a broker coordinates.

    v1    throttle_time_ms
    v3    flexible
    v4    states_filter, group_state (KIP-518)
    v5    types_filter, group_type (KIP-848)
    """

    states_filter: Array[String] = field(since=4)
    types_filter: Array[String] = field(since=5)


class ListGroupsResponse(Response, api=ApiKey.LIST_GROUPS, versions=(0, 5), flexible_since=3):
    throttle_time_ms: Int32 = field(since=1)
    error_code: Int16 = 0
    groups: Array[ListedGroup] = field()


class ListedGroup(Struct):
    group_id: String = ""
    protocol_type: String = ""
    group_state: String = field(since=4)
    group_type: String = field(since=5)


class DeleteGroupsRequest(Request, api=ApiKey.DELETE_GROUPS, versions=(0, 3), flexible_since=2):
    """DeleteGroups (API key 42): delete empty groups and their offsets (KIP-229).

    v2    flexible
    v3    error_message
    """

    groups_names: Array[String] = field()


class DeleteGroupsResponse(Response, api=ApiKey.DELETE_GROUPS, versions=(0, 3), flexible_since=2):
    throttle_time_ms: Int32 = 0
    results: Array[DeletableGroupResult] = field()


class DeletableGroupResult(Struct):
    group_id: String = ""
    error_code: Int16 = 0
    error_message: NullableString = field(since=3, default=None)
