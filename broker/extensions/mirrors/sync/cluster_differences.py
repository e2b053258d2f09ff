"""Reports differences in broker settings, quotas, users, replication factors and client metrics subscriptions.

A mirror never copies these, because they would affect the other clients of the target cluster. Besides, the passwords
of users cannot be read.
"""

from __future__ import annotations

import re
from collections.abc import Collection

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_configs, list_configured
from millstream.broker.client.errors import NoBroker, check
from millstream.broker.client.quotas import describe_quotas
from millstream.broker.extensions.mirrors.sync.remarks import Remarks, Skip, name_first
from millstream.broker.extensions.mirrors.sync.setting_rules import Configs, Difference, differences
from millstream.broker.operations.mirror_settings import CLIENT_ID, MirrorSettings
from millstream.protocol import ApiKey, KafkaError
from millstream.protocol.config_numbers import ConfigSource, ResourceType
from millstream.protocol.messages.scram import DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse

# The settings of brokers that change what clients can do, apart from the defaults of topics and groups.
FOR_CLIENTS = re.compile(
    r"""
    auto\.create\.topics\.enable | delete\.topic\.enable | num\.partitions | log\.cleaner\.enable
    | (alter\.config|create\.topic)\.policy\.class\.name
    | fetch\.max\.bytes | socket\.request\.max\.bytes | connections\.max\.idle\.ms | max\.connection.*
    | offset\.metadata\.max\.bytes | offsets\.retention\.minutes | errors\.deadletterqueue\..*
    | group\.(\w+\.)?(min|max)\..* | group\.\w+\.assignors
    | group\.consumer\.migration\.policy | group\.coordinator\.rebalance\.protocols
    | producer\.id\.expiration\.ms | transactional\.id\.expiration\.ms
    | transaction\.max\.timeout\.ms | transaction\.two\.phase\.commit\.enable
    """,
    re.VERBOSE,
)
# The kind under which the report lists broker settings, quotas, users or client metrics that could not be read.
UNREAD = "cluster-wide settings"


def name_cluster_differences(skip: Skip, source: Client, target: Client) -> None:
    """Report differences in broker settings, quotas, users and client metrics. Raises ClientError."""
    unread: dict[str, list[str]] = {}
    comparisons = {"settings of brokers": _brokers, "quotas": _quotas, "users": _users, "client metrics": _metrics}
    for what, compare in comparisons.items():
        try:
            compare(skip, source, target)
        except KafkaError as error:
            unread.setdefault(error.code.name, []).append(what)
    for code, names in unread.items():
        skip(UNREAD, f"({', '.join(names)})", f"they cannot be compared ({code})")


def name_fewer_replicas(
    settings: MirrorSettings, topics: Collection[str], skip: Skip, source: Client, target: Client
) -> None:
    """Report copies that have fewer replicas than their source.

    `topics` are names at the source. Raises ClientError."""
    if not topics:
        return
    theirs, ours = _replicas(source, sorted(topics)), _replicas(target, sorted(map(settings.target_name, topics)))
    remarks = Remarks()
    for name, count in sorted(theirs.items()):
        if (copied := ours.get(settings.target_name(name), count)) < count:
            remarks.add("replication", "factor", name, f"it is {count} at the source, and {copied} at the copy")
    remarks.report(skip)


def _replicas(client: Client, names: list[str]) -> dict[str, int]:
    """Each topic's replication factor: the minimum of its partitions, because a reassignment adds replicas."""
    topics = client.retry(lambda: client.metadata(names)).topics
    return {one.name or "": min(len(each.replica_nodes) for each in one.partitions) for one in topics if one.partitions}


def _brokers(skip: Skip, source: Client, target: Client) -> None:
    name_broker_differences(skip, broker_settings(source), broker_settings(target))


def name_broker_differences(skip: Skip, source: Configs, target: Configs) -> None:
    """Report broker settings that differ and matter to clients.

    Only values that somebody has chosen count, not the defaults of two releases."""
    for each in differences(source, target):
        origins = {side[each.setting].config_source for side in (source, target) if each.setting in side}
        is_chosen = bool(target) and each.source is not None and origins != {ConfigSource.DEFAULT}
        if is_chosen and FOR_CLIENTS.fullmatch(each.setting) and not _allows_more(each):
            skip("broker setting", each.setting, each.text)


def _allows_more(difference: Difference) -> bool:
    """Whether the setting is a numeric limit that is looser in the target cluster than in the source."""
    setting, source, target = difference
    if setting == "num.partitions" or not (source and source.isdecimal() and target and target.isdecimal()):
        return False
    return int(target) < int(source) if ".min." in setting else int(target) > int(source)


def broker_settings(client: Client) -> Configs:
    if ApiKey.DESCRIBE_CONFIGS not in client.any().api_versions:
        return {}
    if not (brokers := client.retry(client.brokers)):
        raise NoBroker("the cluster lists no broker, as while its last one starts or stops")
    return {each.name: each for each in describe_configs(client, ResourceType.BROKER, str(brokers[0]))}


def _quotas(skip: Skip, source: Client, target: Client) -> None:
    if (theirs := _quotas_of(source)) and (missing := sorted(theirs - _quotas_of(target))):
        skip("quota", name_first(missing, "quotas"), "quotas are not copied. To set them: millstream quotas set")


def _quotas_of(client: Client) -> set[str]:
    """The quotas of a cluster as texts, without those of the mirror itself."""
    if ApiKey.DESCRIBE_CLIENT_QUOTAS not in client.any().api_versions:
        return set()
    found = set()
    for entity, values in describe_quotas(client).items():
        if all(name != CLIENT_ID for _, name in entity):
            owners = sorted(f"{kind} {name or '(default)'}" for kind, name in entity)
            found |= {f"{key}={value:.15g} of {' and '.join(owners)}" for key, value in values.items()}
    return found


def _metrics(skip: Skip, source: Client, target: Client) -> None:
    theirs = set(list_configured(source, ResourceType.CLIENT_METRICS))
    if theirs and (missing := sorted(theirs.difference(list_configured(target, ResourceType.CLIENT_METRICS)))):
        why = "subscriptions are not copied. To create one: millstream configs alter client-metrics"
        skip("client metrics", name_first(missing, "subscriptions"), why)


def _users(skip: Skip, source: Client, target: Client) -> None:
    if (theirs := _users_of(source)) and (missing := sorted(theirs - _users_of(target))):
        skip("user", name_first(missing, "users"), "passwords cannot be read. Create the user again: millstream users")


def _users_of(client: Client) -> set[str]:
    if ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS not in client.any().api_versions:
        return set()
    response = client.send_to_any(DescribeUserScramCredentialsRequest(users=None), DescribeUserScramCredentialsResponse)
    check(response.error_code, response.error_message, about="users")
    return {each.user for each in response.results if not each.error_code}
