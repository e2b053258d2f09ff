"""The permissions of each API.

They are Apache Kafka's, so do not copy them from a handler. Millstream's own requests follow the same pattern: those of
nodes need CLUSTER_ACTION, and those of operators need DESCRIBE or ALTER on the cluster.
"""

from millstream.broker.health.findings import ALL, HEALTH_TAG, NODE
from millstream.broker.security import Operation
from millstream.broker.wire.group_history import HISTORY_TAG
from millstream.protocol import ErrorCode
from millstream.protocol.api_keys import ApiKey, PrivateApiKey
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.share_groups import DEAD_LETTERS_TAG, WATCH_TAG
from millstream.protocol.primitives import ZERO_UUID
from support.permissions import given
from support.permissions.grants import ANY_TOPIC, CLUSTER, GROUP, NEW_TOPIC, OWNER, TOKEN, TOPIC, TRANSACTION
from support.permissions.messages import ONE, batch
from support.permissions.node import BROKERS, CONTROLLER
from support.permissions.rows import Api

AS_NODE = CLUSTER.CLUSTER_ACTION
CREATE = NEW_TOPIC.CREATE | CLUSTER.CREATE
DELETE = TOPIC.DELETE | CLUSTER.DELETE
IDEMPOTENCE = ANY_TOPIC.WRITE | CLUSTER.IDEMPOTENT_WRITE

BY_NAME, BY_ID, ALL_TOPICS = {"topic_id": ZERO_UUID}, {"name": None}, {"topics": None}
PRODUCE = {"transactional_id": None, "acks": -1, "records": batch(b"x")}
FETCH = {"partition_max_bytes": 1000}
REPLICA_FETCH = FETCH | {"replica_state": ONE, "replica_id": 1, "replica_epoch": 10**9}
ACKNOWLEDGE = {"member_id": "$tag", "acknowledgement_batches": ONE, "acknowledge_types": [1]}
ACL_FILTER = dict.fromkeys(("resource_type_filter", "pattern_type_filter", "operation", "permission_type"), 1)
ACL_FILTER |= {"filters": ONE, "resource_name_filter": "$topic", "principal_filter": None, "host_filter": None}
OPERATIONS = {f"include_{kind}authorized_operations": True for kind in ("", "topic_", "cluster_")}
OTHER_CLUSTER = {"cluster_id": "another"}
ADD_PARTITIONS = {
    "v3_and_below_transactional_id": "$transaction",
    "v3_and_below_producer_id": "$producer_id",
    "v3_and_below_topics": ONE,
    "transactions": ONE,
}
SETTINGS = {
    "topic": (TOPIC, given.setting(ResourceType.TOPIC, "$topic", "segment.ms", "123456789")),
    "group": (GROUP, given.setting(ResourceType.GROUP, "$group", "consumer.session.timeout.ms", "50000")),
    "broker": (CLUSTER, given.setting(ResourceType.BROKER, "1", "log.cleaner.backoff.ms", given.new_number)),
    "client metrics": (CLUSTER, given.setting(ResourceType.CLIENT_METRICS, "$tag", "interval.ms", "50000")),
}


def may(*names):
    """The field with exactly these authorized operations."""
    return f"authorized_operations={sum(1 << Operation[name] for name in names)} "


RECORDS = [
    Api(PrivateApiKey.COMPACT_LOG, [TOPIC.WRITE]),
    Api(ApiKey.PRODUCE, [TOPIC.WRITE], PRODUCE, changes=True, until=12),
    Api(ApiKey.PRODUCE, [TOPIC.WRITE], PRODUCE, case="by id", changes=True, since=13),
    Api(
        ApiKey.PRODUCE,
        [NEW_TOPIC.WRITE, CREATE],
        PRODUCE | {"name": "$new"},
        case="new topic",
        changes=True,
        until=12,
        denials={CREATE: {ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}},
    ),
    Api(ApiKey.FETCH, [TOPIC.READ], FETCH, returns="secret-value", until=12),
    Api(ApiKey.FETCH, [TOPIC.READ], FETCH, case="by id", returns="secret-value", since=13),
    Api(ApiKey.LIST_OFFSETS, [TOPIC.DESCRIBE], {"replica_id": -1, "timestamp": -1}, returns="offset=1 "),
    Api(ApiKey.OFFSET_FOR_LEADER_EPOCH, [TOPIC.DESCRIBE | AS_NODE], returns="end_offset=1 "),
    Api(ApiKey.DELETE_RECORDS, [TOPIC.DELETE], {"offset": 1}, changes=True),
]

