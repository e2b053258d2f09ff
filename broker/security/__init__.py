"""Security: logins, the permissions that requests need, access control lists, the authorizer, and quotas.

Read `login.py` first for authentication, and `authorizer.py` for authorization.

| module | contents |
|---|---|
| `login.py`, `scram.py`, `oauthbearer.py`, `kerberos.py` | the SASL mechanisms |
| `tls.py`, `key_stores.py` | TLS contexts from Kafka's settings and files |
| `permissions.py`, `acls.py`, `authorizer.py`, `audit.py` | what a request needs, who may do it, and the log of that |
| `quotas.py` | measures clients, and calculates how long they are throttled |
| `client.py`, `client_config.py`, `config_providers.py` | the client's side, for nodes and commands |
"""

from millstream.broker.security.acls import (
    Acl,
    AclEffect,
    AclFilter,
    PatternType,
    host_problem,
    word_of,
)
from millstream.broker.security.audit import AuditLog
from millstream.broker.security.authorizer import Authorizer
from millstream.broker.security.login import (
    ClientExchange,
    LoginFailed,
    PlainClient,
    PlainServer,
    ServerExchange,
    next_login_request,
)
from millstream.broker.security.permissions import (
    ALTER_CLUSTER,
    CLUSTER_ACTION,
    CLUSTER_NAME,
    CLUSTER_OPERATIONS,
    CREATE_TOPIC,
    DELETE_GROUP,
    DESCRIBE_CLUSTER,
    DESCRIBE_GROUP,
    DESCRIBE_TOPIC,
    DESCRIBE_TRANSACTIONAL_ID,
    GROUP_OPERATIONS,
    READ_GROUP,
    READ_TOPIC,
    TOPIC_OPERATIONS,
    WRITE_TOPIC,
    WRITE_TRANSACTIONAL_ID,
    Operation,
    Permission,
    Resource,
)
from millstream.broker.security.quotas import (
    CLIENT_KEYS,
    DEFAULT,
    FRACTIONAL_KEYS,
    IP_KEYS,
    WINDOW_S,
    Payer,
    QuotaEntity,
    QuotaKey,
    Quotas,
    RateMeter,
    TokenBucket,
    find_ip_quota,
    find_quota,
)
from millstream.broker.security.scram import (
    ITERATIONS_MAX,
    ITERATIONS_MIN,
    SALT_BYTES,
    SCRAM_MECHANISMS,
    DelegationToken,
    ScramClient,
    ScramCredential,
    ScramServer,
    TokenLogins,
    credential_of,
    salt_password,
    token_hmac,
)

__all__ = [
    "ALTER_CLUSTER",
    "CLIENT_KEYS",
    "CLUSTER_ACTION",
    "CLUSTER_NAME",
    "CLUSTER_OPERATIONS",
    "CREATE_TOPIC",
    "DEFAULT",
    "DELETE_GROUP",
    "DESCRIBE_CLUSTER",
    "DESCRIBE_GROUP",
    "DESCRIBE_TOPIC",
    "DESCRIBE_TRANSACTIONAL_ID",
    "FRACTIONAL_KEYS",
    "GROUP_OPERATIONS",
    "IP_KEYS",
    "ITERATIONS_MAX",
    "ITERATIONS_MIN",
    "READ_GROUP",
    "READ_TOPIC",
    "SALT_BYTES",
    "SCRAM_MECHANISMS",
    "TOPIC_OPERATIONS",
    "WINDOW_S",
    "WRITE_TOPIC",
    "WRITE_TRANSACTIONAL_ID",
    "Acl",
    "AclEffect",
    "AclFilter",
    "AuditLog",
    "Authorizer",
    "ClientExchange",
    "DelegationToken",
    "LoginFailed",
    "Operation",
    "PatternType",
    "Payer",
    "Permission",
    "PlainClient",
    "PlainServer",
    "QuotaEntity",
    "QuotaKey",
    "Quotas",
    "RateMeter",
    "Resource",
    "ScramClient",
    "ScramCredential",
    "ScramServer",
    "ServerExchange",
    "TokenBucket",
    "TokenLogins",
    "credential_of",
    "find_ip_quota",
    "find_quota",
    "host_problem",
    "next_login_request",
    "salt_password",
    "token_hmac",
    "word_of",
]
