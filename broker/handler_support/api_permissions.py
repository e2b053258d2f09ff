"""The permissions of the APIs that leaders and coordinators serve, for their handlers and for the console.

The console sends these requests to other nodes with the login of its node, so it must apply the rules itself. Both take
them from here and from hidden_parts.py. The rules of other APIs are only in their handlers, which the console calls.
"""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.security import (
    DELETE_GROUP,
    DESCRIBE_CLUSTER,
    DESCRIBE_GROUP,
    DESCRIBE_TOPIC,
    DESCRIBE_TRANSACTIONAL_ID,
    READ_GROUP,
    READ_TOPIC,
    WRITE_TOPIC,
    WRITE_TRANSACTIONAL_ID,
    Operation,
    Permission,
    Resource,
)
from millstream.protocol import ApiKey
from millstream.protocol.api_keys import PrivateApiKey

# What a client needs for each resource that its request names, or that the response lists.
_PERMISSIONS: Mapping[int, tuple[Permission, ...]] = {
    ApiKey.PRODUCE: (WRITE_TOPIC,),
    PrivateApiKey.COMPACT_LOG: (WRITE_TOPIC,),
    ApiKey.FETCH: (READ_TOPIC,),
    ApiKey.LIST_OFFSETS: (DESCRIBE_TOPIC,),
    ApiKey.OFFSET_FOR_LEADER_EPOCH: (
        Permission(Resource.TOPIC, Operation.DESCRIBE, or_on_cluster=Operation.CLUSTER_ACTION),
    ),
    ApiKey.DELETE_RECORDS: (Permission(Resource.TOPIC, Operation.DELETE),),
    ApiKey.DESCRIBE_LOG_DIRS: (DESCRIBE_CLUSTER,),
    ApiKey.DESCRIBE_PRODUCERS: (READ_TOPIC,),
    ApiKey.INIT_PRODUCER_ID: (WRITE_TRANSACTIONAL_ID,),
    ApiKey.WRITE_TXN_MARKERS: (Permission(Resource.CLUSTER, Operation.CLUSTER_ACTION, or_on_cluster=Operation.ALTER),),
    PrivateApiKey.DESCRIBE_LOGINS: (
        Permission(Resource.CLUSTER, Operation.ALTER, or_on_cluster=Operation.CLUSTER_ACTION),
    ),
    PrivateApiKey.DESCRIBE_CLIENTS: (
        Permission(Resource.CLUSTER, Operation.DESCRIBE, or_on_cluster=Operation.CLUSTER_ACTION),
        DESCRIBE_TOPIC,
        DESCRIBE_GROUP,
        DESCRIBE_TRANSACTIONAL_ID,
    ),
    ApiKey.LIST_TRANSACTIONS: (DESCRIBE_TRANSACTIONAL_ID,),
    ApiKey.DESCRIBE_TRANSACTIONS: (DESCRIBE_TRANSACTIONAL_ID, DESCRIBE_TOPIC),
    ApiKey.LIST_GROUPS: (Permission(Resource.GROUP, Operation.DESCRIBE, or_on_cluster=Operation.DESCRIBE),),
    ApiKey.DESCRIBE_GROUPS: (DESCRIBE_GROUP,),
    ApiKey.CONSUMER_GROUP_DESCRIBE: (DESCRIBE_GROUP, DESCRIBE_TOPIC),
    ApiKey.SHARE_GROUP_DESCRIBE: (DESCRIBE_GROUP, DESCRIBE_TOPIC),
    ApiKey.STREAMS_GROUP_DESCRIBE: (DESCRIBE_GROUP, DESCRIBE_TOPIC),
    **dict.fromkeys((ApiKey.JOIN_GROUP, ApiKey.SYNC_GROUP, ApiKey.HEARTBEAT, ApiKey.LEAVE_GROUP), (READ_GROUP,)),
    ApiKey.DELETE_GROUPS: (DELETE_GROUP,),
    ApiKey.OFFSET_FETCH: (DESCRIBE_GROUP, DESCRIBE_TOPIC),
    ApiKey.OFFSET_COMMIT: (READ_GROUP, READ_TOPIC),
    ApiKey.OFFSET_DELETE: (DELETE_GROUP, READ_TOPIC),
    ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS: (DESCRIBE_GROUP, DESCRIBE_TOPIC),
    ApiKey.ALTER_SHARE_GROUP_OFFSETS: (READ_GROUP, READ_TOPIC),
    ApiKey.DELETE_SHARE_GROUP_OFFSETS: (DELETE_GROUP, READ_TOPIC),
}


def permission_of(api: int, resource: Resource) -> Permission:
    """What a client needs for a resource of this type in a request or response of `api`."""
    [permission] = [each for each in _PERMISSIONS[api] if each.resource is resource]
    return permission
