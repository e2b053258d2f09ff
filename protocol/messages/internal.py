"""Millstream's own requests between the nodes of a cluster. They are versioned and never advertised to clients.

RaftMessages (10000): messages of `raft`, in order, in the format of `raft.encode_message`. The response only says
    whether the request was for this cluster; Raft's responses are sent as RaftMessages in the other direction.
JoinQuorum (10001): a node that is not a voter asks the active controller for the metadata log. A voter reports the
    id of its disk. v1 adds a flag for a voter that starts with an empty disk, v2 the process that asks, and v3 a
    flag for a broker that fetches its Raft messages.
Forward (10002): a broker forwards a client's request to the active controller. Like Kafka's Envelope (KIP-590), with
    more information about the client, and with the index in the metadata log that the response refers to. A coordinator
    also forwards the batches of a round to their leaders.
SchemaRegistry (10003): a broker forwards an HTTP request to the broker that leads `_schemas`.
RemoteLog (10004): the leader of a partition reports to the active controller what it copies to object storage, and what
    it deletes there.
Mirrors (10005): a command about mirrors from `millstream mirrors`, or a question of another node, as JSON.
MirrorChange (10006): a node asks the active controller to change a mirror, or reports what it has done.
CheckLog (10007): `millstream partitions check` or another node asks a broker to check one segment for damage.
ReadReplica (10008): a broker asks another replica for batches that are damaged on its own disk.
FetchRaftMessages (10009): a broker without the controller role waits for a controller's Raft messages.
AppliedSetup (10010): `millstream apply` or a node reports which entries of a set-up file it has applied.
DescribeLogins (10011): a command or the console asks a broker who can log in.
DescribeClients (10012): `millstream clients` or the console asks a broker who is connected.
WriteRound (10013): a merging mirror sends a whole round to its transaction coordinator at the centre.

On each connection a node first requests the other node's versions (ApiVersions, on the controller listener). It then
uses the newest version that both support. A version stays while the previous release sends it.

Each node sends its own address, because a node that joins only knows the configured addresses.
CompactLog (10020): `millstream records erase` or the console asks a broker to compact its replica.
"""

from __future__ import annotations

from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.schema import (
    Array,
    Boolean,
    Bytes,
    Float64,
    Int8,
    Int16,
    Int32,
    Int64,
    NullableBytes,
    NullableString,
    Request,
    Response,
    String,
    Struct,
    Uint16,
    Uuid,
    field,
)


class RaftMessagesRequest(Request, api=PrivateApiKey.RAFT_MESSAGES, versions=(0, 5)):
    # Null while the sender does not know it, such as on a node of a new cluster before the first election.
    cluster_id: NullableString = None
    sender_id: Int32 = -1
    sender_host: String = ""
    sender_port: Uint16 = 0
    messages: Array[Bytes] = field()
    # The port of the sender's end of this connection, or 0. Behind a proxy, the receiver sees another.
    source_port: Uint16 = field(since=5, default=0)


class RaftMessagesResponse(Response, api=PrivateApiKey.RAFT_MESSAGES, versions=(0, 5)):
    error_code: Int16 = 0
    # Empty while the node has no cluster.
    cluster_id: String = field(since=1, default="")
    # The active controller. -1 if the node knows none.
    leader_id: Int32 = field(since=2, default=-1)
    # The id of the answering process, with which it registers as a broker.
    incarnation_id: Uuid = field(since=3)
    # What the wall clock of the answering machine shows.
    wall_ms: Int64 = field(since=4, default=-1)
    # The port from which the request came, as the answering node sees it.
    source_port: Uint16 = field(since=5, default=0)


class SupportedLevels(Struct):
    name: String = ""
    min_level: Int16 = 0
    max_level: Int16 = 0


class FetchRaftMessagesRequest(Request, api=PrivateApiKey.FETCH_RAFT_MESSAGES, versions=(0, 0)):
    cluster_id: NullableString = None
    node_id: Int32 = -1
    incarnation_id: Uuid = field()
    # The broker's inter-broker listener.
    host: String = ""
    port: Uint16 = 0
    features: Array[SupportedLevels] = field()
    wall_ms: Int64 = -1
    max_wait_ms: Int32 = 0


