"""The metadata quorum of KRaft."""

from __future__ import annotations

from millstream.protocol.api_keys import ApiKey
from millstream.protocol.schema import (
    Array,
    Boolean,
    Int16,
    Int32,
    Int64,
    NullableString,
    Request,
    Response,
    String,
    Struct,
    Uint16,
    Uuid,
    field,
)


class DescribeQuorumRequest(Request, api=ApiKey.DESCRIBE_QUORUM, versions=(0, 2), flexible_since=0):
    """DescribeQuorum (API key 55): voters and observers of the metadata quorum (KIP-595).

    v1    the last fetch and last caught-up time of each replica (KIP-836)
    v2    directory ids, nodes, error messages (KIP-853)
    """

    topics: Array[DescribeQuorumRequestTopicData] = field()


class DescribeQuorumRequestTopicData(Struct):
    topic_name: String = ""
    partitions: Array[DescribeQuorumRequestPartitionData] = field()


class DescribeQuorumRequestPartitionData(Struct):
    partition_index: Int32 = 0


class DescribeQuorumResponse(Response, api=ApiKey.DESCRIBE_QUORUM, versions=(0, 2), flexible_since=0):
    error_code: Int16 = 0
    error_message: NullableString = field(since=2)
    topics: Array[DescribeQuorumResponseTopicData] = field()
    nodes: Array[Node] = field(since=2)


class DescribeQuorumResponseTopicData(Struct):
    topic_name: String = ""
    partitions: Array[DescribeQuorumResponsePartitionData] = field()


class DescribeQuorumResponsePartitionData(Struct):
    partition_index: Int32 = 0
    error_code: Int16 = 0
    error_message: NullableString = field(since=2)
    leader_id: Int32 = 0
    leader_epoch: Int32 = 0
    high_watermark: Int64 = 0
    current_voters: Array[ReplicaState] = field()
    observers: Array[ReplicaState] = field()


class ReplicaState(Struct):
    replica_id: Int32 = 0
    replica_directory_id: Uuid = field(since=2)
    log_end_offset: Int64 = 0
    last_fetch_timestamp: Int64 = field(since=1, default=-1)
    last_caught_up_timestamp: Int64 = field(since=1, default=-1)


class Node(Struct):
    node_id: Int32 = 0
    listeners: Array[Listener] = field()


class Listener(Struct):
    name: String = ""
    host: String = ""
    port: Uint16 = 0


class AddRaftVoterRequest(Request, api=ApiKey.ADD_RAFT_VOTER, versions=(0, 1), flexible_since=0):
    """AddRaftVoter, RemoveRaftVoter, UpdateRaftVoter (API keys 80 to 82): change the metadata quorum (KIP-853).

    AddRaftVoter v1 adds ack_when_committed.
    """

    cluster_id: NullableString = ""
    timeout_ms: Int32 = 0
    voter_id: Int32 = 0
    voter_directory_id: Uuid = field()
    listeners: Array[Listener] = field()
    ack_when_committed: Boolean = field(since=1, default=True)


class AddRaftVoterResponse(Response, api=ApiKey.ADD_RAFT_VOTER, versions=(0, 1), flexible_since=0):
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: NullableString = ""


class RemoveRaftVoterRequest(Request, api=ApiKey.REMOVE_RAFT_VOTER, versions=(0, 0), flexible_since=0):
    cluster_id: NullableString = ""
    voter_id: Int32 = 0
    voter_directory_id: Uuid = field()


class RemoveRaftVoterResponse(Response, api=ApiKey.REMOVE_RAFT_VOTER, versions=(0, 0), flexible_since=0):
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: NullableString = ""