TOPICS = [
    Api(ApiKey.METADATA, [TOPIC.DESCRIBE], BY_NAME | OPERATIONS, returns=may("DESCRIBE")),
    Api(ApiKey.METADATA, [TOPIC.DESCRIBE], BY_ID, case="by id", returns="$topic", since=12),
    Api(ApiKey.METADATA, [], ALL_TOPICS, case="all", shows={TOPIC.DESCRIBE: "$topic"}),
    Api(ApiKey.METADATA, [NEW_TOPIC.DESCRIBE, CREATE], BY_NAME | {"name": "$new"}, case="new topic", changes=True),
    Api(
        ApiKey.METADATA,
        [],
        OPERATIONS | {"topics": []},
        case="cluster",
        returns=may("DESCRIBE"),
        shows={CLUSTER.DESCRIBE: "operations=[1-9]"},
        until=10,
    ),
    Api(ApiKey.DESCRIBE_TOPIC_PARTITIONS, [TOPIC.DESCRIBE], returns=may("DESCRIBE")),
    Api(ApiKey.DESCRIBE_TOPIC_PARTITIONS, [], {"topics": []}, case="all", shows={TOPIC.DESCRIBE: "$topic"}),
    Api(
        ApiKey.CREATE_TOPICS,
        [CREATE],
        {"name": "$new", "num_partitions": 1, "replication_factor": 1},
        changes=True,
        shows={NEW_TOPIC.DESCRIBE_CONFIGS: "retention.ms|num_partitions=1|topic_config_error_code=0"},
    ),
    Api(ApiKey.DELETE_TOPICS, [DELETE], BY_NAME | {"topic_names": ["$topic"]}, changes=True),
    Api(ApiKey.DELETE_TOPICS, [DELETE], BY_ID, case="by id", changes=True, since=6),
    Api(
        ApiKey.DELETE_TOPICS,
        [NEW_TOPIC.DESCRIBE | NEW_TOPIC.DELETE | CLUSTER.DELETE],
        BY_NAME | {"name": "$new", "topic_names": ["$new"]},
        case="missing",
        fails=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ),
    Api(ApiKey.CREATE_PARTITIONS, [TOPIC.ALTER], {"count": 2, "assignments": None}, changes=True),
]

CONFIGS = [
    *[
        Api(ApiKey.DESCRIBE_CONFIGS, [owner.DESCRIBE_CONFIGS], fields, case=case, returns=" value=")
        for case, (owner, fields) in SETTINGS.items()
    ],
    *[
        Api(api, [owner.ALTER_CONFIGS], fields, case=case, changes=True)
        for api in (ApiKey.ALTER_CONFIGS, ApiKey.INCREMENTAL_ALTER_CONFIGS)
        for case, (owner, fields) in SETTINGS.items()
    ],
    *[
        Api(api, [need], given.setting(ResourceType.BROKER_LOGGER, "1", "root", "INFO"), case="logger")
        for api, need in [
            (ApiKey.DESCRIBE_CONFIGS, CLUSTER.DESCRIBE_CONFIGS),
            (ApiKey.INCREMENTAL_ALTER_CONFIGS, CLUSTER.ALTER_CONFIGS),
        ]
    ],
    Api(ApiKey.LIST_CONFIG_RESOURCES, [CLUSTER.DESCRIBE_CONFIGS], returns="$topic"),
]