class FetchRaftMessagesResponse(Response, api=PrivateApiKey.FETCH_RAFT_MESSAGES, versions=(0, 0)):
    error_code: Int16 = 0
    error_message: NullableString = None
    cluster_id: String = ""
    # The active controller. The host is empty if the node knows none.
    leader_id: Int32 = -1
    leader_host: String = ""
    leader_port: Uint16 = 0
    messages: Array[Bytes] = field()


class JoinQuorumRequest(Request, api=PrivateApiKey.JOIN_QUORUM, versions=(0, 3)):
    cluster_id: NullableString = None
    node_id: Int32 = -1
    directory_id: Uuid = field()
    host: String = ""
    port: Uint16 = 0
    # True if the node is configured as a voter, began with an empty disk, and still waits to become a voter. It stays
    # true across restarts.
    begins_as_voter: Boolean = field(since=1, default=False)
    # The id of the asking process, as in RaftMessagesResponse.
    incarnation_id: Uuid = field(since=2)
    # True if the node fetches its Raft messages. `host` and `port` are then those of its inter-broker listener.
    fetches: Boolean = field(since=3, default=False)


class JoinQuorumResponse(Response, api=PrivateApiKey.JOIN_QUORUM, versions=(0, 3)):
    error_code: Int16 = 0
    error_message: NullableString = None
    cluster_id: String = ""
    # The id of the answering controller.
    leader_id: Int32 = field(since=3, default=-1)


class ForwardRequest(Request, api=PrivateApiKey.FORWARD, versions=(0, 0)):
    principal: String = ""
    client_id: String = ""
    client_host: String = ""
    # The forwarded request: its API key, its version, and its bytes without the header.
    api_key: Int16 = 0
    api_version: Int16 = 0
    request_data: Bytes = b""


class ForwardResponse(Response, api=PrivateApiKey.FORWARD, versions=(0, 0)):
    # An error of the forwarding itself. Errors of the forwarded request are in its own response.
    error_code: Int16 = 0
    # The broker sends the response to its client after it has applied the metadata log up to this index.
    metadata_offset: Int64 = -1
    # The response without its header.
    response_data: NullableBytes = None


class SchemaRegistryRequest(Request, api=PrivateApiKey.SCHEMA_REGISTRY, versions=(0, 1)):
    method: String = ""
    path: String = ""
    query: String = ""
    body: Bytes = b""


class SchemaRegistryResponse(Response, api=PrivateApiKey.SCHEMA_REGISTRY, versions=(0, 1)):
    # NOT_COORDINATOR if the node did not answer the HTTP request, for example because it does not lead `_schemas`.
    error_code: Int16 = 0
    error_message: NullableString = None
    # Whether the request may have been carried out in spite of the error.
    may_be_written: Boolean = False
    status: Int16 = 0
    content: Bytes = b""
    # Whether the request has succeeded without a change, as the registration of a known schema does.
    is_unchanged: Boolean = field(since=1)


class RemoteLogRequest(Request, api=PrivateApiKey.REMOTE_LOG, versions=(0, 0)):
    broker_id: Int32 = -1
    topic_id: Uuid = field()
    partition: Int32 = -1
    leader_epoch: Int32 = -1
    # The kind of change, as a value of `metadata.RemoteChange`. It determines which of the other fields are used.
    change: Int8 = 0
    # A `metadata.RemoteSegment`, or the `metadata.Place` of REPORT_PLACE, encoded as in the metadata log.
    segment: Bytes = b""
    segment_ids: Array[Uuid] = field()
    offset: Int64 = -1


class RemoteLogResponse(Response, api=PrivateApiKey.REMOTE_LOG, versions=(0, 0)):
    error_code: Int16 = 0
    error_message: NullableString = None
    # The change is in the metadata of a broker that has applied the metadata log up to this index.
    metadata_offset: Int64 = -1


class MirrorsRequest(Request, api=PrivateApiKey.MIRRORS, versions=(0, 0)):
    # The command or query about mirrors: a struct from `broker/wire/mirror_commands.py`, encoded as JSON.
    command: Bytes = b""


