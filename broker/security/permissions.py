"""The permissions that requests need, in the terms of Kafka's ACLs.

Each handler checks them with `broker.handler_support.access`. Without an authorizer, every request is allowed.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum


class Resource(IntEnum):
    """Kafka's resource types, with their numbers in the protocol."""

    TOPIC = 2
    GROUP = 3
    CLUSTER = 4
    TRANSACTIONAL_ID = 5
    DELEGATION_TOKEN = 6
    USER = 7


# The only resource of the type CLUSTER.
CLUSTER_NAME = "kafka-cluster"


class Operation(IntEnum):
    """Kafka's ACL operations, with their numbers in the protocol."""

    ALL = 2  # only in ACLs
    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    CLUSTER_ACTION = 9
    DESCRIBE_CONFIGS = 10
    ALTER_CONFIGS = 11
    IDEMPOTENT_WRITE = 12
    CREATE_TOKENS = 13
    DESCRIBE_TOKENS = 14
    TWO_PHASE_COMMIT = 15


@dataclass(frozen=True, slots=True)
class Permission:
    """An operation on a type of resource. A request needs it for each resource of this type that it uses.

    `or_on_cluster`: this operation on the cluster is sufficient, too."""

    resource: Resource
    operation: Operation
    or_on_cluster: Operation | None = None


# Permissions that many APIs need.
CLUSTER_ACTION = Permission(Resource.CLUSTER, Operation.CLUSTER_ACTION)
ALTER_CLUSTER = Permission(Resource.CLUSTER, Operation.ALTER)
DESCRIBE_CLUSTER = Permission(Resource.CLUSTER, Operation.DESCRIBE)
DESCRIBE_TOPIC = Permission(Resource.TOPIC, Operation.DESCRIBE)
READ_TOPIC = Permission(Resource.TOPIC, Operation.READ)
WRITE_TOPIC = Permission(Resource.TOPIC, Operation.WRITE)
CREATE_TOPIC = Permission(Resource.TOPIC, Operation.CREATE, or_on_cluster=Operation.CREATE)
DESCRIBE_GROUP = Permission(Resource.GROUP, Operation.DESCRIBE)
DELETE_GROUP = Permission(Resource.GROUP, Operation.DELETE)
READ_GROUP = Permission(Resource.GROUP, Operation.READ)
DESCRIBE_TRANSACTIONAL_ID = Permission(Resource.TRANSACTIONAL_ID, Operation.DESCRIBE)
WRITE_TRANSACTIONAL_ID = Permission(Resource.TRANSACTIONAL_ID, Operation.WRITE)


def _bits(*operations: Operation) -> int:
    return sum(1 << operation for operation in operations)


# All operations that exist for each type, as the bit sets in which responses return the authorized ones (KIP-430).
TOPIC_OPERATIONS = _bits(
    Operation.READ,
    Operation.WRITE,
    Operation.CREATE,
    Operation.DELETE,
    Operation.ALTER,
    Operation.DESCRIBE,
    Operation.DESCRIBE_CONFIGS,
    Operation.ALTER_CONFIGS,
)
GROUP_OPERATIONS = _bits(
    Operation.READ, Operation.DELETE, Operation.DESCRIBE, Operation.DESCRIBE_CONFIGS, Operation.ALTER_CONFIGS
)
CLUSTER_OPERATIONS = _bits(
    Operation.CREATE,
    Operation.ALTER,
    Operation.DESCRIBE,
    Operation.CLUSTER_ACTION,
    Operation.DESCRIBE_CONFIGS,
    Operation.ALTER_CONFIGS,
    Operation.IDEMPOTENT_WRITE,
)