GROUPS = [
    Api(ApiKey.FIND_COORDINATOR, [GROUP.DESCRIBE], {"key": "$group", "coordinator_keys": ["$group"]}),
    Api(ApiKey.JOIN_GROUP, [GROUP.READ], given.CLASSIC_JOIN, returns="generation_id=1 "),
    Api(
        ApiKey.SYNC_GROUP,
        [GROUP.READ],
        {"protocol_type": "consumer", "protocol_name": "range"},
        [given.joined_member],
        changes=True,
    ),
    Api(ApiKey.HEARTBEAT, [GROUP.READ], {}, [given.classic_member]),
    Api(ApiKey.LEAVE_GROUP, [GROUP.READ], {"members": ONE}, [given.classic_member], changes=True),
    Api(
        ApiKey.DESCRIBE_GROUPS,
        [GROUP.DESCRIBE],
        OPERATIONS | {"groups": ["$group"]},
        [given.classic_member],
        returns=may("DESCRIBE"),
    ),
    Api(
        ApiKey.DESCRIBE_GROUPS,
        [GROUP.DESCRIBE],
        {"groups": ["$group"], "tags": [(HISTORY_TAG, b"")]},
        [given.consumer],
        case="history",
        shows={TOPIC.DESCRIBE: f"fields={HISTORY_TAG} "},
        since=5,
        until=5,
    ),
    Api(ApiKey.LIST_GROUPS, [], {}, [given.offsets], shows={GROUP.DESCRIBE | CLUSTER.DESCRIBE: "$group"}),
    Api(ApiKey.DELETE_GROUPS, [GROUP.DELETE], {"groups_names": ["$group"]}, [given.offsets], changes=True),
    Api(ApiKey.OFFSET_COMMIT, [GROUP.READ, TOPIC.READ], changes=True, until=9),
    Api(ApiKey.OFFSET_COMMIT, [GROUP.READ, TOPIC.READ], case="by id", changes=True, since=10),
    Api(ApiKey.OFFSET_FETCH, [GROUP.DESCRIBE, TOPIC.DESCRIBE], {}, [given.offsets], returns="secret", until=9),
    Api(
        ApiKey.OFFSET_FETCH, [GROUP.DESCRIBE, TOPIC.DESCRIBE], {}, [given.offsets], "by id", returns="secret", since=10
    ),
    Api(
        ApiKey.OFFSET_FETCH,
        [GROUP.DESCRIBE],
        ALL_TOPICS,
        [given.offsets],
        case="all",
        shows={TOPIC.DESCRIBE: "secret|$topic_id"},
        since=2,
    ),
    Api(ApiKey.OFFSET_DELETE, [GROUP.DELETE, TOPIC.READ], {}, [given.offsets], changes=True),
    Api(ApiKey.CONSUMER_GROUP_HEARTBEAT, [GROUP.READ, TOPIC.DESCRIBE], given.JOIN, changes=True),
    Api(
        ApiKey.CONSUMER_GROUP_HEARTBEAT,
        [GROUP.READ],
        given.JOIN | {"subscribed_topic_names": None, "subscribed_topic_regex": "$topic"},
        case="expression",
        changes=True,
        shows={TOPIC.DESCRIBE: "$topic_id"},
        since=1,
    ),
    Api(ApiKey.CONSUMER_GROUP_DESCRIBE, [GROUP.DESCRIBE, TOPIC.DESCRIBE], {}, [given.consumer], returns="secret"),
    Api(ApiKey.STREAMS_GROUP_HEARTBEAT, [GROUP.READ, TOPIC.DESCRIBE], given.STREAMS_JOIN, changes=True),
    Api(ApiKey.STREAMS_GROUP_DESCRIBE, [GROUP.DESCRIBE, TOPIC.DESCRIBE], {}, [given.streams_member], returns="secret"),
]

