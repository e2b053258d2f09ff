"""Finds out whether a change of users or ACLs leaves an administrator: a user who can log in, and alter the cluster.

| afterwards | result |
|---|---|
| a user with a password, or one who needs none, is an administrator | nothing to say |
| only a certificate or a token can be one, or a broker does not say who can log in | a loss |
| on no broker can anybody be one | refused |

Apache Kafka does not show its super users, so it never gives the proof for a refusal.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence, Set

from millstream.broker.client.acls import describe_entries
from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, Unreachable
from millstream.broker.client.users import describe_logins, describe_users
from millstream.broker.security import CLUSTER_NAME, SCRAM_MECHANISMS, Acl, AclEffect, AclFilter, Operation, Resource
from millstream.broker.security.acls import ANY_PRINCIPAL, WILDCARD
from millstream.protocol import KafkaError
from millstream.protocol.messages.acls import ANY, MATCH
from millstream.protocol.messages.internal import DescribeLoginsResponse

# Pairs of a user and a SCRAM mechanism.
Credentials = Set[tuple[str, str]]

NOBODY = "nobody could manage users and permissions afterwards"
_ON_CLUSTER = AclFilter(Resource.CLUSTER, MATCH, CLUSTER_NAME)
# Stands for a broker that does not say who can log in.
_UNKNOWN = DescribeLoginsResponse(has_authorizer=True, scram_mechanisms=list(SCRAM_MECHANISMS), has_any_name=True)


class LastAdministrator(ClientError):
    """The change would lock everybody out."""


def administrator_losses(
    client: Client,
    *,
    added: Credentials,
    removed: Credentials,
    created_acls: Sequence[Acl],
    deleted_acls: Sequence[AclFilter],
    allows_lockout: bool,
) -> list[str]:
    """The sentences for a plan. Raises LastAdministrator, unless `allows_lockout`."""
    created = set(filter(_ON_CLUSTER.matches, created_acls))
    filters = [each for each in deleted_acls if each.resource in (ANY, Resource.CLUSTER)]
    if not (removed or created or filters):
        return []
    try:
        first = client.retry(lambda: describe_logins(client.any())) or _UNKNOWN
        acls = _cluster_acls(client) if first.has_authorizer else set()
        credentials = {(user, each) for user, mechanisms in describe_users(client).items() for each in mechanisms}
    except Unreachable:
        raise
    except (ClientError, KafkaError):
        # The user may not list these, or the broker has no ACLs or no SCRAM. The change itself shows any real failure.
        return []
    kept = {acl for acl in acls | created if not any(each.matches(acl) for each in filters)}
    remaining = (credentials | added) - removed
    known, _ = _administrators([first], remaining, kept)
    if known:
        return []
    nodes = [first] if first is _UNKNOWN else [_logins_of(client, node_id) for node_id in client.brokers()]
    known, possible = _administrators(nodes, remaining, kept)
    was_known, was_possible = _administrators(nodes, credentials, acls)
    if known or not (was_known or (was_possible and not possible)):
        return []
    if possible or _UNKNOWN in nodes:
        return [f"Unless a super user, a certificate or a token still has access, {NOBODY}."]
    if not allows_lockout:
        raise LastAdministrator(f"{NOBODY}. Add another administrator first")
    return [f"{NOBODY.capitalize()}."]


def _cluster_acls(client: Client) -> set[Acl]:
    return {acl for exact in describe_entries(client, _ON_CLUSTER) if (acl := exact.only_match())}


def _logins_of(client: Client, node_id: int) -> DescribeLoginsResponse:
    try:
        return describe_logins(client.broker(node_id)) or _UNKNOWN
    except (ClientError, KafkaError):
        return _UNKNOWN


def _administrators(
    nodes: Sequence[DescribeLoginsResponse], credentials: Credentials, acls: Collection[Acl]
) -> tuple[set[str], set[str]]:
    """The administrators who can log in, and those who can with a certificate or token."""
    known, possible = set(), set()
    for node in nodes:
        users = {*node.users, *(user for user, mechanism in credentials if mechanism in node.scram_mechanisms)}
        others = {f"User:{user}" for user in node.token_owners}
        if node.has_any_name:
            others |= {ANY_PRINCIPAL, *node.super_users, *(acl.principal for acl in acls)}
        known |= {user for user in users if _may_alter(node, f"User:{user}", acls)}
        possible |= {principal for principal in others if _may_alter(node, principal, acls)}
    return known, possible


def _may_alter(node: DescribeLoginsResponse, principal: str, acls: Collection[Acl]) -> bool:
    """Whether the authorizer would allow it from some host."""
    if not node.has_authorizer or principal in node.super_users or (node.allows_without_acl and not acls):
        return True
    altering = (Operation.ALTER, Operation.ALL)
    own = [acl for acl in acls if acl.principal in (principal, ANY_PRINCIPAL) and acl.operation in altering]
    denied = {acl.host for acl in own if acl.effect is AclEffect.DENY}
    return WILDCARD not in denied and any(acl.host not in denied for acl in own)