class MirrorsResponse(Response, api=PrivateApiKey.MIRRORS, versions=(0, 0)):
    error_code: Int16 = 0
    error_message: NullableString = None
    result: Bytes = b""


class MirrorChangeRequest(Request, api=PrivateApiKey.MIRROR_CHANGE, versions=(0, 0)):
    # The requested change to a mirror: a struct from `broker/controller/mirrors/changes.py`, encoded as MessagePack.
    change: Bytes = b""


class MirrorChangeResponse(Response, api=PrivateApiKey.MIRROR_CHANGE, versions=(0, 0)):
    error_code: Int16 = 0
    error_message: NullableString = None
    metadata_offset: Int64 = -1
    # The names that the controller refused, each with a sentence that gives the reason. Encoded as MessagePack.
    refusals: Bytes = b""


class CheckLogRequest(Request, api=PrivateApiKey.CHECK_LOG, versions=(0, 0)):
    topic_id: Uuid = field()
    partition: Int32 = -1
    # The broker checks the segment that contains this offset for damage.
    offset: Int64 = 0
    # True if the sender reports that it received a damaged batch. The broker then responds before it checks the
    # segment.
    is_report: Boolean = False
    # Whether the broker should remove damaged batches if no replica has an intact copy.
    gives_up: Boolean = False


class DamagedOffsets(Struct):
    start_offset: Int64 = -1
    end_offset: Int64 = -1


class CheckLogResponse(Response, api=PrivateApiKey.CHECK_LOG, versions=(0, 0)):
    error_code: Int16 = 0
    error_message: NullableString = None
    path: String = ""
    size_bytes: Int64 = 0
    # Where the next segment begins. -1 after the last one.
    next_offset: Int64 = -1
    damage: Array[DamagedOffsets] = field()
    # The reason why the damage could not be repaired. Empty after a successful repair.
    problem: String = ""


class CompactLogRequest(Request, api=PrivateApiKey.COMPACT_LOG, versions=(0, 0)):
    topic: String = ""
    partition: Int32 = 0
    # Exclusive. The broker does nothing if this is 0, or beyond the end of its replica.
    end_offset: Int64 = 0


class CompactLogResponse(Response, api=PrivateApiKey.COMPACT_LOG, versions=(0, 0)):
    error_code: Int16 = 0
    error_message: NullableString = None


class ReadReplicaRequest(Request, api=PrivateApiKey.READ_REPLICA, versions=(0, 0)):
    topic_id: Uuid = field()
    partition: Int32 = -1
    offset: Int64 = -1
    # Exclusive. The replica must have all offsets before it.
    end_offset: Int64 = -1


class ReadReplicaResponse(Response, api=PrivateApiKey.READ_REPLICA, versions=(0, 0)):
    error_code: Int16 = 0
    error_message: NullableString = None
    high_watermark: Int64 = -1
    # The end of the replica's log, and the leader epoch of its last batch. They show the requesting broker whether the
    # replica's log diverges from its own.
    log_end_offset: Int64 = -1
    last_epoch: Int32 = -1
    # The version of the replica's log files. It changes when the log is compacted, repaired or truncated.
    files_version: Int64 = 0
    # Whether the replica knows of a damage anywhere in its log.
    is_damaged: Boolean = False
    # If the error is CORRUPT_MESSAGE: the first readable offset after the damage, or -1 if it is unknown.
    damage_end_offset: Int64 = -1
    # Whole batches from the request's `offset` on. Empty if no batch is left before the request's `end_offset`.
    records: Bytes = b""
    # The entries of the replica's index of aborted transactions that belong to the abort markers in `records`.
    aborted_transactions: Bytes = b""


SETUP_DIGEST_BYTES = 16


class SetupEntry(Struct):
    # Such as ["user", "alice"]. `broker/setup/entries.py` lists the keys.
    key: Array[String] = field()
    # Of the value, with the salt of the response.
    digest: Bytes = b""
    # False for an entry of a node's file that the node has left alone.
    is_applied: Boolean = True


class AppliedSetupRequest(Request, api=PrivateApiKey.APPLIED_SETUP, versions=(0, 0)):
    # The node that has started with a file of exactly these entries, or -1.
    node_id: Int32 = -1
    entries: Array[SetupEntry] = field()