SHARE_GROUPS = [
    Api(ApiKey.SHARE_GROUP_HEARTBEAT, [GROUP.READ, TOPIC.DESCRIBE], given.JOIN, changes=True),
    Api(ApiKey.SHARE_GROUP_DESCRIBE, [GROUP.DESCRIBE, TOPIC.DESCRIBE], {}, [given.share_member], returns="secret"),
    Api(
        ApiKey.SHARE_FETCH,
        [GROUP.READ, TOPIC.READ],
        given.SHARE_FETCH | {"max_wait_ms": 30_000},
        [given.share_member],
        returns="secret-value",
    ),
    *[
        Api(
            api,
            [GROUP.READ, TOPIC.READ],
            given.SHARE_FETCH | ACKNOWLEDGE | {"share_session_epoch": given.next_share_epoch},
            [given.acquired_record],
            case="acknowledgement",
            changes=True,
        )
        for api in (ApiKey.SHARE_FETCH, ApiKey.SHARE_ACKNOWLEDGE)
    ],
    Api(
        ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS,
        [GROUP.DESCRIBE, TOPIC.DESCRIBE],
        {},
        [given.share_offsets],
        returns="start_offset=0",
    ),
    Api(
        ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS,
        [GROUP.DESCRIBE],
        ALL_TOPICS,
        [given.share_offsets],
        case="all",
        shows={TOPIC.DESCRIBE: "$topic|$topic_id"},
    ),
    Api(
        ApiKey.ALTER_SHARE_GROUP_OFFSETS,
        [GROUP.READ, TOPIC.READ],
        {"start_offset": 1},
        [given.share_offsets],
        changes=True,
    ),
    Api(ApiKey.DELETE_SHARE_GROUP_OFFSETS, [GROUP.DELETE, TOPIC.READ], {}, [given.share_offsets], changes=True),
]

TRANSACTIONS = [
    Api(
        ApiKey.FIND_COORDINATOR,
        [TRANSACTION.DESCRIBE],
        {"key_type": 1, "key": "$transaction", "coordinator_keys": ["$transaction"]},
        case="transaction",
        since=1,
    ),
    Api(ApiKey.INIT_PRODUCER_ID, [TRANSACTION.WRITE], changes=True),
    Api(
        ApiKey.INIT_PRODUCER_ID,
        [IDEMPOTENCE],
        {"transactional_id": None},
        case="idempotent",
        returns=r"producer_id=\d",
        denials={IDEMPOTENCE: {ErrorCode.CLUSTER_AUTHORIZATION_FAILED}},
    ),
    Api(
        ApiKey.PRODUCE,
        [TRANSACTION.WRITE, TOPIC.WRITE],
        {"acks": -1, "records": given.transactional_batch},
        [given.producer],
        case="transaction",
        changes=True,
        since=3,
    ),
    Api(
        ApiKey.ADD_PARTITIONS_TO_TXN,
        [TRANSACTION.WRITE, TOPIC.WRITE],
        ADD_PARTITIONS,
        [given.producer],
        changes=True,
        until=3,
    ),
    Api(ApiKey.ADD_OFFSETS_TO_TXN, [TRANSACTION.WRITE, GROUP.READ], {}, [given.producer], changes=True),
    Api(ApiKey.TXN_OFFSET_COMMIT, [TRANSACTION.WRITE, GROUP.READ, TOPIC.READ], {}, [given.producer], changes=True),
    Api(ApiKey.END_TXN, [TRANSACTION.WRITE], {}, [given.transaction], changes=True),
    Api(PrivateApiKey.WRITE_ROUND, [TRANSACTION.WRITE], {"producer_id": -1}, case="first", changes=True),
    Api(ApiKey.WRITE_TXN_MARKERS, [CLUSTER.ALTER | AS_NODE], {"markers": ONE}, [given.transaction], changes=True),
    Api(ApiKey.DESCRIBE_PRODUCERS, [TOPIC.READ], {}, [given.transaction], returns="producer_id="),
    Api(
        ApiKey.DESCRIBE_TRANSACTIONS,
        [TRANSACTION.DESCRIBE],
        {"transactional_ids": ["$transaction"]},
        [given.transaction],
        returns="Ongoing",
        shows={TOPIC.DESCRIBE: "$topic"},
    ),
    Api(ApiKey.LIST_TRANSACTIONS, [], {}, [given.producer], shows={TRANSACTION.DESCRIBE: "$transaction"}),
]

