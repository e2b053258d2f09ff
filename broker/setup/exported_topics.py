"""The sections `topics` and `groups` of an export, with the settings that were set on each topic or group itself."""

from __future__ import annotations

import re
import secrets
from collections.abc import Collection, Mapping
from typing import Any

from millstream.broker.client.acls import describe_entries
from millstream.broker.client.client import Client
from millstream.broker.client.configs import can_list_configured, describe_many_configs, list_configured
from millstream.broker.client.errors import ClientError, ignoring
from millstream.broker.client.groups import list_groups
from millstream.broker.client.mirrors import TABLE_TOPIC, mirrored_topics
from millstream.broker.client.reassignments import reassignments
from millstream.broker.client.sites import SITE_TOPICS
from millstream.broker.config.move_throttles import THROTTLED_REPLICAS
from millstream.broker.security import AclFilter, PatternType, Resource
from millstream.broker.text.topic_names import SCHEMAS, is_internal, name_some, topic_name_problem
from millstream.protocol import ApiKey, ErrorCode
from millstream.protocol.config_numbers import ConfigSource, ResourceType
from millstream.protocol.messages.configs import DescribeConfigsResourceResult

_TABLE_TOPICS = re.compile(re.escape(TABLE_TOPIC).replace(re.escape("{}"), ".+"))
# Apache Kafka 4.0 has this version of ConsumerGroupHeartbeat, and is the first release with settings of groups.
_GROUP_SETTINGS_MIN_VERSION = 1


def exported_topics(client: Client, notes: list[str]) -> dict[str, Any]:
    """Raises ClientError or KafkaError, also if the user may not describe some topic."""
    _require_all_visible(client)
    copies = mirrored_topics(client)
    if copies is None:
        raise ClientError("you may not describe the mirrors, so it is unknown which topics are their copies")
    topics = [topic for topic in client.topics(None) if not topic.is_internal and topic.name not in copies]
    by_name = {topic.name: topic for topic in topics if topic.name and not _is_created_by_a_service(topic.name)}
    described = describe_many_configs(client, ResourceType.TOPIC, list(by_name))
    has_moves = ApiKey.LIST_PARTITION_REASSIGNMENTS in client.any().api_versions
    moves = reassignments(client) if has_moves else {}
    leaving = {partition: len(move.removing_replicas) for partition, move in moves.items()}
    moving_topics = {name for name, _ in moves}
    entries: dict[str, Any] = {}
    for name in sorted(described):  # without the topics that were deleted meanwhile
        partitions = by_name[name].partitions
        entry = entries[name] = dict[str, Any](partitions=len(partitions))
        counts = {len(part.replica_nodes) - leaving.get((name, part.partition_index), 0) for part in partitions}
        if len(counts) == 1:
            entry["replicas"] = counts.pop()
        else:
            notes.append(f"Topic {name} has no `replicas`, because its partitions have different numbers of them.")
        # The throttle of a move ends with the move.
        passing = THROTTLED_REPLICAS if name in moving_topics else ()
        if settings := _own_settings(name, described[name], ConfigSource.TOPIC, without=passing):
            entry["settings"] = settings
    return entries


def exported_groups(client: Client) -> dict[str, Any]:
    """Raises ClientError or KafkaError."""
    if can_list_configured(client):
        names = list_configured(client, ResourceType.GROUP)
    elif client.any().api_versions.get(ApiKey.CONSUMER_GROUP_HEARTBEAT, (0, 0))[1] >= _GROUP_SETTINGS_MIN_VERSION:
        names = [group.group_id for group in list_groups(client)]
    else:
        names = []
    described = describe_many_configs(client, ResourceType.GROUP, names)
    settings = {name: _own_settings(name, described[name], ConfigSource.GROUP) for name in sorted(described)}
    return {name: {"settings": own} for name, own in settings.items() if own}


def _is_created_by_a_service(topic: str) -> bool:
    is_of_a_mirror = SITE_TOPICS.fullmatch(topic) or _TABLE_TOPICS.fullmatch(topic)
    return bool(is_internal(topic) or topic == SCHEMAS or is_of_a_mirror)


def _own_settings(
    owner: str,
    described: Mapping[str, DescribeConfigsResourceResult],
    source: ConfigSource,
    without: Collection[str] = (),
) -> dict[str, str]:
    settings = {}
    for name, config in described.items():
        if config.config_source == source and name not in without:
            if config.value is None:
                raise ClientError(f"the broker hides the value of {name} of {owner}")
            settings[name] = config.value
    return settings


def _require_all_visible(client: Client) -> None:
    """Metadata lists only the topics that the user may describe, and gives no sign that there are others."""
    names = list_configured(client, ResourceType.TOPIC) if can_list_configured(client) else _names_to_try(client)
    answers = client.retry(lambda: client.metadata(names)).topics if names else []
    hidden = sorted(topic.name or "" for topic in answers if topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    if hidden and can_list_configured(client):
        raise ClientError(f"you may not describe {name_some(hidden)}")
    if hidden:
        raise ClientError("you may not describe all topics, so some may be hidden from you")


def _names_to_try(client: Client) -> list[str]:
    """For Apache Kafka before 4.1: a name that no ACL names, and one for each ACL of topics.

    A user who may describe all of these may describe every topic. Without an authorizer, none is needed."""
    with ignoring(ErrorCode.SECURITY_DISABLED):
        unused = secrets.token_hex(8)
        acls = describe_entries(client, AclFilter(resource=Resource.TOPIC))
        names = {f"{acl.name}{unused if acl.pattern == PatternType.PREFIXED else ''}" for acl in acls}
        return [unused, *(name for name in sorted(names) if topic_name_problem(name) is None)]
    return []
