"""Everything that a cluster has besides the model's records, as clients see it.

An inventory maps names such as "offset classic orders-0" to values. The first word of a name is its kind.
"""

from __future__ import annotations

from fnmatch import fnmatchcase

from millstream.broker.client.acls import EVERYTHING, describe_acls
from millstream.broker.client.configs import describe_configs, describe_many_configs, list_configured
from millstream.broker.client.groups import list_groups
from millstream.broker.client.offsets import committed_with_metadata, end_offsets
from millstream.broker.client.quotas import describe_quotas
from millstream.broker.client.share_groups import share_positions
from millstream.broker.client.transactions import open_transactions
from millstream.broker.client.users import describe_users
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.delegation_tokens import (
    DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse,
)
from support.rehearsal.applications import dead_letters
from support.rehearsal.cluster import ADMIN

KINDS = {
    "topic",
    "setting",
    "transaction",
    "letters",
    "group",
    "offset",
    "jobs",
    "schema",
    "user",
    "token",
    "acl",
    "quota",
}


def take_inventory(cluster):
    """Also asserts that no group's position is beyond the end of its partition."""
    with cluster.logged_in(ADMIN) as client:
        topics = {each.name: len(each.partitions) for each in client.topics(None) if not each.name.startswith("_")}
        ends = end_offsets(client, [(topic, index) for topic, count in topics.items() for index in range(count)])
        return {
            **{f"topic {topic}": count for topic, count in topics.items()},
            **dict(_settings(client, topics)),
            **dict(_transactions(client, list(ends))),
            "letters": sorted(dead_letters(client)),
            **dict(_groups(client, topics, ends)),
            **dict(_schemas(cluster)),
            **dict(_permissions(client)),
        }


def differences(before, after, *ignored):
    """A line for each item that differs, unless its name matches one of the shell patterns in `ignored`."""
    return [
        f"{name} was {before.get(name)}, and is {after.get(name)}"
        for name in sorted(before.keys() | after.keys())
        if before.get(name) != after.get(name) and not any(fnmatchcase(name, pattern) for pattern in ignored)
    ]


def _settings(client, topics):
    names = {kind: list_configured(client, kind) for kind in (ResourceType.GROUP, ResourceType.CLIENT_METRICS)}
    for kind, resources in (names | {ResourceType.TOPIC: list(topics)}).items():
        for name, settings in describe_many_configs(client, kind, resources).items():
            for key, setting in settings.items():
                yield f"setting {kind.name.lower()} {name} {key}", setting.value
    for setting in describe_configs(client, ResourceType.BROKER, ""):
        if setting.name != "restore.timestamp.ms":
            yield f"setting broker {setting.name}", setting.value


def _transactions(client, partitions):
    for each in open_transactions(client, partitions):
        yield f"transaction {each.topic}-{each.partition}", each.producer.current_txn_start_offset


def _groups(client, topics, ends):
    for group in list_groups(client):
        name = group.group_id
        yield f"group {name}", group.group_type
        if group.group_type.lower() == "share":
            # The start offset alone may advance later, over jobs that are already finished.
            found = share_positions(client, name, topics)
            kind, positions = "jobs", {one: (each.start + (each.finished or 0),) for one, each in found.items()}
        else:
            kind, positions = "offset", committed_with_metadata(client, name)
        for one, position in positions.items():
            assert position[0] <= ends.get(one, 0), f"{name} is at {position} in {one}, which ends at {ends.get(one)}"
            yield "{} {} {}-{}".format(kind, name, *one), position


def _schemas(cluster):
    for each in cluster.ask_registry("GET", "/schemas?deleted=true"):
        yield f"schema {each['subject']} {each['version']}", (each["id"], each["schema"])
    for path in ("/subjects", "/config/orders-value", "/mode"):
        yield f"schema {path}", cluster.ask_registry("GET", path)


def _permissions(client):
    for user, mechanisms in describe_users(client).items():
        yield f"user {user}", mechanisms
    for token in client.send_to_any(
        DescribeDelegationTokenRequest(owners=None), DescribeDelegationTokenResponse
    ).tokens:
        yield f"token {token.token_id}", (token.principal_name, token.expiry_timestamp, bytes(token.hmac))
    for acl in describe_acls(client, EVERYTHING):
        yield f"acl {' '.join(acl.values())}", True
    for entity, quotas in describe_quotas(client).items():
        yield f"quota {sorted(entity)}", quotas