USERS = [
    Api(ApiKey.DESCRIBE_ACLS, [CLUSTER.DESCRIBE], ACL_FILTER, [given.acl], returns="$user"),
    Api(ApiKey.CREATE_ACLS, [CLUSTER.ALTER], given.ACL, changes=True),
    Api(ApiKey.DELETE_ACLS, [CLUSTER.ALTER], ACL_FILTER, [given.acl], changes=True, returns="$user"),
    Api(ApiKey.DESCRIBE_CLIENT_QUOTAS, [CLUSTER.DESCRIBE_CONFIGS], {}, [given.quota], returns="$user"),
    Api(ApiKey.ALTER_CLIENT_QUOTAS, [CLUSTER.ALTER_CONFIGS], given.QUOTA, changes=True),
    Api(ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS, [CLUSTER.DESCRIBE], {"users": None}, [given.user], returns="$user"),
    Api(ApiKey.ALTER_USER_SCRAM_CREDENTIALS, [CLUSTER.ALTER], given.USER, changes=True),
    Api(ApiKey.CREATE_DELEGATION_TOKEN, [OWNER.CREATE_TOKENS], given.TOKEN, changes=True, since=3),
    Api(ApiKey.CREATE_DELEGATION_TOKEN, [], case="own", changes=True),
    Api(
        ApiKey.DESCRIBE_DELEGATION_TOKEN,
        [],
        {"owners": None},
        [given.token],
        shows={TOKEN.DESCRIBE | OWNER.DESCRIBE_TOKENS: "$token_id|$hmac"},
    ),
]

