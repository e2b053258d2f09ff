"""The messages of Kafka's protocol. Each module has one API or a family of them, see `_SHARED_MODULES`.

`REQUESTS` and `RESPONSES` map an API key to its message class. The modules consumer_protocol, group_records and
transaction_records define formats that are embedded in other messages or in records.

The messages have the versions from Kafka 3.9's oldest to trunk's newest stable one. Fields have Kafka's names in
snake case. Structs have Kafka's names, unless two different structs in a module would have the same one.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from importlib import import_module

from millstream.protocol.api_keys import ApiKey, PrivateApiKey
from millstream.protocol.schema import Message, Request, Response

# The module of each API that is not in a module named after it. A module is imported when one of its APIs is first
# used, so APIs share a module only if the same nodes need them.
_SHARED_MODULES = {
    ApiKey.DESCRIBE_ACLS: "acls",
    ApiKey.CREATE_ACLS: "acls",
    ApiKey.DELETE_ACLS: "acls",
    ApiKey.UPDATE_FEATURES: "cluster",
    ApiKey.DESCRIBE_CLUSTER: "cluster",
    ApiKey.OFFSET_COMMIT: "committed_offsets",
    ApiKey.OFFSET_FETCH: "committed_offsets",
    ApiKey.TXN_OFFSET_COMMIT: "committed_offsets",
    ApiKey.OFFSET_DELETE: "committed_offsets",
    ApiKey.DESCRIBE_CONFIGS: "configs",
    ApiKey.ALTER_CONFIGS: "configs",
    ApiKey.INCREMENTAL_ALTER_CONFIGS: "configs",
    ApiKey.LIST_CONFIG_RESOURCES: "configs",
    ApiKey.CONSUMER_GROUP_HEARTBEAT: "consumer_groups",
    ApiKey.CONSUMER_GROUP_DESCRIBE: "consumer_groups",
    ApiKey.ALTER_PARTITION: "controller",
    ApiKey.BROKER_REGISTRATION: "controller",
    ApiKey.BROKER_HEARTBEAT: "controller",
    ApiKey.UNREGISTER_BROKER: "controller",
    ApiKey.ALLOCATE_PRODUCER_IDS: "controller",
    ApiKey.UNREGISTER_CONTROLLER: "controller",
    ApiKey.CREATE_DELEGATION_TOKEN: "delegation_tokens",
    ApiKey.RENEW_DELEGATION_TOKEN: "delegation_tokens",
    ApiKey.EXPIRE_DELEGATION_TOKEN: "delegation_tokens",
    ApiKey.DESCRIBE_DELEGATION_TOKEN: "delegation_tokens",
    ApiKey.JOIN_GROUP: "groups",
    ApiKey.HEARTBEAT: "groups",
    ApiKey.LEAVE_GROUP: "groups",
    ApiKey.SYNC_GROUP: "groups",
    ApiKey.DESCRIBE_GROUPS: "groups",
    ApiKey.LIST_GROUPS: "groups",
    ApiKey.DELETE_GROUPS: "groups",
    ApiKey.DESCRIBE_QUORUM: "quorum",
    ApiKey.ADD_RAFT_VOTER: "quorum",
    ApiKey.REMOVE_RAFT_VOTER: "quorum",
    ApiKey.DESCRIBE_CLIENT_QUOTAS: "quotas",
    ApiKey.ALTER_CLIENT_QUOTAS: "quotas",
    ApiKey.ALTER_REPLICA_LOG_DIRS: "replicas",
    ApiKey.DESCRIBE_LOG_DIRS: "replicas",
    ApiKey.ELECT_LEADERS: "replicas",
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: "replicas",
    ApiKey.LIST_PARTITION_REASSIGNMENTS: "replicas",
    ApiKey.SASL_HANDSHAKE: "sasl",
    ApiKey.SASL_AUTHENTICATE: "sasl",
    ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS: "scram",
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS: "scram",
    ApiKey.SHARE_ACKNOWLEDGE: "share_fetch",
    ApiKey.INITIALIZE_SHARE_GROUP_STATE: "share_group_state",
    ApiKey.READ_SHARE_GROUP_STATE: "share_group_state",
    ApiKey.WRITE_SHARE_GROUP_STATE: "share_group_state",
    ApiKey.DELETE_SHARE_GROUP_STATE: "share_group_state",
    ApiKey.READ_SHARE_GROUP_STATE_SUMMARY: "share_group_state",
    ApiKey.SHARE_GROUP_HEARTBEAT: "share_groups",
    ApiKey.SHARE_GROUP_DESCRIBE: "share_groups",
    ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS: "share_groups",
    ApiKey.ALTER_SHARE_GROUP_OFFSETS: "share_groups",
    ApiKey.DELETE_SHARE_GROUP_OFFSETS: "share_groups",
    ApiKey.STREAMS_GROUP_HEARTBEAT: "streams_groups",
    ApiKey.STREAMS_GROUP_DESCRIBE: "streams_groups",
    ApiKey.STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE: "streams_groups",
    ApiKey.GET_TELEMETRY_SUBSCRIPTIONS: "telemetry",
    ApiKey.PUSH_TELEMETRY: "telemetry",
    ApiKey.CREATE_TOPICS: "topics",
    ApiKey.DELETE_TOPICS: "topics",
    ApiKey.DELETE_RECORDS: "topics",
    ApiKey.CREATE_PARTITIONS: "topics",
    ApiKey.DESCRIBE_PRODUCERS: "transaction_states",
    ApiKey.DESCRIBE_TRANSACTIONS: "transaction_states",
    ApiKey.LIST_TRANSACTIONS: "transaction_states",
    ApiKey.INIT_PRODUCER_ID: "transactions",
    ApiKey.ADD_PARTITIONS_TO_TXN: "transactions",
    ApiKey.ADD_OFFSETS_TO_TXN: "transactions",
    ApiKey.END_TXN: "transactions",
    ApiKey.WRITE_TXN_MARKERS: "transactions",
}

# Only the nodes of Apache Kafka send these requests to each other, so they have no message classes.
BETWEEN_KAFKA_NODES = frozenset(
    {
        ApiKey.VOTE,
        ApiKey.BEGIN_QUORUM_EPOCH,
        ApiKey.END_QUORUM_EPOCH,
        ApiKey.ENVELOPE,
        ApiKey.FETCH_SNAPSHOT,
        ApiKey.CONTROLLER_REGISTRATION,
        ApiKey.ASSIGN_REPLICAS_TO_DIRS,
        ApiKey.UPDATE_RAFT_VOTER,
    }
)

_LISTED = dict.fromkeys(key for key in ApiKey if key not in BETWEEN_KAFKA_NODES)


class MessageClasses(Mapping[ApiKey, type[Message]]):
    """The request or response classes by API. Their modules are imported when they are first needed.

    Lookup also works for Millstream's private APIs, but iteration leaves them out."""

    def __init__(self, kind: type[Message]) -> None:
        self._kind = kind
        self._loaded: dict[int, type[Message]] = {}

    def __getitem__(self, key: ApiKey | PrivateApiKey) -> type[Message]:
        return self._loaded.get(key) or self._load(key)

    def __contains__(self, key: object) -> bool:
        return key in _LISTED

    def __iter__(self) -> Iterator[ApiKey]:
        return iter(_LISTED)

    def __len__(self) -> int:
        return len(_LISTED)

    def _load(self, key: ApiKey | PrivateApiKey) -> type[Message]:
        if key in BETWEEN_KAFKA_NODES:
            raise KeyError(key)
        for declared in vars(import_module(f"{__name__}.{_module_of(key)}")).values():
            if isinstance(declared, type) and issubclass(declared, self._kind) and declared is not self._kind:
                assert declared.__schema__.api is not None, f"{declared.__name__} names no API"
                self._loaded[declared.__schema__.api] = declared
        return self._loaded[key]


def _module_of(key: ApiKey | PrivateApiKey) -> str:
    if isinstance(key, PrivateApiKey):
        return "internal"
    return _SHARED_MODULES.get(key) or key.name.lower()


REQUESTS = MessageClasses(Request)
RESPONSES = MessageClasses(Response)

__all__ = ["BETWEEN_KAFKA_NODES", "REQUESTS", "RESPONSES", "MessageClasses"]
