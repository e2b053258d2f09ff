"""Which nodes and disks have the replicas of partitions, and which replica leads."""

from __future__ import annotations

from millstream.protocol.api_keys import ApiKey
from millstream.protocol.schema import (
    Array,
    Boolean,
    Int8,
    Int16,
    Int32,
    Int64,
    NullableArray,
    NullableString,
    Request,
    Response,
    String,
    Struct,
    field,
)

# Our tagged field for a throttle that ends with its reassignments. In AlterPartitionReassignments, it has the bytes per
# second, as an int64. Without topics, that is the new speed of all running reassignments, and 0 ends their throttle.
# ListPartitionReassignments returns the empty field of its request if the cluster supports this.
THROTTLE_TAG = 10_000


class AlterPartitionReassignmentsRequest(
    Request, api=ApiKey.ALTER_PARTITION_REASSIGNMENTS, versions=(0, 1), flexible_since=0
):
    """AlterPartitionReassignments and ListPartitionReassignments (API keys 45 and 46): move replicas (KIP-455).

    v1    allow_replication_factor_change (KIP-860)
    """

    timeout_ms: Int32 = 60000
    allow_replication_factor_change: Boolean = field(since=1, default=True)
    topics: Array[ReassignableTopic] = field()


class ReassignableTopic(Struct):
    name: String = ""
    partitions: Array[ReassignablePartition] = field()


class ReassignablePartition(Struct):
    partition_index: Int32 = 0
    replicas: NullableArray[Int32] = None


class AlterPartitionReassignmentsResponse(
    Response, api=ApiKey.ALTER_PARTITION_REASSIGNMENTS, versions=(0, 1), flexible_since=0
):
    throttle_time_ms: Int32 = 0
    allow_replication_factor_change: Boolean = field(since=1, default=True)
    error_code: Int16 = 0
    error_message: NullableString = ""
    responses: Array[ReassignableTopicResponse] = field()


class ReassignableTopicResponse(Struct):
    name: String = ""
    partitions: Array[ReassignablePartitionResponse] = field()


class ReassignablePartitionResponse(Struct):
    partition_index: Int32 = 0
    error_code: Int16 = 0
    error_message: NullableString = ""


class ListPartitionReassignmentsRequest(
    Request, api=ApiKey.LIST_PARTITION_REASSIGNMENTS, versions=(0, 0), flexible_since=0
):
    timeout_ms: Int32 = 60000
    topics: NullableArray[ListPartitionReassignmentsTopics] = None


class ListPartitionReassignmentsTopics(Struct):
    name: String = ""
    partition_indexes: Array[Int32] = field()


class ListPartitionReassignmentsResponse(
    Response, api=ApiKey.LIST_PARTITION_REASSIGNMENTS, versions=(0, 0), flexible_since=0
):
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: NullableString = ""
    topics: Array[OngoingTopicReassignment] = field()


class OngoingTopicReassignment(Struct):
    name: String = ""
    partitions: Array[OngoingPartitionReassignment] = field()


class OngoingPartitionReassignment(Struct):
    partition_index: Int32 = 0
    replicas: Array[Int32] = field()
    adding_replicas: Array[Int32] = field()
    removing_replicas: Array[Int32] = field()


class ElectLeadersRequest(Request, api=ApiKey.ELECT_LEADERS, versions=(0, 2), flexible_since=2):
    """ElectLeaders (API key 43): trigger preferred or unclean leader elections (KIP-183).

    v1    election_type: preferred (0), unclean (1) (KIP-460)
    v2    flexible
    """

    election_type: Int8 = field(since=1)
    topic_partitions: NullableArray[TopicPartitions] = field()
    timeout_ms: Int32 = 60000


class TopicPartitions(Struct):
    topic: String = ""
    partitions: Array[Int32] = field()


class ElectLeadersResponse(Response, api=ApiKey.ELECT_LEADERS, versions=(0, 2), flexible_since=2):
    throttle_time_ms: Int32 = 0
    error_code: Int16 = field(since=1)
    replica_election_results: Array[ReplicaElectionResult] = field()


class ReplicaElectionResult(Struct):
    topic: String = ""
    partition_result: Array[PartitionResult] = field()


class PartitionResult(Struct):
    partition_id: Int32 = 0
    error_code: Int16 = 0
    error_message: NullableString = ""


class DescribeLogDirsRequest(Request, api=ApiKey.DESCRIBE_LOG_DIRS, versions=(0, 5), flexible_since=2):
    """DescribeLogDirs (API key 35) and AlterReplicaLogDirs (API key 34): the log directories of replicas (KIP-113).

    DescribeLogDirs
    v2    flexible
    v3    a top-level error_code
    v4    total_bytes and usable_bytes of the volume (KIP-827)
    v5    is_cordoned (KIP-1066)

    AlterReplicaLogDirs
    v2    flexible
    """

    topics: NullableArray[DescribableLogDirTopic] = field()


class DescribableLogDirTopic(Struct):
    topic: String = ""
    partitions: Array[Int32] = field()


class DescribeLogDirsResponse(Response, api=ApiKey.DESCRIBE_LOG_DIRS, versions=(0, 5), flexible_since=2):
    throttle_time_ms: Int32 = 0
    error_code: Int16 = field(since=3)
    results: Array[DescribeLogDirsResult] = field()


class DescribeLogDirsResult(Struct):
    error_code: Int16 = 0
    log_dir: String = ""
    topics: Array[DescribeLogDirsTopic] = field()
    total_bytes: Int64 = field(since=4, default=-1)
    usable_bytes: Int64 = field(since=4, default=-1)
    is_cordoned: Boolean = field(since=5)


class DescribeLogDirsTopic(Struct):
    name: String = ""
    partitions: Array[DescribeLogDirsPartition] = field()


class DescribeLogDirsPartition(Struct):
    partition_index: Int32 = 0
    partition_size: Int64 = 0
    offset_lag: Int64 = 0
    is_future_key: Boolean = False


class AlterReplicaLogDirsRequest(Request, api=ApiKey.ALTER_REPLICA_LOG_DIRS, versions=(0, 2), flexible_since=2):
    dirs: Array[AlterReplicaLogDir] = field()


class AlterReplicaLogDir(Struct):
    path: String = ""
    topics: Array[AlterReplicaLogDirTopic] = field()


class AlterReplicaLogDirTopic(Struct):
    name: String = ""
    partitions: Array[Int32] = field()


class AlterReplicaLogDirsResponse(Response, api=ApiKey.ALTER_REPLICA_LOG_DIRS, versions=(0, 2), flexible_since=2):
    throttle_time_ms: Int32 = 0
    results: Array[AlterReplicaLogDirTopicResult] = field()


class AlterReplicaLogDirTopicResult(Struct):
    topic_name: String = ""
    partitions: Array[AlterReplicaLogDirPartitionResult] = field()


class AlterReplicaLogDirPartitionResult(Struct):
    partition_index: Int32 = 0
    error_code: Int16 = 0