OPERATORS = [
    Api(ApiKey.DESCRIBE_CLUSTER, [], OPERATIONS, returns=may("DESCRIBE"), shows={CLUSTER.DESCRIBE: "operations=[1-9]"}),
    Api(
        ApiKey.DESCRIBE_CLUSTER,
        [CLUSTER.ALTER],
        OPERATIONS | {"endpoint_type": 2},
        case="controllers",
        returns=may("ALTER", "DESCRIBE"),
        listener=CONTROLLER,
    ),
    Api(
        ApiKey.DESCRIBE_CLUSTER,
        [CLUSTER.DESCRIBE | AS_NODE],
        {"tags": [(HEALTH_TAG, ALL)]},
        [given.paused_queue],
        case="health",
        shows={GROUP.DESCRIBE: "group-[0-9a-f]{12}"},
    ),
    Api(ApiKey.DESCRIBE_QUORUM, [CLUSTER.DESCRIBE], {"topic_name": "__cluster_metadata"}, returns="leader_id=1"),
    Api(ApiKey.DESCRIBE_LOG_DIRS, [CLUSTER.DESCRIBE], returns="partition_size", since=3),
    Api(ApiKey.DESCRIBE_LOG_DIRS, [], case="no error field", shows={CLUSTER.DESCRIBE: "log_dir"}, until=2),
    Api(ApiKey.ALTER_REPLICA_LOG_DIRS, [CLUSTER.ALTER], {"dirs": ONE}, fails=ErrorCode.LOG_DIR_NOT_FOUND),
    Api(ApiKey.ELECT_LEADERS, [CLUSTER.ALTER], {"topic_partitions": ONE}, fails=ErrorCode.ELECTION_NOT_NEEDED),
    Api(ApiKey.ALTER_PARTITION_REASSIGNMENTS, [CLUSTER.ALTER], {"replicas": [1]}),
    Api(ApiKey.LIST_PARTITION_REASSIGNMENTS, [CLUSTER.DESCRIBE]),
    Api(
        ApiKey.UPDATE_FEATURES,
        [CLUSTER.ALTER],
        {"feature_updates": ONE, "feature": "share.version", "max_version_level": 999},
        fails=ErrorCode.INVALID_UPDATE_VERSION,
    ),
    Api(ApiKey.UNREGISTER_BROKER, [CLUSTER.ALTER], {"broker_id": 7}, fails=ErrorCode.BROKER_ID_NOT_REGISTERED),
    Api(ApiKey.ADD_RAFT_VOTER, [CLUSTER.ALTER], OTHER_CLUSTER, fails=ErrorCode.INCONSISTENT_CLUSTER_ID),
    Api(ApiKey.REMOVE_RAFT_VOTER, [CLUSTER.ALTER], OTHER_CLUSTER, fails=ErrorCode.INCONSISTENT_CLUSTER_ID),
    Api(
        PrivateApiKey.DESCRIBE_CLIENTS,
        [CLUSTER.DESCRIBE | AS_NODE],
        {},
        [given.offsets],
        shows={TOPIC.DESCRIBE: "$topic", GROUP.DESCRIBE: "$group"},
    ),
    Api(PrivateApiKey.DESCRIBE_LOGINS, [CLUSTER.ALTER | AS_NODE], returns="User:"),
    Api(PrivateApiKey.CHECK_LOG, [CLUSTER.ALTER], returns="$topic"),
    Api(PrivateApiKey.MIRRORS, [CLUSTER.DESCRIBE | AS_NODE], {"command": b'{"type": "describe"}'}),
    Api(PrivateApiKey.MIRRORS, [CLUSTER.ALTER], {"command": b'{"type": "schemas"}'}, case="change"),
    Api(PrivateApiKey.MIRRORS, [CLUSTER.ALTER], case="unknown command", fails=ErrorCode.INVALID_REQUEST),
]

BETWEEN_BROKERS = [
    Api(
        ApiKey.FETCH,
        [AS_NODE],
        REPLICA_FETCH,
        case="replica",
        fails=ErrorCode.STALE_BROKER_EPOCH,
        listener=BROKERS,
        since=15,
    ),
    Api(ApiKey.ADD_PARTITIONS_TO_TXN, [AS_NODE], ADD_PARTITIONS, [given.producer], case="node", changes=True, since=4),
    Api(
        ApiKey.FIND_COORDINATOR,
        [AS_NODE],
        {"key_type": 2, "coordinator_keys": [f"$group:{'Q' * 22}:0"]},
        case="share",
        since=6,
    ),
    Api(ApiKey.INITIALIZE_SHARE_GROUP_STATE, [AS_NODE], changes=True),
    Api(ApiKey.READ_SHARE_GROUP_STATE, [AS_NODE], {}, [given.share_offsets]),
    Api(ApiKey.READ_SHARE_GROUP_STATE_SUMMARY, [AS_NODE], {}, [given.share_offsets]),
    Api(ApiKey.WRITE_SHARE_GROUP_STATE, [AS_NODE], {"state_epoch": 9}, [given.share_offsets], changes=True),
    Api(ApiKey.DELETE_SHARE_GROUP_STATE, [AS_NODE], {}, [given.share_offsets], changes=True),
    *[
        Api(
            ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, [CLUSTER.DESCRIBE | AS_NODE], {"tags": [(tag, b"")]}, case=f"tag {tag}"
        )
        for tag in (DEAD_LETTERS_TAG, WATCH_TAG)
    ],
    Api(PrivateApiKey.RAFT_MESSAGES, [AS_NODE], case="probe"),
    Api(PrivateApiKey.FORWARD, [AS_NODE], case="to a leader", fails=ErrorCode.UNSUPPORTED_VERSION),
    Api(PrivateApiKey.APPLIED_SETUP, [AS_NODE], {"node_id": 9, "entries": []}, case="node"),
    Api(PrivateApiKey.CHECK_LOG, [AS_NODE], {"is_report": True}, case="report"),
    Api(PrivateApiKey.READ_REPLICA, [AS_NODE], {"offset": 0, "end_offset": 1}, returns="secret", listener=BROKERS),
    Api(
        PrivateApiKey.SCHEMA_REGISTRY,
        [AS_NODE],
        {"method": "DELETE", "path": "/subjects/$subject"},
        [given.schema],
        changes=True,
    ),
]

