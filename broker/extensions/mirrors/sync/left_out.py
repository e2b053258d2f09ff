"""Reports the state of the source that the settings of a mirror leave out.

The user has not asked to copy it, so these reports change no exit code. `cluster_differences.py` reports users, quotas
and broker settings.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress

from millstream.broker.client.client import Client
from millstream.broker.client.groups import list_groups
from millstream.broker.extensions.mirrors.sync.acl_rules import unselected_acls
from millstream.broker.extensions.mirrors.sync.cluster_differences import broker_settings
from millstream.broker.extensions.mirrors.sync.group_settings import topics_of_group
from millstream.broker.extensions.mirrors.sync.remarks import Skip, name_first
from millstream.broker.metadata import SCHEMAS, StateKind
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.protocol import KafkaError
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.config_numbers import ConfigSource
from millstream.protocol.messages.groups import SHARE_PROTOCOL

NEVER_COPIED = frozenset({StateKind.USERS, StateKind.QUOTAS, StateKind.TOKENS, StateKind.BROKER_SETTINGS})


def name_left_out(
    settings: MirrorSettings, topics: Collection[str], skip: Skip, source: Client, target: Client
) -> None:
    """`topics` are the copied ones, with their names at the source. Raises ClientError."""
    if _lacks_schemas(settings, topics) and any(map(has_registry, (source, target))):
        skip(StateKind.SCHEMAS, "of the source", "the mirror has no address of a registry (--schema-registry)")
    # If the source refuses a list, the step that copies or compares its entries reports that.
    with suppress(KafkaError):
        _name_groups(settings, topics, skip, source)
    with suppress(KafkaError):
        if names := unselected_acls(settings, set(topics), source):
            skip(StateKind.ACLS, f"of {name_first(names, 'entries')}", "acls.include does not select them")
    with suppress(KafkaError):
        # A user sees only its own tokens, so the key is the only sign that there may be any.
        key = broker_settings(source).get("delegation.token.secret.key")
        if key is not None and key.config_source != ConfigSource.DEFAULT:
            skip(StateKind.TOKENS, "of the source", "no mirror copies them. Their owners must create new ones")


def kinds_left_out(settings: MirrorSettings, topics: Collection[str]) -> frozenset[StateKind]:
    """What the copy may lack wholly or in part, judged without the source."""
    lacks = {
        StateKind.SCHEMAS: _lacks_schemas(settings, topics),
        StateKind.OFFSETS: _selects_groups(settings),
        StateKind.JOBS: _selects_groups(settings),
        StateKind.ACLS: settings.texts.get("acls.include", ".*") != ".*",
    }
    return NEVER_COPIED | {kind for kind in lacks if lacks[kind]}


def _lacks_schemas(settings: MirrorSettings, topics: Collection[str]) -> bool:
    return not settings.schema_registry_url and SCHEMAS not in topics


def has_registry(cluster: Client) -> bool:
    """Whether a cluster shows a schema registry. That of a cloud service is invisible. Raises ClientError."""
    if PrivateApiKey.SCHEMA_REGISTRY in cluster.any().api_versions:
        return True
    return any(topic.partitions for topic in cluster.retry(lambda: cluster.metadata([SCHEMAS])).topics)


def _selects_groups(settings: MirrorSettings) -> bool:
    return settings.groups_include != ".*" or bool(settings.groups_exclude)


def _name_groups(settings: MirrorSettings, topics: Collection[str], skip: Skip, source: Client) -> None:
    names: dict[StateKind, list[str]] = {}
    for group in list_groups(source) if _selects_groups(settings) else ():
        if settings.includes_group(group.group_id):
            continue
        if any(topic in topics for topic in topics_of_group(source, group.group_id, group.group_type.lower())):
            kind = StateKind.JOBS if group.group_type.lower() == SHARE_PROTOCOL else StateKind.OFFSETS
            names.setdefault(kind, []).append(group.group_id)
    for kind, groups in names.items():
        skip(kind, f"({name_first(groups, 'groups')})", "groups.include and groups.exclude do not select them")