class AppliedSetupResponse(Response, api=PrivateApiKey.APPLIED_SETUP, versions=(0, 0)):
    error_code: Int16 = 0
    error_message: NullableString = None
    # Empty if the cluster's metadata.version is too low to store the entries.
    salt: Bytes = b""


class WriteRoundRequest(Request, api=PrivateApiKey.WRITE_ROUND, versions=(0, 0)):
    transactional_id: String = ""
    # From the last response. -1 in the first request of a sender, which has no batches.
    producer_id: Int64 = -1
    producer_epoch: Int16 = -1
    timeout_ms: Int32 = 0
    # The sequence numbers of each partition count from 0. The last batch is for the mirror's table of progress.
    batches: Array[RoundBatch] = field()


class RoundBatch(Struct):
    topic: String = ""
    partition: Int32 = 0
    records: Bytes = b""


class WriteRoundResponse(Response, api=PrivateApiKey.WRITE_ROUND, versions=(0, 0)):
    throttle_time_ms: Int32 = 0
    # After this error, the round may or may not be stored.
    error_code: Int16 = 0
    error_message: NullableString = None
    # For the next round.
    producer_id: Int64 = -1
    producer_epoch: Int16 = -1
    # One for each batch. If one of them has an error, no batch is stored.
    results: Array[RoundResult] = field()


class RoundResult(Struct):
    error_code: Int16 = 0
    error_message: NullableString = None
    base_offset: Int64 = -1


class DescribeLoginsRequest(Request, api=PrivateApiKey.DESCRIBE_LOGINS, versions=(0, 0)):
    pass


class DescribeLoginsResponse(Response, api=PrivateApiKey.DESCRIBE_LOGINS, versions=(0, 0)):
    error_code: Int16 = 0
    error_message: NullableString = None
    has_authorizer: Boolean = False
    # allow.everyone.if.no.acl.found
    allows_without_acl: Boolean = False
    super_users: Array[String] = field()
    # Those that a listener or the console accepts.
    scram_mechanisms: Array[String] = field()
    # The users of PLAIN, and ANONYMOUS if a listener needs no login.
    users: Array[String] = field()
    # The users who have a delegation token.
    token_owners: Array[String] = field()
    # Whether certificates, OAuth or Kerberos admit users whom the broker does not know.
    has_any_name: Boolean = False


class DescribeClientsRequest(Request, api=PrivateApiKey.DESCRIBE_CLIENTS, versions=(0, 1)):
    only_throttled: Boolean = field(since=1)


class DescribeClientsResponse(Response, api=PrivateApiKey.DESCRIBE_CLIENTS, versions=(0, 1)):
    error_code: Int16 = 0
    error_message: NullableString = None
    clients: Array[DescribedClient] = field()


class DescribedClient(Struct):
    # Null if the client has not logged in.
    user: NullableString = None
    # Null if the row stands for `dropped_rows`. These may also differ in their users and hosts.
    client_id: NullableString = None
    host: NullableString = None
    is_node: Boolean = False
    software: String = ""
    connections: Int32 = 0
    left_ms_ago: Int64 = 0
    dropped_rows: Int64 = 0
    # These four are of the last minute.
    requests: Int64 = 0
    bytes_in: Int64 = 0
    bytes_out: Int64 = 0
    throttled_ms: Int64 = 0
    writes: Array[String] = field()
    reads: Array[String] = field()
    groups: Array[String] = field()
    # Whether the broker has left out some of these topics and groups, to stay within its limits.
    lacks_names: Boolean = False
    # The last error, without the name of its resource. Empty if there is none.
    failure: String = ""
    failed_ms_ago: Int64 = 0
    # The type of the resource as in ACLs, or 0. Its name is null if the receiver may not see it.
    failed_resource: Int8 = 0
    failed_name: NullableString = None
    is_wrong_password: Boolean = field(since=1)
    # The quotas that have caused `throttled_ms`.
    quotas: Array[ThrottlingQuota] = field(since=1)


class ThrottlingQuota(Struct):
    key: String = ""
    rate: Float64 = 0.0