TO_CONTROLLERS = [
    Api(ApiKey.ALLOCATE_PRODUCER_IDS, [AS_NODE], {"broker_id": 1}, changes=True, listener=CONTROLLER),
    Api(ApiKey.DESCRIBE_CLUSTER, [AS_NODE], {"tags": [(HEALTH_TAG, NODE)]}, case="node", listener=CONTROLLER),
    *[
        Api(api, [AS_NODE], OTHER_CLUSTER, fails=error, listener=CONTROLLER)
        for api, error in {
            ApiKey.BROKER_REGISTRATION: ErrorCode.INCONSISTENT_CLUSTER_ID,
            ApiKey.BROKER_HEARTBEAT: ErrorCode.BROKER_ID_NOT_REGISTERED,
            ApiKey.ALTER_PARTITION: ErrorCode.BROKER_ID_NOT_REGISTERED,
            PrivateApiKey.RAFT_MESSAGES: ErrorCode.INCONSISTENT_CLUSTER_ID,
            PrivateApiKey.FETCH_RAFT_MESSAGES: ErrorCode.INCONSISTENT_CLUSTER_ID,
            PrivateApiKey.JOIN_QUORUM: ErrorCode.INCONSISTENT_CLUSTER_ID,
            PrivateApiKey.FORWARD: ErrorCode.UNSUPPORTED_VERSION,
            PrivateApiKey.REMOTE_LOG: ErrorCode.INVALID_REQUEST,
            PrivateApiKey.MIRROR_CHANGE: ErrorCode.INVALID_REQUEST,
        }.items()
    ],
]

FOR_EVERYBODY = [
    Api(ApiKey.API_VERSIONS, [], {"client_software_name": "test", "client_software_version": "1"}),
    Api(ApiKey.SASL_HANDSHAKE, [], {"mechanism": "PLAIN"}, fails=ErrorCode.ILLEGAL_SASL_STATE),
    Api(ApiKey.SASL_AUTHENTICATE, [], fails=ErrorCode.ILLEGAL_SASL_STATE),
    Api(ApiKey.GET_TELEMETRY_SUBSCRIPTIONS, []),
    Api(ApiKey.PUSH_TELEMETRY, [], fails=ErrorCode.INVALID_REQUEST),
]

API_ROWS = [*RECORDS, *TOPICS, *CONFIGS, *GROUPS, *SHARE_GROUPS, *TRANSACTIONS, *USERS, *OPERATORS]
API_ROWS += [*BETWEEN_BROKERS, *TO_CONTROLLERS, *FOR_EVERYBODY]

# No ACL allows these: they are for the owner of a token, or for the inter-broker listener.
NEVER_GRANTED = [
    Api(ApiKey.RENEW_DELEGATION_TOKEN, [], {}, [given.token], fails=ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH),
    Api(ApiKey.EXPIRE_DELEGATION_TOKEN, [], {}, [given.token], fails=ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH),
    Api(ApiKey.FETCH, [], REPLICA_FETCH, fails=ErrorCode.CLUSTER_AUTHORIZATION_FAILED),
    Api(PrivateApiKey.READ_REPLICA, [], {"offset": 0, "end_offset": 1}, fails=ErrorCode.CLUSTER_AUTHORIZATION_FAILED),
]
